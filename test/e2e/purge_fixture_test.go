package e2e

import (
	"database/sql"
	"encoding/json"
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/outboxd/outboxd/test/support/harness"
)

// rowCounts holds numbers of rows, by aggregate id or by the reason that they were kept.
type rowCounts map[string]int

// purgeResult is one table of the output of purge --json.
type purgeResult struct {
	Deleted    int
	Kept       rowCounts
	Note       string
	Partitions []struct {
		Name, Reason string
		Dropped      bool
	}
}

// purgeOld is a creation time that any --older-than in these tests includes.
const purgeOld = "2020-01-15 12:00:00"

// allowPurge gives the connector's user write privileges. On Postgres it owns the table already.
func (f *fixture) allowPurge() *fixture {
	if m, ok := f.db.(*harness.MySQL); ok {
		f.exec(fmt.Sprintf("GRANT ALL ON %s.* TO %s", m.Name, m.Name))
	}
	return f
}

// purgeInsert returns a statement that inserts n events of an aggregate into a plain table.
func (f *fixture) purgeInsert(table, aggregate string, n int, created string, payloadBytes int) string {
	rows := make([]string, n)
	for i := range rows {
		f.nextSeq++
		rows[i] = fmt.Sprintf(`('%s', '%s', 'made', '{"seq": %d, "fill": "%s"}', '%s')`, f.types[0], aggregate, f.nextSeq, strings.Repeat("x", payloadBytes), created)
	}
	return "INSERT INTO " + table + " (aggregate_type, aggregate_id, event_type, payload, created_at) VALUES " + strings.Join(rows, ", ")
}

// commitOld commits n old events of an aggregate.
func (f *fixture) commitOld(aggregate string, n int) {
	f.t.Helper()
	f.exec(f.purgeInsert("outbox", aggregate, n, purgeOld, 0))
}

// commitOldRejected commits n old events of an aggregate that exceed the limit of withLimitedTopics.
func (f *fixture) commitOldRejected(aggregate string, n int) {
	f.t.Helper()
	f.exec(f.purgeInsert("outbox", aggregate, n, purgeOld, 21000))
}

// purgeBegin runs a statement in a transaction and leaves that open.
func (f *fixture) purgeBegin(statement string) *sql.Tx {
	f.t.Helper()
	tx, err := f.db.SQL().BeginTx(f.t.Context(), nil)
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() { _ = tx.Rollback() })
	if _, err := tx.ExecContext(f.t.Context(), statement); err != nil {
		f.t.Fatal(err)
	}
	return tx
}

func (f *fixture) purgeCommit(tx *sql.Tx) {
	f.t.Helper()
	if err := tx.Commit(); err != nil {
		f.t.Fatal(err)
	}
}

// rowsByAggregate counts the rows of a plain table.
func (f *fixture) rowsByAggregate(table string) rowCounts {
	f.t.Helper()
	rows, err := f.db.SQL().QueryContext(f.t.Context(), "SELECT aggregate_id, count(*) FROM "+table+" GROUP BY aggregate_id")
	if err != nil {
		f.t.Fatal(err)
	}
	defer rows.Close()
	counts := rowCounts{}
	for rows.Next() {
		var aggregate string
		var n int
		if err := rows.Scan(&aggregate, &n); err != nil {
			f.t.Fatal(err)
		}
		counts[aggregate] = n
	}
	if err := rows.Err(); err != nil {
		f.t.Fatal(err)
	}
	return counts
}

// requireRows requires a plain table to hold exactly these rows.
func (f *fixture) requireRows(table string, want rowCounts) {
	f.t.Helper()
	if got := f.rowsByAggregate(table); !maps.Equal(got, want) {
		f.t.Fatalf("%s holds %v, want %v", table, got, want)
	}
}

// waitRows waits until the outbox holds exactly these rows.
func (f *fixture) waitRows(want rowCounts) {
	f.t.Helper()
	harness.Eventually(f.t, fmt.Sprint("the outbox holds ", want), func() bool {
		time.Sleep(100 * time.Millisecond) // the query reads the whole table
		return maps.Equal(f.rowsByAggregate("outbox"), want)
	})
}

// purge purges the rows that are older than a day, unless flags say otherwise.
func (f *fixture) purge(flags ...string) purgeResult {
	f.t.Helper()
	out := f.run(0, append([]string{"purge", "--older-than", "1d", "--yes", "--json"}, flags...)...)
	var result struct{ Tables []purgeResult }
	if err := json.Unmarshal([]byte(out), &result); err != nil || len(result.Tables) != 1 {
		f.t.Fatalf("purge printed %q: %v", out, err)
	}
	return result.Tables[0]
}

// requirePurge runs purge and requires its result.
func (f *fixture) requirePurge(deleted int, kept rowCounts, flags ...string) purgeResult {
	f.t.Helper()
	got := f.purge(flags...)
	if got.Deleted != deleted || !maps.Equal(got.Kept, kept) {
		f.t.Fatalf("purge %v: %+v, want %d deleted and %v kept", flags, got, deleted, kept)
	}
	return got
}

// waitPurgeable waits until a dry run finds nothing pending, which means that the running connector has saved.
func (f *fixture) waitPurgeable() (last purgeResult) {
	f.t.Helper()
	harness.Eventually(f.t, "no row is pending", func() bool {
		last = f.purge("--dry-run")
		return last.Kept["pending"] == 0
	})
	return last
}

// requirePurgeError requires purge to fail with an exit code, and with the error code and texts of requireExit.
func (f *fixture) requirePurgeError(exit int, flags []string, texts ...string) {
	f.t.Helper()
	requireExit(f.t, harness.Start(f.t, f.commandWithArgs(append([]string{"purge", "--older-than", "1d"}, flags...)...)), exit, texts...)
}

// createArchive creates the table "archive" with the outbox's columns and a primary key.
func (f *fixture) createArchive() {
	f.t.Helper()
	if f.isPostgres() {
		f.exec("CREATE TABLE archive (LIKE outbox INCLUDING INDEXES)")
		f.exec("ALTER TABLE archive OWNER TO cdc")
	} else {
		f.exec("CREATE TABLE archive (PRIMARY KEY (id)) SELECT * FROM outbox WHERE false")
	}
}

// partitionOutbox replaces the empty outbox with one that has the partitions m1, m2 and m3 for the first months of 2020,
// and "later" for all later times.
func (f *fixture) partitionOutbox() {
	f.t.Helper()
	f.exec("DROP TABLE outbox")
	const columns = "aggregate_type VARCHAR(255) NOT NULL, aggregate_id VARCHAR(255) NOT NULL, event_type VARCHAR(255) NOT NULL"
	if !f.isPostgres() {
		f.exec("CREATE TABLE outbox (id BIGINT AUTO_INCREMENT, " + columns + `, payload JSON NOT NULL, created_at DATETIME NOT NULL, PRIMARY KEY (id, created_at))
			PARTITION BY RANGE COLUMNS (created_at) (PARTITION m1 VALUES LESS THAN ('2020-02-01'), PARTITION m2 VALUES LESS THAN ('2020-03-01'),
			PARTITION m3 VALUES LESS THAN ('2020-04-01'), PARTITION later VALUES LESS THAN (MAXVALUE))`)
		return
	}
	f.exec("SET ROLE cdc; CREATE TABLE outbox (id BIGSERIAL, " + columns + `, payload JSONB NOT NULL, created_at TIMESTAMP NOT NULL, PRIMARY KEY (id, created_at))
			PARTITION BY RANGE (created_at);
		CREATE TABLE m1 PARTITION OF outbox FOR VALUES FROM ('2020-01-01') TO ('2020-02-01');
		CREATE TABLE m2 PARTITION OF outbox FOR VALUES FROM ('2020-02-01') TO ('2020-03-01');
		CREATE TABLE m3 PARTITION OF outbox FOR VALUES FROM ('2020-03-01') TO ('2020-04-01');
		CREATE TABLE later PARTITION OF outbox FOR VALUES FROM ('2020-04-01') TO (MAXVALUE);
		RESET ROLE`)
}

// purgeLogEnd returns the end of the log in the form that checkpoint set accepts.
func (f *fixture) purgeLogEnd() string {
	f.t.Helper()
	switch {
	case f.isPostgres():
		return "current"
	case f.service == "mysql":
		return f.queryString("SELECT @@global.gtid_executed")
	}
	var file, offset, only, ignored string
	rows, err := f.db.SQL().QueryContext(f.t.Context(), "SHOW MASTER STATUS")
	if err != nil {
		f.t.Fatal(err)
	}
	defer rows.Close()
	into := []any{&file, &offset, &only, &ignored, new(string)}
	names, _ := rows.Columns()
	if !rows.Next() || rows.Scan(into[:len(names)]...) != nil {
		f.t.Fatalf("SHOW MASTER STATUS: %v", rows.Err())
	}
	return file + ":" + offset
}
