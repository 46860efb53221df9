// Package pgoutput decodes the output of PostgreSQL's pgoutput plugin into batches of rows. It does no I/O and does not
// allocate per row.
//
// The format is protocol version 1 of "Logical Replication Message Formats" in the PostgreSQL manual. The server sends
// each transaction whole, after its commit: Begin, the changes, and Commit. A Relation message describes a table before
// its first row, and again after the table has changed.
//
// The caller passes each message to Decoder.Decode, and takes the rows with Decoder.NextBatch. In between, a tableTracker
// says which relations are outbox tables, and a batchBuilder holds the rows until their transaction commits or the
// batch is full. An update of a row that it still holds is applied to that row; see package amend.
//
// I3 and I5 are invariants of package pipeline: a position is a commit boundary, and nothing is skipped silently.
package pgoutput

import (
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pglogrepl"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/amend"
	"github.com/outboxd/outboxd/source/internal/rowmem"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
)

var (
	// ErrTruncated reports a message that ends early.
	ErrTruncated = errors.New("truncated message")
	// ErrUnknownRelation reports a row that no Relation message preceded.
	ErrUnknownRelation = errors.New("row of a table without a Relation message")
)

// Epoch is 2000-01-01, the origin of the protocol's timestamps, in Unix microseconds.
const Epoch = 946684800000000

// The message types, which are the first byte of each message.
const (
	msgBegin    = 'B'
	msgCommit   = 'C'
	msgOrigin   = 'O'
	msgRelation = 'R'
	msgType     = 'Y'
	msgInsert   = 'I'
	msgUpdate   = 'U'
	msgDelete   = 'D'
	msgTruncate = 'T'
	msgLogical  = 'M'
)

// Option bits.
const (
	restartIdentity   = 2 // of a Truncate message: TRUNCATE … RESTART IDENTITY
	flagTransactional = 1 // of a logical message
	flagKey           = 1 // of a column: it is part of the replica identity
)

// Config describes what a Decoder extracts.
type Config struct {
	// Start is the position at which the stream starts, and the template for later positions.
	Start position.Position
	// Tables are the outbox tables. Rows of other tables are ignored.
	Tables []pgsql.Table
	// Admit decides whether a table that Start does not list is a tenant. It is nil without patterns.
	Admit AdmitFunc
	// MessagePrefix selects the logical messages that are events. If it is empty, none are.
	MessagePrefix string
	OnUpdate      source.OnUpdate
	Amending      database.Amending
	// HasUpdates says that the publication includes updates, so that a transaction may still change its rows.
	HasUpdates bool
	// Updates, if not nil, learns of the rows that their transaction has changed after they were taken.
	Updates database.UpdateWatcher
	// BaseTypes maps user-defined types to their base types. LookupBaseType, which may be nil, is
	// called for a type that BaseTypes lacks.
	BaseTypes      map[uint32]uint32
	LookupBaseType func(oid uint32) (base uint32, err error)
	// XIDs, if not nil, receives the ID of each transaction with events.
	XIDs *XIDQueue
	// NotNull lists the NOT NULL columns, which the stream does not identify.
	NotNull map[Column]bool
	// Validations delivers the results of periodic catalog checks: which table had each configured name at some LSN.
	// It must be buffered, or nil.
	Validations <-chan position.Validation
	Logger      *zap.Logger
}

// Column names a column of a table.
type Column struct {
	Table pgsql.Table
	Name  string
}

// Decoder turns pgoutput messages into batches. It is not safe for concurrent use.
type Decoder struct {
	log      *zap.Logger
	tables   tableTracker
	types    typeCache
	batch    batchBuilder
	messages *messageParser // nil if logical messages are not events
	notNull  map[Column]bool
	onUpdate source.OnUpdate
	xids     *XIDQueue

	// The current transaction.
	tx        *source.Tx // nil between transactions
	commitLSN pglogrepl.LSN
	xid       uint32
	nextIndex uint32      // the Row.Index of its next event, and so the number of its events so far
	txIDs     rowmem.Slab // memory for the text of transaction IDs

	editor     amend.Editor
	lastUpdate amend.Update // only for its memory
	watcher    database.UpdateWatcher
	late       *lateUpdates // nil unless the transaction has any
	weight     int          // the Amending.Hold that would suffice for the transaction so far

	emptyTxEnd     pglogrepl.LSN
	updates        uint64 // updates of outbox rows
	updateWarnedAt time.Time
}

// NewDecoder returns a Decoder for a stream that starts at cfg.Start.
func NewDecoder(cfg Config) *Decoder {
	d := &Decoder{
		log:      cfg.Logger,
		tables:   newTableTracker(cfg),
		types:    newTypeCache(cfg),
		notNull:  cfg.NotNull,
		onUpdate: cfg.OnUpdate,
		xids:     cfg.XIDs,
		watcher:  cfg.Updates,
	}
	d.editor = amend.Editor{Amending: cfg.Amending, Identity: d.identityOf}
	d.batch.holdBytes = cfg.Amending.Hold
	d.batch.holds = cfg.HasUpdates && d.editor.Enabled()
	if cfg.MessagePrefix != "" {
		d.messages = &messageParser{prefix: cfg.MessagePrefix, log: cfg.Logger, tables: map[string]*source.Table{}}
	}
	return d
}

// Decode processes one message. If owned is set, rows refer to m, which the caller must not reuse. Otherwise they get a
// copy.
func (d *Decoder) Decode(m []byte, owned bool) error {
	if len(m) == 0 {
		return ErrTruncated
	}
	r := reader{rest: m[1:]}
	switch m[0] {
	case msgInsert:
		return d.insert(&r, owned)
	case msgBegin:
		return d.begin(&r)
	case msgCommit:
		return d.commit(&r)
	case msgRelation:
		return d.relation(&r)
	case msgType:
		return d.types.define(&r)
	case msgTruncate:
		return d.truncate(&r)
	case msgLogical:
		return d.logicalMessage(&r, owned)
	case msgUpdate:
		return d.update(&r)
	case msgOrigin:
		// The transaction was written under a replication origin. If its session set no origin LSN and time, Begin has
		// carried the time of an earlier commit, so use the current time instead.
		originLSN := r.uint64()
		if originLSN == 0 && d.tx != nil {
			d.tx.CommitAt = time.Now().UTC()
		}
		return nil
	case msgDelete: // a publication that outboxd did not create may include deletes
		return nil
	}
	return fmt.Errorf("unknown message type %q", m[0]) // I5
}

// Ignores reports whether a message that begins with head can be discarded instead of decoded.
func (d *Decoder) Ignores(head []byte) bool {
	r := reader{rest: head}
	switch r.byte() {
	case msgInsert, msgUpdate:
		rel, described := d.tables.relations[r.uint32()]
		return described && !rel.outbox
	case msgDelete:
		return true
	case msgLogical:
		r.skip(1 + 8) // flags, LSN
		prefix := r.string()
		if d.messages == nil {
			return true
		}
		return !r.truncated && prefix != d.messages.prefix
	}
	return false
}

// Full reports whether the buffered rows should be taken with Batch before decoding continues.
func (d *Decoder) Full() bool { return d.batch.full() }

// NextBatch removes and returns the committed transactions, with the LSN of their position. If there are none and the
// decoder is full, it returns part of the open transaction, without a position (I3). If there are none and the decoder
// is not full, ok is false.
func (d *Decoder) NextBatch() (b source.Batch, lsn pglogrepl.LSN, ok bool) {
	ofOpenTx := !d.batch.hasCommit()
	b, lsn, ok = d.batch.take(d.tables.prefix)
	if ofOpenTx && d.batch.holds {
		d.editor.Leave(b.Rows)
	}
	return b, lsn, ok
}

// InTransaction reports whether a Begin message awaits its Commit.
func (d *Decoder) InTransaction() bool { return d.tx != nil }

// CommitLSN returns where the commit record of the open transaction begins.
func (d *Decoder) CommitLSN() pglogrepl.LSN { return d.commitLSN }

// Idle reports whether Batch has returned every event so far, together with its position. An open transaction without
// events does not count: while the stream works through a backlog of other tables' changes, one is nearly always open.
func (d *Decoder) Idle() bool {
	eventsUncommitted := d.tx != nil && d.nextIndex > 0
	return !eventsUncommitted && d.batch.empty()
}

// EmptyTxEnd returns the end of the last transaction that had no events and produced no batch.
func (d *Decoder) EmptyTxEnd() pglogrepl.LSN { return d.emptyTxEnd }

// Position returns the stream's position at lsn.
func (d *Decoder) Position(lsn pglogrepl.LSN) source.Position {
	return positionAt(d.tables.prefix, lsn)
}

// Delivered tells the decoder that all rows before lsn have been passed on. Later positions then include any
// catalog validation up to lsn.
func (d *Decoder) Delivered(lsn pglogrepl.LSN) { d.tables.applyValidation(lsn) }

func (d *Decoder) begin(r *reader) error {
	commitLSN := r.uint64()
	micros := r.uint64()
	d.xid = r.uint32()
	if d.tx != nil {
		return errors.New("a transaction begins inside another")
	}

	d.tx = d.batch.newTx()
	*d.tx = source.Tx{CommitAt: time.UnixMicro(int64(micros) + Epoch).UTC(), XID: d.xid, ID: d.txID(commitLSN)}
	if micros == 0 { // a session with a replication origin that set no commit time
		d.tx.CommitAt = time.Now().UTC()
	}
	d.nextIndex = 0
	d.weight = 0
	d.commitLSN = pglogrepl.LSN(commitLSN)
	return r.err()
}

// txID returns a transaction's source.Tx.ID, which is the text of its commit LSN.
func (d *Decoder) txID(lsn uint64) string { return d.txIDs.Text(formatLSN(lsn, new(lsnBuffer))) }

func (d *Decoder) commit(r *reader) error {
	r.skip(1 + 8) // flags, LSN of the commit record
	// The position is the end of the commit record, because the server resends every transaction
	// that ends after the confirmed LSN (I3).
	end := pglogrepl.LSN(r.uint64())
	if d.tx == nil {
		return errors.New("a commit outside of a transaction")
	}
	if d.late != nil {
		return d.stopAfterLate()
	}
	d.tx = nil
	d.editor.Reset()

	if d.nextIndex > 0 || d.batch.hasCommit() { // without events, it only moves the position of an earlier commit
		d.batch.commit(end)
	} else {
		// A publication of all tables sends the transactions on other tables, and PostgreSQL 14 always sends their
		// Begin and Commit. They must not start a batch, because its position would have to be saved.
		d.emptyTxEnd = end
	}
	return r.err()
}

// relation creates a new *source.Table for each Relation message, so the router notices a schema change.
func (d *Decoder) relation(r *reader) error {
	oid := r.uint32()
	logged := pgsql.Table{Schema: r.string(), Name: r.string()}
	name, outbox, err := d.tables.identify(oid, logged, d.xid, d.commitLSN)
	if err != nil {
		return err
	}

	t := &source.Table{Schema: name.Schema, Name: name.Name, InsertsOnly: d.editor.Enabled() && !d.batch.holds}
	wholeRowIsKey := r.byte() == 'f' // REPLICA IDENTITY FULL
	var key []int
	columnCount := r.uint16()
	for range columnCount {
		inKey := r.byte()&flagKey != 0
		column := r.string()
		typeOID := r.uint32()
		modifier := int32(r.uint32())
		if r.truncated {
			return ErrTruncated
		}
		if !outbox {
			continue
		}
		base, err := d.types.base(typeOID)
		if err != nil {
			return fmt.Errorf("table %s, column %q: %w", t, column, err)
		}
		if inKey && !wholeRowIsKey {
			key = append(key, len(t.Columns))
		}
		t.Columns = append(t.Columns, source.Column{
			Name:    column,
			Kind:    KindOf(base),
			Type:    d.types.name(typeOID) + formatModifier(typeOID, modifier),
			NotNull: d.notNull[Column{Table: name, Name: column}],
		})
	}

	d.tables.relations[oid] = relation{table: t, key: key, outbox: outbox, renamed: name != logged, onUpdate: d.onUpdate.For(t)}
	return r.err()
}

func (d *Decoder) insert(r *reader, owned bool) error {
	oid := r.uint32()
	rel, ok := d.tables.relations[oid]
	if !ok {
		return ErrUnknownRelation
	}
	if !rel.outbox {
		return nil
	}
	if d.tx == nil {
		return errors.New("a row outside of a transaction")
	}
	if rel.renamed {
		d.tables.recordInsertAfterRename(oid)
	}

	if tupleType := r.byte(); tupleType != tupleNew {
		return errors.New("an insert without a new tuple")
	}
	n := int(r.uint16())
	if n != len(rel.table.Columns) {
		return fmt.Errorf("table %s has %d columns, but its row has %d", rel.table, len(rel.table.Columns), n)
	}
	values := d.batch.newValues(n)
	// The values will refer to the tuple's bytes, so retain copies those unless the message is owned.
	tuple := reader{rest: d.batch.retain(r.rest, owned), truncated: r.truncated}
	if _, err := decodeTuple(tuple, rel.table, values); err != nil {
		return fmt.Errorf("table %s: %w", rel.table, err)
	}
	d.addRow(rel.table, values, len(r.rest))
	return nil
}

func (d *Decoder) addRow(table *source.Table, values []source.Value, size int) {
	if d.xids != nil && d.nextIndex == 0 {
		d.xids.add(d.tx, d.xid)
	}
	row := source.Row{
		Table:  table,
		Tx:     d.tx,
		Index:  d.nextIndex,
		Size:   uint32(size),
		Values: values,
	}
	d.weight += amend.Weight(&row)
	d.nextIndex++
	if d.late != nil {
		d.batch.discard()
		return
	}
	d.batch.add(row)
}

// decodeTuple fills values with slices of r's buffer, and returns the rest of that. r is passed by value so that
// advancing it needs no write barrier.
func decodeTuple(r reader, table *source.Table, values []source.Value) (rest []byte, _ error) {
	for i := range values {
		switch format := r.byte(); format {
		case 'n':
			values[i] = source.Value{State: source.Null}
		case 'u': // an unchanged TOAST value, which is not NULL
			values[i] = source.Value{State: source.Absent}
		case 't': // text, after its length
			data := r.bytes(int(r.uint32()))
			if table.Columns[i].Kind == source.Bytes && !r.truncated {
				var err error
				data, err = decodeBytea(data)
				if err != nil {
					return nil, fmt.Errorf("column %q: %w", table.Columns[i].Name, err)
				}
			}
			values[i] = source.Value{Data: data, State: source.Present}
		default:
			if r.truncated {
				return nil, ErrTruncated
			}
			return nil, fmt.Errorf("column %q: unknown value format %q", table.Columns[i].Name, format)
		}
	}
	return r.rest, r.err()
}

// truncate warns if an outbox table was truncated. A publication that outboxd created includes no truncations.
func (d *Decoder) truncate(r *reader) error {
	n := int(r.uint32())
	options := r.byte()
	for range n {
		rel := d.tables.relations[r.uint32()]
		if r.truncated {
			return ErrTruncated
		}
		if !rel.outbox {
			continue
		}
		if d.tx == nil {
			return errors.New("a truncation outside of a transaction")
		}
		const fix = "If consumers detect duplicates by event id, use DELETE, or TRUNCATE without RESTART IDENTITY."
		d.log.Warn("an outbox table was truncated; event ids may be reused",
			zap.Stringer("table", rel.table),
			zap.Bool("restart_identity", options&restartIdentity != 0),
			zap.String("transaction", d.tx.ID),
			zap.String("fix", fix))
	}
	return r.err()
}

// logicalMessage handles the output of pg_logical_emit_message.
func (d *Decoder) logicalMessage(r *reader, owned bool) error {
	if d.messages == nil {
		return nil
	}
	transactional := r.byte()&flagTransactional != 0
	lsn := pglogrepl.LSN(r.uint64())
	prefix := r.string()
	content := r.bytes(int(r.uint32()))
	switch {
	case r.truncated:
		return ErrTruncated
	case prefix != d.messages.prefix:
		return nil
	case !transactional:
		d.messages.warnNonTransactional(lsn)
		return nil
	case d.tx == nil:
		return errors.New("a transactional message outside of a transaction")
	}

	table, err := d.messages.parse(d.batch.retain(content, owned))
	if err != nil {
		return fault.New(fault.CodeEventRefused, fault.ExitRefused, nil,
			fmt.Sprintf("the message with prefix %q at %s, event %d of transaction %s, %v", prefix, lsn, d.nextIndex, d.tx.ID, err),
			fault.Do("Fix the code that writes the message."),
			fault.Do("To skip this one, see `outboxd help event_refused`."))
	}
	values := d.batch.newValues(len(table.Columns))
	for i := range values {
		values[i] = d.messages.members[i].value // parse has left the members of the JSON object there
	}
	d.addRow(table, values, len(content))
	return nil
}
