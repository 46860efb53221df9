package accounting

import (
	"cmp"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/file"
	"github.com/outboxd/outboxd/checkpoint/topic"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// ledgerFixture writes rows whose event type is the exclusion that they should end up with, or "none".
type ledgerFixture struct {
	*e2e.Fixture
	schema, typeColumn, columns string
	store                       checkpoint.Store
}

func newLedgerFixture(f *e2e.Fixture) ledgerFixture {
	l := ledgerFixture{Fixture: f, schema: "public", typeColumn: "event_type", columns: "aggregate_type, aggregate_id, event_type, payload"}
	if f.Shape != harness.Plain {
		l.typeColumn, l.columns = "type", "aggregatetype, aggregateid, type, payload, id"
	}
	if !f.IsPostgres() {
		l.schema = f.QueryString("SELECT DATABASE()")
	}
	l.store = file.New(filepath.Join(f.Dir, e2e.CheckpointFile), f.Env["OUTBOXD_NAME"])
	if f.Store == e2e.InTopic {
		l.store = topic.Open(topic.Config{Conn: kafkaconn.Cluster{Brokers: harness.Brokers(f.T)}, Topic: f.CheckpointTopic(), Name: f.Env["OUTBOXD_NAME"]}, zap.NewNop())
	}
	f.T.Cleanup(func() { _ = l.store.Close() })
	return l
}

// insert commits n rows. Those of the aggregate "poison" exceed the size limit.
func (l ledgerFixture) insert(table, aggregate string, kind evidence.Reason, n int) {
	l.T.Helper()
	rows := make([]string, n)
	for i := range rows {
		l.NextSeq++
		fill, id := "", ""
		if aggregate == "poison" && i != 1 { // the second is only held back
			fill = strings.Repeat("x", 9000)
		}
		switch l.Shape {
		case harness.Debezium:
			id = fmt.Sprintf(", '00000000-0000-4000-8000-%012d'", l.NextSeq)
		case harness.Binary:
			id = fmt.Sprintf(", 0xff%030x", l.NextSeq)
		}
		rows[i] = fmt.Sprintf(`('%s', '%s', '%s', '{"seq": %d, "fill": "%s"}'%s)`, l.Types[0], aggregate, cmp.Or(kind, "none"), l.NextSeq, fill, id)
	}
	l.Exec("INSERT INTO " + table + " (" + l.columns + ") VALUES " + strings.Join(rows, ", "))
}

// mismatch describes a row whose exclusion in the stored ledger is not the expected one, or returns "".
func (l ledgerFixture) mismatch(table string) string {
	saved, err := l.store.Load(l.T.Context())
	if err != nil {
		return err.Error()
	}
	stored, err := evidence.Load(saved)
	if err != nil {
		l.T.Fatal(err)
	}
	rows, err := l.DB.SQL().QueryContext(l.T.Context(), "SELECT id, "+l.typeColumn+" FROM "+table)
	if err != nil {
		l.T.Fatal(err)
	}
	defer rows.Close()
	for rows.Next() {
		var id []byte
		var want evidence.Reason
		if err := rows.Scan(&id, &want); err != nil {
			l.T.Fatal(err)
		}
		if got := cmp.Or(stored.ExcludedAs(l.schema+"."+table, id), "none"); got != want {
			return fmt.Sprintf("row %q of %s is %s, want %s", id, table, got, want)
		}
	}
	if err := rows.Err(); err != nil {
		l.T.Fatal(err)
	}
	return ""
}

func (l ledgerFixture) waitLedger(table, after string) {
	l.T.Helper()
	var last string
	harness.Eventually(l.T, "the ledger is right after "+after, func() bool {
		found := l.mismatch(table)
		if found != last && found != "" {
			l.T.Log(found)
		}
		last = found
		return found == ""
	})
}

func (l ledgerFixture) waitParked(p *harness.Process, events float64) {
	l.T.Helper()
	harness.Eventually(l.T, "the events are parked", func() bool {
		n, _ := p.Metric("outboxd_parked_events")
		return n == events
	})
}

func (l ledgerFixture) dropParked(p *harness.Process, events float64) {
	l.T.Helper()
	l.waitParked(p, events)
	for entry := range l.ParkedList() {
		l.Run(0, "parked", "drop", entry, "--yes", "--reason", "test")
	}
}

func (l ledgerFixture) endOfLog() string {
	switch l.Service {
	case "postgres":
		return l.QueryString("SELECT pg_current_wal_lsn()::text")
	case "mysql":
		return l.QueryString("SELECT @@gtid_executed")
	}
	return l.QueryString(`SELECT GROUP_CONCAT(variable_value ORDER BY variable_name SEPARATOR ':') FROM information_schema.session_status
		WHERE variable_name LIKE 'binlog_snapshot%'`)
}

// Every way of passing a row without publishing it leaves exactly that row in the ledger, under its raw id.
//
//test:tier nightly=mysql,mariadb
func TestLedgerRecordsEveryExclusion(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{{Service: "postgres", Store: e2e.InTopic, Shape: harness.Debezium}, {Service: "mysql", Store: e2e.InTopic, Shape: harness.Binary}, {Service: "mariadb", Store: e2e.InFile, Shape: harness.Plain}}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithName()
		if v.IsPostgres() {
			f.ExactlyOnce()
		}
		f.WithDeadLetter()
		f.WithTopics()
		f.Env["OUTBOXD_START"], f.Env["OUTBOXD_KAFKA_MAX_MESSAGE_BYTES"] = harness.DatedNow, "8KiB"
		if v.Shape != harness.Plain {
			f.Env["OUTBOXD_PAYLOAD_FORMAT"] = "cloudevents"
		}
		l := newLedgerFixture(f)
		l.insert("outbox", "old", evidence.ReasonLeftOut, 600) // with text ids, too many for the checkpoint record
		if v.Service == "mysql" {
			f.Run(0, "setup", "--start", harness.DatedNow)
			l.waitLedger("outbox", "setup")
		}
		p := f.StartActive()
		l.insert("outbox", "good", "", 2)
		l.waitLedger("outbox", "the first start")

		l.insert("outbox", "poison", evidence.ReasonSkipped, 3)
		l.dropParked(p, 3)
		p.Kill()
		l.waitLedger("outbox", "a drop")

		f.AddTable()
		l.insert("more", "old", evidence.ReasonLeftOut, 2)
		f.Env["OUTBOXD_TABLES"], f.Env["OUTBOXD_ON_REJECT"] = "outbox,more", "skip"
		p = f.StartActive()
		l.waitLedger("more", "adding it")
		l.insert("more", "good", "", 1)
		for range 3 {
			l.insert("outbox", "poison", evidence.ReasonSkipped, 1)
			l.insert("outbox", "good", "", 1)
		}
		f.Tail.WaitEvents(t, 6)
		l.waitLedger("outbox", "skips")
		l.waitLedger("more", "skips")
		harness.Eventually(t, "the table is added", func() bool {
			saved, err := l.store.Load(t.Context())
			return err == nil && !strings.Contains(wiring.DescribePosition(saved.Position), "adding tables")
		})
		p.Stop(t)

		f.Exec("UPDATE outbox SET " + l.typeColumn + " = 'gap' WHERE " + l.typeColumn + " = 'none'")
		l.insert("outbox", "missed", evidence.ReasonGap, 2)
		if out := f.Run(0, "checkpoint", "set", "--to", l.endOfLog(), "--yes", "--reason", "why"); !strings.Contains(out, `3 rows ("checkpoint set: why")`) {
			t.Errorf("checkpoint set printed no gap for the added table:\n%s", out)
		}
		l.insert("outbox", "good", "", 1)
		p = f.StartActive()
		f.Tail.WaitEvents(t, 7)
		p.Stop(t)
		l.waitLedger("outbox", "checkpoint set")
	})
}

// If the dead letters are gone, a drop cannot tell which rows it gives up.
func TestDropWithoutLettersRecordsGap(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("mysql")).WithName()
	deadLetters := f.WithDeadLetter()
	f.WithTopics()
	f.Env["OUTBOXD_KAFKA_MAX_MESSAGE_BYTES"] = "8KiB"
	l := newLedgerFixture(f)
	p := f.StartActive()
	l.insert("outbox", "poison", evidence.ReasonGap, 2)
	l.waitParked(p, 2)
	p.Stop(t)
	harness.DeleteTopic(t, deadLetters)
	harness.DeleteTopicsLater(t, deadLetters+"-new")
	p = f.StartActive("OUTBOXD_DEAD_LETTER_TOPIC=" + deadLetters + "-new")
	l.dropParked(p, 2)
	l.insert("outbox", "good", "", 1)
	f.Tail.WaitEvents(t, 1)
	p.Stop(t)
	l.waitLedger("outbox", "the drop")
}
