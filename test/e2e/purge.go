package e2e

import (
	"database/sql"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/test/support/harness"
)

// RowCounts holds numbers of rows, by aggregate id or by the reason that they were kept.
type RowCounts map[string]int

// PurgeResult is one table of the output of purge --json.
type PurgeResult struct {
	Deleted    int
	Kept       RowCounts
	Undated    struct{ Rows int }
	Note       string
	Unlogged   bool `json:"-"` // the command has failed because the log lacks rows
	Partitions []struct {
		Name, Reason string
		Dropped      bool
	}
}

// PurgeOld is a creation time that any --older-than in these tests includes.
const PurgeOld = "2020-01-15 12:00:00"

// AllowPurge gives the connector's user write privileges. On Postgres it owns the table already.
func (f *Fixture) AllowPurge() *Fixture {
	if m, ok := f.DB.(*harness.MySQL); ok {
		f.Exec(fmt.Sprintf("GRANT ALL ON %s.* TO %s", m.Name, m.Name))
	}
	return f
}

// PurgeInsert returns a statement that inserts n events of an aggregate into a plain table.
func (f *Fixture) PurgeInsert(table, aggregate string, n int, created string, payloadBytes int) string {
	rows := make([]string, n)
	for i := range rows {
		f.NextSeq++
		rows[i] = fmt.Sprintf(`('%s', '%s', 'made', '{"seq": %d, "fill": "%s"}', '%s')`, f.Types[0], aggregate, f.NextSeq, strings.Repeat("x", payloadBytes), created)
	}
	return "INSERT INTO " + table + " (aggregate_type, aggregate_id, event_type, payload, created_at) VALUES " + strings.Join(rows, ", ")
}

// CommitOld commits n old events of an aggregate.
func (f *Fixture) CommitOld(aggregate string, n int) {
	f.T.Helper()
	f.Exec(f.PurgeInsert("outbox", aggregate, n, PurgeOld, 0))
}

func (f *Fixture) PurgeCommit(tx *sql.Tx) {
	f.T.Helper()
	if err := tx.Commit(); err != nil {
		f.T.Fatal(err)
	}
}

// RowsByAggregate counts the rows of a plain table.
func (f *Fixture) RowsByAggregate(table string) RowCounts {
	f.T.Helper()
	rows, err := f.DB.SQL().QueryContext(f.T.Context(), "SELECT aggregate_id, count(*) FROM "+table+" GROUP BY aggregate_id")
	if err != nil {
		f.T.Fatal(err)
	}
	defer rows.Close()
	counts := RowCounts{}
	for rows.Next() {
		var aggregate string
		var n int
		if err := rows.Scan(&aggregate, &n); err != nil {
			f.T.Fatal(err)
		}
		counts[aggregate] = n
	}
	if err := rows.Err(); err != nil {
		f.T.Fatal(err)
	}
	return counts
}

// RequireRows requires a plain table to hold exactly these rows.
func (f *Fixture) RequireRows(table string, want RowCounts) {
	f.T.Helper()
	if got := f.RowsByAggregate(table); !maps.Equal(got, want) {
		f.T.Fatalf("%s holds %v, want %v", table, got, want)
	}
}

// WaitRows waits until the outbox holds exactly these rows.
func (f *Fixture) WaitRows(want RowCounts) {
	f.T.Helper()
	harness.Eventually(f.T, fmt.Sprint("the outbox holds ", want), func() bool {
		time.Sleep(100 * time.Millisecond) // the query reads the whole table
		return maps.Equal(f.RowsByAggregate("outbox"), want)
	})
}

// PurgeExit returns the exit code of a purge that keeps these rows, if none of them was given up.
func PurgeExit(kept RowCounts) int { return min(kept["missing"], 1) }

// Purge purges the rows that are older than a day, unless flags say otherwise. The command must fail if, and only if, it
// keeps missing rows or reports unlogged ones.
func (f *Fixture) Purge(flags ...string) PurgeResult {
	f.T.Helper()
	p := harness.Start(f.T, f.CommandWithArgs(append([]string{"purge", "--older-than", "1d", "--yes", "--json"}, flags...)...))
	exit := p.Wait(f.T)
	var result struct {
		Complete bool
		Tables   []PurgeResult
	}
	if err := json.Unmarshal([]byte(p.Stdout()), &result); err != nil || !result.Complete || len(result.Tables) != 1 {
		f.T.Fatalf("purge printed %q: %v\n%s", p.Stdout(), err, p.Log())
	}
	want := PurgeExit(result.Tables[0].Kept)
	if strings.Contains(p.Log(), "without passing through the log") {
		result.Tables[0].Unlogged, want = true, 1
	}
	if exit != want {
		f.T.Errorf("purge %v: exit code %d, want %d\n%s", flags, exit, want, p.Stdout()+p.Log())
	}
	return result.Tables[0]
}

// RequirePurge runs purge and requires its result.
func (f *Fixture) RequirePurge(deleted int, kept RowCounts, flags ...string) PurgeResult {
	f.T.Helper()
	got := f.Purge(flags...)
	if got.Deleted != deleted || !maps.Equal(got.Kept, kept) {
		f.T.Fatalf("purge %v: %+v, want %d deleted and %v kept", flags, got, deleted, kept)
	}
	return got
}

// WaitPurgeable waits until a dry run finds nothing pending, which means that the running connector has saved.
func (f *Fixture) WaitPurgeable() (last PurgeResult) {
	f.T.Helper()
	harness.Eventually(f.T, "no row is pending", func() bool {
		last = f.Purge("--dry-run")
		return last.Kept["pending"] == 0
	})
	return last
}

// PartitionOutbox replaces the empty outbox with one that has the partitions m1, m2 and m3 for the first months of 2020,
// and "later" for all later times.
func (f *Fixture) PartitionOutbox() {
	f.T.Helper()
	f.Exec("DROP TABLE outbox")
	const columns = "aggregate_type VARCHAR(255) NOT NULL, aggregate_id VARCHAR(255) NOT NULL, event_type VARCHAR(255) NOT NULL"
	if !f.IsPostgres() {
		f.Exec("CREATE TABLE outbox (id BIGINT AUTO_INCREMENT, " + columns + `, payload JSON NOT NULL, created_at DATETIME NOT NULL, PRIMARY KEY (id, created_at))
			PARTITION BY RANGE COLUMNS (created_at) (PARTITION m1 VALUES LESS THAN ('2020-02-01'), PARTITION m2 VALUES LESS THAN ('2020-03-01'),
			PARTITION m3 VALUES LESS THAN ('2020-04-01'), PARTITION later VALUES LESS THAN (MAXVALUE))`)
		return
	}
	f.Exec("SET ROLE cdc; CREATE TABLE outbox (id BIGSERIAL, " + columns + `, payload JSONB NOT NULL, created_at TIMESTAMP NOT NULL, PRIMARY KEY (id, created_at))
			PARTITION BY RANGE (created_at);
		CREATE TABLE m1 PARTITION OF outbox FOR VALUES FROM ('2020-01-01') TO ('2020-02-01');
		CREATE TABLE m2 PARTITION OF outbox FOR VALUES FROM ('2020-02-01') TO ('2020-03-01');
		CREATE TABLE m3 PARTITION OF outbox FOR VALUES FROM ('2020-03-01') TO ('2020-04-01');
		CREATE TABLE later PARTITION OF outbox FOR VALUES FROM ('2020-04-01') TO (MAXVALUE);
		RESET ROLE`)
}

// PurgeLogEnd returns the end of the log in the form that checkpoint set accepts.
func (f *Fixture) PurgeLogEnd() string {
	f.T.Helper()
	switch {
	case f.IsPostgres():
		return "current"
	case f.Service == "mysql":
		return f.QueryString("SELECT @@global.gtid_executed")
	}
	var file, offset, only, ignored string
	rows, err := f.DB.SQL().QueryContext(f.T.Context(), "SHOW MASTER STATUS")
	if err != nil {
		f.T.Fatal(err)
	}
	defer rows.Close()
	into := []any{&file, &offset, &only, &ignored, new(string)}
	names, _ := rows.Columns()
	if !rows.Next() || rows.Scan(into[:len(names)]...) != nil {
		f.T.Fatalf("SHOW MASTER STATUS: %v", rows.Err())
	}
	return file + ":" + offset
}

// RemoveLedger rewrites the checkpoint file as a version without a ledger would have saved it.
func (f *Fixture) RemoveLedger() { f.T.Helper(); f.removeFields("ledger", "offsets") }

// RemoveOffsets rewrites the checkpoint file as release 0.8.0 would have saved it.
func (f *Fixture) RemoveOffsets() { f.T.Helper(); f.removeFields("offsets") }

// removeFields removes those of the checkpoint file's fields that have one of the prefixes.
func (f *Fixture) removeFields(prefixes ...string) {
	f.T.Helper()
	path := filepath.Join(f.Dir, CheckpointFile)
	var fields map[string]json.RawMessage
	data, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(data, &fields)
	}
	if err != nil || fields["ledger"] == nil {
		f.T.Fatalf("no ledger in %s: %v", data, err)
	}
	maps.DeleteFunc(fields, func(name string, _ json.RawMessage) bool {
		return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
	})
	if data, err = json.Marshal(fields); err == nil {
		err = os.WriteFile(path, data, 0o600)
	}
	if err != nil {
		f.T.Fatal(err)
	}
}
