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

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/postgres/internal/pgoutput"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/table"
)

// The columns that a scan selects. Those before colID make up database.Candidate.Key, and those of the sort order start
// at colOrder.
const (
	colRelation = iota
	colTID
	colXmin
	colID
	colFingerprint
	colCreated
	colPassesFilter
	colOrder
)

// Candidates implements database.MaintainedTable.
func (t *maintained) Candidates(ctx context.Context, q database.CandidateQuery) (database.CandidatePage, error) {
	if err := t.requireID(); err != nil {
		return database.CandidatePage{}, err
	}
	s := scan{maintained: t, grants: t.Grants()}
	if q.Unmarked != nil {
		m, ok := q.Unmarked.(*marker)
		if !ok || m.oid != t.oid {
			return database.CandidatePage{}, errors.New("the marker belongs to another table")
		}
		s.mark = &m.assignment
		s.grants = m.grants
	}
	page, err := s.page(ctx, q)
	return page, t.explain(err, "read", s.grants)
}

// scan reads the rows for one page of candidates. It goes along an index that follows the rows' age, or else in
// physical order: through the leaves, block by block.
type scan struct {
	*maintained
	mark      *maintain.Assignment // selects the rows that it has yet to mark; nil if that does not matter
	oldSQL    string               // selects the old rows; "" if the server must send those of every age
	order     []string             // see ageOrder
	partition *relation            // the only leaf to read, or nil for all
	cutoff    time.Time            // later rows are too young, and get no Doubt, which is slow to find; zero: no age limit
	grants    []string             // the fix if a privilege is missing
}

// page chooses how to read the table, and lets a maintain.Scan collect the page from those reads.
func (s *scan) page(ctx context.Context, q database.CandidateQuery) (_ database.CandidatePage, err error) {
	pager := maintain.Scan{Query: q}
	if q.OlderThan != 0 {
		if !s.outbox.HasCreated() {
			return database.CandidatePage{}, maintain.NoCreationColumnError(s.name.String())
		}
		pager.Now, err = s.now(ctx, s.column(s.outbox.Created.Name), q.OlderThan)
		if err != nil {
			return database.CandidatePage{}, err
		}
		s.cutoff = pager.Now.Add(-q.OlderThan)
	}
	if q.Partition != "" {
		leaves, err := s.leaves(ctx)
		if err != nil {
			return database.CandidatePage{}, err
		}
		i := slices.IndexFunc(leaves, func(r *relation) bool { return r.name() == q.Partition })
		if i < 0 {
			return database.CandidatePage{}, database.ErrPartitionChanged
		}
		s.partition = leaves[i]
	}

	s.order = s.ageOrder(q)
	pager.ByAge = s.order != nil
	if cutoff := pager.Cutoff(); !cutoff.IsZero() {
		s.oldSQL = s.createdAtMost(cutoff)
	}
	pager.Read = func(after string, limit, examine int) ([]maintain.Entry, bool, error) {
		if q.IDs != nil {
			return s.readByID(ctx, q.IDs, limit)
		}
		if s.order == nil {
			return s.readBlocks(ctx, after, limit, examine)
		}
		return s.readOrdered(ctx, after, limit, examine)
	}
	pager.Search = func(after string, limit, most int) ([]maintain.Entry, bool, error) {
		return s.search(ctx, after, limit, most)
	}
	return pager.Page()
}

// readByID is maintain.Scan.Read for database.CandidateQuery.IDs.
func (s *scan) readByID(ctx context.Context, ids [][]byte, limit int) (_ []maintain.Entry, last bool, _ error) {
	texts := make([]string, len(ids))
	for i, id := range ids {
		texts[i] = table.IDText(s.outbox.ID, id)
	}
	entries, err := s.read(ctx, s.selected(s.outbox.IDSQL()+" = ANY ("+table.ArrayLiteral(texts)+")"), physicalOrder, limit)
	return entries, true, err
}

// createdAtMost returns the condition for the rows that were created by cutoff.
func (t *maintained) createdAtMost(cutoff time.Time) string {
	name := t.outbox.Created.Name
	if t.outbox.Created.Kind == source.Number {
		return maintain.UnixAtMost(pgsql.Quote(name), cutoff)
	}
	return pgsql.Quote(name) + " <= " + table.TimeLiteral(cutoff)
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

// ageOrder returns unique, indexed sort expressions that follow the rows' age, or nil to read in physical order.
func (s *scan) ageOrder(q database.CandidateQuery) []string {
	if s.partition != nil {
		return nil
	}
	if s.KeyFollowsAge() {
		return table.QuoteNames(s.keyColumns)
	}
	// Creation times are not unique, so each read must sort all rows that have the same time as its last row. An index
	// on the creation time is therefore worth using only for a scan that stops at the first row that is too young.
	if q.StopAtYoung && q.OlderThan > 0 && s.column(s.outbox.Created.Name).Indexed {
		return []string{pgsql.Quote(s.outbox.Created.Name), "tableoid", "ctid"}
	}
	return nil
}

// KeyFollowsAge reports whether the key starts with the creation time, or is an integer followed only by times, as in
// a partitioned table.
func (t *maintained) KeyFollowsAge() bool {
	if len(t.keyColumns) == 0 {
		return false
	}
	if t.keyColumns[0] == t.outbox.Created.Name {
		return true
	}
	restAreTimes := !slices.ContainsFunc(t.keyColumns[1:], func(name string) bool { return !t.column(name).isTime() })
	return t.column(t.keyColumns[0]).isInteger() && restAreTimes
}

// MissingAgeIndex returns the statement that lets a scan stop at the first young row, or "" if none is needed or would
// help.
func (t *maintained) MissingAgeIndex() string {
	if !t.outbox.HasCreated() {
		return ""
	}
	s := scan{maintained: t}
	anyAge := database.CandidateQuery{OlderThan: time.Nanosecond, StopAtYoung: true}
	if s.ageOrder(anyAge) != nil {
		return ""
	}
	return pgsql.CreateIndex(t.name, t.partitioned, t.outbox.Created.Name)
}

// followIndex precedes a query in the order of an index. With outdated statistics, the planner would rather sort all
// remaining rows for each page.
const followIndex = "SET LOCAL enable_sort = off"

// readOrdered is maintain.Scan.Read along an index. Its cursor has the values of s.order, separated by NUL, which no
// text contains.
func (s *scan) readOrdered(ctx context.Context, after string, limit, examine int) (entries []maintain.Entry, last bool, err error) {
	where, err := following(s.order, after)
	if err != nil {
		return nil, false, err
	}

	// LIMIT does not end a walk over rows that are not selected, so find the last one to examine.
	var end string
	if s.mayPassOverRows() {
		order := strings.Join(s.order, ", ")
		rows, err := s.query(ctx, followIndex,
			fmt.Sprintf("SELECT %s FROM %s WHERE %s ORDER BY %[1]s LIMIT 1 OFFSET %[4]d", order, s.from, where, examine-1))
		if err != nil {
			return nil, false, err
		}
		if len(rows) > 0 {
			end = join(rows[0], "\x00")
			values := strings.Split(end, "\x00")
			where += fmt.Sprintf(" AND %s <= %s AND (%s) <= (%s)", s.order[0], pgsql.Literal(values[0]), order, pgsql.Literals(values))
		}
	}

	entries, err = s.read(ctx, s.selected(where), s.order, limit, followIndex)
	if err != nil || len(entries) == limit || end == "" {
		return entries, len(entries) < limit, err
	}
	return append(entries, maintain.Entry{Cursor: end, NoRow: true}), false, nil
}

// mayPassOverRows reports whether the selected rows are not simply the first ones in s.order.
func (s *scan) mayPassOverRows() bool {
	created := s.column(s.outbox.Created.Name)
	oldComeFirst := created.isTime() && s.order[0] == pgsql.Quote(created.Name)
	return s.mark != nil || (s.oldSQL != "" && !oldComeFirst)
}

// following returns the condition for the rows after a cursor, which has the values of order.
func following(order []string, cursor string) (string, error) {
	if cursor == "" {
		return order[0] + " IS NOT NULL", nil
	}
	values := strings.Split(cursor, "\x00")
	if len(values) != len(order) {
		return "", errCursor
	}
	return table.After(order, values), nil
}

// search is maintain.Scan.Search.
func (s *scan) search(ctx context.Context, after string, limit, most int) (_ []maintain.Entry, ok bool, err error) {
	where := s.indexedCondition()
	if where == "" {
		return nil, false, nil
	}
	if s.partition != nil {
		inLeaf, _, err := s.leafConditionAndSize(ctx, s.partition)
		if err != nil {
			return nil, false, err
		}
		where += " AND " + inLeaf
	}
	where = s.selected(where)

	// Only the planner knows whether a partial index has all these rows. It is left with bitmap scans, which cannot
	// follow the key for the sake of its order.
	const useBitmap = "SET LOCAL enable_indexscan = off"
	query := fmt.Sprintf("SELECT FROM %s WHERE %s", s.from, where)
	plan, err := s.query(ctx, useBitmap, "EXPLAIN (COSTS OFF) "+query)
	if err != nil || slices.ContainsFunc(plan, readsWholeRelation) {
		return nil, false, err
	}
	excess, err := s.query(ctx, fmt.Sprintf("%s LIMIT 1 OFFSET %d", query, most))
	if err != nil || len(excess) > 0 {
		return nil, false, err
	}

	order := s.order
	if order == nil {
		order = physicalOrder
	}
	remaining, err := following(order, after)
	if err != nil {
		return nil, false, err
	}
	// IS TRUE keeps the planner from using an index, or a range of blocks, for the cursor.
	entries, err := s.read(ctx, where+" AND ("+remaining+") IS TRUE", order, limit, useBitmap)
	return entries, err == nil, err
}

// indexedCondition returns a condition for the selected rows whose columns have indexes, or "".
func (s *scan) indexedCondition() string {
	lacksIndex := func(name string) bool { return !s.column(name).Indexed && !s.column(name).InPartialIndex }
	switch {
	case s.oldSQL != "" && s.column(s.outbox.Created.Name).Indexed:
		return s.oldSQL
	case s.mark != nil && !slices.ContainsFunc(s.mark.Tested, lacksIndex):
		return s.mark.Search
	}
	return ""
}

func readsWholeRelation(planLine [][]byte) bool {
	return bytes.Contains(planLine[0], []byte("Seq Scan")) || bytes.Contains(planLine[0], []byte("Foreign Scan"))
}

// ReadRange implements database.MaintainedTable.
func (t *maintained) ReadRange(ctx context.Context, r database.ColumnRange, limit int) (rows []database.Candidate, ok bool, err error) {
	c := t.column(r.Column)
	if !c.Indexed || (!c.isInteger() && !c.isTime()) {
		return nil, false, nil
	}
	if t.partitioned { // a foreign partition has no index
		leaves, err := t.leaves(ctx)
		if err != nil || slices.ContainsFunc(leaves, func(leaf *relation) bool { return leaf.Kind != kindTable }) {
			return nil, false, t.explain(err, "read", t.Grants())
		}
	}

	s := scan{maintained: t}
	column := pgsql.Quote(c.Name)
	where := fmt.Sprintf("%s BETWEEN %s AND %s", column, pgsql.Literal(r.First), pgsql.Literal(r.Last))
	entries, err := s.read(ctx, where, []string{column}, limit, followIndex)
	return maintain.RowsOf(entries), err == nil, t.explain(err, "read", t.Grants())
}

var physicalOrder = []string{"tableoid", "ctid"}

// errCursor reports a cursor from a scan in another order.
var errCursor = errors.New("the table's indexes have changed during the scan")

// assumedRowsPerBlock sizes the range of blocks for one read. The selected rows of the whole range are sorted, so
// it should not hold many more rows than the read is meant to examine.
const assumedRowsPerBlock = 16

// readBlocks is maintain.Scan.Read in physical order. Each call reads a range of one leaf's blocks. Its cursor has the
// leaf's OID and a ctid, separated by NUL.
func (s *scan) readBlocks(ctx context.Context, after string, limit, examine int) (_ []maintain.Entry, last bool, err error) {
	var oid uint32
	var block, item int64
	if after != "" {
		if _, err := fmt.Sscanf(after, "%d\x00(%d,%d)", &oid, &block, &item); err != nil {
			return nil, false, errCursor
		}
	}

	// Continue in the cursor's leaf, or else at the start of the next one.
	leaves := []*relation{s.partition}
	if s.partition == nil {
		leaves, err = s.leaves(ctx)
		if err != nil {
			return nil, false, err
		}
	}
	i := slices.IndexFunc(leaves, func(r *relation) bool { return r.OID >= oid && r.Kind == kindTable })
	if i < 0 { // no leaf is left
		return nil, true, nil
	}
	leaf := leaves[i]
	if leaf.OID != oid {
		block, item = 0, 0
	}

	inLeaf, blocks, err := s.leafConditionAndSize(ctx, leaf)
	if err != nil {
		return nil, false, err
	}
	end := block + int64(examine)/assumedRowsPerBlock + 1
	where := fmt.Sprintf("%s AND ctid > '(%d,%d)' AND ctid < '(%d,0)'", inLeaf, block, item, end)
	entries, err := s.read(ctx, s.selected(where), physicalOrder, limit)
	if err != nil {
		return nil, false, err
	}
	if len(entries) == limit { // the range may have more rows
		return entries, false, nil
	}

	// The range is used up. An entry without a row moves the cursor past it, even if it was empty.
	nextOID, nextBlock := leaf.OID, end
	if end >= blocks { // the leaf is used up too
		nextOID, nextBlock = leaf.OID+1, 0 // the next call takes the first leaf with at least this OID
		last = i == len(leaves)-1
	}
	return append(entries, maintain.Entry{Cursor: fmt.Sprintf("%d\x00(%d,0)", nextOID, nextBlock), NoRow: true}), last, nil
}

// read returns the entries of the first limit rows that satisfy where. settings are statements to run before the query.
func (s *scan) read(ctx context.Context, where string, order []string, limit int, settings ...string) ([]maintain.Entry, error) {
	passesFilter := "true"
	if s.rowFilter != "" {
		passesFilter = "(" + s.rowFilter + ")"
	}
	columns := []string{
		colRelation:     "tableoid",
		colTID:          "ctid",
		colXmin:         "xmin",
		colID:           s.outbox.IDSQL(),
		colFingerprint:  s.fingerprint(),
		colCreated:      s.outbox.CreatedMicros(),
		colPassesFilter: passesFilter,
	}
	columns = append(columns, order...)
	statement := fmt.Sprintf("SELECT %s FROM %s WHERE %s ORDER BY %s LIMIT %d",
		strings.Join(columns, ", "), s.from, where, strings.Join(order, ", "), limit)

	var entries []maintain.Entry
	var versions []version
	err := s.forEachRow(ctx, append(settings, statement), func(row [][]byte) error {
		if entries == nil {
			entries, versions = make([]maintain.Entry, 0, limit), make([]version, 0, limit)
		}
		candidate, err := s.candidate(row)
		entries = append(entries, maintain.Entry{Cursor: join(row[colOrder:], "\x00"), Row: candidate})
		versions = append(versions, version{parseUint32(row[colRelation]), xid(parseUint32(row[colXmin])), string(row[colPassesFilter]) == "t"})
		return err
	})
	if err != nil || len(entries) == 0 {
		return nil, err
	}
	return entries, s.setDoubts(ctx, entries, versions)
}

// version has what decides a row's Doubt.
type version struct {
	leaf         uint32
	xmin         xid
	passesFilter bool
}

// setDoubts gives the row of each entry its Doubt.
func (s *scan) setDoubts(ctx context.Context, entries []maintain.Entry, versions []version) error {
	// ATTACH PARTITION adds rows to a table without logging them. The catalog is read after the rows, so that it shows
	// every ATTACH that brought one of them.
	relations, err := s.relations(ctx)
	if err != nil {
		return err
	}

	rules := map[uint32]doubtRule{} // by the OID of a leaf, how to find the Doubt of its rows
	for i, v := range versions {
		row := &entries[i].Row
		if !s.cutoff.IsZero() && row.Created.After(s.cutoff) {
			continue
		}
		rule, ok := rules[v.leaf]
		if !ok {
			if rule, err = s.history.ruleFor(ctx, relations, v.leaf); err != nil {
				return err
			}
			rules[v.leaf] = rule
		}
		row.Doubt = rule.doubt(v.xmin, row.Created, v.passesFilter)
	}
	return nil
}

// candidate converts one row, without its Doubt.
func (s *scan) candidate(row [][]byte) (c database.Candidate, err error) {
	c.Key = join(row[:colID], " ")
	if row[colID] != nil {
		c.ID, err = pgoutput.DecodeText(s.outbox.ID, bytes.Clone(row[colID]))
		if err != nil {
			return c, err
		}
	}
	c.Fingerprint = parseFingerprint(row[colFingerprint])
	c.Created, err = maintain.ParseMicros(row[colCreated])
	return c, err
}

func join(values [][]byte, separator string) string {
	joined := make([]byte, 0, 64) // on the stack
	for i, value := range values {
		if i > 0 {
			joined = append(joined, separator...)
		}
		joined = append(joined, value...)
	}
	return string(joined)
}

func parseFingerprint(text []byte) uint64 {
	n, _ := strconv.ParseInt(string(text), 10, 64)
	return uint64(n)
}

// parseUint32 parses a number that the server printed.
func parseUint32(text []byte) uint32 {
	n, _ := strconv.ParseUint(string(text), 10, 32)
	return uint32(n)
}
