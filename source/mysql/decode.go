package mysql

import (
	"errors"
	"fmt"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/texts"
)

// Limits of one batch, as on every source.
const (
	batchRows  = 1000
	batchBytes = 256 << 10
	arenaBytes = 128 << 10
	valueSlab  = 1024
	txSlab     = 32
)

// Table is an outbox table as the log described it.
type Table struct {
	*source.Table
	columns []Column
	raw     []byte // the description, without its id, to know it again
	id      uint64 // its id in the log, where the database was asked for the columns; 0: the log names them

	unreadable *fault.Error // why the columns are unknown; only an insert needs them
}

// Decoder turns events into rows and places. It belongs to the stream's goroutine.
type Decoder struct {
	log         *zap.Logger
	outboxes    []outbox
	server      *Server
	onUpdate    source.OnUpdate
	describe    func(TableName, time.Time) ([]ColumnDefinition, error) // with binlog_row_metadata=MINIMAL …
	trace       func(TableHistory) (TableHistory, error)               // … and up to where that holds
	table       func(charset string) (CharsetTable, error)             // for the character sets that need one
	charsets    map[string]*Charset
	Checksummed bool
	catalog     *catalog // nil without a server
	connector   string   // OUTBOXD_NAME

	renamed   string                  // the aliases, including the current transaction's changes
	renames   map[TableName]TableName // if not nil, rows are ignored and each new name is recorded with its configured name
	checkedAt time.Time               // the last checkPresence
	checked   *Position               // the position at that time

	file   string   // where the log is read …
	pos    uint64   // … and how far, beyond 4 GiB too
	proved bool     // an event was found where the place says that one begins
	at     Position // behind the last transaction that ended
	last   began    // that transaction; none before the first
	until  uint64   // what begins before it …
	upto   string   // … in this file, and in those before, was handed on before
	passed GTID     // the transaction that was, too; MySQL
	await  bool     // one of these is the witness of our place
	mysql  *mysql.MysqlGTIDSet
	maria  *mysql.MariadbGTIDSet
	tables map[uint64]*Table // ours, by the log's table id

	mismatch error // the witness has another commit time; returned at its end, unless it is a view change

	tx      *source.Tx // the transaction under way; without an ID before a row of ours
	began   began
	mapped  *Table     // the last outbox table it touched, or nil
	spare   *source.Tx // for the next one: no row holds it
	slab    []source.Tx
	ids     texts.Slab
	text    []byte // scratch
	inside  bool   // between BEGIN and its end
	passing bool   // it was handed on before: its rows are passed over
	index   uint32
	saves   []savepoint
	lost    *fault.Error // why the transaction can't be handed on, should it commit
	rows    []source.Row
	settled int // rows[:settled] are committed

	hold    int          // bytes of one transaction's rows to hold before it is known to be committed
	held    int          // of the one under way
	seen    uint32       // its rows, those that were taken back too
	dropped []stretch    // what was taken back
	ahead   bool         // it is read to its end, and its rows are let go
	promise *promise     // it was, and ended in a commit: the next transaction is that one
	Flush   func() error // hands over what is due; nil: nobody takes it yet

	prepared []*PreparedXA       // XA transactions with rows of ours, in the log's order
	others   map[string]struct{} // those without, by their names
	recall   recall              // of what was prepared before we read the log
	also     *began              // a prepare that is counted with the transaction under way
	collect  bool                // it is a prepare
	handed   *handed             // rows to leave out; nil: none

	ends     []border
	base     string // GTIDs before the first of ends
	split    bool   // the settled rows are of one transaction that goes out in pieces
	bytes    int
	moved    bool   // at moved since the last batch
	logBytes uint64 // bytes of log read
	seconds  uint32 // when the last event was logged, Unix time
	arena    []byte
	values   []source.Value
	updates  uint64
	warnedAt time.Time

	textWarnedAt     time.Time
	textWarned       []TableName // since then
	preparedWarnedAt time.Time
	unpacker         PayloadReader
	inflater         Inflater
}

// outbox is a table we want rows of.
type outbox struct {
	TableName              // as the log has it
	known     *Table       // as it was described last; nil: anew
	aliasOf   TableName    // the configured name if this is an alias; see rename.go
	written   bool         // the alias has received rows
	history   TableHistory // as far as the binlog was read ahead
	presence  presence
}

type savepoint struct {
	name string
	rows int
	next uint32
	seen uint32
}

func newDecoder(s *Source, from Start, log *zap.Logger) (*Decoder, error) {
	at := from.at
	d := &Decoder{
		log: log, server: &s.server, onUpdate: s.cfg.OnUpdate, at: at, file: at.File, pos: at.Offset, await: from.VerifyLast,
		proved: at.MariaDB || from.ByGTID || from.Offset <= 4, // the others are judged before
		hold:   int(s.cfg.Hold), handed: s.handed, tables: map[uint64]*Table{}, others: map[string]struct{}{}, charsets: map[string]*Charset{},
	}
	for _, t := range s.cfg.Tables {
		d.outboxes = append(d.outboxes, outbox{TableName: s.server.BinlogName(t)})
	}
	d.connector = s.cfg.Name
	d.restoreAliases()
	if !from.ByGTID && (from.file != at.File || from.Offset < at.Offset) {
		d.file, d.pos, d.until, d.upto = from.file, from.Offset, at.Offset, at.File
	}
	if from.ByGTID && from.VerifyLast {
		var err error
		if d.passed, err = ParseGTIDText(at.LastGTID); err != nil {
			return nil, err
		}
	}
	d.unpacker.NeedsBody = d.NeedsBody
	set, err := at.GTIDSet()
	if err != nil {
		return nil, err
	}
	switch set := set.(type) {
	case *mysql.MysqlGTIDSet:
		d.mysql = set
	case *mysql.MariadbGTIDSet:
		d.maria = set
	}
	return d, nil
}

// Decode takes one event as it came. The bytes are copied where they are kept.
func (d *Decoder) Decode(b []byte) error {
	e, err := ParseEvent(b, d.Checksummed)
	if err != nil {
		return err
	}
	return d.DecodeEvent(e)
}

// DecodeEvent follows the log over an event, and acts on it.
func (d *Decoder) DecodeEvent(e Event) error {
	d.logBytes += uint64(e.size)
	if err := d.prove(e); err != nil {
		return err
	}
	d.advance(e)
	if e.Timestamp > 0 {
		d.seconds = e.Timestamp
	}
	return d.event(e)
}

// prove compares the first event's place with ours. Nothing but its checksum, which may be off, would
// tell otherwise that the place is inside an event.
func (d *Decoder) prove(e Event) error {
	switch {
	case d.proved, e.Type == EventFormatDescription, e.Type == EventHeartbeat, e.Type == EventHeartbeatV2:
		return nil
	case e.Type == EventRotate && e.flags&FlagArtificial != 0:
		d.proved = len(e.body) > 8 && string(e.body[8:]) != d.file // the place is a file's end
		return nil
	case e.EndOffset-e.size != uint32(d.pos):
		return fmt.Errorf("an event was read that begins at %d", e.EndOffset-e.size)
	}
	d.proved = true
	return nil
}

// Classify makes a failure to read the first event, or the first transaction, one of the place.
// A later failure stops the stream if a retry cannot fix it.
func (d *Decoder) Classify(err error) error {
	if fault.As(err) != nil {
		return err
	}
	if d.proved && (d.began.kind != 0 || !errors.Is(err, ErrOutsideTransaction)) {
		if d.unrecoverable(err) {
			return d.undecodable(err)
		}
		return err
	}
	return fault.Position(fault.CodeDiverged, "if the checkpoint was set by hand, set it to the end of a transaction, which SHOW BINLOG EVENTS lists; otherwise "+FixFromOldest, err,
		"the log can't be read from the checkpoint's place %s:%d on: it is inside an event or a transaction, the log is damaged, or the server was reset", d.at.File, d.at.Offset)
}

// advance follows the log. A place is told modulo 2^32, and not by each event. What describes the file or the
// connection is not in the place's order: where GTIDs are the coordinates it is sent again from the file's start.
func (d *Decoder) advance(e Event) { d.pos = NextOffset(d.pos, e) }

// NextOffset is the place behind an event that comes when the log is read up to pos.
func NextOffset(pos uint64, e Event) uint64 {
	switch e.Type {
	case EventRotate, EventFormatDescription, EventPreviousGTIDs, EventMariaGTIDList, EventBinlogCheckpoint, EventStartEncryption,
		EventHeartbeat, EventHeartbeatV2, EventStop:
		return pos
	}
	if e.flags&FlagArtificial != 0 {
		return pos
	}
	if e.EndOffset == 0 {
		return pos + uint64(e.size)
	}
	end := pos&^0xffffffff | uint64(e.EndOffset)
	if end < pos {
		end += 1 << 32
	}
	return end
}

// rotate goes to another file. A server that opens a dump says so too, with an
// artificial event; in MariaDB the place stays good then, since it was judged on this server.
func (d *Decoder) rotate(e Event) error {
	if len(e.body) < 8 {
		return ErrTruncated
	}
	file, artificial := string(e.body[8:]), e.flags&FlagArtificial != 0
	if artificial && file == d.file && (d.at.MariaDB || !d.at.ByGTID) {
		return nil
	}
	if d.file == d.upto {
		d.until = 0
	}
	d.file, d.pos = file, le.Uint64(e.body)
	if d.tx == nil && !artificial && d.until == 0 {
		d.at.File, d.at.Offset, d.at.LastOffset, d.at.FileCreated, d.moved = d.file, d.pos, 0, 0, true
	}
	return nil
}

// newFile reads the description that each file begins with.
func (d *Decoder) newFile(e Event) (err error) {
	clear(d.tables) // ids are those of one server run
	d.Checksummed, err = ParseChecksumFlag(e.body)
	switch {
	case err != nil:
		return err
	case d.tx != nil:
		return d.torn()
	case d.file == d.at.File && d.at.LastOffset == 0 && (d.at.MariaDB || !d.at.ByGTID):
		return d.begun(e.Timestamp)
	}
	return nil
}

// begun proves a place without a transaction before it in its file, or completes it.
func (d *Decoder) begun(seconds uint32) error {
	if d.at.FileCreated == seconds {
		return nil
	}
	if d.at.FileCreated > 0 {
		return fault.Position(fault.CodeDiverged, FixOtherServer+"; if this one was reset or built anew, "+FixFromOldest, nil,
			"binary log %s was begun at %s, the one of the checkpoint at %s: the server was reset or built anew, or it is another one",
			d.file, time.Unix(int64(seconds), 0).UTC().Format(time.RFC3339), time.Unix(int64(d.at.FileCreated), 0).UTC().Format(time.RFC3339))
	}
	d.at.FileCreated, d.moved = seconds, true
	return nil
}

// event acts on one event; in a compressed transaction they come out of its payload.
func (d *Decoder) event(e Event) error {
	switch e.Type {
	case EventTableMap:
		return d.tableMap(e)
	case EventWriteRows, EventWriteRowsV1, EventWriteRowsCompressed, EventWriteRowsCompressedV2:
		return d.insert(e)
	case EventUpdateRows, EventUpdateRowsV1, EventUpdateRowsCompressed, EventUpdateRowsCompressedV2, EventPartialUpdateRows:
		return d.update(e)
	case EventViewChange: // each Group Replication member logs it with its own commit time
		d.mismatch = nil
		return nil
	case EventXID:
		d.began.xid = ParseXID(e)
		return d.end(true)
	case EventQuery, EventQueryCompressed, EventExecuteLoadQuery:
		return d.query(e)
	case EventGTID, EventAnonymousGTID, EventTaggedGTID, EventMariaGTID:
		return d.begin(e)
	case EventPayload:
		return d.payload(e)
	case EventRotate:
		return d.rotate(e)
	case EventFormatDescription:
		return d.newFile(e)
	case EventIncident:
		return d.incident()
	case EventPartialRowData, EventWriteRowsV0, EventUpdateRowsV0:
		d.unsupportedRows(e)
		return nil
	case EventXAPrepare:
		return d.prepares(e)
	case EventDeleteRows, EventDeleteRowsV1, EventDeleteRowsCompressed, EventDeleteRowsCompressedV2,
		EventHeartbeat, EventHeartbeatV2, EventPreviousGTIDs, EventMariaGTIDList, EventBinlogCheckpoint, EventAnnotateRows,
		EventRowsQuery, EventIntvar, EventRand, EventUserVar, EventStop, EventStartEncryption, EventTransactionContext,
		EventBeginLoadQuery, EventAppendBlock, EventDeleteFile, EventDeleteRowsV0, EventIgnorable:
		return nil
	}
	if e.flags&FlagIgnorable != 0 {
		return nil
	}
	return UnknownEventError(e) // I5
}

// BatchDue reports whether a batch is to be taken whatever comes next. The end of a transaction that went out in pieces goes
// alone: in one batch with what follows there would be no place between them to go on from.
func (d *Decoder) BatchDue() bool {
	return d.settled >= batchRows || d.settled > 0 && d.bytes >= batchBytes || d.split && d.promise == nil
}

// idle reports whether no row of ours is under way or waits. A transaction of others may be: under load one always is.
func (d *Decoder) idle() bool { return len(d.rows) == 0 && d.promise == nil }

// NextBatch takes committed rows: all of them with the place behind them (I3), or,
// when a large transaction is the last of them, first what stands before it, and
// then the large one in pieces without a position.
func (d *Decoder) NextBatch() (b source.Batch, ok bool) {
	if d.settled == 0 {
		return b, false
	}
	if d.promise != nil && d.tx != nil {
		return d.NextChunk()
	}
	n := d.settled
	if n > batchRows+batchRows/2 {
		n = batchRows
		if last := len(d.ends) - 1; !d.split && last > 0 {
			n, b.At = d.ends[last-1].rows, d.borders()
			b.Position = b.At(n)
		}
	}
	b.Rows = d.rows[:n:n]
	d.settled -= n
	rest := d.rows[n:]
	if d.settled == 0 && !d.split {
		b.At = d.borders()
	}
	d.split = d.settled > 0
	if d.settled == 0 {
		d.rows = append(make([]source.Row, 0, max(len(rest), min(n, batchRows+batchRows/2))), rest...)
		b.Position = d.Position()
		d.moved, d.bytes = false, 0
	} else {
		d.rows = rest
	}
	for i := range d.saves { // counted from the front that has just left
		d.saves[i].rows -= n
	}
	return b, true
}

// Position is the place behind the last transaction that ended.
func (d *Decoder) Position() source.Position { return d.current().Encode() }

func (d *Decoder) current() Position {
	p := d.at
	p.GTIDs = d.gtids()
	if p.LastGTID == "" && d.last.counted() {
		p.LastGTID = d.last.String()
	}
	return p
}
