package txn

import (
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/schema"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// Config configures a Decoder.
type Config struct {
	Tables    []sqltext.TableName
	Tenants   TenantConfig
	Server    client.Server
	Connector string // OUTBOXD_NAME, for error messages
	OnUpdate  source.OnUpdate
	// Amending may be nil. It is a pointer because a source sets it after its parts have copied the Config.
	Amending *database.Amending
	// Columns names the id column, by which the rows of a dump are recognized. It may be nil.
	Columns database.ColumnsFunc
	// Updates, if not nil, learns of the updates that change a published column.
	Updates database.UpdateWatcher
	// BufferLimit is how many bytes of one transaction's rows are buffered before its commit. See ErrRewind.
	BufferLimit int
	// Delivered, if not nil, identifies rows to omit.
	Delivered *Delivered
	// RenamesOnly makes the decoder ignore rows and only collect the result of Decoder.Renames.
	RenamesOnly bool
	// ExpectsResets is for `outboxd dev`: reused ids are no cause for a warning, and resetWatch may end the stream.
	ExpectsResets bool
	Logger        *zap.Logger
}

// Lookup queries the server for what the binlog omits.
type Lookup struct {
	// Columns returns a table's current columns. rowTime is when the row to be decoded was logged. Unless it is zero,
	// Columns fails if the table was rebuilt after that time.
	Columns func(t sqltext.TableName, rowTime time.Time) ([]binlog.ColumnDefinition, error)
	// History extends a table's history to the end of the binlog.
	History func(TableHistory) (TableHistory, error)
	// Charset loads the table that converts a character set to UTF-8.
	Charset func(name string) (binlog.CharsetTable, error)

	// The checks that need one of the following are skipped if it is nil.

	TableExists func(sqltext.TableName) (bool, error)
	// Describe returns the current definitions of those tables that it can read.
	Describe func([]sqltext.TableName) (*schema.Set, error)
	// Generated returns the current expression of each of a table's generated columns, by its name.
	Generated func(sqltext.TableName) (map[string]string, error)
	// IsLogged reports whether a table's rows pass the server's binlog filters.
	IsLogged func(sqltext.TableName) (bool, error)
	// RequireTransactions returns a fault if a table's current storage engine rules out publishing it.
	RequireTransactions func(t sqltext.TableName, isTenant bool) error
	// TransactionEnd returns the offset after the transaction that begins at start.
	TransactionEnd func(start binlog.Coordinates) (uint64, error)
	// ReadFile has the server read a whole binlog file, on another connection.
	ReadFile func(name string) error
	// Unlogged is called with the configured name of a table that may have received rows without row events. The
	// position has not passed the cause yet.
	Unlogged func(sqltext.TableName)
	// FindPrepared returns an XA transaction that was prepared before the decoder's start, or nil if it has no outbox
	// rows. decided is where the transaction with its XA COMMIT begins.
	FindPrepared func(id string, decided binlog.Coordinates) (*PreparedXA, error)
}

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

	cursor   cursor // how far the binlog has been read, and the position
	tables   tableCache
	ddl      ddlTracker
	tenants  tenantTracker
	counters counterTracker
	tx       transaction // the open one
	xa       xaTracker
	batch    batchBuilder // the decoded rows, pending and committed
	unlogged unloggedReporter

	warnings warnings
	payloads binlog.PayloadReader
	inner    binlog.Event // the current event of payloads; a local variable would be allocated
	inflater binlog.Inflater
}

// NewDecoder returns a decoder for a dump that was requested with from.
func NewDecoder(cfg Config, from position.Start) (*Decoder, error) {
	d := &Decoder{log: cfg.Logger, onUpdate: cfg.OnUpdate, renamesOnly: cfg.RenamesOnly}
	d.updates.watcher = cfg.Updates
	if cfg.Amending != nil {
		d.tx.editor.Amending = *cfg.Amending
	}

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

	d.counters = counterTracker{tables: position.ParseCounters(from.At.Counters), encoded: from.At.Counters, columns: cfg.Columns}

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
		d.cursor.writer = e.ServerID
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

	case binlog.EventHeartbeat, binlog.EventHeartbeatV2:
		return d.ddl.resets.idle()
	case binlog.EventPreviousGTIDs, binlog.EventMariaGTIDList,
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

// begin opens a transaction at its GTID event.
func (d *Decoder) begin(e *binlog.Event) error {
	c := &d.cursor
	tx := &d.tx
	if tx.isOpen() {
		return binlog.ErrNestedTransaction
	}
	if fromMariaDB := e.Type == binlog.EventMariaGTID; fromMariaDB != c.at.MariaDB {
		return binlog.Undecodable(fmt.Errorf("event type %d belongs to another kind of server", e.Type))
	}

	tx.open(e, c.read)
	err := tx.parseGTID(e)
	if err == nil && e.Type == binlog.EventAnonymousGTID && c.at.ByGTID {
		err = fault.New(fault.CodeServerSetting, fault.ExitConfig, nil, fmt.Sprintf("the transaction at %s has no GTID", c.read),
			fault.Detail("The server's gtid_mode is no longer ON, but the checkpoint uses GTIDs."),
			position.FixGTIDModeOff)
	}
	if err != nil {
		tx.close() // without its GTID there is no position after it
		return binlog.Undecodable(err)
	}

	c.stopSkippingIfReached(tx.header.start)
	tx.beforeStart = c.skipsByOffset()
	if tx.isSecondRead() && d.xa.hasPrepare(&tx.header) {
		tx.beforeStart = true // after a rewind, the server resends an XA prepare whose rows are already buffered
		return nil
	}
	tx.beforeStart, err = c.checkRepeated(&tx.header, tx.beforeStart) // its GTID may also show that it was delivered
	if err != nil {
		return err
	}
	if tx.beforeStart {
		return nil
	}
	return tx.checkSecondRead()
}

func (d *Decoder) commit() error { return d.end(true) }

func (d *Decoder) rollback() error { return d.end(false) }

// end closes the open transaction. Only this and a rotation to the next file move the position, so the position is
// never inside a transaction (I3).
func (d *Decoder) end(commit bool) error {
	tx := &d.tx
	tx.failIfUnamended()
	switch {
	case !tx.isOpen():
		return binlog.ErrOutsideTransaction
	case tx.beforeStart:
		d.dropPending()
		return d.endSkipped()
	case commit && tx.failAtCommit != nil:
		return d.stopAtCommit(*tx.failAtCommit)
	case commit && tx.overflowed:
		return ErrRewind
	case tx.isSecondRead(): // the second read must end as the first did
		if !commit || tx.rowsSeen != tx.firstRead.rows {
			return fmt.Errorf("transaction %s has %d rows on the second read, and had %d on the first",
				tx.firstRead.id, tx.rowsSeen, tx.firstRead.rows)
		}
		tx.firstRead = nil
	case !commit:
		d.dropPending()
	}

	d.releaseRows()
	d.advancePosition()
	if d.batch.committed > 0 && !d.batch.split { // the last chunk of a split transaction goes alone
		d.addBoundary()
	}
	tx.close()
	return nil
}

// releaseRows counts the pending rows as committed, except for those that were already delivered.
func (d *Decoder) releaseRows() {
	batch := &d.batch
	batch.omitDelivered(&d.tx.header)
	if batch.committed == 0 && len(batch.rows) > 0 { // they are the first rows of a batch
		batch.start(d.cursor.gtids())
	}
	batch.committed = len(batch.rows)
}

// advancePosition moves the position past the open transaction, and gives it the aliases, column lists, tenants and
// oldest undecided XA transaction as of that point.
func (d *Decoder) advancePosition() {
	c := &d.cursor
	tx := &d.tx
	c.commit(&tx.header, tx.prepare, d.tables.encodedAliases, d.xa.oldest())
	c.at.Columns = d.tables.lists.encoded
	c.at.Counters = d.counters.encoded
	d.tenants.encoded.copyTo(&c.at)
}

// addBoundary records in the batch where the open transaction ends. A batch can have many transactions, and delivery
// may stop after any of them. Batch.At then computes the position from the boundary.
func (d *Decoder) addBoundary() {
	c := &d.cursor
	tx := &d.tx
	batch := &d.batch
	batch.boundaries = append(batch.boundaries, boundary{
		rows:      batch.committed,
		offset:    c.read.Offset,
		tx:        tx.header,
		prepare:   tx.prepare,
		undecided: binlog.Coordinates{File: c.at.XAFile, Offset: c.at.XAOffset},
		aliases:   c.at.Renamed,
		columns:   c.at.Columns,
		counters:  c.at.Counters,
		tenants:   d.tenants.encoded,
	})
}

// endSkipped closes a transaction that precedes the start position.
func (d *Decoder) endSkipped() error {
	if d.cursor.commitTimeErr != nil { // the server has another history
		return d.cursor.commitTimeErr
	}
	d.tx.close()
	return d.cursor.checkNotPastStart()
}

// dropPending discards the rows of the open transaction.
func (d *Decoder) dropPending() {
	d.batch.keepPending(0)
	d.tx.bufferedBytes = 0
}

// NeedsBody reports, given the first bytes of an event, whether the rest is needed. If not, the caller can discard it
// as it arrives. That matters because a row of another table may not fit in memory.
func (d *Decoder) NeedsBody(prefix []byte) bool {
	isOutbox := func() bool {
		r := binlog.Reader{Data: prefix[binlog.HeaderSize:]}
		return d.tables.byID[r.Uint(binlog.TableIDSize)] != nil
	}
	switch binlog.ParseHeader(prefix).Type {
	case binlog.EventWriteRows, binlog.EventWriteRowsV1,
		binlog.EventWriteRowsCompressed, binlog.EventWriteRowsCompressedV2:
		return isOutbox()
	case binlog.EventUpdateRows, binlog.EventUpdateRowsV1, binlog.EventPartialUpdateRows,
		binlog.EventUpdateRowsCompressed, binlog.EventUpdateRowsCompressedV2:
		return d.tx.mayAmend() && isOutbox()
	case binlog.EventDeleteRows, binlog.EventDeleteRowsV1,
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

// abandonTorn discards a transaction that is cut off by the end of its file. The server crashed while writing it and
// rolled it back during recovery, and its GTID is reused. MySQL truncates such a file; MariaDB sends the partial
// transaction.
func (d *Decoder) abandonTorn() error {
	if d.tx.isSecondRead() {
		return fmt.Errorf("transaction %s is cut off by the end of its file on the second read", d.tx.firstRead.id)
	}

	d.log.Warn("a binlog file ends inside a transaction, which the server rolled back after a crash; unless sync_binlog is 1, rows committed just before it may be missing from the binlog",
		zap.String("file", d.tx.header.start.File),
		zap.Uint64("position", d.tx.header.start.Offset),
		zap.Stringer("fix", fault.Run("To compare the table with Kafka, run:", "outboxd verify")))
	d.dropPending()
	d.tx.close()
	return nil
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
		if d.tx.isSecondRead() && d.Flush != nil { // the first read has seen the commit, so rows leave as they arrive
			return d.Flush()
		}
		return nil
	})
	d.inner = binlog.Event{}
	if err == nil {
		return nil
	}

	// If the payload was still arriving in e.Rest, the error may be the connection's, and a retry can help.
	if e.Rest == nil && errors.As(err, new(binlog.PayloadError)) {
		return binlog.Undecodable(err)
	}
	return err
}

// Position returns the position after the last complete transaction.
func (d *Decoder) Position() source.Position { return d.cursor.position().Encode() }

// Renames maps each new name that DDL has given an outbox table to the table's configured name. The decoder must have
// been created with Config.RenamesOnly.
func (d *Decoder) Renames() map[sqltext.TableName]sqltext.TableName { return d.ddl.renames }

// Progress describes how far a Decoder has read.
type Progress struct {
	Read           binlog.Coordinates // after the last event
	Committed      binlog.Coordinates // after the last complete transaction
	Bytes          uint64             // of all events so far
	Timestamp      uint32             // of the last event, in Unix seconds
	Writer         uint32             // the server_id of the last transaction; 0 if there has been none
	InTransaction  bool
	HasTransaction bool // at least one transaction has ended
	Urgent         bool // the position has changed in a way that must be saved without delay
	// StartVerified means that the first transaction has begun, and the start position has passed every check.
	StartVerified bool
}

// Progress returns the decoder's progress.
func (d *Decoder) Progress() Progress {
	c := &d.cursor
	return Progress{
		Read:           c.read,
		Committed:      c.at.Coordinates(),
		Bytes:          c.bytesRead,
		Timestamp:      c.timestamp,
		Writer:         c.writer,
		InTransaction:  d.tx.isOpen(),
		HasTransaction: c.last.isSet(),
		Urgent:         c.urgent,
		StartVerified:  d.tx.header.isSet() && !c.verifyLast && c.commitTimeErr == nil,
	}
}

// RunPeriodicChecks warns about undecided XA transactions and detects tables that disappeared without a logged
// statement. It limits its own rate, so it can be called whenever the input pauses.
func (d *Decoder) RunPeriodicChecks(now time.Time) error {
	d.xa.warnIfUndecided(now, d.log)
	return d.tables.checkPresence(now, &d.cursor)
}

// AtRest reports whether the decoder is between transactions, and has reached its start position.
func (d *Decoder) AtRest() bool {
	c := &d.cursor
	beforeStart := c.skipsByOffset() && c.read.Before(c.skipUntil)
	return !d.tx.isOpen() && !beforeStart
}
