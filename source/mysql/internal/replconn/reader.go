package replconn

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/schema"
	"github.com/outboxd/outboxd/source/mysql/internal/session"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/mysql/internal/txn"
)

// Reader opens dumps. It is passed by value, so a method can adjust its own copy.
type Reader struct {
	Client   *client.Client
	Log      *zap.Logger
	Decoding txn.Config    // ForTables sets its Tables, and newDump its Server
	Silence  time.Duration // how long the server may send nothing

	// Unlogged collects the tables that may have received rows without row events, as in a table swap. The stream
	// always reports them. Auxiliary dumps do so only if ReportsUnlogged is set.
	Unlogged        *UnloggedTables
	ReportsUnlogged bool
}

// ForTables returns a reader that decodes the rows of the given tables.
func (r Reader) ForTables(tables []sqltext.TableName) Reader {
	r.Decoding.Tables = tables
	return r
}

// OpenStream opens the endless dump whose rows are published. ctx limits only the opening. The decoder's lookups may
// query the server until lifetime ends.
func (r Reader) OpenStream(ctx, lifetime context.Context, from position.Start) (*Dump, error) {
	d, err := r.newDump(lifetime, from, nil)
	if err != nil {
		return nil, err
	}
	if err := d.Open(ctx, r.Client, from.DumpRequest); err != nil {
		return nil, err
	}
	d.Decoder.Lookup.Unlogged = r.Unlogged.Add
	return d, nil
}

// ForEachTransaction passes visit the outbox rows of each committed transaction in a range, with the position after it.
// A large transaction comes in several calls, of which only the last has a position.
func (r Reader) ForEachTransaction(
	ctx context.Context,
	from position.Start,
	end binlog.Coordinates,
	visit func([]source.Row, source.Position) error,
) error {
	_, err := r.ReadTransactions(ctx, from, Reaches(end), visit)
	return err
}

// ReadTransactions is ForEachTransaction until done returns true or the dump ends. It returns the decoder.
func (r Reader) ReadTransactions(
	ctx context.Context,
	from position.Start,
	done func(txn.Progress) bool,
	visit func([]source.Row, source.Position) error,
) (*txn.Decoder, error) {
	d, err := r.auxiliary().newDump(ctx, from, nil)
	if err != nil {
		return nil, err
	}
	d.Decoder.Flush = func() error {
		for {
			batch, ok := d.Decoder.NextBatch()
			if !ok {
				return nil
			}
			if err := visit(batch.Rows, batch.Position); err != nil {
				return err
			}
		}
	}

	for {
		err := r.readRange(ctx, d, from, done)
		if !errors.Is(err, txn.ErrRewind) {
			return d.Decoder, err
		}
		from = d.Decoder.Rewind() // a transaction was too large to buffer, so it is read a second time
	}
}

// Reaches returns a condition that holds after the transaction that reaches end.
func Reaches(end binlog.Coordinates) func(txn.Progress) bool {
	return func(p txn.Progress) bool { return !p.InTransaction && !p.Read.Before(end) }
}

// FindRenames maps each name that the reader's tables receive in a range of the binlog to their original name.
func (r Reader) FindRenames(
	ctx context.Context,
	from position.Start,
	end binlog.Coordinates,
) (map[sqltext.TableName]sqltext.TableName, error) {
	const failed = "search the binlog for renamed tables: %w"
	r.Decoding.RenamesOnly = true
	d, err := r.auxiliary().newDump(ctx, from, nil)
	if err != nil {
		return nil, fmt.Errorf(failed, err)
	}
	if err := r.readRange(ctx, d, from, Reaches(end)); err != nil {
		return nil, fmt.Errorf(failed, err)
	}
	return d.Decoder.Renames(), nil
}

// AfterLastDDL returns the coordinates after the last DDL on the reader's tables that precedes at in its file.
func (r Reader) AfterLastDDL(ctx context.Context, at position.Position) (binlog.Coordinates, error) {
	// This dump is never opened. Only its decoder is needed, which recognizes DDL on the tables.
	d, err := r.auxiliary().newDump(ctx, position.StartExactly(at), nil)
	if err != nil {
		return binlog.Coordinates{}, err
	}
	var afterDDL binlog.Coordinates // set by the scan
	err = r.Client.Scan(ctx, d.Decoder.LastDDLScanner(at.Coordinates(), &afterDDL))
	return afterDDL, err
}

// VerifyStart dumps the binlog until the start has passed the decoder's checks. It returns false without an error if
// the checks could not be made, because the binlog ends first or the user may not read it.
func (r Reader) VerifyStart(ctx context.Context, from position.Start) (verified bool, _ error) {
	d, err := r.auxiliary().ForTables(nil).newDump(ctx, from, nil) // without tables, it decodes no rows
	if err != nil {
		return false, err
	}
	request := from.DumpRequest
	request.Auxiliary = true // it can run beside the stream, and ends at the end of the binlog instead of waiting
	err = d.Open(ctx, r.Client, request)
	if fault.Is(err, fault.CodeGrantMissing) {
		// `outboxd verify` may run with SELECT alone. The commands that need the privilege report it themselves.
		return false, nil
	}
	if err != nil {
		return false, err
	}
	err = d.readUntil(ctx, func(p txn.Progress) bool { return p.StartVerified })
	return d.Decoder.Progress().StartVerified, err
}

// auxiliary returns a reader for auxiliary dumps, without the behavior that is meant only for publishing. It logs
// nothing, ignores updates of outbox rows, includes the rows that were already delivered, and reads past a DROP TABLE.
func (r Reader) auxiliary() Reader {
	r.Decoding.Logger = zap.NewNop()
	r.Decoding.OnUpdate = source.UpdateIgnore
	r.Decoding.Updates = nil
	r.Decoding.Delivered = nil
	r.Decoding.ExpectsResets = false
	return r
}

// readRange feeds d from a start until done returns true, or to the end of the binlog if that comes first.
func (r Reader) readRange(ctx context.Context, d *Dump, from position.Start, done func(txn.Progress) bool) error {
	from.Auxiliary = true // the server ends the dump at the end of the binlog, instead of waiting for more
	d.Seek = r.Client.SeekTimeout(from.DumpRequest)
	if err := d.Open(ctx, r.Client, from.DumpRequest); err != nil {
		return err
	}
	return d.readUntil(ctx, done)
}

// newDump returns an unopened dump, whose decoder's lookups may query the server until ctx ends.
//
// Some lookups scan another part of the binlog. The waiting dump is silent meanwhile, as if the server were dead, so
// the scans call onRead whenever they receive data. If onRead is nil, that data counts as activity of the new dump.
func (r Reader) newDump(ctx context.Context, from position.Start, onRead func()) (*Dump, error) {
	r.Decoding.Server = r.Client.Server
	dec, err := txn.NewDecoder(r.Decoding, from)
	if err != nil {
		return nil, err
	}
	d := NewDump(dec, r.Silence)
	catalog := r.Client.Catalog()
	d.Seek = r.Client.SeekTimeout(from.DumpRequest)
	dec.Lookup.Charset = func(name string) (binlog.CharsetTable, error) { return catalog.CharsetTable(ctx, name) }
	if r.Decoding.RenamesOnly { // it decodes no rows, and so needs no other lookups
		return d, nil
	}

	// These lookups query the catalog.
	dec.Lookup.Columns = func(t sqltext.TableName, written time.Time) ([]binlog.ColumnDefinition, error) {
		return catalog.BinlogColumns(ctx, t, written)
	}
	dec.Lookup.TableExists = func(t sqltext.TableName) (bool, error) { return catalog.TableExists(ctx, t) }
	dec.Lookup.Describe = func(tables []sqltext.TableName) (*schema.Set, error) { return catalog.Describe(ctx, tables) }
	dec.Lookup.Generated = func(t sqltext.TableName) (map[string]string, error) { return catalog.Generated(ctx, t) }
	dec.Lookup.IsLogged = func(t sqltext.TableName) (bool, error) { return catalog.IsLogged(ctx, t) }

	if onRead == nil {
		onRead = d.noteActivity
	}
	r.setScanLookups(ctx, dec, onRead)
	if r.ReportsUnlogged {
		dec.Lookup.Unlogged = r.Unlogged.Add
	}
	return d, nil
}

// setScanLookups gives dec the lookups that are answered by scanning the binlog.
func (r Reader) setScanLookups(ctx context.Context, dec *txn.Decoder, onRead func()) {
	dec.Lookup.History = func(h txn.TableHistory) (txn.TableHistory, error) {
		return r.extendHistory(ctx, dec, h, onRead)
	}
	dec.Lookup.TransactionEnd = func(start binlog.Coordinates) (uint64, error) {
		return r.Client.TransactionEnd(ctx, start, onRead)
	}
	dec.Lookup.ReadFile = func(name string) error { return r.Client.ReadFile(ctx, name, onRead) }
	finder := &prepareFinder{reader: r, onRead: onRead, undecided: map[string]binlog.Coordinates{}}
	dec.Lookup.FindPrepared = func(id string, decided binlog.Coordinates) (*txn.PreparedXA, error) {
		return finder.find(ctx, id, decided)
	}
}

// extendHistory checks that a table's columns in the catalog also apply to an earlier row in the binlog.
//
// Without binlog_row_metadata=FULL the binlog has no column names, so they come from the catalog. But that shows the
// table as it is now, and the row may precede an ALTER TABLE. So extendHistory scans from history.At, up to which the
// table has been checked, to the end of the binlog, and fails at a statement that may have changed the columns.
//
// The caller reads the catalog first. The server logs DDL before other sessions see its effect, so the scan covers
// every statement that the catalog reflected.
func (r Reader) extendHistory(
	ctx context.Context,
	dec *txn.Decoder,
	history txn.TableHistory,
	onRead func(),
) (txn.TableHistory, error) {
	q, err := r.Client.Connect(ctx)
	if err != nil {
		return history, err
	}
	defer func() { _ = q.Close() }()
	end, err := q.BinlogEnd(ctx)
	if err != nil {
		return history, err
	}

	before := history // the scanner changes history
	scanner := dec.HistoryScanner(&history, end)
	scanner.OnRead = onRead
	scanner.OnSlow = func(at binlog.Coordinates) {
		r.Log.Info("the binlog has no column names; scanning it to the end for changes to the table",
			zap.Stringer("table", before.Name),
			zap.Stringer("from", before.At),
			zap.Stringer("at", at),
			zap.Stringer("end", scanner.End),
			zap.String("fix", "Set binlog_row_metadata=FULL."))
	}
	if err := q.Scan(ctx, scanner); err != nil {
		return history, err
	}
	history.At = scanner.At
	return history, nil
}

// UnloggedTables queues reports that rows of a table may have bypassed the binlog. A write in statement format, a table
// swap, or an imported partition or tablespace can cause that.
//
// It does not share the snapshotter's queue, where such a report would replace a waiting report of the table's start.
type UnloggedTables struct{ starts follow.Starts }

// Take returns the queued reports, and empties the queue.
func (u *UnloggedTables) Take() []database.TableStart { return u.starts.Take() }

// Add queues a report for t.
func (u *UnloggedTables) Add(t sqltext.TableName) {
	// Unknown and Supplement together mean "rows may have bypassed the log".
	u.starts.Add(database.TableStart{Table: session.PublicName(t), Unknown: true, Supplement: true})
}
