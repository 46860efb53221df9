package txn

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/amend"
	"github.com/outboxd/outboxd/source/internal/rowmem"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
)

// header identifies a transaction. Most transactions have no outbox rows, so its text is built only on demand.
type header struct {
	eventType    byte // of its first event; it says which of the next two fields is set, if any
	mysql        binlog.GTID
	maria        mysql.MariadbGTID
	start        binlog.Coordinates // of its first event
	bodyOffset   uint64             // after its first event
	commitMicros uint64             // on the server that first committed it, since the Unix epoch; 0 if unknown
	xid          uint64             // of its XID event; 0 if it has none
}

// isSet reports whether h describes a transaction, rather than being the zero value.
func (h *header) isSet() bool { return h.eventType != 0 }

func (h *header) hasGTID() bool {
	switch h.eventType {
	case binlog.EventGTID, binlog.EventTaggedGTID, binlog.EventMariaGTID:
		return true
	}
	return false
}

// gtid returns the transaction's GTID, or "".
func (h *header) gtid() string {
	if !h.hasGTID() {
		return ""
	}
	return h.String()
}

// body returns the coordinates after the transaction's first event.
func (h *header) body() binlog.Coordinates {
	return binlog.Coordinates{File: h.start.File, Offset: h.bodyOffset}
}

// String returns the transaction's ID: its GTID, or the coordinates after its first event.
func (h *header) String() string { return string(h.appendID(nil)) }

// appendID appends the transaction's ID: uuid:number on MySQL, domain-server-sequence on MariaDB, or file:offset.
func (h *header) appendID(dst []byte) []byte {
	switch h.eventType {
	case binlog.EventGTID, binlog.EventTaggedGTID:
		return h.mysql.Append(dst)
	case binlog.EventMariaGTID:
		dst = append(strconv.AppendUint(dst, uint64(h.maria.DomainID), 10), '-')
		dst = append(strconv.AppendUint(dst, uint64(h.maria.ServerID), 10), '-')
		return strconv.AppendUint(dst, h.maria.SequenceNumber, 10)
	}
	return strconv.AppendUint(append(append(dst, h.start.File...), ':'), h.bodyOffset, 10)
}

// commitTime returns the time of the original commit, or zero if the binlog lacks it.
func (h *header) commitTime() time.Time {
	if h.commitMicros == 0 {
		return time.Time{}
	}
	return time.UnixMicro(int64(h.commitMicros)).UTC()
}

// moveAfter moves p to end, the offset at which the transaction ends. It clears p.LastGTID, and leaves p.GTIDs to the
// caller.
func (h *header) moveAfter(p *position.Position, end uint64) {
	p.File = h.start.File
	p.Offset = end
	p.LastOffset = h.start.Offset
	p.LastCommit = h.commitTime()
	p.LastGTID = ""
	p.FileCreated = 0
	p.Galera.RecordCommit(h.maria, h.xid)
}

// transaction is what the decoder remembers of the transaction that it is reading, since only the last event says
// whether it committed. One value is reused for all transactions. The pending rows are in the batchBuilder.
type transaction struct {
	meta    *source.Tx // shared by its rows, and without an ID until the first one; nil between transactions
	header  header
	prepare *header // the XA prepare that this transaction decides, if its GTID is not in the position yet

	explicit     bool         // it runs from BEGIN to COMMIT, rather than being a single statement
	beforeStart  bool         // it precedes the start position, so it was already delivered and is skipped
	ineffective  bool         // it is the start or rollback of MariaDB's two-phase ALTER, which changes nothing
	isXA         bool         // it is the prepare phase of an XA transaction
	lastOutbox   *table       // the last outbox table for which it had a table map event, or nil
	failAtCommit *fault.Error // why it cannot be delivered if it commits

	// The binlog may contain rows that ROLLBACK TO SAVEPOINT then undoes. After one row, a savepoint, two more rows and
	// a rollback, nextIndex is 1, rowsSeen is 3, and rolledBack has the range [1, 3).
	nextIndex  uint32 // Row.Index of its next row
	rowsSeen   uint32 // including rows that were undone
	savepoints []savepoint
	rolledBack []rowRange // the undone rows, numbered as by rowsSeen; a second read omits them

	editor amend.Editor // applies its updates to its pending rows

	// These are for a transaction that is read twice; see ErrRewind.
	bufferLimit   int        // Config.BufferLimit
	bufferedBytes int        // of its pending rows
	overflowed    bool       // it exceeded bufferLimit, so its rows are discarded while looking for its end
	firstRead     *firstRead // not nil from a rewind until the end of the transaction that caused it

	// These supply meta without an allocation for each transaction; see nextMeta.
	unusedMeta *source.Tx  // one that no row refers to yet, or nil
	slab       []source.Tx // allocated ahead
	ids        rowmem.Slab // holds the text of their IDs
	idBuf      []byte      // scratch space for formatting an ID
}

// txSlabSize is how many source.Tx are allocated at once.
const txSlabSize = 32

// savepoint holds the transaction's counters at a SAVEPOINT statement.
type savepoint struct {
	name      string
	pending   int // the number of pending rows
	nextIndex uint32
	rowsSeen  uint32
	updates   amend.Savepoint
}

func (t *transaction) isOpen() bool { return t.meta != nil }

// nextMeta returns a source.Tx that no row refers to. Most transactions have no outbox rows, so it returns the same one
// again until assignID gives that away.
func (t *transaction) nextMeta() *source.Tx {
	if t.unusedMeta == nil {
		if len(t.slab) == 0 {
			t.slab = make([]source.Tx, txSlabSize)
		}
		t.unusedMeta = &t.slab[0]
		t.slab = t.slab[1:]
	}
	return t.unusedMeta
}

// open starts a transaction whose first event, e, ends at the given coordinates.
func (t *transaction) open(e *binlog.Event, after binlog.Coordinates) {
	t.meta = t.nextMeta()
	t.meta.CommitAt = time.Unix(int64(e.Timestamp), 0).UTC()

	t.header = header{
		eventType:  e.Type,
		start:      binlog.Coordinates{File: after.File, Offset: after.Offset - uint64(e.Size)},
		bodyOffset: after.Offset,
	}
	t.explicit = false
	t.beforeStart = false
	t.overflowed = false
	t.lastOutbox = nil
	t.nextIndex = 0
	t.rowsSeen = 0
	t.bufferedBytes = 0
	t.rolledBack = t.rolledBack[:0]
}

// close ends the transaction. Its header stays until the next open.
func (t *transaction) close() {
	t.meta = nil
	t.prepare = nil
	t.failAtCommit = nil
	t.savepoints = t.savepoints[:0]
	t.editor.Reset()
	t.explicit = false
	t.beforeStart = false
	t.isXA = false
	t.overflowed = false
	t.ineffective = false
}

// parseGTID reads the transaction's first event, which is one of the GTID events. MySQL logs the commit time in
// microseconds, and MariaDB in seconds.
func (t *transaction) parseGTID(e *binlog.Event) (err error) {
	h := &t.header
	if e.Type == binlog.EventMariaGTID {
		var standalone bool
		h.maria, standalone, t.isXA, err = binlog.ParseMariaDBGTID(e)
		h.commitMicros = uint64(e.Timestamp) * 1e6
		t.explicit = !standalone
		t.ineffective = standalone && binlog.IsIneffectiveAlter(e)
		return err
	}

	var g binlog.GTID
	if e.Type == binlog.EventTaggedGTID {
		g, err = binlog.ParseTaggedGTID(e.Body)
	} else {
		g, err = binlog.ParseGTID(e.Body)
	}
	if e.Type != binlog.EventAnonymousGTID {
		h.mysql = g
	}
	h.commitMicros = g.OriginalCommitMicros
	if g.CommitMicros > 0 {
		t.meta.CommitAt = time.UnixMicro(int64(g.CommitMicros)).UTC()
	}
	return err
}

// assignID gives meta its ID before the first row refers to it.
func (t *transaction) assignID() {
	t.idBuf = t.header.appendID(t.idBuf[:0])
	t.meta.ID = t.ids.Text(t.idBuf)
	t.unusedMeta = nil // rows will refer to this source.Tx, so the next transaction needs another
}

// wantsRows reports whether the transaction's rows must be decoded.
func (t *transaction) wantsRows() bool {
	if !t.beforeStart {
		return true
	}
	// An XA transaction that was prepared before the start position may commit after it, so its rows are needed.
	// After a rewind, though, the decoder still has them from the first read.
	return t.isXA && !t.isSecondRead()
}

func (t *transaction) setSavepoint(name string, b *batchBuilder) {
	t.savepoints = append(t.savepoints, savepoint{
		name:      name,
		pending:   len(b.pending()),
		nextIndex: t.nextIndex,
		rowsSeen:  t.rowsSeen,
		updates:   t.editor.Savepoint(t.nextIndex),
	})
}

// noteRollback records the rows since s in rolledBack. Their range replaces the earlier ranges that it contains.
func (t *transaction) noteRollback(s savepoint) {
	t.rolledBack = slices.DeleteFunc(t.rolledBack, func(r rowRange) bool { return r.from >= s.rowsSeen })
	if s.rowsSeen < t.rowsSeen {
		t.rolledBack = append(t.rolledBack, rowRange{from: s.rowsSeen, to: t.rowsSeen})
	}
}

// rollbackTo undoes the inserts and the updates after a savepoint.
func (t *transaction) rollbackTo(name string, b *batchBuilder) error {
	for i, s := range slices.Backward(t.savepoints) {
		if !strings.EqualFold(s.name, name) {
			continue
		}
		if t.isSecondRead() {
			return nil // the first read found that these rows are rolled back, so they were never added
		}

		t.noteRollback(s)
		t.editor.RollBack(b.pending(), s.updates)
		if !t.overflowed { // otherwise all of its rows have been discarded already
			b.keepPending(s.pending)
		}
		t.nextIndex = s.nextIndex
		t.savepoints = t.savepoints[:i+1]
		return nil
	}

	// An unknown savepoint matters only if there are outbox rows that it might undo.
	if t.rowsSeen > 0 {
		return binlog.Undecodable(fmt.Errorf("rollback to savepoint %q, which is not in the binlog", name))
	}
	return nil
}

// ErrRewind means that a transaction larger than Config.BufferLimit has committed.
//
// A transaction in the binlog may end in ROLLBACK, so its rows cannot be released early. One that exceeds the limit is
// read to its end without keeping any rows. If it commits, the caller calls Rewind and feeds it again, and the decoder
// then releases its rows in chunks as they arrive.
var ErrRewind = errors.New("a transaction larger than the buffer limit has committed and must be read again")

// firstRead is what the first read of a large transaction found. The second read must find the same.
type firstRead struct {
	id         string
	rows       uint32     // including those in rolledBack
	rolledBack []rowRange // undone by ROLLBACK TO SAVEPOINT
}

// rowRange is a half-open range of row ordinals within a transaction.
type rowRange struct{ from, to uint32 }

// isSecondRead reports whether a transaction that exceeds the buffer is being read again, or is about to be.
func (t *transaction) isSecondRead() bool { return t.firstRead != nil }

func (r *firstRead) isRolledBack(ordinal uint32) bool {
	return slices.ContainsFunc(r.rolledBack, func(s rowRange) bool { return s.from <= ordinal && ordinal < s.to })
}

// Rewind prepares the decoder to read the large transaction again, and returns where to request the binlog from.
func (d *Decoder) Rewind() position.Start {
	tx := &d.tx
	tx.firstRead = &firstRead{id: tx.header.String(), rows: tx.rowsSeen, rolledBack: slices.Clone(tx.rolledBack)}
	tx.close()
	d.dropPending()
	clear(d.tables.byID) // the table map events will be read again too
	return d.cursor.rewind()
}

// checkSecondRead verifies that the first transaction after a rewind is the one that caused it.
func (t *transaction) checkSecondRead() error {
	if t.isSecondRead() && t.firstRead.id != t.header.String() {
		return fmt.Errorf("expected transaction %s on the second read, got %s", t.firstRead.id, &t.header)
	}
	return nil
}

// enforceBufferLimit runs after each rows event, and bounds the memory of the pending rows. In the first read of a
// large transaction it discards them, and in the second read it releases them.
func (d *Decoder) enforceBufferLimit() {
	tx := &d.tx
	batch := &d.batch
	if tx.beforeStart {
		// The transaction was delivered before, so its rows are not kept. The exception is an XA prepare, and xaPrepare
		// checks the size of that.
		return
	}

	if tx.isSecondRead() {
		// The transaction is known to commit, so its rows so far count as committed and can be taken as a chunk.
		batch.omitDelivered(&tx.header)
		batch.committed = len(batch.rows)
		batch.split = batch.committed > 0 // the chunk is only a part of its transaction
		return
	}

	tooLarge := tx.bufferedBytes > tx.bufferLimit && len(batch.pending()) > 1 // a single row may exceed the limit
	if tx.overflowed || tooLarge {
		tx.overflowed = true
		tx.editor.Leave(batch.pending())
		d.dropPending()
	}
	tx.editor.LimitUndo(tx.bufferLimit - tx.bufferedBytes)
}
