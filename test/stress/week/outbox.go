package week

import (
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/release"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/kafkaproxy"
)

const (
	day  = 24 * time.Hour
	week = 7 * day

	// OldRows is how many rows come of age when an operation needs some. The history has purged as many.
	OldRows = 500
	// NewRows is how many events a recovery has to publish, and how many rows a start has to mark.
	NewRows = 1000
)

// Outbox is a table with its topic and its connector, which runs only during an operation. Operations can be repeated,
// in any order and with any binary, except that a Postgres table with commit timestamps has to be marked last.
type Outbox struct {
	// Binary is the outboxd that the next operation runs.
	Binary string
	// RecordBytes is what publishing has sent to Kafka for each event.
	RecordBytes float64

	*table
	events, checkpoints topic
	databaseProxy       *faultproxy.Proxy
	kafkaProxy          *kafkaproxy.Proxy
	env                 map[string]string

	began     time.Time     // when row 0 was created
	interval  time.Duration // between two rows of the history
	age       time.Duration // at which rows are purged
	replayed  int           // records
	recovered bool
}

// New fills a table and lives through its history, on the server of StartServer.
func New(t testing.TB, s Scenario, size Size) *Outbox {
	t.Helper()
	o := &Outbox{Binary: harness.BinaryPath(t), table: newTable(t, s, size.Padded)}
	o.connect(t)
	rows := size.Rows + 2*OldRows
	if s.History == Streamed {
		rows += size.Earlier
	}
	o.interval = (week / time.Duration(size.Rows)).Truncate(time.Microsecond)
	o.began = time.Now().Add(-time.Duration(rows) * o.interval).Truncate(time.Microsecond)
	o.age = week + OldRows*o.interval

	if s.History != Snapshot {
		o.env["OUTBOXD_COLUMN_TIMESTAMP"] = "created_at"
	}
	if s.History == Released {
		o.Binary = releasedBinary(t)
	}
	if s.History == Streamed {
		o.stream(t, rows, size.Rows)
	} else {
		o.snapshot(t, rows)
	}
	o.RecordBytes = float64(o.kafkaProxy.Forwarded(faultproxy.ToServer)) / float64(rows)
	// Without the setting, the records seem to have been published when their rows were written, as in production. Commit
	// timestamps cannot be backdated, though, and would then make the rows look updated.
	if s.History != Dated && !s.hasCommitTimestamps() {
		delete(o.env, "OUTBOXD_COLUMN_TIMESTAMP")
	}
	if s.History == Expired {
		o.events.expire(t, time.Now().Add(day/2-week))
	}
	o.Binary, o.age = harness.BinaryPath(t), week
	o.analyze(t)
	return o
}

// releasedBinary returns the latest release's.
func releasedBinary(t testing.TB) string {
	t.Helper()
	path, err := harness.BuildRelease(release.Latest().Commit)
	require.NoError(t, "build the release", err)
	return path
}

// connect creates the topic, the proxies and the settings.
func (o *Outbox) connect(t testing.TB) {
	t.Helper()
	name := harness.Unique("week-")
	harness.DeleteTopicsLater(t, name)
	harness.CreateTopic(t, name, Partitions, map[string]string{"retention.ms": "-1"})
	o.events, o.checkpoints = openTopic(t, name), openTopic(t, harness.NewCheckpointTopic(t))

	var err error
	o.databaseProxy, err = faultproxy.New(o.db.Addr())
	require.NoError(t, "start the database's proxy", err)
	t.Cleanup(o.databaseProxy.Close)
	o.kafkaProxy, err = kafkaproxy.New(harness.Brokers(t)[0])
	require.NoError(t, "start the broker's proxy", err)
	t.Cleanup(o.kafkaProxy.Close)

	o.env = map[string]string{
		"OUTBOXD_NAME":             name,
		"OUTBOXD_TABLES":           "outbox",
		"OUTBOXD_SOURCE_URL":       o.url(t, o.databaseProxy.Addr()),
		"OUTBOXD_KAFKA_BROKERS":    o.kafkaProxy.Addr(),
		"OUTBOXD_TOPIC":            name,
		"OUTBOXD_CHECKPOINT":       "kafka:" + o.checkpoints.name,
		"OUTBOXD_START":            "snapshot",
		"OUTBOXD_ON_LOST_POSITION": "recover",
		"OUTBOXD_LOG_LEVEL":        "info",
	}
	if o.isPostgres() {
		o.env["OUTBOXD_POSTGRES_PUBLICATION"] = "outbox"
		o.env["PGSSLMODE"] = harness.PostgresSSLMode
	}
}

// snapshot fills the table, publishes it at the first start, and purges its oldest rows.
func (o *Outbox) snapshot(t testing.TB, rows int) {
	t.Helper()
	o.fill(t, rows)
	o.createIndexes(t)
	o.analyze(t)
	o.publish(t)
	o.env["OUTBOXD_START"] = "resume"
	o.purge(t, o.age)
}

// stream writes one week after another while the connector runs. After each, it purges what is older than that week.
func (o *Outbox) stream(t testing.TB, rows, rowsPerWeek int) {
	t.Helper()
	o.createIndexes(t)
	o.publish(t)
	o.env["OUTBOXD_START"] = "resume"
	for weeksLeft := (rows - 2*OldRows - 1) / rowsPerWeek; weeksLeft >= 0; weeksLeft-- {
		p := o.start(t, nil)
		o.fill(t, rows-weeksLeft*rowsPerWeek-o.next)
		o.stopWhenPublished(t, p)
		o.analyze(t)
		o.purge(t, o.age+time.Duration(weeksLeft)*week)
	}
}

// fill adds rows of the history, which are marked already.
func (o *Outbox) fill(t testing.TB, rows int) {
	t.Helper()
	for ; rows > 0; rows -= rowsPerTransaction {
		o.insert(t, batch{rows: min(rows, rowsPerTransaction), first: o.createdAt(o.next), interval: o.interval, marked: true})
	}
}

// createdAt returns the creation time of a row of the history.
func (o *Outbox) createdAt(row int) time.Time { return o.began.Add(time.Duration(row) * o.interval) }

// write adds NewRows rows of the present.
func (o *Outbox) write(t testing.TB, marked bool) {
	t.Helper()
	const rows = 100
	for range NewRows / rows {
		o.insert(t, batch{rows: rows, first: time.Now(), interval: time.Microsecond, marked: marked})
	}
}

// publish runs the connector until it has published every row.
func (o *Outbox) publish(t testing.TB) { t.Helper(); o.stopWhenPublished(t, o.start(t, nil)) }

func (o *Outbox) stopWhenPublished(t testing.TB, p *harness.Process) {
	t.Helper()
	p.WaitActive(t)
	await(t, p, "every row is published", func() bool { return o.events.written(t) >= o.next+o.replayed })
	if o.env["OUTBOXD_START"] == "snapshot" && o.next > 0 {
		p.WaitLog(t, "snapshot complete", 0)
	}
	p.Stop(t)
}

// purge runs the connector until it has deleted the rows that have the given age now.
func (o *Outbox) purge(t testing.TB, age time.Duration) {
	t.Helper()
	old := o.countBefore(t, time.Now().Add(-age))
	if old == 0 {
		return
	}
	p := o.start(t, purgeAfter(age))
	// Purging rests for longer on a busy machine, so each step has a wait of its own.
	for purged := 0; purged < old; purged = metric(p, purgedRows) {
		what := fmt.Sprintf("more than %d of %d old rows are purged", purged, old)
		await(t, p, what, func() bool { return metric(p, purgedRows) > purged })
	}
	p.Stop(t)
}

// ensureOldRows lets time pass until at least OldRows rows are due to be purged, and returns their number.
func (o *Outbox) ensureOldRows(t testing.TB) int {
	t.Helper()
	for {
		old := o.countBefore(t, time.Now().Add(-o.age))
		if old >= OldRows {
			return old
		}
		o.age -= time.Duration(OldRows-old) * o.interval
	}
}

func purgeAfter(age time.Duration) map[string]string {
	return map[string]string{"OUTBOXD_PURGE_AFTER": age.String()}
}

// start starts a command, or else the connector, with further settings.
func (o *Outbox) start(t testing.TB, settings map[string]string, args ...string) *harness.Process {
	t.Helper()
	dir := t.TempDir()
	env := maps.Clone(o.env)
	env["TMPDIR"] = dir
	maps.Copy(env, settings)
	return harness.Start(t, harness.Command{Binary: o.Binary, Args: args, Env: env, Dir: dir})
}

// await waits for something that the connector does. It stops the test at an error, which the connector might only
// repeat.
func await(t testing.TB, p *harness.Process, what string, done func() bool) {
	t.Helper()
	harness.Eventually(t, what, func() bool {
		for _, line := range p.Warnings() {
			if line.Level == "error" {
				t.Fatalf("waiting until %s: %s", what, line.Text)
			}
		}
		return done()
	})
}

const purgedRows = "outboxd_rows_purged_total"

func metric(p *harness.Process, name string) int {
	value, _ := p.Metric(name)
	return int(value)
}
