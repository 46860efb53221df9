package snapshot

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/jackc/pglogrepl"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/ordering"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgoutput"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	"github.com/outboxd/outboxd/source/snapshot"
)

// LateRows holds the keys of the late rows, and says for each table which columns make up the key.
//
// A snapshot ends at the last row that its table had at first, in the snapshot's sort order. It never reads a row that
// sorts after that one. Such a row is "past the end", and its key need not be kept.
type LateRows struct {
	rows   snapshot.LateRows
	tables map[pgsql.Table]rowIdentity
}

// ScanLateRows reads the WAL from pos to its current end and collects the rows inserted into the snapshot's remaining
// tables. confirmed is the slot's confirmed LSN, which the scan does not advance.
func ScanLateRows(
	ctx context.Context,
	d session.Dialer,
	db *catalog.Conn,
	pos position.Position,
	confirmed pglogrepl.LSN,
) (late *LateRows, err error) {
	late = &LateRows{tables: map[pgsql.Table]rowIdentity{}}
	for _, t := range pos.Snapshot.Tables {
		late.tables[session.TableOf(t)], err = identifyRows(ctx, db, t)
		if err != nil {
			return nil, err
		}
	}
	scan := lateScan{late: late, followed: pos.FollowedOIDs()}
	return late, scan.run(ctx, d, db, pos.LSN, confirmed)
}

// rowIdentity says how a row in the WAL is matched with a row that the snapshot reads.
type rowIdentity struct {
	key        []string         // column names; if empty, all columns are used
	sortColumn string           // the first column of the sort order, if pastEnd is not nil
	pastEnd    snapshot.PastEnd // recognizes a row that sorts after the snapshot's last one, and need not be recorded
}

func identifyRows(ctx context.Context, db *catalog.Conn, t snapshot.Table) (id rowIdentity, err error) {
	columns, key, err := db.ColumnsAndKey(ctx, session.TableOf(t))
	if err != nil {
		return id, err
	}
	published, err := db.Describe(ctx, session.TableOf(t))
	if err != nil {
		return id, err
	}

	id.key = identifyingColumns(key, published)
	if t.Order == nil { // the caller is not resuming a snapshot, so no row is past the end
		return id, nil
	}

	// Rows past the end are recognized only by the first sort expression, and only if that is a column. t.Through is
	// the sort key of the snapshot's last row.
	for _, c := range sortColumns(columns) {
		spellings := []string{c.Expr, c.Name, pgsql.Quote(c.Name)}
		if slices.Contains(spellings, t.Order[0]) {
			id.sortColumn = c.Name
			id.pastEnd = pastEnd(c.Type, t.Through[0])
		}
	}
	return id, nil
}

// identifyingColumns returns the value of rowIdentity.key. A publication that outboxd did not create may omit a column
// of the table's key from the WAL. The result is then nil, so that rows are identified by all their columns.
func identifyingColumns(key []catalog.Column, published *source.Table) (names []string) {
	for _, c := range key {
		if published.Column(c.Name) < 0 {
			return nil
		}
		names = append(names, c.Name)
	}
	return names
}

// pastEnd returns a test for values that sort after end. It returns nil for a type that only the server can compare.
func pastEnd(t ordering.ColumnType, end string) snapshot.PastEnd {
	const layout = "2006-01-02 15:04:05.999999999"
	switch t {
	case ordering.Integer:
		return snapshot.PastInt(end)
	case ordering.Timestamp:
		if withZone := snapshot.PastTime(layout+"-07", end); withZone != nil {
			return withZone
		}
		return snapshot.PastTime(layout, end)
	}
	return nil
}

// keyColumns returns the indexes in table of the columns that identify a row.
func (id rowIdentity) keyColumns(table *source.Table) ([]int, error) {
	var indexes []int
	if len(id.key) == 0 {
		for i := range table.Columns {
			indexes = append(indexes, i)
		}
	}
	for _, name := range id.key {
		i := table.Column(name)
		if i < 0 {
			return nil, fmt.Errorf("table %s lacks key column %q", table, name)
		}
		indexes = append(indexes, i)
	}
	return indexes, nil
}

// lateScan adds the inserts in a pgoutput stream to late. It keeps values as text, as the snapshot's query returns
// them.
type lateScan struct {
	late     *LateRows
	end      pglogrepl.LSN
	followed position.TableOIDs // the outbox tables' names, by OID

	relations map[uint32]*lateRelation // by OID; nil for a relation whose rows the scan ignores

	// Only CompareWithLog sets the fields below.

	// exactOnly makes the scan ignore a relation that has a table's name but not its OID, or that lacks a key column.
	exactOnly bool
	written   map[pgsql.Table]bool // receives the tables that have an insert
}

// lateRelation locates the columns of a rowIdentity in the WAL's rows of one relation.
type lateRelation struct {
	name       pgsql.Table
	keyColumns []int
	sortColumn int // -1 if pastEnd does not apply
	pastEnd    snapshot.PastEnd
}

// run reads the WAL from an LSN to its current end.
func (s *lateScan) run(ctx context.Context, d session.Dialer, db *catalog.Conn, from, confirmed pglogrepl.LSN) error {
	end, err := flushWALEnd(ctx, db)
	if err != nil {
		return err
	}
	repl, err := d.ConnectReplication(ctx)
	if err != nil {
		return err
	}
	defer repl.Close()

	s.end = end
	s.relations = map[uint32]*lateRelation{}
	if err := repl.Scan(ctx, from, end, confirmed, s); err != nil {
		return fmt.Errorf("look for late rows in the WAL: %w", err)
	}
	return nil
}

// flushWALEnd returns an LSN after every visible commit, and makes the server flush the WAL up to it. It does so by
// committing an empty transactional message.
func flushWALEnd(ctx context.Context, db *catalog.Conn) (lsn pglogrepl.LSN, err error) {
	err = db.QueryRow(ctx, "SELECT pg_logical_emit_message(true, 'outboxd.mark', '')::text").Scan(&lsn)
	if err != nil {
		// The role may lack the privilege, or the database may be read-only.
		err = db.QueryRow(ctx, "SELECT pg_current_wal_flush_lsn()::text").Scan(&lsn)
	}
	return lsn, client.Wrap(err, "read the end of the WAL")
}

// Ignores implements replconn.Visitor. It tells from a message's first bytes that the scan does not need the message.
func (s *lateScan) Ignores(head []byte) bool {
	switch head[0] {
	case 'I': // an insert, whose type byte is followed by the relation's OID
		r, described := s.relations[binary.BigEndian.Uint32(head[1:])]
		return described && r == nil
	case 'U', 'D', 'M': // an update, a delete or a logical message
		return true
	}
	return false
}

// Visit implements replconn.Visitor. It handles one pgoutput message, and is done at the commit that reaches s.end.
func (s *lateScan) Visit(data []byte) (done bool, err error) {
	if len(data) == 0 {
		return false, pgoutput.ErrTruncated
	}
	switch data[0] {
	case 'R', 'I', 'C': // a relation, an insert or a commit
	default: // the stream validates the others later
		return false, nil
	}
	m, err := pglogrepl.Parse(data)
	if err != nil {
		return false, err
	}
	switch m := m.(type) {
	case *pglogrepl.RelationMessage:
		s.relations[m.RelationID], err = s.relation(m)
	case *pglogrepl.InsertMessage:
		r, ok := s.relations[m.RelationID]
		if !ok {
			return false, pgoutput.ErrUnknownRelation
		}
		if r != nil {
			s.insert(r, m.Tuple.Columns)
		}
	case *pglogrepl.CommitMessage:
		done = m.TransactionEndLSN >= s.end
	}
	return done, err
}

// relation locates the key and sort columns in a relation. It returns nil for a relation whose rows the scan ignores.
func (s *lateScan) relation(m *pglogrepl.RelationMessage) (r *lateRelation, err error) {
	name, ok := s.followed[m.RelationID]
	if !ok && !s.exactOnly { // fall back to the name; with exactOnly, name stays empty and matches no table
		name = pgsql.Table{Schema: m.Namespace, Name: m.RelationName}
	}
	id, ok := s.late.tables[name]
	if !ok {
		return nil, nil
	}
	table := &source.Table{Schema: name.Schema, Name: name.Name}
	for _, c := range m.Columns {
		table.Columns = append(table.Columns, source.Column{Name: c.Name})
	}
	r = &lateRelation{name: name, sortColumn: -1, pastEnd: id.pastEnd}
	if id.pastEnd != nil {
		r.sortColumn = table.Column(id.sortColumn)
	}
	r.keyColumns, err = id.keyColumns(table)
	if err != nil && s.exactOnly {
		return nil, nil
	}
	return r, err
}

// insert records the key of an inserted row, unless the row is past the end.
func (s *lateScan) insert(r *lateRelation, row []*pglogrepl.TupleDataColumn) {
	if s.written != nil {
		s.written[r.name] = true
	}
	hasSortValue := r.sortColumn >= 0 && row[r.sortColumn].DataType == pglogrepl.TupleDataTypeText
	if hasSortValue && r.pastEnd(row[r.sortColumn].Data) { // the snapshot ends before this row
		return
	}
	key := make([][]byte, len(r.keyColumns)) // an element stays nil for NULL
	for i, c := range r.keyColumns {
		if row[c].DataType == pglogrepl.TupleDataTypeText {
			key[i] = row[c].Data
			if key[i] == nil { // an empty value is not NULL
				key[i] = []byte{}
			}
		}
	}
	s.late.rows.Add(r.name.Schema, r.name.Name, key)
}
