package rows

import (
	"context"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/replconn"
	mysnapshot "github.com/outboxd/outboxd/source/mysql/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/mysql/internal/txn"
	"github.com/outboxd/outboxd/source/snapshot"
)

// ScanLog calls take with the outbox rows between the checkpoint from and logEnd. It must get at least that
// far, or a pending row would pass for a delivered one.
func (r *Reader) ScanLog(ctx context.Context, from source.Position, logEnd string, take func([]source.Row) error) error {
	if pair, adding := snapshot.ParsePair(from); adding {
		if err := r.Validator.ValidateCheckpoint(ctx, from); err != nil {
			return err
		}
		from = pair.Known
	}
	if err := r.Tables.Refresh(ctx); err != nil {
		return err
	}
	err := r.readToLogEnd(ctx, from, logEnd, take)
	return mysnapshot.WithSnapshotFix(from, err) // corrects the error's advice if from has an unfinished snapshot
}

// readToLogEnd reads one dump after another until it is certain that the log end was reached.
//
// A dump that is killed, or whose server shuts down, ends just like one at the end of the binlog. Offsets cannot
// distinguish them, because the server omits known transactions and a file may end in other events. Say that the log
// end is at offset 900, and a dump ends after a transaction at 700. A second dump then starts from 700. If it finds no
// transaction, the first was complete. If it finds one, the same question arises for the second.
func (r *Reader) readToLogEnd(
	ctx context.Context,
	from source.Position,
	logEndText string,
	take func([]source.Row) error,
) error {
	visit := func(rows []source.Row, _ source.Position) error { return take(rows) }
	confirming := false // an earlier dump has ended short of the log end
	for {
		start, err := r.scanStart(ctx, from)
		if err != nil {
			return err
		}
		logEnd, endCoordinates, err := r.locateLogEnd(ctx, logEndText)
		if err != nil {
			return err
		}
		atEnd := replconn.Reaches(endCoordinates)
		// Some checks of the start position need the dump's first transaction, so do not stop before that.
		reached := func(p txn.Progress) bool { return p.StartVerified && atEnd(p) }
		dec, err := r.scanReader(start.At).ReadTransactions(ctx, start, reached, visit)
		if err != nil {
			return err
		}

		progress := dec.Progress()
		if progress.InTransaction || !dec.Idle() { // cut off: the decoder still holds or expects rows
			return replconn.ErrDumpEnded
		}
		previousWasComplete := confirming && !progress.HasTransaction
		if reached(progress) || previousWasComplete {
			return nil
		}

		// The dump has ended short of the log end. Another must follow, unless the position itself shows that no
		// transaction is left.
		if progress.HasTransaction {
			from = dec.Position()
		}
		at, err := position.Parse(from)
		if err != nil {
			return err
		}
		if at.Passed(logEnd) {
			return nil
		}
		confirming = true
	}
}

// scanStart validates from, and returns the start of a dump that has all transactions after it.
func (r *Reader) scanStart(ctx context.Context, from source.Position) (position.Start, error) {
	start, err := r.Validator.Validate(ctx, from)
	if err != nil {
		return start, err
	}
	start.At, err = r.Validator.FollowRenames(ctx, start)
	if err != nil {
		return start, err
	}
	start.At.Snapshot = nil // only the binlog is read, even if a snapshot is unfinished
	if start.ByGTID {
		// Rely on the GTIDs alone. The offset may be another server's, or follow transactions that were not read.
		start.At.File = ""
		start.At.Offset = 0
	}
	return start, nil
}

// scanReader returns a reader for the tables that at covers, including tenants. The reader also reports the tables that
// may have received rows without row events, as by a change in statement format.
func (r *Reader) scanReader(at position.Position) replconn.Reader {
	reader := r.Binlog.ForTables(r.Tables.Listed(at))
	reader.ReportsUnlogged = true
	reader.Decoding.Tenants = txn.TenantConfig{
		Selector: r.Tables.Selector(),
		Observer: scanObserver{Roster: r.Tables.Roster, unlogged: r.Binlog.Unlogged},
	}
	return reader
}

// locateLogEnd parses a log end and returns its coordinates on the current server.
func (r *Reader) locateLogEnd(ctx context.Context, text string) (position.LogEnd, binlog.Coordinates, error) {
	logEnd, err := position.ParseLogEnd(text)
	if err != nil {
		return logEnd, binlog.Coordinates{}, err
	}
	end, ok := logEnd.Coordinates(&r.Client.Server)
	if ok {
		return logEnd, end, nil
	}

	// Either the user lacks the privilege to read coordinates, or they are another server's. Checking the privileges,
	// which needs no tables, tells the two apart.
	if err := r.Client.CheckReplication(ctx, nil); err != nil {
		return logEnd, end, err
	}
	return logEnd, end, errServerChanged
}

// scanObserver is the txn.TenantObserver of a scan. Unlike that of a stream, it starts no tenants.
type scanObserver struct {
	*follow.Roster
	unlogged *replconn.UnloggedTables
}

func (scanObserver) Joined(sqltext.TableName, bool) {}

func (scanObserver) Left(sqltext.TableName) {}

func (scanObserver) Ignored(sqltext.TableName) {}

func (scanObserver) Removed(sqltext.TableName) {}

// Waiting warns the command that the scan is incomplete for these tenants. A command may take a row for delivered if
// the scan does not find it, but the decoder ignores the inserts of a waiting tenant. So such a tenant is reported like
// a table whose rows may have bypassed the binlog.
func (o scanObserver) Waiting(waiting []sqltext.TableName, _ int) {
	for _, t := range waiting {
		o.unlogged.Add(t)
	}
}
