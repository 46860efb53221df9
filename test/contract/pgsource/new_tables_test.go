package pgsource

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/postgres"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
)

// withNewTable returns a position that covers the table outbox, and a configuration that adds the table more.
func withNewTable(t *testing.T, rows int) (d testDB, at source.Position, c postgres.Config) {
	t.Helper()
	d = keyed(t)
	one := newSource(t, d.config())
	at = beginSnapshot(t, one)
	d.Exec(t, `CREATE TABLE more (LIKE outbox INCLUDING ALL)`)
	d.Exec(t, `ALTER TABLE more OWNER TO cdc`)
	d.Exec(t, `INSERT INTO more SELECT i, i % 7 FROM generate_series(1, $1::int) i`, rows)
	d.Exec(t, `INSERT INTO outbox SELECT i, i % 7 FROM generate_series(1, 10) i`)
	c = d.config()
	c.Tables = append(c.Tables, source.TableName{Name: "more"})
	return d, at, c
}

// A new table's existing rows are published while the other table streams, followed by its later inserts.
func TestNewTable(t *testing.T) {
	t.Parallel()
	d, at, c := withNewTable(t, 3000)
	c.New = source.StartSnapshot
	written := 0
	rows, at := sourcesuite.Follow(t, newProcess(t, c), at, 3000+10+2*20, func(read int) {
		if written < 20 && read > written*50 {
			written++
			d.Exec(t, fmt.Sprintf(`WITH one AS (INSERT INTO more VALUES (%d, 'x')) INSERT INTO outbox VALUES (%d, 'x')`, 3000+written, 10+written))
		}
	})
	sourcesuite.Same(t, "the new table", rows["more"], sourcesuite.Numbers(1, 3020))
	sourcesuite.Same(t, "the known table", rows["outbox"], sourcesuite.Numbers(1, 30))
	d.Exec(t, `INSERT INTO more VALUES (3021, 'y')`)
	rows, _ = sourcesuite.Follow(t, newProcess(t, c), at, 1, nil)
	sourcesuite.Same(t, "afterwards", rows["more"], sourcesuite.Numbers(3021, 3021))
}

// A new table with rows needs OUTBOXD_START. An empty one is added to the publication automatically.
func TestNewTableWithRowsNeedsStartChoice(t *testing.T) {
	t.Parallel()
	for _, start := range []source.Start{source.StartAuto, source.StartResume, source.StartNow} {
		t.Run(string(start), func(t *testing.T) {
			t.Parallel()
			d, at, c := withNewTable(t, 5)
			c.New = start
			if _, err := newProcess(t, c).Open(t.Context(), at); !fault.Is(err, fault.CodeStartChoice) {
				t.Fatalf("a table with rows: %v", err)
			}
			d.Exec(t, `DELETE FROM more`)
			c.AutoSetup = false
			_, err := newProcess(t, c).Open(t.Context(), at)
			if f := fault.As(err); f == nil || f.Code != fault.CodeSetupNeeded || !strings.Contains(f.Fix.String(), "ADD TABLE") {
				t.Fatalf("without auto setup: %v", err)
			}
			c.AutoSetup = true
			rows, _ := sourcesuite.Follow(t, newProcess(t, c), at, 10, nil)
			sourcesuite.Same(t, "the known table", rows["outbox"], sourcesuite.Numbers(1, 10))
		})
	}
}

// A publication without publish_via_partition_root, such as Debezium's, is not altered for a new partitioned table,
// because that would stop the other tables. The printed fix allows the table to be added.
func TestNewPartitionedTable(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		tables  []source.TableName // configured before the new one
		prepare []string
	}{
		"all tables":         {[]source.TableName{{Name: "outbox"}}, []string{`CREATE PUBLICATION %s FOR ALL TABLES WITH (publish = 'insert')`}},
		"one table":          {[]source.TableName{{Name: "outbox"}}, []string{`CREATE PUBLICATION %s FOR TABLE outbox WITH (publish = 'insert')`, `ALTER PUBLICATION %s OWNER TO cdc`}},
		"created by outboxd": {nil, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := keyed(t)
			for _, statement := range c.prepare {
				d.Exec(t, fmt.Sprintf(statement, d.slot))
			}
			before := d.config()
			before.Tables, before.MessagePrefix = c.tables, "events"
			at, err := start(t, newSource(t, before))
			if err != nil {
				t.Fatal(err)
			}
			d.Exec(t, `CREATE TABLE partitioned (id bigint PRIMARY KEY, aggregate_id text, payload jsonb) PARTITION BY RANGE (id)`)
			d.Exec(t, `CREATE TABLE partitioned_1 PARTITION OF partitioned DEFAULT`)
			d.Exec(t, `ALTER TABLE partitioned OWNER TO cdc`)
			d.Exec(t, `INSERT INTO partitioned VALUES (1, 'a')`)
			after := before
			after.Tables, after.New = slices.Concat(c.tables, []source.TableName{{Name: "partitioned"}}), source.StartSnapshot
			if c.prepare != nil {
				_, err := newProcess(t, after).Open(t.Context(), at)
				f := asFault(t, err)
				statement, _, _ := strings.Cut(f.Fix.String(), ";")
				if f.Code != fault.CodeNameTaken || !strings.Contains(f.Fix.String(), "checkpoint set --to slot") {
					t.Fatalf("open: %v, fix: %s", err, f.Fix)
				}
				d.Exec(t, statement)
				if at, err = newProcess(t, before).Locate(t.Context(), "slot", at); err != nil {
					t.Fatal(err)
				}
			}
			written := false
			rows, _ := sourcesuite.Follow(t, newProcess(t, after), at, 2, func(read int) {
				if read > 0 && !written {
					written = true
					d.Exec(t, `INSERT INTO partitioned VALUES (2, 'a')`)
				}
			})
			sourcesuite.Same(t, "the new table", rows["partitioned"], sourcesuite.Numbers(1, 2))
		})
	}
}

// The process dies before the known table's stream reaches the new table's boundary. The WAL in between is retained,
// and the next process neither misses nor duplicates a row.
func TestNewTableResumesInAnotherProcess(t *testing.T) {
	t.Parallel()
	d, at, c := withNewTable(t, 3000)
	c.New = source.StartSnapshot
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	s := newProcess(t, c)
	stream := sourcesuite.Open(t, s, at)
	var added source.Position
	var more []string
	for len(more) < 1000 {
		b, err := stream.Next(ctx)
		if err != nil {
			t.Fatal(err)
		}
		for _, r := range b.Rows {
			if r.Table.Name == "more" {
				more = append(more, string(r.Values[0].Data))
			}
		}
		added = sourcesuite.AddedPosition(b.Position)
	}
	_ = stream.Close(ctx)
	d.Exec(t, `INSERT INTO more VALUES (3001, 'x')`)
	pair := sourcesuite.PairPosition(at, added) // the known table's progress was not saved
	rows, _ := sourcesuite.Follow(t, newProcess(t, c), pair, 3001-len(more)+10, nil)
	sourcesuite.Same(t, "the new table", append(more, rows["more"]...), sourcesuite.Numbers(1, 3001))
	sourcesuite.Same(t, "the known table", rows["outbox"], sourcesuite.Numbers(1, 10))
}
