package resume

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/replconn"
	"github.com/outboxd/outboxd/source/mysql/internal/session"
	"github.com/outboxd/outboxd/source/snapshot"
)

// Validator validates the positions of one connector.
type Validator struct {
	Client *client.Client
	Tables *session.Tables
	Reader replconn.Reader
	Log    *zap.Logger
	// CheckLease is called whenever Client.Server has been refreshed. It gives up this instance's lease, and fails, if
	// that server is no longer fit for it.
	CheckLease func() error
}

// ValidateCheckpoint returns an error if a stream could not resume at a position, or at either half of a pair.
func (v *Validator) ValidateCheckpoint(ctx context.Context, from source.Position) error {
	defer v.Client.ReuseSessions()()
	if pair, adding := snapshot.ParsePair(from); adding {
		if _, err := v.ValidateAndProbe(ctx, pair.Known); err != nil {
			return err
		}
		_, err := v.ValidateAndProbe(ctx, pair.New)
		return err
	}

	start, err := v.ValidateAndProbe(ctx, from)
	if err != nil {
		return err
	}
	_, err = v.FollowRenames(ctx, start)
	return err
}

// ValidateAndProbe is Validate followed by the checks that a stream makes on its first events.
func (v *Validator) ValidateAndProbe(ctx context.Context, from source.Position) (position.Start, error) {
	start, err := v.Validate(ctx, from)
	if err != nil {
		return start, err
	}
	return start, v.probe(ctx, start)
}

// Validate parses a stored position and checks it against the server.
func (v *Validator) Validate(ctx context.Context, from source.Position) (position.Start, error) {
	at, err := ParseStored(from)
	if err != nil {
		return position.Start{}, err
	}
	q, err := v.Client.Refresh(ctx)
	if err != nil {
		return position.Start{}, err
	}
	defer q.Disconnect()
	if err := v.CheckLease(); err != nil {
		return position.Start{}, err
	}
	start, err := position.Validator{Client: v.Client}.Validate(ctx, q, at)
	if err != nil {
		return start, err
	}
	if err := v.requireLoggedSince(ctx, q, at); err != nil {
		return start, err
	}
	return start, at.Snapshot.RequireNoLoss()
}

// ParseStored parses a checkpoint's position. Its error is a fault.
func ParseStored(from source.Position) (position.Position, error) {
	if err := from.Unfinished(); err != nil {
		return position.Position{}, err
	}
	at, err := position.Parse(from)
	if err == nil {
		return at, nil
	}

	kind := from.Kind()
	if kind != "" && kind != "my" && kind != "maria" { // the prefixes of MySQL's and MariaDB's positions
		return at, fault.New(fault.CodeForeign, fault.ExitPosition, err,
			fmt.Sprintf("the checkpoint belongs to another kind of database (%s), but the source is MySQL or MariaDB", kind),
			fault.Do("Use another OUTBOXD_NAME and a separate OUTBOXD_CHECKPOINT for the new connector, or switch back to the old source."),
			position.FixNewServer("If the outbox was moved to this database, run"))
	}
	return at, fault.New(fault.CodeCheckpointUnreadable, fault.ExitPosition, err, "the stored position cannot be parsed",
		fault.Do("Use the source and the outboxd version that wrote this checkpoint, or inspect it with `outboxd checkpoint show`."),
		position.FixRecover("If it is damaged, run"))
}

// probe runs the checks that a stream makes on its first events: that the position is a transaction
// boundary, and that the server was not reset since. It decodes no rows.
//
// A position remembers the last transaction before it. If from.VerifyLast is set, the dump reads that transaction again
// and compares its commit time, which reveals a reset.
func (v *Validator) probe(ctx context.Context, from position.Start) error {
	if from.ByGTID {
		if !from.VerifyLast { // a GTID set is always a boundary, and there is no transaction to compare
			return nil
		}
		if v.hasLastAtItsOffset(ctx, from.At) {
			return nil
		}
	}
	_, err := v.Reader.VerifyStart(ctx, from) // a position is accepted unless a check fails, even if none could be made
	return err
}

// hasLastAtItsOffset is a shortcut for verifying a position with MySQL's GTIDs. It looks for the position's last
// transaction at the file and offset where the stream read it. A false result proves nothing, and the caller then
// dumps by GTID. That makes the server read the file from its start, up to a gigabyte, which is too slow as a rule.
func (v *Validator) hasLastAtItsOffset(ctx context.Context, at position.Position) bool {
	uuid := v.Client.Server.UUID
	writtenHere := at.UsesMySQLGTIDs() && strings.HasPrefix(at.LastGTID, uuid+":")
	if !writtenHere { // the offset may refer to another server's files
		return false
	}

	// This is the same position without its GTIDs.
	from := position.StartAtOffset(position.Position{
		ServerUUID: uuid,
		File:       at.File,
		Offset:     at.Offset,
		LastOffset: at.LastOffset,
		LastCommit: at.LastCommit,
	})
	if !from.VerifyLast { // StartAtOffset sets it only if LastOffset and LastCommit are usable
		return false
	}
	verified, err := v.Reader.VerifyStart(ctx, from)
	return verified && err == nil
}

// requireLoggedSince returns a fault if the server's binlog filters exclude a table, or have done so since a position.
//
// The binlog of a server that was restarted with binlog_do_db or binlog_ignore_db looks complete. So the instance that
// finds such a filter marks the checkpoint's position, and the mark stops publishing after the filter is corrected.
func (v *Validator) requireLoggedSince(ctx context.Context, q *client.Session, at position.Position) error {
	listed := v.Tables.Listed(at)
	err := q.RequireLogged(ctx, slices.Concat(listed, v.Tables.Named)...)
	switch {
	case fault.Is(err, fault.CodeServerSetting):
		if q.RequireLogged(ctx, listed...) == nil { // only a table that is being added is excluded
			return err
		}
		return &database.LogGapError{Err: err, Mark: markFiltered}
	case err != nil && !fault.Is(err, fault.CodeGrantMissing): // a command that only reads may lack the privilege
		return err
	case at.Filtered:
		return fault.New(fault.CodePublicationLost, fault.ExitPosition, nil,
			"the binlog lacks the rows that were written while binlog_do_db or binlog_ignore_db excluded them",
			fault.Run("Run this command, which publishes those rows from the table:", "outboxd recover"))
	}
	return nil
}

// markFiltered sets Position.Filtered in a position that has been validated.
func markFiltered(pos source.Position) source.Position {
	if pair, adding := snapshot.ParsePair(pos); adding {
		pair.Known = markFiltered(pair.Known)
		return pair.Position()
	}
	at, err := position.Parse(pos)
	if err != nil {
		return pos
	}
	at.Filtered = true
	return at.Encode()
}
