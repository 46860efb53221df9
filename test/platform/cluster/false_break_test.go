package cluster

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
	"github.com/outboxd/outboxd/test/support/stored"
)

// A pair publishes and purges through the faults that lose no record, while commands look for a break too. Each fault
// shows that it has happened. After each, the stored ends must rise, and rows must be purged.
func TestFaultsWithoutLossBreakNoTopic(t *testing.T) {
	for _, delivery := range []string{atLeastOnce, exactlyOnce} {
		t.Run(delivery, func(t *testing.T) {
			cfg, proxies := proxiedConfig(t)
			c := &purgingPair{proxies: proxies}
			c.pair = startPair(t, delivery, "OUTBOXD_KAFKA_BROKERS="+strings.Join(cfg.Brokers, ","), "OUTBOXD_PURGE_AFTER=0s")
			stopLoad := c.startLoad()
			c.requireProgress("the start")
			for _, fault := range []struct {
				name   string
				inject func()
			}{
				{"a change of leader", func() { reassign(t, c.Topics[0], 1, 2, 3); reassign(t, c.Topics[0], 2, 3, 1) }},
				{"a reassignment", c.moveReplicas},
				{"a frozen leader", c.freezeLeader},
				{"a lost response", c.loseResponse},
				{"a takeover with a lost response", c.resendAfterTakeover},
				{"a takeover with a late request", c.delayRequest},
				{"a crash with unsaved events", c.crashWithUnsavedEvents},
				{"added partitions", c.addPartitions},
				{"compaction", c.compact},
			} {
				wait := startInspection(t, c.Outbox, dryRun)
				fault.inject()
				wait()
				c.requireProgress(fault.name)
			}
			stopLoad()
			c.stop()
			requireEndsWithoutBreak(t, c.Outbox)
		})
	}
}

// purgingPair is a pair that purges continuously, and reaches the brokers through proxies.
type purgingPair struct {
	*pair
	proxies []*faultproxy.Proxy // by broker, from 1
}

func (c *purgingPair) startLoad() (stop func()) {
	cfg := c.Load()
	cfg.PerSecond, cfg.Writers, cfg.Aggregates = 50, 2, 100
	l, err := load.Start(c.t.Context(), c.DB.SQL(), cfg)
	require.NoError(c.t, "start the load", err)
	c.t.Cleanup(func() { _, _ = l.Stop() })
	return func() {
		_, err := l.Stop()
		require.NoError(c.t, "stop the load", err)
	}
}

// requireProgress waits until purging has passed a new row, and requires higher ends and no break by then.
func (c *purgingPair) requireProgress(after string) {
	t, db := c.t, c.DB.(*harness.Postgres)
	t.Helper()
	before := stored.Load(t, c.Env).Total(c.Topics[0])
	id := c.insert()
	harness.Eventually(t, "a row is purged after "+after, func() bool {
		if c.active.FalseBreak() != "" {
			t.FailNow()
		}
		return db.Int(t, "SELECT count(*) FROM outbox WHERE id = $1", id) == 0
	})
	offsets := stored.Load(t, c.Env)
	t.Logf("the ends after %s: %v", after, offsets.Ends[c.Topics[0]])
	expect.AtLeast(t, "the sum of the ends after "+after, offsets.Total(c.Topics[0]), before+1)
	expect.Equal(t, "a break is stored after "+after, offsets.HasBreak, false)
	expect.Equal(t, lossGauge+" after "+after, c.knownLosses(), 0)
}

// moveReplicas makes a broker drop its copy of the topic, fetch a new one and lead it.
func (c *purgingPair) moveReplicas() {
	reassign(c.t, c.Topics[0], 3, 1)
	reassign(c.t, c.Topics[0], 2, 1)
	reassign(c.t, c.Topics[0], 2, 3, 1)
}

// freezeLeader thaws the leader once its successor has acknowledged events, and the checkpoint has their offsets.
func (c *purgingPair) freezeLeader() {
	thaw := freeze(c.t, leader(c.t, c.Topics[0]))
	c.requireProgress("the freeze")
	thaw()
	startInspection(c.t, c.Outbox, dryRun)()
	for _, topic := range c.Topics {
		waitInSync(c.t, topic)
	}
}

// freezeWithBatch keeps back the active instance's next batch for the first topic, and suspends the instance.
func (c *purgingPair) freezeWithBatch() *faultproxy.Held {
	reassign(c.t, c.Topics[0], 2, 3, 1) // one broker leads all partitions
	c.requireProgress("the election")
	held := c.proxies[1].Hold(func(request []byte) bool {
		isProduce := len(request) > 6 && request[4] == 0 && request[5] == 0 // the API key follows the length
		return isProduce && bytes.Contains(request, []byte(c.Topics[0]))
	})
	harness.Eventually(c.t, "a batch is held", held.Caught)
	c.active.Signal(syscall.SIGSTOP)
	return held
}

// appendUnanswered lets the broker append a batch, whose suspended sender then finds its connection reset.
func (c *purgingPair) appendUnanswered() {
	held := c.freezeWithBatch()
	before := c.length()
	require.NoError(c.t, "deliver the batch", held.Deliver())
	harness.Eventually(c.t, "the batch is appended", func() bool { return c.length() > before })
}

// length returns the sum of the first topic's high watermarks.
func (c *purgingPair) length() int64 { return sum(listWatermarks(c.t, c.Topics[0])) }

// loseResponse makes the instance send a batch again that the broker already has.
func (c *purgingPair) loseResponse() {
	c.appendUnanswered()
	c.active.Signal(syscall.SIGCONT)
}

// resendAfterTakeover is loseResponse after another instance has saved ends beyond the batch.
func (c *purgingPair) resendAfterTakeover() {
	c.appendUnanswered()
	c.takeOverAndBack(func() {})
}

// delayRequest delivers a batch after another instance has saved later ones.
func (c *purgingPair) delayRequest() {
	held := c.freezeWithBatch()
	c.takeOverAndBack(func() { require.NoError(c.t, "deliver the late request", held.Deliver()) })
}

// takeOverAndBack lets the standby publish in place of the suspended instance, which then resumes and takes over again.
func (c *purgingPair) takeOverAndBack(beforeResuming func()) {
	c.active, c.standby = c.standby, c.active
	c.waitRole(c.active, "active")
	c.requireProgress("the takeover")
	beforeResuming()
	c.standby.Signal(syscall.SIGCONT)
	c.waitRole(c.standby, "standby")
	c.crash()
}

// crashWithUnsavedEvents kills an instance whose last events Kafka has, and the checkpoint lacks. With exactly-once
// delivery, its successor aborts them.
func (c *purgingPair) crashWithUnsavedEvents() {
	before := c.countRepeats(checker.Uncommitted)
	harness.Eventually(c.t, "a crash has left records that are published again", func() bool {
		length := c.length()
		harness.Eventually(c.t, "a batch is appended", func() bool { return c.length() > length })
		c.crash()
		c.requireProgress("a crash")
		return c.countRepeats(checker.Uncommitted) > before
	})
	if c.delivery == exactlyOnce {
		expect.Equal(c.t, "repeated records that were not aborted", c.countRepeats(checker.Committed), 0)
	}
}

func (c *purgingPair) countRepeats(level checker.Isolation) int {
	records := harness.RecordsAt(c.t, level, c.Topics...)
	return len(records) - len(idsOf(records))
}

func idsOf(records []checker.Record) map[string]bool {
	ids := map[string]bool{}
	for _, r := range records {
		ids[string(r.ID())] = true
	}
	return ids
}

func (c *purgingPair) addPartitions() {
	admin(c.t, func(ctx context.Context, client *kadm.Client) error {
		responses, err := client.CreatePartitions(ctx, 2, c.Topics[0])
		if err != nil {
			return err
		}
		return responses.Error()
	})
	waitInSync(c.t, c.Topics[0])
	c.crash() // the successor need not wait for a refresh of its metadata
	harness.Eventually(c.t, "the new partitions have ends", func() bool {
		return len(stored.Load(c.t, c.Env).Ends[c.Topics[0]]) == pairPartitions+2
	})
}

// compact waits until the first topic has lost a record to a later one with the same key.
func (c *purgingPair) compact() {
	topic := c.Topics[0]
	before := harness.RecordsAt(c.t, checker.Committed, topic)
	harness.SetTopicConfig(c.t, topic, "segment.ms", "100")
	harness.SetTopicConfig(c.t, topic, "min.cleanable.dirty.ratio", "0.01")
	harness.SetTopicConfig(c.t, topic, "cleanup.policy", "compact")
	harness.Eventually(c.t, "records are compacted", func() bool {
		left := idsOf(harness.RecordsAt(c.t, checker.Committed, topic))
		return slices.ContainsFunc(before, func(r checker.Record) bool { return !left[string(r.ID())] })
	})
	harness.SetTopicConfig(c.t, topic, "segment.ms", "")
}

// listWatermarks returns the high watermark of each partition of a topic.
func listWatermarks(t *testing.T, topic string) (watermarks []int64) {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(harness.Brokers(t)...))
	require.NoError(t, "create a client", err)
	defer client.Close()
	harness.Eventually(t, "the watermarks are listed", func() bool {
		listed, err := kadm.NewClient(client).ListEndOffsets(t.Context(), topic)
		if err != nil || listed.Error() != nil {
			return false
		}
		watermarks = make([]int64, len(listed[topic]))
		listed.Each(func(o kadm.ListedOffset) { watermarks[o.Partition] = o.Offset })
		return true
	})
	return watermarks
}

func sum(offsets []int64) (total int64) {
	for _, offset := range offsets {
		total += offset
	}
	return total
}
