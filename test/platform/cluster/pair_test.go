package cluster

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/stored"
)

const (
	atLeastOnce = "at-least-once"
	exactlyOnce = "exactly-once"

	pairPartitions = 3
	lossGauge      = "outboxd_known_losses"
)

// pair is a connector on Postgres with an active instance and a standby.
type pair struct {
	*harness.Outbox
	t               *testing.T
	delivery        string
	active, standby *harness.Process
	sequence        int // of the last event of deliver
}

// startPair starts a connector with the "NAME=value" settings.
func startPair(t *testing.T, delivery string, settings ...string) *pair {
	t.Helper()
	c := &pair{t: t, delivery: delivery}
	if delivery == exactlyOnce {
		c.Outbox = harness.NewExactlyOnce(t, "postgres", pairPartitions)
	} else {
		c.Outbox = harness.NewOutbox(t, "postgres", pairPartitions)
	}
	c.Env["OUTBOXD_NAME"] = harness.Unique(delivery + "-")
	for _, setting := range settings {
		name, value, _ := strings.Cut(setting, "=")
		c.Env[name] = value
	}
	c.start()
	return c
}

func (c *pair) start() {
	c.t.Helper()
	c.active = harness.Start(c.t, harness.Command{Env: c.Env})
	c.waitRole(c.active, "active")
	c.startStandby()
}

func (c *pair) startStandby() {
	c.t.Helper()
	c.standby = harness.Start(c.t, harness.Command{Env: c.Env})
	c.waitRole(c.standby, "standby")
}

func (c *pair) waitRole(p *harness.Process, state string) {
	c.t.Helper()
	harness.Eventually(c.t, "an instance is "+state, func() bool { return p.Status()["state"] == state })
}

func (c *pair) stop() {
	c.t.Helper()
	c.standby.Stop(c.t)
	c.active.Stop(c.t)
}

// crash kills the active instance, and starts another standby once the first has taken over.
func (c *pair) crash() {
	c.t.Helper()
	c.active.Kill()
	c.active = c.standby
	c.waitRole(c.active, "active")
	c.startStandby()
}

func (c *pair) delivered() float64 {
	n, _ := c.active.Metric("outboxd_events_delivered_total")
	return n
}

// deliver commits n events for each topic of an idle connector, and waits until the checkpoint has them. They go round 20
// aggregates, which reach every partition.
func (c *pair) deliver(n int) {
	c.t.Helper()
	const statement = `INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload)
		SELECT $1, 'key-' || i % 20, 'changed', jsonb_build_object('seq', i) FROM generate_series($2::int + 1, $2::int + $3::int) i`
	want := c.delivered() + float64(n*len(c.Topics))
	for _, topic := range c.Topics {
		c.DB.(*harness.Postgres).Exec(c.t, statement, strings.TrimPrefix(topic, "outbox.event."), c.sequence, n)
	}
	c.sequence += n
	c.waitSaved(want)
}

// waitSaved waits until the active instance has delivered that many events, and saved all.
func (c *pair) waitSaved(delivered float64) {
	c.t.Helper()
	harness.Eventually(c.t, "the events are delivered and saved", func() bool {
		return c.delivered() >= delivered && c.active.Status()["unsaved_events"] == 0.0
	})
}

// insert commits one event of a new aggregate for the first topic, and returns its id.
func (c *pair) insert() int64 {
	c.t.Helper()
	const statement = `INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ($1, $2, 'created', '{"seq": 1}') RETURNING id`
	return c.DB.(*harness.Postgres).Int(c.t, statement, c.Type(), harness.Unique("single-"))
}

// run runs a command line beside the instances, requires its exit code, and returns its output.
func (c *pair) run(exit int, line string) string {
	c.t.Helper()
	env := maps.Clone(c.Env)
	env["OUTBOXD_HTTP_ADDR"] = strings.TrimPrefix(c.active.HTTP, "http://")
	p := harness.Start(c.t, harness.Command{Args: strings.Fields(line)[1:], Env: env})
	code := p.Wait(c.t)
	out := p.Stdout() + p.Log()
	if code != exit {
		c.t.Fatalf("%s: %s: exit code %d, want %d\n%s", c.delivery, line, code, exit, out)
	}
	return out
}

// These commands hold the high watermarks against the ends.
const (
	verify = "verify --allow-repeats"
	dryRun = "purge --older-than 0s --dry-run"
)

// startInspection starts one of those commands. The harness fails the test if it reports a break. A fault may make it
// fail for another reason, so wait repeats it until it has succeeded.
func startInspection(t *testing.T, o *harness.Outbox, line string) (wait func()) {
	t.Helper()
	start := func() *harness.Process {
		p := harness.Start(t, harness.Command{Args: strings.Fields(line), Env: o.Env})
		p.MayFail()
		return p
	}
	p := start()
	return func() {
		t.Helper()
		harness.Eventually(t, "outboxd "+line+" succeeds", func() bool {
			if p.Wait(t) == 0 {
				return true
			}
			if p.FalseBreak() != "" {
				t.FailNow()
			}
			t.Logf("outboxd %s is repeated after %s", line, p.Ending())
			p = start()
			return false
		})
	}
}

// requireEndsWithoutBreak requires that a connector has stored an end for each partition with a record, and no break.
func requireEndsWithoutBreak(t *testing.T, o *harness.Outbox) {
	t.Helper()
	offsets := stored.Load(t, o.Env)
	expect.Equal(t, "a break is stored", offsets.HasBreak, false)
	records := harness.Records(t, o.Topics...)
	expect.AtLeast(t, "records", len(records), 1)
	for _, r := range records {
		if ends := offsets.Ends[r.Topic]; int(r.Partition) >= len(ends) || ends[r.Partition] == 0 {
			t.Fatalf("partition %d of %s has no end in %v", r.Partition, r.Topic, ends)
		}
	}
}

// reassign moves all partitions of a topic to the replicas, and makes the first of them the leader.
func reassign(t *testing.T, topic string, replicas ...int32) {
	t.Helper()
	var moves kadm.AlterPartitionAssignmentsReq
	var moved kadm.TopicsSet
	for number := range describe(t, topic).Partitions {
		moves.Assign(topic, number, replicas)
		moved.Add(topic, number)
	}
	admin(t, func(ctx context.Context, c *kadm.Client) error {
		responses, err := c.AlterPartitionAssignments(ctx, moves)
		if err != nil {
			return err
		}
		return responses.Error()
	})
	waitForPartitions(t, topic, fmt.Sprint("the replicas are ", replicas), func(p kadm.PartitionDetail) bool {
		return slices.Equal(p.Replicas, replicas) && len(p.ISR) == len(replicas)
	})
	admin(t, func(ctx context.Context, c *kadm.Client) error {
		_, err := c.ElectLeaders(ctx, kadm.ElectPreferredReplica, moved)
		return err
	})
	waitForPartitions(t, topic, fmt.Sprint("the leader is ", replicas[0]), func(p kadm.PartitionDetail) bool { return p.Leader == replicas[0] })
}

// waitForPartitions waits until a condition holds for every partition of a topic.
func waitForPartitions(t *testing.T, topic, what string, holds func(kadm.PartitionDetail) bool) {
	t.Helper()
	harness.Eventually(t, what, func() bool {
		for _, p := range describe(t, topic).Partitions {
			if !holds(p) {
				return false
			}
		}
		return true
	})
}
