// Package txn assembles binlog events into committed transactions and batches of outbox rows. It does no I/O: the
// caller feeds it events and supplies a Lookup for what the binlog omits.
//
// A Decoder dispatches each event to these parts, each of which owns its state:
//
//   - cursor: how far the binlog has been read, and the position after the last transaction
//   - tableCache: the outbox tables and their columns
//   - ddlTracker: applies renames and other DDL to those tables
//   - tenantTracker: adds and removes the tables that match a pattern
//   - transaction: the open transaction, its savepoints and its size
//   - xaTracker: XA transactions that are prepared but not decided
//   - batchBuilder: decoded rows, and the transaction boundaries between them
//
// A GTID event opens a transaction. An XID event, COMMIT, or a statement outside of BEGIN (DDL) commits it. ROLLBACK or
// the end of its file discards its rows, and ROLLBACK TO discards those after the savepoint. So rows are released only
// after their commit, and the position moves only at the end of a transaction (I3). It includes every GTID, whether or
// not the transaction had outbox rows. Events of other tables allocate nothing.
//
// I3 and I5 are invariants that internal/pipeline/doc.go defines.
package txn

import (
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
)

// Decoder turns events into rows and positions. It is not safe for concurrent use.
type Decoder struct {
	Lookup Lookup
	// Checksummed says whether events end in a CRC-32. Each format description event updates it.
	Checksummed bool
	// Flush, if not nil, takes the available batches while a large compressed transaction is being decoded.
	Flush func() error
	// OnXACommit, if not nil, is called when a prepared XA transaction with outbox rows commits.
	OnXACommit func(id string)

	log         *zap.Logger
	onUpdate    source.OnUpdate
	updates     updateComparer
	renamesOnly bool

	cursor   cursor
	tables   tableCache
	ddl      ddlTracker
	tenants  tenantTracker
	tx       transaction
	xa       xaTracker
	batch    batchBuilder
	unlogged unloggedReporter // reports the tables that may have gained rows without row events

	warnings warnings
	payloads binlog.PayloadReader
	inner    binlog.Event // the current event of payloads; a local variable would be allocated
	inflater binlog.Inflater
}

// NewDecoder returns a decoder for a dump, the server's stream of binlog events, that was requested with from.
func NewDecoder(cfg Config, from position.Start) (*Decoder, error) {
	d := &Decoder{log: cfg.Logger, onUpdate: cfg.OnUpdate, renamesOnly: cfg.RenamesOnly}
	d.updates.watcher = cfg.Updates

	var err error
	d.cursor, err = newCursor(from)
	if err != nil {
		return nil, err
	}
	if cfg.RenamesOnly && from.ByGTID { // the position's file may be another server's
		d.cursor.read.File = ""
	}

	d.tables = newTableCache(cfg, &d.Lookup, from.At)
	d.cursor.at.Renamed = d.tables.encodedAliases
	d.unlogged = unloggedReporter{lookup: &d.Lookup, requestSave: d.cursor.setUrgent}
	d.tenants = tenantTracker{
		tables:      &d.tables,
		lookup:      &d.Lookup,
		observer:    cfg.Tenants.Observer,
		requestSave: d.cursor.setUrgent,
	}
	d.tenants.start(from.At)
	d.ddl = newDDLTracker(cfg, &d.Lookup, &d.tables, &d.tenants, d.unlogged)

	d.tx.bufferLimit = cfg.BufferLimit
	d.batch.delivered = cfg.Delivered
	d.payloads.NeedsBody = d.NeedsBody
	return d, nil
}

// Decode processes one event as it came from the server. It does not retain b. Pass its error to Classify.
func (d *Decoder) Decode(b []byte) error {
	var e binlog.Event
	if err := e.Parse(b, d.Checksummed); err != nil {
		return err
	}
	return d.DecodeEvent(&e)
}

// DecodeEvent is Decode for an event that is already parsed.
func (d *Decoder) DecodeEvent(e *binlog.Event) error {
	if err := d.cursor.advance(e); err != nil {
		return err
	}
	return d.dispatch(e)
}

// dispatch handles an event of the binlog or of a compressed transaction.
func (d *Decoder) dispatch(e *binlog.Event) error {
	switch e.Type {
	case binlog.EventTableMap:
		return d.tableMap(e)
	case binlog.EventWriteRows, binlog.EventWriteRowsV1,
		binlog.EventWriteRowsCompressed, binlog.EventWriteRowsCompressedV2:
		return d.insert(e)
	case binlog.EventUpdateRows, binlog.EventUpdateRowsV1, binlog.EventPartialUpdateRows,
		binlog.EventUpdateRowsCompressed, binlog.EventUpdateRowsCompressedV2:
		return d.update(e)
	case binlog.EventDeleteRows, binlog.EventDeleteRowsV0, binlog.EventDeleteRowsV1,
		binlog.EventDeleteRowsCompressed, binlog.EventDeleteRowsCompressedV2:
		d.tenants.noteDelete(e.Body)
		return nil
	case binlog.EventPartialRowData, binlog.EventWriteRowsV0, binlog.EventUpdateRowsV0:
		d.unsupportedRows(e)
		return nil

	case binlog.EventGTID, binlog.EventAnonymousGTID, binlog.EventTaggedGTID, binlog.EventMariaGTID:
		return d.begin(e)
	case binlog.EventQuery, binlog.EventQueryCompressed, binlog.EventExecuteLoadQuery:
		return d.query(e)
	case binlog.EventPayload:
		return d.payload(e)
	case binlog.EventXID:
		d.tx.header.xid = binlog.ParseXID(e)
		return d.commit()
	case binlog.EventXAPrepare:
		return d.xaPrepare(e)
	case binlog.EventViewChange:
		// The cursor compares the commit time of the last delivered transaction with the start position's, to detect
		// another server's binlog. Each Group Replication member logs a view change with its own commit time, so for
		// this transaction a mismatch proves nothing.
		d.cursor.commitTimeErr = nil
		return nil

	case binlog.EventRotate:
		return d.cursor.rotate(e, d.tx.isOpen())
	case binlog.EventFormatDescription:
		return d.startFile(e)
	case binlog.EventIncident:
		return d.incident()

	case binlog.EventHeartbeat, binlog.EventHeartbeatV2, binlog.EventPreviousGTIDs, binlog.EventMariaGTIDList,
		binlog.EventBinlogCheckpoint, binlog.EventAnnotateRows, binlog.EventRowsQuery, binlog.EventIntvar,
		binlog.EventRand, binlog.EventUserVar, binlog.EventStop, binlog.EventStartEncryption,
		binlog.EventTransactionContext, binlog.EventBeginLoadQuery, binlog.EventAppendBlock, binlog.EventDeleteFile,
		binlog.EventIgnorable:
		return nil
	}

	if e.Flags&binlog.FlagIgnorable != 0 {
		return nil
	}
	return binlog.UnknownEventError(e) // it may hold rows, and nothing is skipped silently (I5)
}

// NeedsBody reports, given the first bytes of an event, whether the rest is needed. If not, the caller can discard it
// as it arrives. That matters because a row of another table may not fit in memory.
func (d *Decoder) NeedsBody(prefix []byte) bool {
	switch binlog.ParseHeader(prefix).Type {
	case binlog.EventWriteRows, binlog.EventWriteRowsV1,
		binlog.EventWriteRowsCompressed, binlog.EventWriteRowsCompressedV2:
		r := binlog.Reader{Data: prefix[binlog.HeaderSize:]}
		return d.tables.byID[r.Uint(binlog.TableIDSize)] != nil
	case binlog.EventUpdateRows, binlog.EventUpdateRowsV1, binlog.EventPartialUpdateRows,
		binlog.EventUpdateRowsCompressed, binlog.EventUpdateRowsCompressedV2,
		binlog.EventDeleteRows, binlog.EventDeleteRowsV1,
		binlog.EventDeleteRowsCompressed, binlog.EventDeleteRowsCompressedV2,
		binlog.EventRowsQuery, binlog.EventAnnotateRows, binlog.EventBeginLoadQuery, binlog.EventAppendBlock,
		binlog.EventPartialRowData:
		return false
	}
	return true
}

// startFile handles the format description event that begins each file.
func (d *Decoder) startFile(e *binlog.Event) (err error) {
	clear(d.tables.byID) // table IDs are reused after a server restart
	clear(d.tenants.waitingByID)

	d.Checksummed, err = binlog.ParseChecksumFlag(e.Body)
	if err != nil {
		return err
	}
	if d.tx.isOpen() { // the previous file ended inside a transaction, because the server crashed
		return d.abandonTorn()
	}
	return d.cursor.checkFileCreated(e.Timestamp)
}

// payload dispatches the events of a compressed transaction.
func (d *Decoder) payload(e *binlog.Event) error {
	if !d.tx.isOpen() {
		return binlog.ErrOutsideTransaction
	}

	err := d.payloads.ForEach(*e, func(inner binlog.Event) error {
		d.inner = inner
		if err := d.dispatch(&d.inner); err != nil {
			return err
		}
		// A transaction that is too large to buffer is read twice; see large.go. The first read has seen its commit, so
		// the second releases the rows as they arrive.
		if d.tx.isSecondRead() && d.Flush != nil {
			return d.Flush()
		}
		return nil
	})
	d.inner = binlog.Event{}
	if err == nil {
		return nil
	}

	// If the payload was still arriving, the error may be the connection's, and a retry can help.
	wasComplete := e.Rest == nil
	if wasComplete && errors.As(err, new(binlog.PayloadError)) {
		return binlog.Undecodable(err)
	}
	return err
}

// Position returns the position after the last complete transaction.
func (d *Decoder) Position() source.Position { return d.cursor.position().Encode() }

// Progress describes how far a Decoder has read.
type Progress struct {
	Read           binlog.Coordinates // after the last event
	Committed      binlog.Coordinates // after the last complete transaction
	Bytes          uint64             // of all events so far
	Timestamp      uint32             // of the last event, in Unix seconds
	InTransaction  bool
	HasTransaction bool // at least one transaction has ended
	Urgent         bool // the position has changed in a way that must be saved without delay
	// StartVerified means that the first transaction has begun, and the start position has passed every check.
	StartVerified bool
}

// Progress returns the decoder's progress.
func (d *Decoder) Progress() Progress {
	c := &d.cursor
	passedChecks := !c.verifyLast && c.commitTimeErr == nil
	return Progress{
		Read:           c.read,
		Committed:      c.at.Coordinates(),
		Bytes:          c.bytesRead,
		Timestamp:      c.timestamp,
		InTransaction:  d.tx.isOpen(),
		HasTransaction: c.last.isSet(),
		Urgent:         c.urgent,
		StartVerified:  d.tx.header.isSet() && passedChecks,
	}
}

// RunPeriodicChecks warns about undecided XA transactions and detects tables that disappeared without a logged
// statement. It limits its own rate, so it can be called whenever the input pauses.
func (d *Decoder) RunPeriodicChecks(now time.Time) error {
	d.xa.warnIfUndecided(now, d.log)
	return d.tables.checkPresence(now, &d.cursor)
}

// AtRest reports whether the decoder is between transactions, and has reached its start position. A dump may begin
// before that position, with transactions that were delivered already.
func (d *Decoder) AtRest() bool {
	c := &d.cursor
	beforeStart := c.skipsByOffset() && c.read.Before(c.skipUntil)
	return !d.tx.isOpen() && !beforeStart
}
