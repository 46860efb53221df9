package marking

import (
	"context"
	"testing"

	"github.com/outboxd/outboxd/internal/accounting/maintenance"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

var wideOutbox = &source.Table{Name: "outbox", Columns: []source.Column{{Name: "key"}, {Name: "payload"}}}

// updatedRows is a session whose rows have another payload at each read.
type updatedRows struct {
	rig
	reads byte
}

func (u *updatedRows) Tables() []database.MaintainedTable { return []database.MaintainedTable{u} }

func (u *updatedRows) ReadRows(_ context.Context, _ []database.Candidate, columns []string, visit func(int, *source.Row) error) error {
	u.reads++
	return visit(0, rowWith(u.reads, columns...))
}

func rowWith(value byte, columns ...string) *source.Row {
	row := &source.Row{Table: wideOutbox, Values: make([]source.Value, len(wideOutbox.Columns))}
	for _, name := range columns {
		row.Values[wideOutbox.Column(name)] = source.Value{State: source.Present, Data: []byte{value}}
	}
	return row
}

// The comparison's first read has only one of the published columns.
func TestContentIsWhatTheComparisonSawFirst(t *testing.T) {
	t.Parallel()
	db, mapped := &updatedRows{}, []string{"key", "payload"}
	session := maintenance.NewSession(func(context.Context) (database.Maintenance, error) { return db, nil })
	tables := newMarkedTables(&Config{Session: session, Mapped: func(*source.Table) ([]string, error) { return mapped, nil }})
	table, err := tables.openTable(t.Context(), outbox.String())
	require.NoError(t, "open the table", err)

	reader, rows := contentReader{table, map[string]*evidence.Content{}}, []database.Candidate{{Key: "1"}}
	for _, columns := range [][]string{{"payload"}, mapped} {
		require.NoError(t, "read", reader.ReadRows(t.Context(), rows, columns, func(int, *source.Row) error { return nil }))
	}
	require.NoError(t, "read the others", reader.readOthers(t.Context(), rows))
	expect.Equal(t, "content", *reader.contents["1"], table.hasher.Content(rowWith(1, mapped...)))
	expect.Equal(t, "reads", db.reads, 2)
}
