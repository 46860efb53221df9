package harness

import (
	"cmp"
	"context"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/load"
)

// relay stands in for outboxd: it produces one record for each event.
func relay(t *testing.T, events []checker.Event) {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(Brokers(t)...)) // its default partitioner is the Java client's
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	for _, e := range events {
		r := &kgo.Record{Topic: e.Topic, Key: e.Key, Value: e.Value}
		for _, h := range e.Headers {
			r.Headers = append(r.Headers, kgo.RecordHeader{Key: h.Name, Value: h.Value})
		}
		client.Produce(context.Background(), r, func(_ *kgo.Record, err error) {
			if err != nil {
				t.Errorf("produce: %v", err)
			}
		})
	}
	if err := client.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// The checker accepts a correct relay of the generated load, and reports a record that has no row.
func TestCheckerAcceptsRelayedLoad(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		service string
		shapes  []Shape
	}{
		{"postgres", []Shape{Plain, Debezium}},
		{"mysql", []Shape{Plain, Debezium, Binary}},
		{"mariadb", []Shape{Plain, Debezium, Binary}},
	} {
		for _, shape := range c.shapes {
			t.Run(c.service+"/"+shape.String(), func(t *testing.T) {
				t.Parallel()
				loadAndCheck(t, c.service, shape)
			})
		}
	}
}

func loadAndCheck(t *testing.T, service string, shape Shape) {
	db := NewDatabase(t, service)
	db.CreateOutbox(t, shape)
	kinds := []string{Unique("order-"), Unique("invoice-")}
	topics := []string{"outbox.event." + kinds[0], "outbox.event." + kinds[1]}
	CreateTopics(t, 6, topics...)
	cfg := load.Config{Events: 200, Aggregates: 50, Types: kinds, Table: shape.Load(), Dialect: db.Dialect(), Seeds: Seeds(t)}
	for range 2 { // the second run continues the first run's sequence numbers
		got, err := load.Run(t.Context(), db.SQL(), cfg)
		if err != nil || got.Committed != 200 || got.Rollbacks == 0 {
			t.Fatalf("load: %+v, %v", got, err)
		}
	}
	events := db.CommittedEvents(t, shape.Checker())
	if len(events) != 400 {
		t.Fatalf("%d events committed, want 400", len(events))
	}
	requireGapless(t, events)

	tail := NewTail(t, topics...)
	slices.SortFunc(events, func(a, b checker.Event) int { return cmp.Compare(a.Seq, b.Seq) })
	relay(t, events)
	tail.WaitEvents(t, 400)
	tail.WaitRecords(t, 400)
	records := Records(t, topics...)
	checker.Require(t, checker.Check(events, records), 0)
	if r := checker.Check(events[1:], records); r.Phantom.Count != 1 {
		t.Errorf("a record without a row was not reported:\n%s", r)
	}
}

// requireGapless requires each aggregate's sequence numbers to be 1, 2, 3, …
func requireGapless(t *testing.T, events []checker.Event) {
	t.Helper()
	count, last := make(map[string]int64), make(map[string]int64)
	for _, e := range events {
		at := e.Topic + string(e.Key)
		count[at]++
		last[at] = max(last[at], e.Seq)
	}
	for at, n := range count {
		if last[at] != n {
			t.Errorf("%s: %d events, but the last sequence number is %d", at, n, last[at])
		}
	}
}

// A restart takes about half a second, which is too short for pgx to doubt its idle connections.
func TestStatementAfterRestartGetsNewConnection(t *testing.T) {
	t.Parallel()
	Exclusive(t, "postgres")
	db := NewPostgres(t, "postgres")
	db.Exec(t, "SELECT 1")
	db.Exec(t, "SELECT 1") // pgx measures idleness from a connection's last reuse
	Ctl(t, "stop", "postgres")
	Ctl(t, "start", "postgres")
	if _, err := db.SQL().ExecContext(t.Context(), "SELECT 1"); err != nil {
		t.Errorf("the first statement after a restart failed: %v", err)
	}
}
