package admin

import (
	"context"
	"slices"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/fixes"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/resume"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
)

// followUpgrade returns old as a position of this cluster, if pg_upgrade has made this cluster of the one that old
// belongs to. Otherwise it returns old as it is.
//
// pg_upgrade keeps a table's OID, continues the WAL after the old cluster's, and from PostgreSQL 17 on creates the slot
// again there. A slot of the same name on an unrelated server is not trusted: if it was created before a dump was
// restored, it has a copy of every old row, including those that were left out or whose records have expired.
func followUpgrade(ctx context.Context, c session.Conns, slot *catalog.Slot, old position.Position) (position.Position, error) {
	id := c.Repl.Identity
	if old.System == id.System || slot.Confirmed <= old.LSN {
		return old, nil
	}
	followed := old.FollowedOIDs()
	tables, err := c.DB.FindTables(ctx, session.ListedTables(old), nil) // by name only
	if err != nil {
		return old, err
	}
	if !slices.ContainsFunc(tables, func(t catalog.Table) bool { return followed[t.OID] == t.Configured }) {
		return old, nil
	}
	old.System, old.Timeline = id.System, id.Timeline
	old.Publication = 0 // pg_upgrade has recreated it
	return old, nil
}

// unreadLog describes what a readable slot, which cannot be kept, has after the position lost.
func (r *Restarter) unreadLog(ctx context.Context, state serverObjects, lost source.Position) (*database.UnreadLog, error) {
	end, err := r.Reader.LogEnd(ctx)
	if err != nil {
		return nil, err
	}
	c, err := r.Dialer.ForScan().ConnectBoth(ctx)
	if err != nil {
		return nil, err
	}
	defer c.Close()

	from := resume.NewPosition(c.Repl.Identity, r.Dialer.Objects, state.pub)
	old, err := r.Positions.Load(ctx, c.DB, lost)
	if err != nil && fault.As(err) == nil { // a fault means that lost is no position in this slot
		return nil, err
	}
	isOwn := err == nil && resume.InSameSlot(old, from)
	if isOwn {
		from = old.WithSnapshot(nil)
		if from.LSN, err = r.Positions.Validator(c).SharedHistory(ctx, old); err != nil {
			return nil, err
		}
	}
	from.LSN = max(from.LSN, state.slot.Confirmed)

	unread := &database.UnreadLog{From: from.Encode(), End: end}
	switch {
	case state.pub == nil: // the slot cannot decode past the first change since the publication was dropped
	case !state.canStream(r.Tables.All()):
		unread.Keep = fault.Join(fault.Do("To keep the slot, repair the publication."), fixes.AsOwner(state.pub.Repairs(r.Tables.All())...))
	case !isOwn && lost != "":
		unread.Keep = fault.Run("If the slot was created for this connector, and has no copies of published rows, continue from it:",
			"outboxd checkpoint set --to slot")
	}
	return unread, nil
}
