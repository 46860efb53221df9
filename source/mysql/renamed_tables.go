package mysql

import (
	"context"
	"fmt"
	"slices"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
)

// renameResolver recognizes renamed tables that OUTBOXD_TABLES now lists under their new names. Treating those as one
// removed and one added table would skip their unread events.
type renameResolver struct {
	locator position.Locator
	reader  binlogReader
	log     *zap.Logger
}

func (s *shared) renames() renameResolver {
	return renameResolver{locator: s.locator, reader: s.reader, log: s.log}
}

// followRenames returns the position from which a stream continues with the renamed tables. It fails if continuing
// there would skip events.
func (r renameResolver) followRenames(ctx context.Context, start position.Start) (position.Position, error) {
	at, err := r.applyRenames(ctx, start)
	if err != nil {
		return at, err
	}
	if renamed := at.Tables != start.At.Tables; renamed {
		if at.Snapshot != nil {
			const fix = "Nothing is lost. Restore the table's old name, in the database and in OUTBOXD_TABLES, until the snapshot is complete"
			return at, fault.Config(fault.CodeStartChoice, fix, nil,
				"an outbox table was renamed during the initial snapshot of %s", start.At.Tables)
		}
		r.log.Info("OUTBOXD_TABLES lists a renamed table; continuing from its checkpoint",
			zap.String("before", start.At.Tables), zap.String("now", at.Tables))
	}
	return at, r.rejectMissingRename(ctx, at)
}

// applyRenames returns the start position with the new names of its tables. It first applies the renames that a stream
// has read. If the configuration then still has both added and removed tables, a rename may follow the position, so it
// searches the rest of the binlog.
func (r renameResolver) applyRenames(ctx context.Context, start position.Start) (position.Position, error) {
	tables := r.locator.Tables
	at := r.applyReadRenames(start.At)
	added, removed := tables.Diff(at)
	if len(added) == 0 || len(removed) == 0 {
		return at, nil
	}
	end, err := currentPosition(ctx, r.reader.client, r.locator)
	if err != nil {
		return at, err
	}
	renames, err := r.reader.forTables(removed).findRenames(ctx, start, end.Coordinates())
	if err != nil {
		return at, err
	}
	for _, t := range added {
		if old, ok := renames[t]; ok {
			at = tables.Adopt(at, old, t)
		}
	}
	return at, nil
}

// applyReadRenames applies the renames that precede the position. The position records each as an alias: a new Name of
// the table that was Configured at the time.
func (r renameResolver) applyReadRenames(at position.Position) position.Position {
	added, _ := r.locator.Tables.Diff(at)
	for _, a := range at.Aliases() {
		if slices.Contains(added, a.Name) {
			at = r.locator.Tables.Adopt(at, a.Configured, a.Name)
		}
	}
	return at
}

// rejectMissingRename fails if OUTBOXD_TABLES has gained a table and lost one that no longer exists, although no rename
// was found. The new table may be the old one's successor, and starting it as a new table would skip events.
func (r renameResolver) rejectMissingRename(ctx context.Context, at position.Position) error {
	tables := r.locator.Tables
	added, removed := tables.Diff(at)
	if len(added) == 0 || at.Snapshot != nil {
		return nil
	}
	for _, old := range removed {
		exists, err := r.reader.client.Catalog().TableExists(ctx, old)
		if err != nil && fault.As(err) == nil { // a fault means that the table is hidden, which counts as gone
			return err
		}
		if !exists {
			fix := fmt.Sprintf("Nothing is lost yet. "+
				"To publish the events of both tables from the checkpoint on, run %s. "+
				"To leave them out and start %s as a new table, run %s",
				tables.Adopt(at, old, added[0]).SetCommand(), added[0], tables.Without(at, old).SetCommand())
			return fault.Config(fault.CodeStartChoice, fix, nil,
				"OUTBOXD_TABLES lists %s instead of %s, which is gone, and the binlog shows no rename: events written to either since %s would be skipped", added[0], old, at.Coordinates())
		}
	}
	return nil
}
