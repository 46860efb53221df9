package sourcesuite

import (
	"errors"
	"fmt"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// filled creates a table with 50 rows, and returns its source and the table's description.
func filled(t *testing.T, backend Backend, columns string) (Subject, database.Database, *source.Table) {
	t.Helper()
	d := backend(t, columns)
	Fill(t, d.SQL, "INSERT INTO outbox VALUES ", 50, func(i int) string { return fmt.Sprintf(`(%d, '{"n":%[1]d}', NULL)`, i) })
	db := d.New(t, Options{})
	var table *source.Table
	err := db.ListFirst(t.Context(), EventColumns, 1, func(rows []database.Listed) error {
		table = rows[0].Table
		return nil
	})
	expect.NoError(t, "list a row", err)
	return d, db, table
}

// ListFirstStopsAtItsLimit lists a part of a table.
func ListFirstStopsAtItsLimit(t *testing.T, backend Backend) {
	_, db, _ := filled(t, backend, "id INT PRIMARY KEY, payload TEXT, note TEXT")
	for limit, want := range map[int]int{20: 20, 100: 50} {
		listed := 0
		err := db.ListFirst(t.Context(), EventColumns, limit, func(rows []database.Listed) error {
			listed += len(rows)
			return nil
		})
		expect.NoError(t, "list", err)
		expect.Equal(t, fmt.Sprint("rows with a limit of ", limit), listed, want)
	}
}

// RereadsByIndexOrNotAtAll reads a row again after each of some migrations. conversion changes the type of the column payload.
func RereadsByIndexOrNotAtAll(t *testing.T, backend Backend, conversion string) {
	d, db, table := filled(t, backend, "id INT NOT NULL, payload TEXT, note TEXT")
	for _, step := range []struct {
		migration         string
		indexed, readable bool
	}{
		{"ALTER TABLE outbox ADD added INT", false, false},
		{"CREATE INDEX later ON outbox (added, id)", false, false},
		{"CREATE INDEX leading_id ON outbox (id, added)", true, true},
		{"ALTER TABLE outbox RENAME COLUMN note TO remark", true, false},
		{"ALTER TABLE outbox RENAME COLUMN remark TO note", true, true},
		{conversion, true, false},
	} {
		_, err := d.SQL.ExecContext(t.Context(), step.migration)
		expect.NoError(t, step.migration, err)
		rows, err := db.Reread(t.Context(), table, [][]byte{[]byte("7"), []byte("700")})
		expect.Equal(t, "lack of an index after "+step.migration, errors.As(err, new(*database.UnindexedError)), !step.indexed)
		if step.indexed {
			expect.NoError(t, "read after "+step.migration, err)
		}
		expect.Equal(t, "found a row after "+step.migration, len(rows) == 1, step.readable)
		for _, row := range rows {
			expect.Equal(t, "payload", string(row.Values[1].Data), `{"n":7}`)
			expect.Equal(t, "state of a NULL", row.Values[2].State, source.Null)
		}
	}
}
