package main

import (
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
)

// rejectionShape is a backlog of which Kafka rejects one event in each period.
type rejectionShape struct {
	name           string
	events, period int
	topic          map[string]string // its settings
	settings       outboxd
	column, value  string // of a rejected row
}

var rejectionShapes = []rejectionShape{
	{tooLargeEvents, 20_000, 200, map[string]string{"max.message.bytes": "4000"}, nil,
		"payload", "jsonb_build_object('fill', (SELECT string_agg(md5(n || '-' || i), '') FROM generate_series(1, 200) i))"},
	{futureEvents, 20_000, 200, nil, outboxd{"OUTBOXD_COLUMN_TIMESTAMP": "created_at"},
		"created_at", "now() + interval '3 days'"},
	{keylessEvents, 800, 100, map[string]string{"cleanup.policy": "compact"}, outboxd{"OUTBOXD_ON_NULL_KEY": "null", "OUTBOXD_REJECT_AFTER": "5s"},
		"aggregate_id", "NULL"},
}

// eachDelivery records a case of the table of rejections, for this build's delivery modes. The cases have their own
// sizes and do not depend on the database, so they run only with Postgres and the large input.
func (r *featureRun) eachDelivery(b *testing.B, name string, newOutbox func() *orders, measure func(*delivery) Sample) {
	b.Helper()
	if r.small == nil || r.shared.db.Dialect() != load.Postgres {
		return
	}
	r.first.stop(b)
	o := newOutbox()
	record := func(program string, settings outboxd) {
		s := measure(o.rewind(b, settings))
		s.Workload, s.Case, s.Program, s.Server = rejections, name, program, o.server
		record(b, r.round, s)
	}
	record(r.program, nil)
	if r.program == byOutboxd {
		record(byExactlyOnce, outboxd{"OUTBOXD_DELIVERY": "exactly-once"})
	}
}

func (r *featureRun) rejections(b *testing.B) {
	b.Helper()
	for _, shape := range rejectionShapes {
		r.eachDelivery(b, shape.name, func() *orders { return shape.newOutbox(b, r) }, func(d *delivery) Sample { return shape.measure(b, d) })
	}
	r.eachDelivery(b, releasingRejected, func() *orders { return r.newFilled(b, 200, 2000) }, func(d *delivery) Sample {
		// With a single partition, the topic has a record batch for each request.
		harness.CreateTopics(b, 1, d.topic())
		if d.park(b, wrongHeaders).Over {
			b.Fatalf("the events were not parked within %v", *waitLimit)
		}
		d.stop(b)
		d.start(b, nil)
		s := d.release(b)
		if !s.Over {
			s.Requests = countBatches(b, d.topic(), d.n)
		}
		return s
	})
}

// entryMemory parks half of the input's size as an entry each and releases them, beside purging and marking.
func (r *featureRun) entryMemory(b *testing.B) {
	b.Helper()
	n := r.n / 2
	r.eachDelivery(b, manyEntries, func() *orders { return r.newFilled(b, n, n) }, func(d *delivery) Sample {
		harness.CreateTopics(b, orderPartitions, d.topic())
		// The rows must outlast the release, but each pass of purging reads the parked events whatever their age.
		d.run = d.with(outboxd{"OUTBOXD_PARK_MAX": "1000000", "OUTBOXD_PURGE_AFTER": "1h", "OUTBOXD_MARK_DELIVERED": markSetting})
		execf(b, d.db, "UPDATE outbox SET published_at = NULL WHERE published_at IS NOT NULL")
		parked := d.park(b, wrongHeaders)
		if parked.Over {
			b.Fatalf("the events were not parked within %v", *waitLimit)
		}
		d.stop(b)
		d.start(b, nil)
		s := d.release(b)
		s.ParkingRSS = parked.PeakRSS
		return s
	})
}

// newFilled returns a new table with n orders that are yet to be published.
func (r *featureRun) newFilled(b *testing.B, aggregates, n int) *orders {
	b.Helper()
	o := r.newOrders(b, aggregates)
	o.enter(b)
	o.commit(b, n)
	return o
}

// newOutbox commits the backlog in transactions of 100. Each rejected event has an aggregate of its own.
func (shape rejectionShape) newOutbox(b *testing.B, r *featureRun) *orders {
	b.Helper()
	o := r.newOrders(b, shape.events/eventsPerAggregate)
	execf(b, o.db, "ALTER TABLE outbox ALTER aggregate_id DROP NOT NULL")
	o.enter(b)
	ifRejected := func(then, otherwise string) string {
		return fmt.Sprintf("CASE WHEN n %% %d = %d THEN %s ELSE %s END", shape.period, shape.period/2, then, otherwise)
	}
	values := map[string]string{
		"aggregate_id": ifRejected("'rejected-' || n", fmt.Sprint("'order-' || n % ", o.aggregates)),
		"payload":      "body",
		"created_at":   "now()",
	}
	values[shape.column] = ifRejected(shape.value, values[shape.column])
	for ; o.n < shape.events; o.n += 100 {
		execf(b, o.db, `INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, created_at)
			SELECT '%s', %s, 'OrderChanged', %s, %s FROM generate_series(%d, %d) n JOIN orders ON id = n %% %d ORDER BY n`,
			backlogType, values["aggregate_id"], values["payload"], values["created_at"], o.n+1, o.n+100, distinctOrders)
	}
	return o
}

// measure times a new instance until it has parked the rejected events, and published the others.
func (shape rejectionShape) measure(b *testing.B, d *delivery) Sample {
	b.Helper()
	harness.DeleteTopicsLater(b, d.topic())
	harness.CreateTopic(b, d.topic(), orderPartitions, shape.topic)
	d.useDeadLetters(b)
	rejected := shape.events / shape.period
	var s Sample
	d.instance, s = timeProcess(b, d.with(shape.settings), func(p *harness.Process) bool {
		inFlight, _ := p.Metric("outboxd_in_flight_events")
		return reaches(p, "outboxd_parked_aggregates", rejected) && inFlight == 0
	})
	s.Events = d.n
	if s.Over {
		return s
	}
	timeCommand(b, d.run, "", "verify", "--wait", "--to-id", "0") // the events after the last rejected one
	restarts, _ := d.instance.Metric("outboxd_restarts_total")
	s.Restarts = int(restarts)
	d.stop(b)

	records, ids := harness.RecordsAt(b, checker.Committed, d.topic()), map[string]bool{}
	for i := range records {
		ids[string(records[i].ID())] = true
	}
	s.Duplicates = len(records) - len(ids)
	if len(ids) != d.n-rejected {
		b.Fatalf("%s has %d events, want %d", d.topic(), len(ids), d.n-rejected)
	}
	return s
}

// batchCounter counts the record batches with events that a consumer reads.
type batchCounter struct{ atomic.Int64 }

func (c *batchCounter) OnFetchBatchRead(_ kgo.BrokerMetadata, _ string, _ int32, m kgo.FetchBatchMetrics) {
	if m.CompressionType != 0 { // the marker of a transaction is not compressed
		c.Add(1)
	}
}

// countBatches returns the number of record batches in a topic with n events.
func countBatches(b *testing.B, topic string, n int) int {
	b.Helper()
	var batches batchCounter
	client := newClient(b, kgo.ConsumeTopics(topic), kgo.WithHooks(&batches))
	defer client.Close()
	for n > 0 {
		fetches := client.PollFetches(b.Context())
		if err := fetches.Err(); err != nil {
			b.Fatal(err)
		}
		n -= fetches.NumRecords()
	}
	return int(batches.Load())
}
