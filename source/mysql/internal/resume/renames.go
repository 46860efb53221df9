package resume

import (
	"context"
	"fmt"
	"slices"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
)

// FollowRenames returns the position from which a stream continues with the renamed tables. It fails if continuing
// there would skip events.
func (v *Validator) FollowRenames(ctx context.Context, start position.Start) (position.Position, error) {
	at, err := v.ApplyRenames(ctx, start)
	if err != nil {
		return at, err
	}
	if at.Tables != start.At.Tables {
		if at.Snapshot != nil {
			return at, fault.New(fault.CodeStartChoice, fault.ExitConfig, nil,
				"an outbox table was renamed during the initial snapshot of "+start.At.Tables,
				fault.Risk("Nothing is lost."),
				fault.Do("Restore the table's old name, in the database and in OUTBOXD_TABLES, until the snapshot is complete."))
		}
		v.Log.Info("OUTBOXD_TABLES lists a renamed table; continuing from its checkpoint",
			zap.String("before", start.At.Tables), zap.String("now", at.Tables))
	}
	return at, v.rejectMissingRename(ctx, at)
}

// ApplyRenames returns the start position with the new names of its tables. It first applies the renames that a stream
// has read. If the configuration then still has both added and removed tables, a rename may follow the position, so it
// searches the rest of the binlog.
func (v *Validator) ApplyRenames(ctx context.Context, start position.Start) (position.Position, error) {
	at := v.ApplyReadRenames(start.At)
	added, removed := v.Tables.Diff(at)
	if len(added) == 0 || len(removed) == 0 {
		return at, nil
	}
	end, err := v.Tables.CurrentPosition(ctx)
	if err != nil {
		return at, err
	}
	renames, err := v.Reader.ForTables(removed).FindRenames(ctx, start, end.Coordinates())
	if err != nil {
		return at, err
	}
	for _, t := range added {
		if old, ok := renames[t]; ok {
			at = v.Tables.Adopt(at, old, t)
		}
	}
	return at, nil
}

// ApplyReadRenames applies the renames that precede the position. The position records each as an alias: a new Name of
// the table that was Configured at the time.
func (v *Validator) ApplyReadRenames(at position.Position) position.Position {
	added, _ := v.Tables.Diff(at)
	for _, a := range at.Aliases() {
		if slices.Contains(added, a.Name) {
			at = v.Tables.Adopt(at, a.Configured, a.Name)
		}
	}
	return at
}

// rejectMissingRename fails if OUTBOXD_TABLES has gained a table and lost one that no longer exists, although no rename
// was found. The new table may be the old one's successor, and starting it as a new table would skip events.
func (v *Validator) rejectMissingRename(ctx context.Context, at position.Position) error {
	added, removed := v.Tables.Diff(at)
	if len(added) == 0 || at.Snapshot != nil {
		return nil
	}
	for _, old := range removed {
		exists, err := v.Client.Catalog().TableExists(ctx, old)
		if err != nil && fault.As(err) == nil { // a fault means that the table is hidden, which counts as gone
			return err
		}
		if !exists {
			return fault.New(fault.CodeStartChoice, fault.ExitConfig, nil,
				fmt.Sprintf("OUTBOXD_TABLES lists %s instead of %s, which is gone, and the binlog shows no rename", added[0], old),
				fault.Detail("Events written to either since %s would be skipped.", at.Coordinates()),
				fault.Risk("Nothing is lost yet."),
				fault.Run("To publish the events of both tables from the checkpoint on, run:", v.Tables.Adopt(at, old, added[0]).SetCommand()),
				fault.Run(fmt.Sprintf("To leave them out and start %s as a new table, run:", added[0]), v.Tables.Without(at, old).SetCommand()))
		}
	}
	return nil
}
