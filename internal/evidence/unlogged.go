package evidence

import (
	"context"
	"errors"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

const (
	idPageSize = 10_000
	// maxListedIDs limits one search of a table. It allows for the new rows of 1,600 events a second.
	maxListedIDs = 1_000_000
	// idPageTimeout ends the wait for a lock, or for a server that does not respond.
	idPageTimeout = 10 * time.Second
)

var allIDs = []database.KeyRange{{First: math.MinInt64, Last: math.MaxInt64}}

// errNoCertainty ends a search whose result could have an innocent cause.
var errNoCertainty = errors.New("the tally cannot tell which rows were read")

// IDTables lists the ids of the outbox tables, to find the rows that the log lacks. It needs a source of its own.
type IDTables struct {
	DB      TableLog
	Counted ColumnsFunc
	// Query says how to list a table. ok is false if a row that was no event can become one.
	Query func(*source.Table) (_ database.IDQuery, ok bool)
	// Selects reports whether a row is an event. It is called if the query has another column than the id.
	Selects func(*source.Row) bool
}

// idLister lists the ids of one table's events.
type idLister struct {
	table    *source.Table
	columns  Columns
	index    database.IDIndex
	selects  func(*source.Row) bool // nil without a filter of the connector's
	filtered bool                   // by the connector or by the log, so that the tally has only some rows
}

// lister returns errNoCertainty for a table that has to be left out.
func (ts *IDTables) lister(ctx context.Context, t *source.Table) (*idLister, error) {
	query, ok := ts.Query(t)
	if !ok {
		return nil, errNoCertainty
	}
	ctx, cancel := context.WithTimeout(ctx, idPageTimeout)
	defer cancel()
	index, ok, err := ts.DB.IDIndex(ctx, query)
	if err != nil {
		return nil, err
	}
	if !ok {
		return nil, errNoCertainty
	}
	l := &idLister{table: t, columns: ts.Counted(t), index: index, filtered: index.Filtered}
	if len(query.Columns) > 1 {
		l.selects, l.filtered = ts.Selects, true
	}
	return l, nil
}

// list returns the sorted ids of the events among the highest limit rows of some ranges. highest is the id of the first
// of those rows, even if that is no event, or math.MinInt64.
func (l *idLister) list(ctx context.Context, ranges []database.KeyRange, limit int) (ids []int64, highest int64, _ error) {
	idColumn := l.table.Column(l.columns.ID)
	ranges, highest = slices.Clone(ranges), math.MinInt64
	for ; limit > 0 && len(ranges) > 0; limit -= idPageSize {
		rows, lowest := 0, int64(math.MaxInt64)
		limited, cancel := context.WithTimeout(ctx, idPageTimeout)
		err := l.index.List(limited, ranges, min(limit, idPageSize), func(row *source.Row, omitted bool) {
			id, isInteger := integerID(row.Values[idColumn].Data)
			if !isInteger { // the tally has not counted it either
				return
			}
			rows, lowest, highest = rows+1, min(lowest, id), max(highest, id)
			if !omitted && (l.selects == nil || l.selects(row)) {
				ids = append(ids, id)
			}
		})
		cancel()
		if err != nil {
			return nil, highest, err
		}
		if rows < idPageSize {
			break
		}
		ranges = slices.DeleteFunc(ranges, func(r database.KeyRange) bool { return r.First >= lowest })
		if len(ranges) > 0 {
			ranges[0].Last = min(ranges[0].Last, lowest-1)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids), highest, nil
}

// A reading is the evidence at a position of the stream.
type reading struct {
	position source.Position
	ledger   *ledger.Ledger
	tally    tally.Tally
}

// An idSearch is a tally.Search of one table.
type idSearch struct {
	tally.Search
	lister *idLister
	from   tally.IDs // the tally by which it was planned
}

// unread returns the listed ids that a later reading does not account for, as tally.Search.Unread does. An id to which an
// exclusion applies needs no other explanation.
func (s *idSearch) unread(at reading, listed []int64) ([]int64, error) {
	t := s.lister.table
	later, ok := at.tally.IDsOf(t, s.lister.columns)
	if !ok || !later.Continues(s.from) {
		return nil, errNoCertainty
	}
	// Suspects are rare, so only they are looked up. A skipped row was read, so it counts towards its span.
	name := t.String()
	exclusionOf := func(id int64) ledger.Kind { return at.ledger.Lookup(name, formatID(id), time.Time{}).Kind }
	suspects := slices.DeleteFunc(s.Unread(later, listed), func(id int64) bool {
		kind := exclusionOf(id)
		return kind != "" && kind != ledger.Skipped
	})
	return slices.DeleteFunc(s.Unread(later, suspects), func(id int64) bool { return exclusionOf(id) != "" }), nil
}

func formatID(id int64) []byte { return strconv.AppendInt(nil, id, 10) }

func rowsWithIDs(ids []int64) (rows source.RowSet) {
	for _, id := range ids {
		rows.Add(formatID(id), time.Time{})
	}
	return rows
}

// excludedUpTo returns the highest id of a table that may have been left unread on purpose, or by a known accident. A
// search passes over those, because they may be millions. ok is false if that is any id.
func excludedUpTo(l *ledger.Ledger, table string) (id int64, ok bool) {
	record := l.Tables[table]
	if record == nil || !record.Recorded {
		return 0, false
	}
	id = math.MinInt64
	for _, e := range record.Exclusions {
		switch {
		case e.Rows.Partial && e.Rows.MaxID == nil:
			return 0, false
		case e.Kind != ledger.Skipped && e.Rows.MaxID != nil:
			id = max(id, *e.Rows.MaxID)
		}
	}
	return id, true
}

// A readFunc returns the evidence about every row that was visible before the call.
type readFunc func(context.Context) (reading, error)

// confirm returns the ids of rows of which some are certainly not in the log, or nil. suspects were not accounted for by
// past, which is past their listing.
//
// They may come from another server than the stream's, as during a failover, or from a table that has changed since the
// lister was made. So it validates the position, which takes a new login, and then searches from the beginning.
func (ts *IDTables) confirm(ctx context.Context, s *idSearch, past reading, readPast readFunc) ([]int64, error) {
	t := s.lister.table
	limited, cancel := context.WithTimeout(ctx, tableQueryTimeout) // a silent server must not end the searches for good
	defer cancel()
	if err := ts.DB.ValidatePosition(limited, past.position); err != nil {
		return nil, err
	}
	covered, err := ts.DB.CoveredTables(limited, past.position)
	if err != nil {
		return nil, err
	}
	fresh, err := ts.lister(ctx, t)
	if err != nil {
		return nil, err
	}
	if !slices.Contains(covered, t.String()) || fresh.filtered != s.lister.filtered {
		return nil, errNoCertainty
	}
	listed, _, err := fresh.list(ctx, s.Ranges, maxListedIDs)
	if err != nil {
		return nil, err
	}
	if past, err = readPast(ctx); err != nil {
		return nil, err
	}
	return s.unread(past, listed)
}
