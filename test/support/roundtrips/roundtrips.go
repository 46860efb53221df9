// Package roundtrips counts the sequential round trips that outboxd needs to start, to take over and to run `check`.
//
// The instance that is measured reaches its database and a single broker through delay lines, without TLS. A writer
// commits events all the time. A count ends with the request that makes the first event visible: its Produce request,
// or with exactly-once delivery the commit that follows it.
package roundtrips

import (
	"bytes"
	"maps"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/kafkaproxy"
	"github.com/outboxd/outboxd/test/support/load"
)

// roundTrip is long enough to keep concurrent requests in step; see faultproxy.Trips.
const roundTrip = 30 * time.Millisecond

const eventsPerSecond = 50

// Setup selects what is measured.
type Setup struct {
	Service     string // the database
	ExactlyOnce bool
	Binary      string // "" for the binary under test
}

// Connector is a new connector with a database of its own. FirstStart must precede Start and Takeover.
type Connector struct {
	setup  Setup
	outbox *harness.Outbox
}

// New creates the table and the event topics, and starts the writer.
func New(t testing.TB, s Setup) *Connector {
	t.Helper()
	newOutbox := harness.NewOutbox
	if s.ExactlyOnce {
		newOutbox = harness.NewExactlyOnce
	}
	o := newOutbox(t, s.Service, 3)
	o.Env["OUTBOXD_START"] = harness.DatedNow
	harness.DeleteTopicsLater(t, o.Topics...) // or the next connector's first start would sample their records

	cfg := o.Load()
	cfg.PerSecond = eventsPerSecond
	writer, err := load.Start(t.Context(), o.DB.SQL(), cfg)
	if err != nil {
		t.Fatalf("load: %v", err)
	}
	t.Cleanup(func() { _, _ = writer.Stop() })
	return &Connector{setup: s, outbox: o}
}

// FirstStart counts from the start of a process that finds neither a checkpoint nor its topic.
func (c *Connector) FirstStart(t testing.TB) Count {
	t.Helper()
	return c.Start(t)
}

// Start counts from the start of the process, and then stops it.
func (c *Connector) Start(t testing.TB) Count {
	t.Helper()
	command, trips := c.distantCommand(t)
	p := harness.Start(t, command)
	count := c.untilFirstEvent(t, trips, 0)
	p.Stop(t)
	return count
}

// Takeover counts a standby's round trips from the moment at which the active instance is sent the signal.
func (c *Connector) Takeover(t testing.TB, signal os.Signal) Count {
	t.Helper()
	active := harness.Start(t, harness.Command{Binary: c.setup.Binary, Env: c.outbox.Env})
	active.WaitActive(t)
	command, trips := c.distantCommand(t)
	standby := harness.Start(t, command)
	standby.WaitCode(t, "/readyz?for=rollout", http.StatusOK)

	before := trips.Completed()
	active.Signal(signal)
	count := c.untilFirstEvent(t, trips, before)
	active.Wait(t)
	standby.Stop(t)
	return count
}

// Check counts the round trips of `outboxd check`, which must pass.
func (c *Connector) Check(t testing.TB) Count {
	t.Helper()
	command, trips := c.distantCommand(t)
	command.Args = []string{"check"}
	p := harness.Start(t, command)
	if code := p.Wait(t); code != 0 {
		t.Fatalf("check: exit code %d\n%s%s", code, p.Stdout(), p.Log())
	}
	return newCount(trips.Requests(), 0, trips.Completed())
}

// distantCommand returns the connector's command with new delay lines to its servers.
func (c *Connector) distantCommand(t testing.TB) (harness.Command, *faultproxy.Trips) {
	t.Helper()
	trips := new(faultproxy.Trips)
	database, err := trips.NewLine(c.setup.Service, c.outbox.DB.Addr())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(database.Close)
	database.SetRoundTrip(roundTrip)
	broker, err := kafkaproxy.NewLine(harness.Brokers(t)[0], trips)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(broker.Close)
	broker.SetRoundTrip(roundTrip)

	env := maps.Clone(c.outbox.Env)
	source, err := url.Parse(env["OUTBOXD_SOURCE_URL"])
	if err != nil {
		t.Fatal(err)
	}
	source.Host = database.Addr()
	env["OUTBOXD_SOURCE_URL"] = source.String()
	env["OUTBOXD_KAFKA_BROKERS"] = broker.Addr()
	return harness.Command{Binary: c.setup.Binary, Env: env}, trips
}

// untilFirstEvent counts the trips after the given one, until an event is visible.
func (c *Connector) untilFirstEvent(t testing.TB, trips *faultproxy.Trips, after int) Count {
	t.Helper()
	var requests []faultproxy.Request
	last := -1
	harness.Eventually(t, "an event is published", func() bool {
		requests = trips.Requests()
		last = c.firstPublication(requests)
		return last >= 0
	})
	// The request was no failed attempt, if events keep arriving.
	records, _ := c.outbox.Tail.Counts()
	c.outbox.Tail.WaitRecords(t, records+1)
	return newCount(requests, after, requests[last].Trip)
}

// firstPublication returns the index of the request that makes the first event visible, or -1.
func (c *Connector) firstPublication(requests []faultproxy.Request) int {
	produced := false
	return slices.IndexFunc(requests, func(r faultproxy.Request) bool {
		key, ok := kafkaKey(r)
		if !ok {
			return false
		}
		if key == kmsg.Produce && bytes.Contains(r.Data, []byte("outbox.event.")) {
			produced = true
		}
		return produced && (!c.setup.ExactlyOnce || key == kmsg.EndTxn)
	})
}

// checkpointTopic returns the name of the connector's checkpoint topic.
func (c *Connector) checkpointTopic() string {
	return strings.TrimPrefix(c.outbox.Env["OUTBOXD_CHECKPOINT"], "kafka:")
}
