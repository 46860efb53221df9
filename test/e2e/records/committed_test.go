package records

import (
	"database/sql"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// writer is one session of an application that inserts events and completes them later.
type writer struct {
	*e2e.Fixture
	conn *sql.Conn
}

// newWriter gives a Postgres connector a publication of the given operations, unless that is "".
func newWriter(t *testing.T, v e2e.Variant, publish string) writer {
	t.Helper()
	f := e2e.NewFixture(t, v).AllowPurge().WithTopics()
	if f.IsPostgres() && publish != "" {
		f.Exec("CREATE PUBLICATION given FOR TABLE outbox WITH (publish = '" + publish + "')")
		f.Set("OUTBOXD_POSTGRES_PUBLICATION=given")
	}
	conn, err := f.DB.SQL().Conn(t.Context())
	require.NoError(t, "connect", err)
	t.Cleanup(func() { _ = conn.Close() })
	return writer{f, conn}
}

func (w writer) run(statements ...string) {
	w.T.Helper()
	for _, statement := range statements {
		_, err := w.conn.ExecContext(w.T.Context(), statement)
		require.NoError(w.T, statement[:min(len(statement), 100)], err)
	}
}

func (w writer) commit(statements ...string) {
	w.T.Helper()
	w.run(slices.Concat([]string{"BEGIN"}, statements, []string{"COMMIT"})...)
}

// state returns a payload, which for "" is the empty one.
func state(name string) string {
	if name == "" {
		return "'{}'"
	}
	return `'{"state": "` + name + `"}'`
}

func (w writer) insert(key, name string) string { return w.insertRows(1, key, state(name)) }

// insertMany inserts n events with the key "many".
func (w writer) insertMany(n int) string { return w.insertRows(n, "many", state("first")) }

// insertRows returns the statement for n old events. Their time has a fraction, as that of a column's default does.
func (w writer) insertRows(n int, key, payload string) string {
	w.NextSeq++
	row := fmt.Sprintf("('%s', '%s', 'made', %s, '%s.%03d')", w.Types[0], key, payload, e2e.PurgeOld, w.NextSeq)
	return "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, created_at) VALUES " + row + strings.Repeat(", "+row, n-1)
}

// keyLater returns the statements that insert an event without a key, and then set that.
func (w writer) keyLater(key, name string) []string {
	return []string{
		strings.Replace(w.insert(key, name), "'"+key+"'", "NULL", 1),
		"UPDATE outbox SET aggregate_id = '" + key + "' WHERE aggregate_id IS NULL",
	}
}

func set(key, name string) string { return assign(key, "payload = "+state(name)) }

func assign(key, assignment string) string {
	return "UPDATE outbox SET " + assignment + " WHERE aggregate_id = '" + key + "'"
}

// requirePublished waits for the records, and compares how many there are of each "key:state".
func (w writer) requirePublished(want map[string]int) {
	w.T.Helper()
	total := 0
	for _, n := range want {
		total += n
	}
	w.Tail.WaitRecords(w.T, total)
	got := map[string]int{}
	for _, r := range harness.Records(w.T, w.Topics...) {
		var payload struct{ State string }
		require.NoError(w.T, "parse a record", json.Unmarshal(r.Value, &payload))
		got[string(r.Key)+":"+payload.State]++
	}
	require.Equal(w.T, "the records", fmt.Sprint(got), fmt.Sprint(want))
}

//test:tier core=postgres,mysql databases
func TestPublishesRowsAsCommitted(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("postgres"), e2e.On("mysql"), e2e.On("mariadb")}, func(t *testing.T, v e2e.Variant) {
		w := newWriter(t, v, "")
		large := "REPEAT('x', 320000)"
		if w.IsPostgres() {
			w.run("ALTER TABLE outbox ALTER payload SET STORAGE EXTERNAL, ALTER aggregate_id DROP NOT NULL")
			large = "json_build_object('state', 'large', 'fill', " + large + ")"
		} else {
			// A table without transactions makes the server log the updates that are rolled back.
			w.run("CREATE TABLE audit (n INT) ENGINE = MyISAM", "ALTER TABLE outbox ADD twice INT AS (2 * retry_count) VIRTUAL, MODIFY aggregate_id VARCHAR(255)")
			large = "JSON_OBJECT('state', 'large', 'fill', " + large + ")"
		}
		p := w.StartActive()

		w.commit(w.insert("several", ""), w.insert("untouched", "first"), set("several", "second"),
			assign("several", "retry_count = 1"), assign("several", "id = id + 1000000"), set("several", "third"))
		w.commit(w.insertRows(1, "unnamed", large), assign("unnamed", "aggregate_id = 'named'"),
			w.insert("grown", ""), assign("grown", "payload = "+large), assign("grown", "retry_count = 1"))
		w.commit(w.insert("deleted", ""), set("deleted", "second"), "DELETE FROM outbox WHERE aggregate_id = 'deleted'")
		w.commit("SAVEPOINT s", w.insert("nested", ""), set("nested", "second"), "RELEASE SAVEPOINT s") // Django's nested atomic
		w.commit(w.keyLater("owned", "first")...)                                                       // Hibernate's one-way @OneToMany
		w.commit(w.insertMany(2500), set("many", "second"))
		w.run("BEGIN", w.insert("saved", ""), set("saved", "kept"), "SAVEPOINT s", set("saved", "undone"), w.insert("undone", ""))
		if v.Service == "mariadb" { // MySQL with GTIDs refuses it
			w.run("INSERT INTO audit VALUES (1)")
		}
		w.run("ROLLBACK TO SAVEPOINT s", w.insert("after", ""), set("after", "second"), "COMMIT")
		want := map[string]int{
			"several:third": 1, "untouched:first": 1, "named:large": 1, "grown:large": 1, "deleted:second": 1,
			"many:second": 2500, "saved:kept": 1, "after:second": 1, "nested:second": 1, "owned:first": 1,
		}

		fillIn := func(key string) []string {
			want[key+":second"] = 1
			return []string{w.insert(key, ""), assign(key, "retry_count = 1"), set(key, "second")}
		}
		if w.IsPostgres() {
			w.run("ALTER TABLE outbox REPLICA IDENTITY FULL")
			w.commit(fillIn("full")...)
		} else {
			w.run(slices.Concat([]string{"XA START '" + w.Types[0] + "'"}, fillIn("xa"),
				[]string{"XA END '" + w.Types[0] + "'", "XA PREPARE '" + w.Types[0] + "'", "XA COMMIT '" + w.Types[0] + "'"})...)
			w.run("SET binlog_row_image = MINIMAL")
			w.commit(fillIn("minimal")...)
			w.run("SET binlog_row_image = FULL")
		}
		if v.Service == "mysql" {
			w.run("SET binlog_transaction_compression = ON")
			w.commit(append(fillIn("compressed"), w.insert("packed", ""), assign("packed", "payload = "+large))...)
			want["packed:large"] = 1
		}
		w.requirePublished(want)
		p.Stop(t)
		expect.Equal(t, "warnings of updates", e2e.CountWarnings(p, "updated"), 0)

		// The commands read the log too.
		w.commit(fillIn("pending")...)
		rows := len(want) + 2500 - 3 // one key has 2,500 rows, one row is deleted, and one is pending
		w.RequirePurge(rows, e2e.RowCounts{"pending": 1})
		p = w.StartActive()
		w.requirePublished(want)
		p.Stop(t)
		w.Verify(0).RequireCounts(t, "after the last row", nil)
	})
}

// Applications erase a payload to avoid storing it, and the record must still have it.
//
//test:tier nightly=postgres
func TestOtherUpdatesAreNotApplied(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("postgres"), e2e.On("mysql")}, func(t *testing.T, v e2e.Variant) {
		w := newWriter(t, v, "")
		w.WithMarking() // it implies OUTBOXD_ON_UPDATE=ignore, which must not count as explicit
		p := w.StartActive()
		w.commit(w.insert("erased", "first"), set("erased", ""), w.insert("earlier", "first"))
		w.commit(w.insert("later", ""), set("later", "second"), set("earlier", "second"))
		want := map[string]int{"erased:first": 1, "earlier:first": 1, "later:second": 1}
		w.requirePublished(want)
		harness.Eventually(t, "the completed row is marked", func() bool { return w.MarkingCount("aggregate_id = 'later' AND published_at IS NOT NULL") == 1 })
		p.WaitLog(t, "a published column was updated", 0)
		p.Stop(t)
		w.Verify(1).RequireCounts(t, "after the updates", map[string]int{"altered": 2})

		p = w.StartActive("OUTBOXD_ON_UPDATE=ignore")
		w.commit(w.insert("ignored", "first"), set("ignored", "second"))
		want["ignored:first"] = 1
		w.requirePublished(want)
		p.Stop(t)
	})
}

//test:tier nightly=mariadb
func TestStopsBeforeUpdatesThatExceedTheBuffer(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("mysql"), e2e.On("mariadb")}, func(t *testing.T, v e2e.Variant) {
		w := newWriter(t, v, "")
		p := w.StartActive("OUTBOXD_BUFFER_BYTES=64KiB")
		w.commit(w.insertMany(1500), assign("many", "retry_count = 1"))
		w.requirePublished(map[string]int{"many:first": 1500})
		w.run("DELETE FROM outbox")

		w.commit(w.insertMany(1500), set("many", "second"))
		e2e.RequireExit(t, p, 3, "publication_lost", "Raise OUTBOXD_BUFFER_BYTES")
		w.requirePublished(map[string]int{"many:first": 1500})
		p = w.StartActive()
		w.requirePublished(map[string]int{"many:first": 1500, "many:second": 1500})
		p.Stop(t)
	})
}

func TestStopsBeforeAPartialJSONUpdate(t *testing.T) {
	t.Parallel()
	w := newWriter(t, e2e.On("mysql"), "")
	w.run("ALTER TABLE outbox ADD notes JSON DEFAULT (JSON_OBJECT('by', 'somebody'))", "SET binlog_row_value_options = PARTIAL_JSON")
	p := w.StartActive()
	w.commit(w.insert("whole", ""), assign("whole", "notes = JSON_SET(notes, '$.by', 'me')"), set("whole", "second"))
	w.commit(w.insert("partial", strings.Repeat("first", 20)), assign("partial", "payload = JSON_SET(payload, '$.state', 'second')"))
	e2e.RequireExit(t, p, 3, "publication_lost", "PARTIAL_JSON", "outboxd recover")
	w.requirePublished(map[string]int{"whole:second": 1})
	w.RequirePurge(1, e2e.RowCounts{"pending": 1}, "--dry-run")
	w.Verify(0).RequireCounts(t, "at the stop", map[string]int{"pending": 1})

	w.Run(0, "recover", "--yes")
	p = w.StartActive()
	w.commit(w.insert("later", "first"))
	w.requirePublished(map[string]int{"whole:second": 1, "partial:second": 1, "later:first": 1})
	p.Stop(t)
	w.Verify(0)
}

// Each case applies one of the printed ways on.
//
//test:tier databases
func TestStopsIfThePublicationHidesAnUpdate(t *testing.T) {
	t.Parallel()
	for _, way := range []string{"complete rows", "publish updates", "ignore"} {
		t.Run("postgres/"+way, func(t *testing.T) {
			t.Parallel()
			w := newWriter(t, e2e.On("postgres"), "insert")
			p := w.StartActive()
			w.commit(w.insert("found", ""), set("found", "second"), w.insert("found", "third"))
			e2e.RequireExit(t, p, 3, "publication_lost", "insert complete rows", "outboxd recover")
			widen := e2e.PrintedFix(t, p, `ALTER PUBLICATION [^)]*\)`)

			w.commit(w.insert("waiting", ""), set("waiting", "second"))
			w.commit(w.insert("deleted", "first"), "DELETE FROM outbox WHERE aggregate_id = 'deleted'")
			want := map[string]int{"found:": 1, "found:third": 1, "waiting:second": 1, "deleted:first": 1, "later:second": 1}
			later := []string{w.insert("later", ""), set("later", "second")}
			switch way {
			case "complete rows":
				e2e.RequireExit(t, w.Start(), 3, "publication_lost")
				e2e.RequireText(t, w.Problem("pg.publication").Found, "and then updated it", true)
				w.RequirePurge(1, e2e.RowCounts{"altered": 1, "pending": 1}, "--dry-run")
				w.Run(0, "recover", "--yes")
				later = []string{w.insert("later", "second")}
			case "publish updates":
				w.Exec(widen)
				w.Run(0, "recover", "--yes")
			case "ignore":
				w.Set("OUTBOXD_ON_UPDATE=ignore")
				want = map[string]int{"found:": 1, "found:third": 1, "waiting:": 1, "deleted:first": 1, "later:": 1}
			}

			p = w.StartActive()
			w.commit(later...)
			w.requirePublished(want)
			p.Stop(t)
			if way != "ignore" {
				w.Verify(1).RequireCounts(t, "after the recovery", map[string]int{"altered": 1})
			}
		})
	}
}

// The instance goes on by itself after the recovery, although it still remembers the incomplete rows.
//
//test:tier nightly
func TestHeldInstanceContinuesAfterHiddenUpdates(t *testing.T) {
	t.Parallel()
	w := newWriter(t, e2e.On("postgres"), "")
	w.WithShortTimers().ExactlyOnce().EnableCommands()
	w.run("ALTER TABLE outbox DROP CONSTRAINT outbox_pkey", "CREATE INDEX ON outbox (id)")
	p := w.StartActive("OUTBOXD_ON_STOP=hold")
	w.commit(w.insert("found", ""), set("found", "second"))
	w.WaitHeld(p, "publication_lost")
	e2e.RequireText(t, w.Run(0, "status"), "ALTER PUBLICATION", false) // without a key, that would break every UPDATE

	w.commit(w.insert("waiting", ""), set("waiting", "second"))
	w.Run(0, "recover", "--yes")
	w.commit(w.insert("later", "first"))
	w.requirePublished(map[string]int{"found:": 1, "waiting:second": 1, "later:first": 1})
	w.WaitState(p, "active")
	p.Stop(t)
}

// Each of these rows has another text than its record, and none was completed by its own transaction.
func TestSpotCheckStopsOnlyForTheInsertingTransaction(t *testing.T) {
	t.Parallel()
	w := newWriter(t, e2e.On("postgres"), "insert")
	w.run("CREATE TYPE kind AS ENUM ('made')", "ALTER TABLE outbox ALTER event_type TYPE kind USING event_type::kind")
	w.StartActive().Stop(t)
	w.commit(w.insert("renamed", "first"))
	w.run("ALTER TYPE kind RENAME VALUE 'made' TO 'former'", "ALTER TYPE kind ADD VALUE 'made'")
	w.commit(w.insert("erased", "first"), set("erased", ""), w.insert("updated", "first"))
	w.commit(set("updated", "second"))

	p := w.StartActive()
	p.WaitLog(t, "a published column was updated", 0)
	w.commit(w.insert("later", "first"))
	w.requirePublished(map[string]int{"renamed:first": 1, "erased:first": 1, "updated:first": 1, "later:first": 1})
	p.Stop(t)
}
