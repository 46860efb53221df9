package sourcesuite

import (
	"errors"
	"fmt"
	"math"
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

// RereadsByIndexOrNotAtAll reads a row again, and lists ids, after each of some migrations. conversion changes the type of the column payload.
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

		ids, indexed := ListIDs(t, db, table, 5, database.KeyRange{First: 48, Last: math.MaxInt64}, database.KeyRange{First: math.MinInt64, Last: 7})
		expect.Equal(t, "can list the ids after "+step.migration, indexed, step.indexed)
		if indexed {
			expect.Equal(t, "ids", fmt.Sprint(ids), "[50 49 48 7 6]")
		}
	}
}

// ListIDs lists the highest values of a table's first column in some ranges, if an index serves.
func ListIDs(t *testing.T, db database.TableReader, table *source.Table, limit int, ranges ...database.KeyRange) (ids []string, indexed bool) {
	t.Helper()
	index, indexed, err := db.IDIndex(t.Context(), database.IDQuery{Table: table, Columns: []int{0}})
	expect.NoError(t, "look for an index", err)
	if indexed {
		expect.NoError(t, "list the ids", index.List(t.Context(), ranges, limit, func(row *source.Row, _ bool) { ids = append(ids, string(row.Values[0].Data)) }))
	}
	return ids, indexed
}

// ListsSomeIDs lists 100 ids from a table with tens of thousands. The ranges nearly all have no row. Then it
// lists what an idle search does.
func ListsSomeIDs(t *testing.T, db database.TableReader, table *source.Table) {
	t.Helper()
	ranges := []database.KeyRange{{First: 1 << 30, Last: math.MaxInt64}}
	for id := int64(1 << 29); len(ranges) < 100; id -= 1000 {
		ranges = append(ranges, database.KeyRange{First: id, Last: id + 500})
	}
	ids, indexed := ListIDs(t, db, table, 100, append(ranges, database.KeyRange{First: math.MinInt64, Last: 30_000})...)
	if indexed {
		expect.Equal(t, "listed ids", len(ids), 100)
		ids, _ = ListIDs(t, db, table, 10_000, ranges[0], database.KeyRange{First: math.MinInt64, Last: -1})
		expect.Equal(t, "ids outside the table's", len(ids), 0)
	}
	expect.Equal(t, "an index serves", indexed, table.Columns[0].Kind == source.Number)
}
