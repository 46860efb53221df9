package recovery

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// readTables reads the stream of the tables' rows to its end. database.ErrReopen says that they are all published.
func readTables(t *testing.T, s *Source, from source.Position) error {
	t.Helper()
	stream, err := s.Open(t.Context(), from)
	must(t, err)
	defer func() { must(t, stream.Close(t.Context())) }()
	for err == nil {
		_, err = stream.Next(t.Context())
	}
	return err
}

var errReset = errors.New("connection reset")

// cutListing is a database whose connection breaks after it has listed its rows, as if more were to follow.
type cutListing struct{ *fakeDatabase }

func (c cutListing) List(ctx context.Context, what database.Listing, take func([]database.Listed) error) error {
	return errors.Join(c.fakeDatabase.List(ctx, what, take), errReset)
}

func TestFailedListingDoesNotFinishTheTables(t *testing.T) {
	t.Parallel()
	db := &fakeDatabase{table: []string{"1"}}
	s := newSource(t, db, map[string]Action{"1": FromTable, "2": FromTable})
	s.DB = cutListing{db}
	expect.ErrorIs(t, readTables(t, s, Intent{Start: "log1?0"}.Position()), errReset)
}

// After two rows, both are deleted. The third would then be taken for the first, and skipped as delivered.
func TestReopenedSourceNoticesFewerRowsThanItDelivered(t *testing.T) {
	t.Parallel()
	db := &fakeDatabase{table: []string{"1", "2", "3"}}
	s := newSource(t, db, map[string]Action{"1": FromTable, "2": FromTable, "3": FromTable})
	at := Intent{Start: "log1?0"}.Position()
	for range 2 {
		_, next, err := readOne(t, s, at)
		must(t, err)
		at = next
	}
	db.table = db.table[2:]
	expect.ErrorIs(t, readTables(t, s, at), errTablesChanged)
}

func TestAutomaticRecoveryStopsIfOneRowHasVanished(t *testing.T) {
	t.Parallel()
	db := &fakeDatabase{table: []string{"1", "2"}}
	s := newSource(t, db, map[string]Action{"1": FromTable, "2": FromTable})
	s.required = 2
	start := Intent{Start: "log1?0"}.Position()
	expect.ErrorIs(t, readTables(t, s, start), database.ErrReopen)
	db.table = db.table[1:]
	expect.ErrorIs(t, readTables(t, s, start), errRowsVanished)
}

// The stream's batch goes on past the last transaction that was compared, and so does the position that ends it.
func TestRowsThatWereCommittedAfterTheComparisonArePublished(t *testing.T) {
	t.Parallel()
	s := newSource(t, &fakeDatabase{log: []string{"1", "2", "3"}}, map[string]Action{"1": Omit, "2": FromLog})
	s.ReadTables, s.LastTx = false, "tx2"
	stream, err := s.Open(t.Context(), Intent{Start: "log1?0"}.Position())
	must(t, err)
	defer stream.Close(t.Context())
	b, err := stream.Next(t.Context())
	must(t, err)
	var ids []string
	for _, row := range b.Rows {
		ids = append(ids, string(row.Values[0].Data))
	}
	expect.Equal(t, "rows", strings.Join(ids, " "), "2 3")
	expect.Equal(t, "position", b.Position, "log1?3")
}
