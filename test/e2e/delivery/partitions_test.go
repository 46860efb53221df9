package delivery

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/sink/kafka/partitioner"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// growingTopic is a running connector whose only topic gets more partitions.
type growingTopic struct {
	*e2e.Fixture
	active     *harness.Process
	partitions int32
	rounds     int
}

const keysPerRound = 50

func newGrowingTopic(f *e2e.Fixture) *growingTopic {
	f.Topics, f.Types = f.Topics[:1], f.Types[:1]
	f.WithTopics().EnableCommands()
	g := &growingTopic{Fixture: f, active: f.StartActive(), partitions: e2e.Partitions}
	expect.Equal(f.T, "misplaced keys at first", g.publishRound(), 0)
	return g
}

func (g *growingTopic) grow(by int32) {
	g.T.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(harness.Brokers(g.T)...), kgo.MetadataMinAge(100*time.Millisecond))
	require.NoError(g.T, "connect", err)
	defer client.Close()
	admin := kadm.NewClient(client)
	g.partitions += by
	responses, err := admin.UpdatePartitions(g.T.Context(), int(g.partitions), g.Topics[0])
	require.NoError(g.T, "add partitions", err)
	require.NoError(g.T, "add partitions", responses.Error())
	harness.Eventually(g.T, "the new partitions have logs", func() bool {
		ends, err := admin.ListEndOffsets(g.T.Context(), g.Topics[0])
		return err == nil && len(ends[g.Topics[0]]) == int(g.partitions) && ends.Error() == nil
	})
}

// publishRound commits an event for each key, and returns how many are not published where today's count has them.
func (g *growingTopic) publishRound() (misplaced int) {
	g.T.Helper()
	g.rounds++
	payload := fmt.Sprintf(`"round %d"`, g.rounds)
	rows := make([]string, keysPerRound)
	for i := range rows {
		rows[i] = fmt.Sprintf("('%s', 'order-%d', 'made', '%s')", g.Types[0], i, payload)
	}
	g.Exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES " + strings.Join(rows, ", "))
	harness.Eventually(g.T, "the round is published", func() bool {
		records := harness.RecordsAt(g.T, g.Level, g.Topics[0])
		misplaced = 0
		for _, r := range records {
			if strings.Contains(string(r.Value), strings.Trim(payload, `"`)) && r.Partition != partitioner.Murmur2.Partition(r.Key, g.partitions) {
				misplaced++
			}
		}
		return len(records) == g.rounds*keysPerRound
	})
	return misplaced
}

//test:tier nightly=mysql
func TestPartitionsAddedDuringAPauseApplyFromResume(t *testing.T) {
	variants := []e2e.Variant{{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}, e2e.On("mysql")}
	e2e.EachAlternatingMode(t, 1, variants, func(t *testing.T, f *e2e.Fixture) {
		g := newGrowingTopic(f.AllowPurge())
		standby := f.Start("OUTBOXD_HTTP_ADDR=" + harness.FreeAddr(t))
		f.WaitState(standby, "standby")

		f.Run(0, "pause", "--yes")
		g.grow(2)
		f.Run(0, "resume", "--yes")
		expect.Equal(t, "misplaced keys after resume", g.publishRound(), 0)
		expect.Equal(t, "verify", f.Run(0, "verify", "--wait"), "Verified: 100 events delivered, and none is missing or pending.\n")
		expect.Contains(t, "check", f.Reported("kafka.partitioner"), f.Topics[0]+" (which has got more partitions)")
		expect.Lacks(t, "purge", f.Run(0, "purge", "--older-than", "0s", "--dry-run"), "partition")
		expect.Equal(t, "warnings about partitions", e2e.CountWarnings(g.active, "more partitions"), 0)

		f.Run(0, "pause", "--yes")
		g.active.Stop(t)
		f.WaitState(standby, "paused")
		g.grow(2)
		f.Env["OUTBOXD_HTTP_ADDR"] = strings.TrimPrefix(standby.HTTP, "http://")
		f.Run(0, "resume", "--yes")
		expect.Equal(t, "misplaced keys after a takeover", g.publishRound(), 0)
		expect.Lacks(t, "check", f.Reported("kafka.partitioner"), "producer")
	})
}

// It waits a minute for the producer to refresh its metadata.
//
//test:tier nightly
func TestPartitionsAddedWithoutAPauseAreNamed(t *testing.T) {
	t.Parallel()
	g := newGrowingTopic(e2e.NewFixture(t, e2e.On("postgres")))
	g.grow(2)
	harness.Eventually(t, "the new partitions are used", func() bool {
		time.Sleep(5 * time.Second) // so that the records that check samples include the earlier ones
		return g.publishRound() == 0
	})
	named := fmt.Sprintf("were added to topic %q without `outboxd pause`", g.Topics[0])
	expect.Contains(t, "verify", g.Run(0, "verify", "--wait"), named)
	expect.Contains(t, "check", g.Reported("kafka.partitioner"), named)
}
