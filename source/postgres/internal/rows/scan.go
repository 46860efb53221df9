package rows

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgoutput"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/replconn"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	"github.com/outboxd/outboxd/source/snapshot"
	"github.com/outboxd/outboxd/source/tenant"
)

// CoveredTables returns the tables that a position covers, except for those whose snapshot is unfinished.
func (r *Reader) CoveredTables(ctx context.Context, at source.Position) ([]string, error) {
	db, err := r.Dialer.Borrow(ctx)
	if err != nil {
		return nil, err
	}
	defer db.Close()
	pos, err := r.Positions.Load(ctx, db, at)
	if err != nil {
		return nil, err
	}
	var covered []string
	for _, t := range pos.Tables(r.Tables.All()) {
		isThisTable := func(remaining snapshot.Table) bool { return session.TableOf(remaining) == t }
		inSnapshot := pos.Snapshot != nil && slices.ContainsFunc(pos.Snapshot.Tables, isThisTable)
		if !inSnapshot {
			covered = append(covered, session.EventTableName(t))
		}
	}
	return covered, nil
}

// ScanLog passes the log's rows to take, starting at from and up to at least logEnd.
func (r *Reader) ScanLog(ctx context.Context, from source.Position, logEnd string, take func([]source.Row) error) error {
	if err := from.Unfinished(); err != nil {
		return err
	}
	end, err := parseLogEnd(logEnd)
	if err != nil {
		return err
	}
	return scanFrom(ctx, r.openScan, from, end, take)
}

// A scanOpener starts a stream that confirms nothing. It returns nil if from is at or after end.
type scanOpener func(ctx context.Context, from source.Position, end pglogrepl.LSN) (*replconn.Stream, error)

func scanFrom(ctx context.Context, open scanOpener, from source.Position, end pglogrepl.LSN, take func([]source.Row) error) error {
	for {
		stream, err := open(ctx, from, end)
		if err != nil {
			return err
		}
		if stream == nil { // nothing is left to read
			return nil
		}
		// ErrReopen is no failure. It asks for a new stream at the last position.
		from, err = readScan(ctx, stream, end, take)
		if !errors.Is(err, database.ErrReopen) {
			return err
		}
	}
}

// openScan is the scanOpener that validates from.
func (r *Reader) openScan(ctx context.Context, from source.Position, end pglogrepl.LSN) (*replconn.Stream, error) {
	c, err := r.Dialer.ForScan().ConnectBoth(ctx)
	if err != nil {
		return nil, err
	}
	defer c.Close()

	pos, err := r.Positions.ValidateOn(ctx, c, from)
	// pos is valid in spite of an interruption, so a stream would go on, and so does a scan. ValidatePosition reports the
	// interruption.
	if err := tenant.ExceptInterruption(err); err != nil {
		return nil, err
	}
	if err := r.Bypasses.QueueForScan(ctx, c.DB, pos, pos.Tables(r.Tables.All())); err != nil {
		return nil, err
	}
	if pos.LSN >= end {
		return nil, nil
	}

	stream, slot, err := r.startScan(ctx, c, pos, end)
	if err != nil {
		return nil, err
	}
	if err := requireScanStart(ctx, c.DB, stream, slot, pos.LSN); err != nil {
		closeScan(ctx, stream)
		return nil, err
	}
	return stream, nil
}

// ScanUnread implements database.Postgres.
func (r *Reader) ScanUnread(ctx context.Context, log database.UnreadLog, take func([]source.Row) error) error {
	end, err := parseLogEnd(log.End)
	if err != nil {
		return err
	}
	followsEnd := func(row source.Row) bool { // the last batch may have such rows
		commit, _ := pglogrepl.ParseLSN(row.Tx.ID)
		return commit >= end
	}
	var takeErr error
	err = scanFrom(ctx, r.openUnvalidatedScan, log.From, end, func(rows []source.Row) error {
		takeErr = take(slices.DeleteFunc(rows, followsEnd))
		return takeErr
	})
	if takeErr == nil && cannotDecode(err) {
		return nil
	}
	return err
}

// openUnvalidatedScan is the scanOpener for a position that may be unusable.
func (r *Reader) openUnvalidatedScan(ctx context.Context, from source.Position, end pglogrepl.LSN) (*replconn.Stream, error) {
	pos, err := position.Parse(from)
	if err != nil || pos.LSN >= end {
		return nil, err
	}
	c, err := r.Dialer.ForScan().ConnectBoth(ctx)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	stream, _, err := r.startScan(ctx, c, pos, end)
	return stream, err
}

// cannotDecode reports whether a stream has ended at something in the log, and not because its connection has failed.
func cannotDecode(err error) bool {
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok {
		return pgErr.SeverityUnlocalized != "FATAL"
	}
	return fault.As(err) != nil
}

// startScan starts a stream from pos that confirms nothing, and returns it with the name of the slot that it reads.
func (r *Reader) startScan(ctx context.Context, c session.Conns, pos position.Position, end pglogrepl.LSN) (*replconn.Stream, string, error) {
	d := r.Dialer.ForScan()
	if err := requestFlush(ctx, c.DB, end); err != nil {
		return nil, "", err
	}
	info, err := c.DB.DecodingInfo(ctx, r.Tables.All())
	if err != nil {
		return nil, "", err
	}
	admit, err := r.Admit(ctx, d, c.DB, pos)
	if err != nil {
		return nil, "", err
	}
	slot, err := chooseScanSlot(ctx, c)
	if err != nil {
		return nil, "", err
	}

	pos.Timeline = c.Repl.Identity.Timeline
	// StreamConfig.Confirmed is left 0, so the slot does not move. That also keeps the server from counting the session
	// as a synchronous standby.
	stream, err := c.Repl.Stream(ctx, replconn.StreamConfig{
		WALEnd: &replconn.WALEnd{},
		Until:  end,
		Decoder: pgoutput.Config{
			Start:          pos.WithSnapshot(nil),
			Tables:         pos.Tables(r.Tables.All()),
			MessagePrefix:  c.DB.MessagePrefix,
			OnUpdate:       source.UpdateIgnore,
			Amending:       d.Amending,
			HasUpdates:     info.HasUpdates,
			BaseTypes:      info.BaseTypes,
			LookupBaseType: d.BaseTypeLookup(r.Log),
			NotNull:        info.NotNull,
			Admit:          admit,
			Logger:         zap.NewNop(),
		},
	})
	return stream, slot, err
}

// requireScanStart fails unless stream begins at start. The server silently starts at the slot's position if that is
// later. The slot cannot move now that the stream has it.
func requireScanStart(ctx context.Context, db *catalog.Conn, stream *replconn.Stream, slot string, start pglogrepl.LSN) error {
	state, err := db.ReadNamedSlot(ctx, slot)
	switch {
	case err != nil:
		return err
	case state == nil:
		return droppedSlotError(ctx, stream, slot)
	case state.Confirmed > start:
		return database.ErrAdvanced
	}
	return nil
}

// droppedSlotError finds out why the slot has disappeared. The server drops a temporary slot as soon as decoding fails,
// so it reads the stream until that returns the error.
func droppedSlotError(ctx context.Context, stream *replconn.Stream, slot string) error {
	ctx, cancel := context.WithTimeout(ctx, replconn.StatusInterval)
	defer cancel()
	for {
		_, err := stream.Next(ctx)
		switch {
		case fault.As(err) != nil:
			return err
		case err != nil:
			//nolint:errorlint // the caller must not reopen it
			return fmt.Errorf("slot %q was dropped while it was being read: %v", slot, err)
		}
	}
}

// chooseScanSlot prepares c.repl for a scan and returns the name of the slot that it will read. That is normally a
// temporary copy of the connector's slot, which a running instance may be using.
func chooseScanSlot(ctx context.Context, c session.Conns) (string, error) {
	name, copyErr := c.Repl.UseSlotCopy(ctx)
	cannotCopy := client.NoFreeSlot(copyErr) || client.PermissionDenied(copyErr)
	if !cannotCopy { // copyErr is usually nil
		return name, client.Wrap(copyErr, "copy slot %q", c.DB.Slot)
	}

	// Without a copy, the scan reads the connector's own slot, provided that nobody else does.
	slot, err := c.DB.ReadSlot(ctx)
	if err != nil {
		return "", err
	}
	if slot != nil && slot.ActivePID == 0 {
		return c.DB.Slot, nil
	}
	// The scan is impossible. If that is for lack of a free slot, this error has the better advice.
	if err := c.DB.RequireFreeSlot(ctx); err != nil {
		return "", err
	}
	return "", client.Wrap(copyErr, "copy slot %q, which is in use", c.DB.Slot)
}

// flushPatience is how long requestFlush lets the server's own activity flush the WAL.
const flushPatience = 50 * time.Millisecond

// requestFlush makes sure that the WAL up to end is flushed soon, because only flushed WAL is decoded. An idle server
// takes up to 15 seconds to flush records that no commit follows. An empty transaction with an ID supplies that commit.
func requestFlush(ctx context.Context, db *catalog.Conn, end pglogrepl.LSN) error {
	for _, wait := range []time.Duration{0, flushPatience} {
		if err := retry.Sleep(ctx, wait); err != nil {
			return context.Cause(ctx)
		}
		flushed, err := db.FlushLSN(ctx)
		if err != nil {
			return err
		}
		if flushed >= end {
			return nil
		}
	}

	inserted, err := db.InsertLSN(ctx)
	if err != nil {
		return err
	}
	if inserted < end {
		return fmt.Errorf("the server's WAL ends at %s, before the mark %s: the server has changed", inserted, end)
	}
	_, err = db.Exec(ctx, "SELECT pg_current_xact_id()")
	return client.Wrap(err, "make the server flush the WAL")
}

// readScan passes the rows up to end to take, closes the stream, and returns the last position.
func readScan(ctx context.Context, stream *replconn.Stream, end pglogrepl.LSN, take func([]source.Row) error) (last source.Position, err error) {
	defer closeScan(ctx, stream)
	for {
		b, err := stream.Next(ctx)
		if err != nil {
			return last, err
		}
		if len(b.Rows) > 0 {
			if err := take(b.Rows); err != nil {
				return last, err
			}
		}
		if b.Position == "" {
			continue
		}
		last = b.Position
		lsn, err := position.LSNOf(last)
		if err != nil {
			return last, err
		}
		if lsn >= end {
			return last, nil
		}
	}
}

// closeScan waits for the walsender to exit, so that its slot is free afterwards.
func closeScan(ctx context.Context, stream *replconn.Stream) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), client.WalsenderExitTime)
	defer cancel()
	_ = stream.Close(ctx)
}
