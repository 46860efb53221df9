package simulation

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/snapshot"
)

var outbox = &source.Table{Schema: "public", Name: "outbox", Columns: []source.Column{
	{Name: "id", Type: "int8", Kind: source.Number}, {Name: "aggregate_type", Type: "text"}, {Name: "aggregate_id", Type: "text"},
	{Name: "event_type", Type: "text"}, {Name: "payload", Type: "jsonb", Kind: source.JSON}, {Name: "notes", Type: "text"},
}}

// fakeDatabase is the state of a server that behaves like Postgres. An LSN is a number of transactions.
type fakeDatabase struct {
	rows       []*row   // by id, from 1; includes uncommitted and purged rows
	log        [][]*row // a transaction without rows changed another table
	lastRowLSN int
	slot       *slot
	reader     *logStream    // attached to the slot
	changed    chan struct{} // closed when the log grows or the reader is disconnected

	holder      *lockSession
	lastHolder  *process
	holderSince time.Duration // when lastHolder followed another process
}

type slot struct{ confirmed int }

type row struct {
	id        int
	values    []source.Value
	defect    defect
	created   time.Time
	committed time.Time
	lsn       int // after its transaction; 0 until that commits
	purged    bool
}

func (r *row) idText() string { return string(r.values[0].Data) }

func (r *row) inTable() bool { return r.lsn > 0 && !r.purged }

func (r *row) sourceRow(tx *source.Tx, index int) source.Row {
	size := 0
	for _, v := range r.values {
		size += len(v.Data)
	}
	return source.Row{Table: outbox, Tx: tx, Index: uint32(index), Size: uint32(size), Values: r.values}
}

// row returns the row with the given id, or nil.
func (db *fakeDatabase) row(id []byte) *row {
	if n, _ := strconv.Atoi(string(id)); n >= 1 && n <= len(db.rows) {
		return db.rows[n-1]
	}
	return nil
}

func (db *fakeDatabase) commit(rows []*row) {
	db.log = append(db.log, rows)
	for _, r := range rows {
		r.lsn, r.committed, db.lastRowLSN = len(db.log), time.Now(), len(db.log)
	}
	db.notify()
}

// transaction returns the rows of the transaction that follows lsn.
func (db *fakeDatabase) transaction(lsn int) (rows []source.Row) {
	tx := &source.Tx{ID: strconv.Itoa(lsn + 1)}
	for i, r := range db.log[lsn] {
		tx.CommitAt, rows = r.committed, append(rows, r.sourceRow(tx, i))
	}
	return rows
}

func (db *fakeDatabase) notify() {
	close(db.changed)
	db.changed = make(chan struct{})
}

func (db *fakeDatabase) disconnectReader() {
	db.reader = nil
	db.notify()
}

func (db *fakeDatabase) dropSlot() {
	db.slot = nil
	db.disconnectReader()
}

// createSlot replaces the slot with one at the end of the log.
func (db *fakeDatabase) createSlot() position {
	db.dropSlot()
	db.commit(nil)
	db.slot = &slot{confirmed: len(db.log)}
	return position{lsn: len(db.log)}
}

// validate parses a position from which the log can be read.
func (db *fakeDatabase) validate(from source.Position) (position, error) {
	at, err := parsePosition(from)
	switch {
	case err != nil:
		return at, err
	case db.slot == nil:
		return at, fault.Position(fault.CodePositionLost, "", nil, "the slot does not exist")
	case db.slot.confirmed > at.lsn:
		return at, fault.Position(fault.CodePositionLost, "", nil, "the slot is at %d, after the checkpoint at %d", db.slot.confirmed, at.lsn)
	}
	return at, nil
}

type position struct {
	lsn      int
	snapshot *snapshot.Cursor
}

func (p position) encode() source.Position {
	text := "sim1?" + strconv.Itoa(p.lsn)
	if p.snapshot != nil {
		text += "&" + p.snapshot.Text()
	}
	return source.Position(text)
}

func parsePosition(p source.Position) (at position, err error) {
	lsn, cursor, inSnapshot := strings.Cut(strings.TrimPrefix(string(p), "sim1?"), "&")
	if at.lsn, err = strconv.Atoi(lsn); err == nil && inSnapshot {
		at.snapshot, err = snapshot.ParseCursor(cursor)
	}
	if err != nil {
		return at, fmt.Errorf("unrecognized position %q", p)
	}
	return at, nil
}
