package accounting

import (
	"regexp"
	"strconv"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// outboxRowsRead returns Postgres's count, once outboxd's sessions have ended and so have reported theirs.
func outboxRowsRead(f *e2e.Fixture) int {
	f.T.Helper()
	harness.Eventually(f.T, "outboxd's sessions have ended", func() bool { return len(f.SessionsOf("cdc")) == 0 })
	n, err := strconv.Atoi(f.QueryString(`SELECT (SELECT sum(seq_tup_read) FROM pg_stat_user_tables) + (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes)`))
	expect.NoError(f.T, "parse the count", err)
	return n
}

func TestNoticesUpdatesWithoutScanningTheTable(t *testing.T) {
	t.Parallel()
	for name, prepare := range map[string]func(*e2e.Fixture){
		"increment 50": func(f *e2e.Fixture) { f.Exec("ALTER SEQUENCE outbox_id_seq INCREMENT BY 50") },
		"partitions":   (*e2e.Fixture).PartitionOutbox,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := e2e.NewFixture(t, e2e.On("postgres")).AllowPurge().WithTopics()
			prepare(f)
			p := f.StartActive()
			f.CommitOld("earlier", 3000)
			f.Tail.WaitEvents(t, 3000)
			p.Stop(t)
			before := outboxRowsRead(f)

			p = f.StartActive()
			// An update of the inserted row, by its place, adds nothing to the counts.
			tx := purgeBegin(f, "SELECT")
			var place string
			expect.NoError(t, "insert", tx.QueryRow(f.PurgeInsert("outbox", "emptied", 1, "2020-02-15", 0)+" RETURNING ctid::text").Scan(&place))
			_, err := tx.Exec(`UPDATE outbox SET payload = '{}' WHERE aggregate_id = 'emptied' AND ctid = '` + place + `'`)
			expect.NoError(t, "update", err)
			f.PurgeCommit(tx)
			p.WaitLog(t, alteredWarning, 1)
			p.Stop(t)
			expect.AtMost(t, "rows read", outboxRowsRead(f)-before, 200)
		})
	}
}

// With a filter, MySQL and MariaDB read rows again as Postgres does.
//
//test:tier nightly=mysql,mariadb
func TestNoticesUpdatesInATableWithAFilter(t *testing.T) {
	e2e.EachParallel(t, threeDatabases, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).AllowPurge().WithTopics()
		f.Set("OUTBOXD_FILTER_BY=event_type", "OUTBOXD_FILTER_REGEX=made")
		p := f.StartActive()
		f.CommitOld("untouched", 5)
		commitAndErase(f, "emptied")
		line, _ := p.WaitLog(t, alteredWarning, 1)
		e2e.RequireText(t, line.Text, `"6"`, true)
		p.Stop(t)
	})
}

// The test applies the printed statement, and the next update is noticed.
func TestCheckNamesTheIndexThatSpotChecksNeed(t *testing.T) {
	e2e.EachParallel(t, postgresAndMySQL, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).AllowPurge().WithTopics()
		status := "OK"
		if f.IsPostgres() {
			f.Exec("ALTER TABLE outbox DROP CONSTRAINT outbox_pkey, ADD PRIMARY KEY (created_at, id)")
			f.Set("OUTBOXD_PURGE_AFTER=7d")
			status = "WARN"
		} else { // only a filter makes it use spot checks, and that rules out purging
			f.Exec("ALTER TABLE outbox MODIFY id bigint NOT NULL DEFAULT 1, DROP PRIMARY KEY, ADD PRIMARY KEY (created_at, id)")
			f.Set("OUTBOXD_FILTER_BY=event_type", "OUTBOXD_FILTER_REGEX=made")
		}
		f.Set("OUTBOXD_COLUMN_ID=id", "OUTBOXD_ON_UPDATE=ignore")
		const off = "spot checks for updated rows are off"
		e2e.RequireText(t, f.Reported("table.purge"), off, false)
		delete(f.Env, "OUTBOXD_ON_UPDATE")
		text := f.Reported("table.purge")
		fix := regexp.MustCompile(status + ` .*` + off + `.*(CREATE INDEX [^)]*\))`).FindStringSubmatch(text)
		if fix == nil {
			t.Fatalf("check prints no index:\n%s", text)
		}

		f.Exec(fix[1])
		e2e.RequireText(t, f.Reported("table.purge"), off, false)
		p := f.StartActive()
		commitAndErase(f, "emptied")
		p.WaitLog(t, alteredWarning, 1)
		p.Stop(t)
	})
}
