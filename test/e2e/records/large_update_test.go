package records

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// insertSeries returns the Postgres statement for n old events whose payloads have fill more bytes.
func (w writer) insertSeries(n int, key string, fill int) string {
	return fmt.Sprintf(`INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, created_at)
		SELECT '%s', '%s', 'made', json_build_object('state', 'first', 'fill', repeat('x', %d)), clock_timestamp() - interval '30 days'
		FROM generate_series(1, %d)`, w.Types[0], key, fill, n)
}

// Each case applies one of the printed ways on, and then the printed correction.
//
//test:tier nightly=buffer,key,uuid
func TestStopsAtAnUpdateOfARowThatHasLeft(t *testing.T) {
	t.Parallel()
	for _, way := range []string{"recover", "buffer", "key", "uuid"} {
		t.Run(way, func(t *testing.T) {
			t.Parallel()
			w := newWriter(t, e2e.On("postgres"), "insert, update")
			w.run("ALTER TABLE outbox ALTER payload SET STORAGE EXTERNAL")
			rows, fill := 200, 10_000
			update, committed := assign("many", `payload = jsonb_set(payload, '{state}', '"second"')`), "many:second"
			switch way {
			case "buffer":
				w.ExactlyOnce()
			case "key":
				update, committed = assign("many", "aggregate_id = 'named'"), "named:first"
			case "uuid": // too many for the ledger to go on listing
				rows, fill = 6000, 10
				w.run("ALTER TABLE outbox ALTER id DROP DEFAULT, ALTER id TYPE uuid USING gen_random_uuid(), ALTER id SET DEFAULT gen_random_uuid()")
			}
			w.Set("OUTBOXD_BUFFER_BYTES=1MiB")
			p := w.StartActive()

			// This one is too large as well. But it changes only a row that is held, and a column that is not published.
			w.commit(w.insert("older", "first"))
			w.commit(w.insertSeries(rows, "harmless", fill), "UPDATE outbox SET retry_count = 1", w.insertSeries(1, "held", 0), set("held", "second"))
			want := map[string]int{"older:first": 1, "harmless:first": rows, "held:second": 1}
			w.requirePublished(want)

			w.commit(w.insertSeries(rows, "many", fill), update)
			e2e.RequireExit(t, p, 3, "publication_lost", "outboxd recover", "under a new id")
			e2e.RequireExit(t, w.Start(), 3, "publication_lost")
			altered := len(harness.Records(t, w.Topics...)) - rows - 2
			require.Equal(t, "some rows have left, and not all", 0 < altered && altered < rows, true)
			w.Verify(1).RequireCounts(t, "at the stop", map[string]int{"altered": altered, "pending": rows - altered})

			if way == "buffer" {
				w.Set(e2e.PrintedFix(t, p, `OUTBOXD_BUFFER_BYTES=\d+MiB`))
			} else {
				w.Run(0, "recover", "--yes")
			}
			p = w.StartActive()
			want["many:first"] = altered
			want[committed] = rows - altered
			w.requirePublished(want)
			p.Stop(t)
			w.Verify(1).RequireCounts(t, "after the way on", map[string]int{"altered": altered})
			exit := 0
			if way == "key" { // to purging, a row with another key than its record's looks missing
				exit = 1
			}
			w.Run(exit, "purge", "--older-than", "1d", "--yes")
			key, _, _ := strings.Cut(committed, ":")
			w.RequireRows("outbox", e2e.RowCounts{key: altered})

			p = w.StartActive()
			w.commit(`WITH altered AS (DELETE FROM outbox RETURNING *)
				INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload)
				SELECT aggregate_type, aggregate_id, event_type, payload FROM altered ORDER BY created_at`)
			want[committed] = rows
			w.requirePublished(want)
			p.Stop(t)
			w.Verify(0)
		})
	}
}

//test:tier nightly
func TestUpdatesAmongVeryManyRows(t *testing.T) {
	e2e.EachExclusive(t, []e2e.Variant{e2e.On("postgres")}, func(t *testing.T, v e2e.Variant) {
		w := newWriter(t, v, "insert, update")
		p := w.StartActive()
		w.commit(w.insertSeries(1000, "many", 10_000), assign("many", `payload = jsonb_set(payload, '{state}', '"second"')`))
		w.requirePublished(map[string]int{"many:second": 1000})

		w.commit(w.insert("late", "first"), w.insertSeries(300_000, "more", 0), set("late", "second"))
		e2e.RequireExit(t, p, 3, "publication_lost", "1 of its updates")
	})
}

// Only the parent has REPLICA IDENTITY FULL, so the partition's key arrives labelled as a whole row.
//
//test:tier databases
func TestUpdateOfAPartitionsKeyIsApplied(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("postgres")}, func(t *testing.T, v e2e.Variant) {
		w := newWriter(t, v, "")
		w.run("ALTER TABLE outbox RENAME TO former",
			"CREATE TABLE outbox (LIKE former INCLUDING DEFAULTS, PRIMARY KEY (id, created_at)) PARTITION BY RANGE (created_at)",
			"CREATE TABLE outbox_all PARTITION OF outbox DEFAULT", "ALTER TABLE outbox REPLICA IDENTITY FULL", "ALTER TABLE outbox OWNER TO cdc",
			"CREATE PUBLICATION given FOR TABLE outbox WITH (publish = 'insert, update', publish_via_partition_root)")
		p := w.StartActive("OUTBOXD_POSTGRES_PUBLICATION=given")
		w.commit(w.insert("rekeyed", ""), assign("rekeyed", "created_at = now(), payload = "+state("second")), w.insert("plain", ""), set("plain", "second"))
		w.requirePublished(map[string]int{"rekeyed:second": 1, "plain:second": 1})
		p.Stop(t)
	})
}

// Some releases of MariaDB omit generated columns from an update. MySQL, and the others, log them.
//
//test:tier nightly=mysql databases
func TestUpdateThatChangesAGeneratedKey(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("mariadb"), e2e.On("mysql")}, func(t *testing.T, v e2e.Variant) {
		w := newWriter(t, v, "")
		w.run("ALTER TABLE outbox DROP aggregate_id", "ALTER TABLE outbox ADD aggregate_id VARCHAR(255) AS (JSON_VALUE(payload, '$.state')) STORED")
		insert := func(name string) string {
			return fmt.Sprintf("INSERT INTO outbox (aggregate_type, event_type, payload) VALUES ('%s', 'made', %s)", w.Types[0], state(name))
		}
		p := w.StartActive()
		want := map[string]int{}
		for _, image := range []string{"FULL", "MINIMAL"} {
			w.run("SET binlog_row_image = " + image)
			w.commit(insert(image), assign(image, "retry_count = 1, event_type = 'changed'"))
			want[image+":"+image] = 1
			w.requirePublished(want)

			w.commit(insert("placeholder"), set("placeholder", "after "+image))
			records := len(want) + 1
			harness.Eventually(t, "outboxd stops or publishes the event", func() bool {
				return !p.Running() || len(harness.Records(t, w.Topics...)) == records
			})
			if v.Service == "mariadb" && !p.Running() {
				e2e.RequireExit(t, p, 3, "publication_lost", "generated column", "outboxd recover")
				w.requirePublished(want)
				w.Run(0, "recover", "--yes")
				p = w.StartActive()
			}
			want["after "+image+":after "+image] = 1
			w.requirePublished(want)
		}
		p.Stop(t)
		w.Verify(0)
	})
}
