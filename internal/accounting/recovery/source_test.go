package recovery

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

var outbox = &source.Table{Name: "outbox", Columns: []source.Column{{Name: "id"}}}

// fakeDatabase has rows of one aggregate. Each row of its log is a transaction, and "log1?N" is the position after N.
type fakeDatabase struct {
	database.Database
	table, log []string
	tied       bool
}

func rowOf(id string) source.Row {
	return source.Row{Table: outbox, Tx: &source.Tx{ID: "tx" + id}, Values: []source.Value{{Data: []byte(id), State: source.Present}}}
}

func (d *fakeDatabase) List(_ context.Context, _ database.Listing, take func([]database.Listed) error) error {
	var rows []database.Listed
	for i, id := range d.table {
		if d.tied {
			i = 0
		}
		rows = append(rows, database.Listed{Row: rowOf(id), Rank: int64(i)})
	}
	return take(rows)
}

func (d *fakeDatabase) LogEnd(context.Context) (string, error) { return "", nil }

func (d *fakeDatabase) ScanLog(_ context.Context, from source.Position, _ string, take func([]source.Row) error) error {
	return take(d.batchAfter(from).Rows)
}

func (d *fakeDatabase) batchAfter(from source.Position) (b source.Batch) {
	first, _ := strconv.Atoi(strings.TrimPrefix(string(from), "log1?"))
	for _, id := range d.log[first:] {
		b.Rows = append(b.Rows, rowOf(id))
	}
	b.At = func(n int) source.Position { return source.Position("log1?" + strconv.Itoa(first+n)) }
	b.Position = b.At(len(b.Rows))
	return b
}

func (d *fakeDatabase) Open(_ context.Context, from source.Position) (database.Stream, error) {
	return &oneBatch{batch: d.batchAfter(from)}, nil
}

type oneBatch struct {
	finalStream
	batch source.Batch
}

func (s *oneBatch) Next(context.Context) (source.Batch, error) { return s.batch, nil }

func newSource(t *testing.T, db *fakeDatabase, actions map[string]Action) *Source {
	t.Helper()
	plan := newPlan(t)
	for id, action := range actions {
		must(t, plan.Add("outbox", []byte(id), action))
	}
	must(t, plan.Seal())
	return &Source{
		DB: db, Plan: plan, ReadTables: true,
		Columns: func(*source.Table) (string, string, error) { return "id", "", nil },
		Route: func(rows []source.Row, _ []sink.Message) ([]sink.Message, error) {
			return []sink.Message{{Topic: "t", Key: []byte("k"), ID: rows[0].Values[0].Data}}, nil
		},
	}
}

// readOne opens a stream, and returns its first row and the position after that, as for an engine that stops at each row.
func readOne(t *testing.T, s *Source, from source.Position) (id string, next source.Position, err error) {
	t.Helper()
	stream, err := s.Open(t.Context(), from)
	must(t, err)
	defer func() { must(t, stream.Close(t.Context())) }()
	b, err := stream.Next(t.Context())
	if len(b.Rows) == 0 {
		return "", b.Position, err
	}
	if len(b.Rows) > 1 {
		b.Position = b.At(1)
	}
	return string(b.Rows[0].Values[0].Data), b.Position, err
}

func TestSourceCanBeReopenedAfterEachRow(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name     string
		db       fakeDatabase
		replaced bool
		lastTx   string
		want     []string
		end      source.Position
	}{
		{name: "tables, then the log", db: fakeDatabase{table: []string{"1", "2", "3", "5", "8"}, log: []string{"4", "5", "3", "6", "8"}}, lastTx: "tx6", want: []string{"2", "3", "5", "6"}, end: "log1?4"},
		{name: "rows between the comparison and a new slot", db: fakeDatabase{table: []string{"1", "2", "3", "7", "8"}, log: []string{"8"}}, replaced: true, want: []string{"2", "3", "7"}, end: "log1?0"},
	} {
		s := newSource(t, &tc.db, map[string]Action{"1": Omit, "2": FromTable, "3": FromTable, "4": Omit, "5": FromLog, "6": FromLog})
		s.Replaced, s.LastTx = tc.replaced, tc.lastTx
		var got []string
		at := Intent{Start: "log1?0"}.Position()
		for at.Kind() == source.RecoveryKind && len(got) < 10 {
			id, next, err := readOne(t, s, at)
			must(t, err)
			at = next
			if id != "" {
				got = append(got, id)
			}
		}
		if !slices.Equal(got, tc.want) {
			t.Errorf("%s: rows = %v, want %v", tc.name, got, tc.want)
		}
		expect.Equal(t, tc.name+": final position", at, tc.end)
		expect.Equal(t, tc.name+": planned rows", s.Planned(), 2)
	}
}

func TestReopenedSourceNoticesDeletedRows(t *testing.T) {
	t.Parallel()
	db := &fakeDatabase{table: []string{"1", "2", "3"}}
	s := newSource(t, db, map[string]Action{"1": FromTable, "2": FromTable, "3": FromTable})
	_, next, err := readOne(t, s, Intent{Start: "log1?0"}.Position())
	must(t, err)
	db.table = db.table[1:] // skipping one row would now skip the second
	if id, _, err := readOne(t, s, next); !errors.Is(err, errTablesChanged) {
		t.Errorf("got row %q, error %v; want %v", id, err, errTablesChanged)
	}
}

func TestCheckOrderFindsTiesAmongNewRows(t *testing.T) {
	t.Parallel()
	db := &fakeDatabase{table: []string{"a", "b", "c"}, log: []string{"c"}, tied: true}
	s := newSource(t, db, map[string]Action{"a": Omit})
	s.Replaced = true
	must(t, s.CheckOrder(t.Context(), "log1?0"))
	db.log = nil
	if err := s.CheckOrder(t.Context(), "log1?0"); !fault.Is(err, fault.CodeSnapshotOrder) {
		t.Errorf("error = %v, want %s", err, fault.CodeSnapshotOrder)
	}
}
