package maintenance

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/mysql/internal/table"
)

// Candidates reads along an index, and continues each page after the last row of the one before.
//
// It never sets Candidate.Doubt. Rows that bypassed the binlog, as with EXCHANGE PARTITION, leave no trace in the
// catalog. Instead the stream reports them when it reads the statement.
func (t *maintained) Candidates(ctx context.Context, q database.CandidateQuery) (page database.CandidatePage, err error) {
	if err := t.requireKey(); err != nil {
		return page, err
	}
	s := scan{maintained: t, from: t.name.String()}
	grants := t.Grants() // what an error about privileges suggests
	if q.Unmarked != nil {
		m, ok := q.Unmarked.(*marker)
		if !ok || m.name != t.name {
			return page, errors.New("the marker belongs to another table")
		}
		s.mark = &m.assignment
		grants = m.grants
	}

	pager := maintain.Scan{
		Query: q,
		Read: func(after string, limit, examine int) ([]maintain.Entry, bool, error) {
			if q.IDs != nil {
				entries, err := s.read(ctx, s.from, s.selected(t.outbox.IDIn(q.IDs)), limit)
				return entries, true, err
			}
			return s.walk(ctx, after, limit, examine)
		},
		Search: func(after string, limit, most int) ([]maintain.Entry, bool, error) {
			return s.search(ctx, after, limit, most)
		},
	}
	if q.OlderThan != 0 {
		if !t.outbox.HasCreated() {
			return page, maintain.NoCreationColumnError(t.name.String())
		}
		pager.Now, err = t.now(ctx, t.column(t.outbox.Created.Name), q.OlderThan)
		if err != nil {
			return page, t.explain(err, "read", grants)
		}
	}

	if q.Partition != "" {
		s.from += " PARTITION (" + sqltext.QuoteName(q.Partition) + ")"
	}
	s.index, s.order, pager.ByAge = t.scanOrder(q)
	if cutoff := pager.Cutoff(); !cutoff.IsZero() {
		s.oldSQL = t.createdAtMost(cutoff)
	}

	page, err = pager.Page()
	if client.ErrorCode(err) == mysql.ER_UNKNOWN_PARTITION {
		return page, database.ErrPartitionChanged
	}
	return page, t.explain(err, "read", grants)
}

// scanOrder chooses the index for a scan, and returns the columns by which that index is sorted. It prefers one that
// lists the rows roughly from oldest to newest (byAge), because a scan can then stop at the first row that is too young
// for q.OlderThan.
func (t *maintained) scanOrder(q database.CandidateQuery) (index client.Index, order []string, byAge bool) {
	key := t.key.Columns
	if t.KeyFollowsAge() {
		return t.key, key, true
	}
	if q.OlderThan == 0 || !t.keyIsClustered() { // another index would not help, or would not give a unique order
		return t.key, key, false
	}

	for _, other := range t.indexes {
		if len(other.Columns) != 1 {
			continue
		}
		first := other.Columns[0]
		if first == t.outbox.Created.Name || (q.StopAtYoung && t.column(first).autoIncrement) {
			// InnoDB appends the primary key to every index, which makes the order unique.
			rest := slices.DeleteFunc(slices.Clone(key), func(name string) bool { return name == first })
			return other, slices.Concat(other.Columns, rest), true
		}
	}
	return t.key, key, false
}

// KeyFollowsAge reports whether newer rows can be expected to have higher keys. The table must have a key.
func (t *maintained) KeyFollowsAge() bool {
	first := t.column(t.key.Columns[0])
	if first.Name == t.outbox.Created.Name || first.autoIncrement {
		return true
	}
	// An integer id counts too, alone or as in (id, created_at): a partitioned table must have its time in the key.
	isNotTime := func(name string) bool { return !t.column(name).isTime() }
	return first.IsInteger() && !slices.ContainsFunc(t.key.Columns[1:], isNotTime)
}

// keyIsClustered reports whether the table's key is its first index, which is taken to be InnoDB's primary key.
func (t *maintained) keyIsClustered() bool {
	return t.key.Name != "" && t.key.Name == t.indexes[0].Name
}

// MissingAgeIndex returns the statement that lets a scan stop at the first young row, or "" if none is needed or
// would help.
func (t *maintained) MissingAgeIndex() string {
	if !t.outbox.HasCreated() || !t.keyIsClustered() {
		return ""
	}
	anyAge := database.CandidateQuery{OlderThan: 1, StopAtYoung: true}
	if _, _, byAge := t.scanOrder(anyAge); byAge {
		return ""
	}
	return fmt.Sprintf("CREATE INDEX by_creation_time ON %s (%s);", t.name, sqltext.QuoteName(t.outbox.Created.Name))
}

// scan reads the rows for one page.
type scan struct {
	*maintained
	from   string               // the table, and perhaps a partition
	index  client.Index         // to walk along
	order  []string             // unique, and the order of index
	mark   *maintain.Assignment // selects the rows that it has yet to mark; nil if that does not matter
	oldSQL string               // selects the old rows; "" if the server must send those of every age
}

// The columns that a scan selects. Those of the key start at colKey, and are followed by those of the sort order.
const (
	colID = iota
	colFingerprint
	colCreated
	colKey
)

// errCursor reports a cursor from a scan in another order.
var errCursor = errors.New("the table's indexes have changed during the scan")

// createdAtMost returns the condition for the rows that were created by cutoff.
func (t *maintained) createdAtMost(cutoff time.Time) string {
	column := sqltext.QuoteName(t.outbox.Created.Name)
	if t.outbox.Created.Kind() == source.Number {
		return maintain.UnixAtMost(column, cutoff)
	}
	return column + " <= " + table.TimeLiteral(cutoff)
}

// selected restricts a condition to the rows that the server must send.
func (s *scan) selected(where string) string {
	if s.oldSQL != "" {
		where += " AND " + s.oldSQL
	}
	if s.mark != nil {
		where += " AND " + s.mark.Unmarked
	}
	return where
}

// following returns the condition for the rows after a cursor. A cursor holds a row's values of s.order as SQL
// literals, joined by literalSeparator. It is "" for the first page.
func (s *scan) following(cursor string) (string, error) {
	if cursor == "" {
		return sqltext.QuoteName(s.order[0]) + " IS NOT NULL", nil
	}
	values := strings.Split(cursor, literalSeparator)
	if len(values) != len(s.order) {
		return "", errCursor
	}
	return table.After(table.QuoteNames(s.order), values), nil
}

// walk is maintain.Scan.Read.
func (s *scan) walk(ctx context.Context, after string, limit, examine int) (entries []maintain.Entry, last bool, err error) {
	where, err := s.following(after)
	if err != nil {
		return nil, false, err
	}
	from := s.from + forceIndex(s.index)

	// LIMIT does not end a walk over rows that are not selected, so find the last one to examine.
	var end string
	if s.mayPassOverRows() {
		rows, err := s.query(ctx, fmt.Sprintf("SELECT %s FROM %s WHERE %s ORDER BY %[1]s LIMIT 1 OFFSET %[4]d",
			table.NameList(s.order), from, where, examine-1))
		if err != nil {
			return nil, false, err
		}
		if len(rows) > 0 {
			end = literals(s.columnsNamed(s.order), rows[0])
			values := strings.Split(end, literalSeparator)
			order := table.QuoteNames(s.order)
			where += fmt.Sprintf(" AND %s <= %s AND NOT (%s)", order[0], values[0], table.After(order, values))
		}
	}

	entries, err = s.read(ctx, from, s.selected(where), limit)
	if err != nil || len(entries) == limit || end == "" {
		return entries, len(entries) < limit, err
	}
	return append(entries, maintain.Entry{Cursor: end, NoRow: true}), false, nil
}

// mayPassOverRows reports whether the selected rows are not simply the first ones in s.order.
func (s *scan) mayPassOverRows() bool {
	return s.mark != nil || (s.oldSQL != "" && s.order[0] != s.outbox.Created.Name)
}

// search is maintain.Scan.Search.
func (s *scan) search(ctx context.Context, after string, limit, most int) (_ []maintain.Entry, ok bool, err error) {
	where, columns := s.oldSQL, []string{s.outbox.Created.Name}
	if where == "" {
		where, columns = s.mark.Search, s.mark.Tested
	}
	var indexes []string
	for _, name := range columns {
		index := s.indexOn(name)
		if index.Name == "" {
			return nil, false, nil
		}
		indexes = append(indexes, index.Name)
	}
	from := s.from + " FORCE INDEX (" + table.NameList(indexes) + ")"
	where = s.selected(where)

	query := fmt.Sprintf("SELECT 1 FROM %s WHERE %s LIMIT 1 OFFSET %d", from, where, most)
	if ok, err := s.searchesIndex(ctx, query); !ok {
		return nil, false, err
	}
	excess, err := s.query(ctx, query)
	if err != nil || len(excess) > 0 {
		return nil, false, err
	}
	remaining, err := s.following(after)
	if err != nil {
		return nil, false, err
	}
	entries, err := s.read(ctx, from, where+" AND "+remaining, limit)
	return entries, err == nil, err
}

// searchesIndex reports whether the server would read only a part of an index for a query of one table. Despite a hint
// it reads all of it if, for example, a string column is compared with a number.
func (s *session) searchesIndex(ctx context.Context, query string) (bool, error) {
	plan, err := s.query(ctx, "EXPLAIN FORMAT=TRADITIONAL "+query)
	if err != nil || len(plan) == 0 {
		return false, ignoreUnusableIndex(err)
	}
	// The access type is the fourth column on MariaDB, and the fifth on MySQL.
	readsAll := func(value []byte) bool { return string(value) == "ALL" || string(value) == "index" }
	return !slices.ContainsFunc(plan[0][3:5], readsAll), nil
}

// ignoreUnusableIndex returns nil if err says that a hint names an index which is invisible, or has been dropped.
func ignoreUnusableIndex(err error) error {
	if client.ErrorCode(err) == mysql.ER_KEY_DOES_NOT_EXITS {
		return nil
	}
	return err
}

// ReadRange implements database.MaintainedTable.
func (t *maintained) ReadRange(ctx context.Context, r database.ColumnRange, limit int) (rows []database.Candidate, ok bool, err error) {
	c, index := t.column(r.Column), t.indexOn(r.Column)
	if index.Name == "" || (!c.IsInteger() && !c.isTime()) {
		return nil, false, nil
	}
	s := scan{maintained: t, order: []string{c.Name}}
	where := fmt.Sprintf("%s BETWEEN %s AND %s", c.quoted(),
		table.Literal(c.ColumnDefinition, []byte(r.First)), table.Literal(c.ColumnDefinition, []byte(r.Last)))
	entries, err := s.read(ctx, t.withIndex(index), where, limit)
	return maintain.RowsOf(entries), err == nil, t.explain(ignoreUnusableIndex(err), "read", t.Grants())
}

// read returns the first limit rows that satisfy where, in s.order.
func (s *scan) read(ctx context.Context, from, where string, limit int) ([]maintain.Entry, error) {
	query := fmt.Sprintf("SELECT %s, %s, %s, %s, %s FROM %s WHERE %s ORDER BY %[5]s LIMIT %[8]d",
		s.outbox.IDSQL(), s.fingerprint(), s.outbox.CreatedMicros(), table.NameList(s.key.Columns), table.NameList(s.order),
		from, where, limit)
	key := s.columnsNamed(s.key.Columns)
	order := s.columnsNamed(s.order)
	inKeyOrder := slices.Equal(s.order, s.key.Columns)

	var entries []maintain.Entry
	err := s.q.QueryRows(ctx, query, func(_ []client.ResultColumn, row [][]byte) error {
		if entries == nil {
			entries = make([]maintain.Entry, 0, limit)
		}
		created, err := maintain.ParseMicros(row[colCreated])
		candidate := database.Candidate{
			ID:          bytes.Clone(row[colID]),
			Created:     created,
			Key:         literals(key, row[colKey:]),
			Fingerprint: parseUint(row[colFingerprint]),
		}
		cursor := candidate.Key
		if !inKeyOrder {
			cursor = literals(order, row[colKey+len(key):])
		}
		entries = append(entries, maintain.Entry{Cursor: cursor, Row: candidate})
		return err
	})
	if err != nil {
		return nil, err
	}
	return entries, nil
}

// parseUint parses a number that the server printed.
func parseUint(text []byte) uint64 {
	n, _ := strconv.ParseUint(string(text), 10, 64)
	return n
}
