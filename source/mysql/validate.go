package mysql

import (
	"context"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
)

// validateCheckpoint implements Source.Judge: it returns an error if a stream could not resume at a position.
//
// A checkpoint that was saved while tables were being added has a pair of positions, one for the earlier tables and one
// for the new ones. Both must be valid.
func (s *streamer) validateCheckpoint(ctx context.Context, from source.Position) error {
	if pair, adding := snapshot.ParsePair(from); adding {
		if _, err := s.validateAndProbe(ctx, pair.Known); err != nil {
			return err
		}
		_, err := s.validateAndProbe(ctx, pair.New)
		return err
	}

	start, err := s.validateAndProbe(ctx, from)
	if err != nil {
		return err
	}
	// OUTBOXD_TABLES may list a table under a new name. Check that following the rename would skip no events.
	_, err = s.renames().followRenames(ctx, start)
	return err
}

// validateAndProbe is validate followed by the checks that a stream makes on its first events.
func (s *streamer) validateAndProbe(ctx context.Context, from source.Position) (position.Start, error) {
	start, err := s.validate(ctx, from)
	if err != nil {
		return start, err
	}
	return start, s.reader.probe(ctx, start)
}

// validate parses a stored position and checks it against the server.
func (s *streamer) validate(ctx context.Context, from source.Position) (position.Start, error) {
	at, err := parseStored(from)
	if err != nil {
		return position.Start{}, err
	}
	q, err := s.client.Refresh(ctx)
	if err != nil {
		return position.Start{}, err
	}
	defer q.Disconnect()
	if err := s.lease.cancelIfUnfit(s.client); err != nil {
		return position.Start{}, err
	}
	start, err := position.Validator{Client: s.client}.Validate(ctx, q, at)
	if err != nil {
		return start, err
	}
	return start, s.requireLoggedSince(ctx, q, at)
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
