package mysql

import (
	"context"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
)

// validator tests whether a stream can continue from a position without missing a row.
type validator struct {
	Client *client.Client
	Tables *outboxTables
	Reader binlogReader
	Log    *zap.Logger
	// CheckLease is called whenever Client.Server has been refreshed. It gives up this instance's lease, and fails, if
	// that server is no longer fit for it.
	CheckLease func() error
}

// ValidateCheckpoint returns an error if a stream could not resume at a position.
//
// A checkpoint that was saved while tables were being added has a pair of positions, one for the earlier tables and one
// for the new ones. Both must be valid.
func (v *validator) ValidateCheckpoint(ctx context.Context, from source.Position) error {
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
	// OUTBOXD_TABLES may list a table under a new name. Check that following the rename would skip no events.
	_, err = v.FollowRenames(ctx, start)
	return err
}

// ValidateAndProbe is Validate followed by the checks that a stream makes on its first events.
func (v *validator) ValidateAndProbe(ctx context.Context, from source.Position) (position.Start, error) {
	start, err := v.Validate(ctx, from)
	if err != nil {
		return start, err
	}
	return start, v.probe(ctx, start)
}

// Validate parses a stored position and checks it against the server.
func (v *validator) Validate(ctx context.Context, from source.Position) (position.Start, error) {
	at, err := parseStored(from)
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
	return start, v.requireLoggedSince(ctx, q, at)
}

// parseStored parses a checkpoint's position. Its error is a fault.
func parseStored(from source.Position) (position.Position, error) {
	if err := from.Unfinished(); err != nil {
		return position.Position{}, err
	}
	at, err := position.Parse(from)
	if err == nil {
		return at, nil
	}

	kind := from.Kind()
	ownKind := kind == "my" || kind == "maria" // the prefixes of MySQL's and MariaDB's positions
	if kind != "" && !ownKind {
		const fix = "use another OUTBOXD_NAME and a separate OUTBOXD_CHECKPOINT for the new connector, or switch back to the old source; if the outbox was moved to this database, " + position.FixNewServer
		return at, fault.Position(fault.CodeForeign, fix, err,
			"the checkpoint belongs to another kind of database (%s), but the source is MySQL or MariaDB", kind)
	}
	const fix = "use the source and the outboxd version that wrote this checkpoint, or inspect it with `outboxd checkpoint show`; if it is damaged, " + position.FixRecover
	return at, fault.Position(fault.CodeCheckpointUnreadable, fix, err, "the stored position cannot be parsed")
}
