package maintenance

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/internal/contract/capability"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/mysql/internal/table"
)

// Candidates reads along an index, and continues each page after the last row of the one before.
//
// It never sets Candidate.Doubt. Rows that bypassed the binlog, as with EXCHANGE PARTITION, leave no trace in the
// catalog. Instead the stream reports them when it reads the statement.
func (t *maintained) Candidates(ctx context.Context, q source.CandidateQuery) (page source.CandidatePage, err error) {
	if err := t.requireKey(); err != nil {
		return page, err
	}
	s := scan{maintained: t, from: t.name.String(), unmarked: "TRUE"}
	grants := t.Grants() // what an error about privileges suggests
	if q.Unmarked != nil {
		m, ok := q.Unmarked.(*marker)
		if !ok || m.name != t.name {
			return page, errors.New("the marker belongs to another table")
		}
		s.unmarked = m.assignment.Unmarked
		grants = m.grants
	}

	pager := maintain.Scan{
		Query: q,
		Read:  func(after string, limit int) ([]maintain.Entry, bool, error) { return s.read(ctx, after, limit) },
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
	var index client.Index
	index, s.order, pager.ByAge = t.scanOrder(q)
	s.from += forceIndex(index)

	page, err = pager.Page()
	if client.ErrorCode(err) == mysql.ER_UNKNOWN_PARTITION {
		return page, source.ErrPartitionChanged
	}
	return page, t.explain(err, "read", grants)
}

// scanOrder chooses the index for a scan, and returns the columns by which that index is sorted. It prefers one that
// lists the rows roughly from oldest to newest (byAge), because a scan can then stop at the first row that is too young
// for q.OlderThan.
func (t *maintained) scanOrder(q source.CandidateQuery) (index client.Index, order []string, byAge bool) {
	key := t.key.Columns
	if t.KeyFollowsAge() {
		return t.key, key, true
	}
	stopsAtYoung := q.StopAtYoung && q.OlderThan != 0
	if !stopsAtYoung || !t.keyIsClustered() { // another index would not help, or would not give a unique order
		return t.key, key, false
	}

	for _, other := range t.indexes {
		if len(other.Columns) != 1 {
			continue
		}
		first := other.Columns[0]
		if first == t.outbox.Created.Name || t.column(first).autoIncrement {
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

var _ capability.IndexAdvisor = (*maintained)(nil)

// MissingAgeIndex returns the statement that lets a scan stop at the first young row, or "" if none is needed or
// would help.
func (t *maintained) MissingAgeIndex() string {
	if !t.outbox.HasCreated() || !t.keyIsClustered() {
		return ""
	}
	anyAge := source.CandidateQuery{OlderThan: 1, StopAtYoung: true}
	if _, _, byAge := t.scanOrder(anyAge); byAge {
		return ""
	}
	return fmt.Sprintf("CREATE INDEX by_creation_time ON %s (%s);", t.name, sqltext.QuoteName(t.outbox.Created.Name))
}

// scan reads the rows for one page.
type scan struct {
	*maintained
	from     string   // the FROM clause: the table, perhaps a partition, and an index hint
	order    []string // unique, and the order of the index in from
	unmarked string   // the SQL condition for the rows that have not been marked, or TRUE
}

// The columns that a scan selects. Those of the key start at colKey, and are followed by those of the sort order.
const (
	colID = iota
	colFingerprint
	colCreated
	colUnmarked
	colKey
)

// errCursor reports a cursor from a scan in another order.
var errCursor = errors.New("the table's indexes have changed during the scan")

// read returns up to limit rows that sort after a cursor, and whether they are the last. A cursor holds a row's values
// of s.order as SQL literals, joined by literalSeparator. It is "" for the first page.
func (s *scan) read(ctx context.Context, after string, limit int) (entries []maintain.Entry, last bool, err error) {
	where := sqltext.QuoteName(s.order[0]) + " IS NOT NULL"
	if after != "" {
		values := strings.Split(after, literalSeparator)
		if len(values) != len(s.order) {
			return nil, false, errCursor
		}
		where = table.After(table.QuoteNames(s.order), values)
	}
	rows, err := s.query(ctx, fmt.Sprintf("SELECT %s, %s, %s, %s, %s, %s FROM %s WHERE %s ORDER BY %[6]s LIMIT %[9]d",
		s.outbox.IDSQL(), s.fingerprint(), s.outbox.CreatedMicros(), s.unmarked,
		table.NameList(s.key.Columns), table.NameList(s.order),
		s.from, where, limit))
	if err != nil {
		return nil, false, err
	}

	key := s.columnsNamed(s.key.Columns)
	order := s.columnsNamed(s.order)
	entries = make([]maintain.Entry, len(rows))
	for i, row := range rows {
		created, err := maintain.ParseMicros(row[colCreated])
		if err != nil {
			return nil, false, err
		}
		entries[i] = maintain.Entry{
			Cursor:  literals(order, row[colKey+len(key):]),
			Matches: string(row[colUnmarked]) == "1",
			Row: source.Candidate{
				ID:          row[colID],
				Created:     created,
				Key:         literals(key, row[colKey:]),
				Fingerprint: parseUint(row[colFingerprint]),
			},
		}
	}
	return entries, len(rows) < limit, nil
}

// parseUint parses a number that the server printed.
func parseUint(text []byte) uint64 {
	n, _ := strconv.ParseUint(string(text), 10, 64)
	return n
}
