package main

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
)

const (
	orderPartitions = 7
	distinctOrders  = 3001 // an order recurs after 2 MB, beyond any batch
	// eventsPerAggregate is an average.
	eventsPerAggregate = 5
)

// orders is an outbox table of JSON orders, and a connector whose saved position is before all of them.
type orders struct {
	*contender
	binary     string
	n          int // rows committed so far
	aggregates int
	filled     time.Time
	tallies    map[string]tally // by condition
	random     *rand.Rand
}

// newOrders creates an empty outbox, and the orders that it will get.
func (r *featureRun) newOrders(b *testing.B, aggregates int) *orders {
	b.Helper()
	db := newMaintainedOutbox(b, r.database.service)
	o := &orders{binary: r.binary, aggregates: aggregates, random: rand.New(rand.NewPCG(1, 2))}
	o.contender = &contender{db: db, name: harness.Unique("bench_"), dir: b.TempDir(), server: serverVersion(b, db)}
	rows := make([]string, distinctOrders)
	for i := range rows {
		rows[i] = fmt.Sprintf("(%d, '%s')", i, randomOrder(o.random, 380+o.random.IntN(650))) // 700 bytes on average
	}
	execf(b, db, "CREATE TABLE orders (id bigint PRIMARY KEY, body %s)", o.either("jsonb", "json"))
	execf(b, db, "INSERT INTO orders VALUES %s", strings.Join(rows, ", "))
	if m, ok := db.(*harness.MySQL); ok { // a dump by GTID reads its first file from the start
		m.Exec(b, "FLUSH BINARY LOGS")
	}
	return o
}

func (r *featureRun) newUsualOrders(b *testing.B) *orders {
	b.Helper()
	return r.newOrders(b, r.n/eventsPerAggregate)
}

// either returns the SQL for the database.
func (o *orders) either(postgres, mysql string) string {
	if o.db.Dialect() == load.Postgres {
		return postgres
	}
	return mysql
}

// enter makes the connector's first start, and saves its position.
func (o *orders) enter(b *testing.B) {
	b.Helper()
	p := harness.Start(b, o.command(b, "unused.", nil))
	p.WaitActive(b)
	p.Stop(b)
	o.keepSlot(b)
}

// commit adds n rows in transactions of 50 to 150. It leaves ids unused between them, as MySQL does by itself.
func (o *orders) commit(b *testing.B, n int) {
	b.Helper()
	const statement = `INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload)
		SELECT '%s', CONCAT('order-', seq * 7919 %% %d), 'OrderChanged', %s
		FROM (SELECT id + %d AS seq, body FROM orders WHERE id >= %d AND id < %d) chosen ORDER BY seq%s`
	payload := o.either("body || jsonb_build_object('seq', seq)", "JSON_SET(body, '$.seq', seq)")
	for end := o.n + n; o.n < end; {
		first := o.n % distinctOrders
		rows := min(50+o.random.IntN(101), end-o.n, distinctOrders-first)
		gap := fmt.Sprintf("; SELECT nextval('outbox_id_seq') FROM generate_series(1, %d)", o.random.IntN(8))
		execf(b, o.db, statement, backlogType, o.aggregates, payload, o.n-first, first, first+rows, o.either(gap, ""))
		o.n += rows
	}
	o.filled, o.tallies = time.Now(), make(map[string]tally)
	o.tidy(b)
}

// tidy does what the server would otherwise do during a measurement.
func (o *orders) tidy(b *testing.B) {
	b.Helper()
	if o.db.Dialect() == load.Postgres {
		tidyPostgres(b, o.db)
	} else {
		execf(b, o.db, "ANALYZE TABLE outbox")
	}
}

// number runs a query that returns one number.
func (o *orders) number(b *testing.B, format string, args ...any) (n int) {
	b.Helper()
	if err := o.db.SQL().QueryRowContext(b.Context(), fmt.Sprintf(format, args...)).Scan(&n); err != nil {
		b.Fatal(err)
	}
	return n
}

// command returns the connector's command with a checkpoint file.
func (o *orders) command(b *testing.B, prefix string, settings outboxd) harness.Command {
	b.Helper()
	common := outboxd{"OUTBOXD_LOG_LEVEL": "info", "OUTBOXD_HTTP_ADDR": harness.FreeAddr(b), "OUTBOXD_HTTP_TOKEN": "a-token-for-the-benchmark"}
	command := outboxd(merged(common, settings)).command(b, o.db, o.name, o.dir, prefix)
	command.Binary = o.binary
	return command
}

// delivery is one history of the connector, with its own topics.
type delivery struct {
	*orders
	prefix   string
	run      harness.Command
	instance *harness.Process // the latest
}

func newPrefix() string { return harness.Unique("features-") + "." }

// rewind returns the connector at its saved position, with its checkpoint in Kafka. It creates no topic for events.
func (o *orders) rewind(b *testing.B, settings outboxd) *delivery {
	b.Helper()
	d := &delivery{orders: o, prefix: newPrefix()}
	d.run = o.command(b, d.prefix, settings)
	o.rewindSlot(b)
	copyCheckpoint(b, d.run, d.prefix)
	return d
}

// another returns a connector that has not started yet.
func (o *orders) another(b *testing.B, settings outboxd) *delivery {
	b.Helper()
	d := &delivery{orders: o, prefix: newPrefix()}
	own := outboxd{"OUTBOXD_NAME": harness.Unique("another-"), "OUTBOXD_CHECKPOINT": "kafka:" + harness.NewCheckpointTopic(b)}
	d.run = o.command(b, d.prefix, merged(own, settings))
	return d
}

func (d *delivery) topic() string { return d.prefix + backlogType }

// with returns the connector's command with further settings.
func (d *delivery) with(settings outboxd) harness.Command {
	c := d.run
	c.Env = merged(c.Env, settings)
	return c
}

// publish creates the topic, and times a new instance until all rows are in it. The instance keeps running.
func (d *delivery) publish(b *testing.B) (s Sample) {
	b.Helper()
	harness.CreateTopics(b, orderPartitions, d.topic())
	topic := newProgress(b, d.topic(), orderPartitions)
	defer topic.client.Close()
	d.instance, s = timeProcess(b, d.run, func(p *harness.Process) bool {
		if topic.added(b, orderPartitions) < d.n {
			return false
		}
		// The offsets also count the markers of transactions, and records that are not committed yet.
		return d.run.Env["OUTBOXD_DELIVERY"] == "" || reaches(p, "outboxd_events_delivered_total", d.n)
	})
	s.Events = d.n
	return s
}

func reaches(p *harness.Process, metric string, n int) bool {
	value, _ := p.Metric(metric)
	return int(value) >= n
}

// start runs a new instance with further settings, and waits until it is active.
func (d *delivery) start(b *testing.B, settings outboxd) {
	b.Helper()
	d.instance = harness.Start(b, d.with(settings))
	d.instance.WaitActive(b)
}

// stop ends the instance if it is running.
func (d *delivery) stop(b *testing.B) {
	b.Helper()
	if d.instance.Running() {
		d.instance.Stop(b)
	}
}

// deliver publishes all rows, for a feature that begins where they are delivered. No instance runs afterwards.
func (o *orders) deliver(b *testing.B) *delivery {
	b.Helper()
	d := o.rewind(b, nil)
	if d.publish(b).Over {
		b.Fatalf("the rows were not published within %v", *waitLimit)
	}
	d.stop(b)
	return d
}

// newDelivered returns a new table whose rows are delivered.
func (r *featureRun) newDelivered(b *testing.B) *delivery {
	b.Helper()
	o := r.newUsualOrders(b)
	o.enter(b)
	o.commit(b, r.n)
	return o.deliver(b)
}

// requireRecords requires that a topic has one record for each of the rows that match where, and that each value
// contains want. It compares their number and the sum of their ids, which is much quicker than the checker.
func (o *orders) requireRecords(b *testing.B, topic, where, want string) {
	b.Helper()
	records, sum := harness.RecordsAt(b, checker.Committed, topic), 0
	for _, r := range records {
		id := r.ID()
		n, _ := strconv.Atoi(string(bytes.Trim(id[bytes.LastIndexByte(id, ':')+1:], `"}`))) // a header format may wrap it
		sum += n
		if !bytes.Contains(r.Value, []byte(want)) {
			b.Fatalf("%s lacks %q: %q", &r, want, r.Value)
		}
	}
	if got, rows := (tally{len(records), sum}), o.tally(b, where); got != rows {
		b.Fatalf("%s has %+v, and the table %+v", topic, got, rows)
	}
}

type tally struct{ events, sumOfIDs int }

// tally counts the rows that match where. It reads the table only once for each condition and commit.
func (o *orders) tally(b *testing.B, where string) tally {
	b.Helper()
	t, ok := o.tallies[where]
	if !ok {
		if err := o.db.SQL().QueryRowContext(b.Context(), "SELECT count(*), sum(id) FROM outbox WHERE "+where).Scan(&t.events, &t.sumOfIDs); err != nil {
			b.Fatal(err)
		}
		o.tallies[where] = t
	}
	return t
}

const (
	allRows = "id > 0"
	inOrder = `"orderId"` // is in every order
)
