package pgsource

import (
	"testing"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/postgres"
	"github.com/outboxd/outboxd/test/sourcesuite"
)

func TestListSelects(t *testing.T) {
	t.Parallel()
	sourcesuite.ListSelects(t, backend)
}

func TestListRanks(t *testing.T) {
	t.Parallel()
	sourcesuite.ListRanks(t, backend)
}

// An id need only suit one of the tables, and a condition cannot write through a function.
func TestListTablesWithDifferentIDs(t *testing.T) {
	t.Parallel()
	const uuid = "0b9f6a3e-8d0c-4a57-9f6e-0123456789ab"
	d := table(t, `(id int PRIMARY KEY, created_at timestamptz)`)
	d.Exec(t, `INSERT INTO outbox VALUES (1, '2026-03-04 05:06:07.00025+02'), (2, 'infinity');
		CREATE TABLE uuids (id uuid PRIMARY KEY, created_at timestamp); INSERT INTO uuids VALUES ('`+uuid+`', '2026-03-04 03:06:07.00025');
		CREATE TABLE blobs (id bytea PRIMARY KEY); INSERT INTO blobs VALUES ('\x00ff'), ('\x01');
		GRANT SELECT ON uuids, blobs TO cdc;
		CREATE FUNCTION wipe() RETURNS bool LANGUAGE sql AS 'DELETE FROM outbox; SELECT true'`)
	c := d.config()
	c.Tables = append(c.Tables, postgres.TableName{Name: "uuids"}, postgres.TableName{Name: "blobs"})
	s := newSource(t, c)
	rows, err := sourcesuite.List(t, s, source.Listing{IDs: []string{"2", "1", uuid, "0x00ff", "99999999999"}, Ordered: true})
	if err != nil || len(rows) != 4 || text(rows[3].Row, "id") != "\x00\xff" {
		t.Fatalf("%q, %v", sourcesuite.Ranked(rows), err)
	}
	made := time.Date(2026, 3, 4, 3, 6, 7, 250_000, time.UTC)
	for i, want := range []time.Time{made, {}, made, {}} {
		if !rows[i].Made.Equal(want) {
			t.Errorf("row %d was created at %s, want %s", i, rows[i].Made, want)
		}
	}
	for _, what := range []source.Listing{{Where: "wipe()"}, {Where: "id::text = $1"}, {Where: "true\x00"}, {IDs: []string{"a\x00"}}, {FromID: "x"}} {
		if _, err := sourcesuite.List(t, s, what); !fault.Is(err, fault.CodeConfig) {
			t.Errorf("%+v: %v", what, err)
		}
	}
	if n := d.Int(t, `SELECT count(*) FROM outbox`); n != 2 {
		t.Errorf("%d rows are left", n)
	}
}

func TestListConvertsBounds(t *testing.T) {
	t.Parallel()
	d := backend(t, "id serial PRIMARY KEY, created_at timestamp DEFAULT now()")
	if _, err := d.SQL.Exec(`DO $$ BEGIN EXECUTE format('ALTER DATABASE %I SET timezone = -8', current_database()); END $$`); err != nil {
		t.Fatal(err)
	}
	sourcesuite.ListConvertsBounds(t, d, "ALTER TABLE outbox ALTER created_at SET DEFAULT now() AT TIME ZONE 'utc'")
}
