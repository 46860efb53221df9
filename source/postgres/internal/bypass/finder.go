package bypass

import (
	"context"
	"fmt"
	"time"

	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
)

// bypass is one occasion on which rows may have reached a table without entering the log.
type bypass struct {
	id     string // identifies the evidence, so that a later search can recognize the same bypass
	report database.TableStart
}

func newBypass(id string, t pgsql.Table) bypass {
	// Unknown together with Supplement is how a database.TableStart reports a bypass.
	return bypass{id: id, report: database.TableStart{Table: session.EventTableName(t), Unknown: true, Supplement: true}}
}

// finder looks for bypasses on one session.
type finder struct {
	db         *catalog.Conn
	tables     []pgsql.Table // those that the position covers
	configured []pgsql.Table
	reported   map[string]bool // ids of the bypasses to omit; may be nil

	// These let Watch.Poll spread many attached partitions over several rounds.
	// Other callers leave them zero.
	emptyAttachments map[string]bool // ids of the attachments that brought no rows
	deadline         time.Time       // no further attachment is examined after this
}

// inChildren finds the child tables and foreign partitions that have rows. It also returns the children without any.
func (f finder) inChildren(ctx context.Context) (found []bypass, empty []catalog.ChildTable, _ error) {
	children, err := f.db.UnpublishedChildren(ctx, f.tables, f.configured)
	if err != nil {
		return nil, nil, err
	}
	for _, child := range children {
		b := newBypass(fmt.Sprint("child ", child.OID), child.Table())
		b.report.LeftOut = follow.UnboundedRows() // any of the child's rows
		// A local partition is unpublished only if it is unlogged, which invalidates the position instead.
		unlogged := child.Partition && !child.Foreign
		if unlogged || f.reported[b.id] {
			continue
		}
		hasRows, err := f.db.MayHaveRows(ctx, child)
		if err != nil {
			return nil, nil, err
		}
		if hasRows {
			found = append(found, b)
		} else {
			empty = append(empty, child)
		}
	}
	return found, empty, nil
}

// bySwap finds the tables that were replaced after the validation of pos.
func (f finder) bySwap(ctx context.Context, pos position.Position) (found []bypass, _ error) {
	validatedOIDs := pos.FollowedOIDs()
	current, err := f.db.FindTables(ctx, f.tables, validatedOIDs) // err is returned below, with whatever was found
	for _, t := range current {
		_, sameTable := validatedOIDs[t.OID]
		replaced := len(validatedOIDs) > 0 && !sameTable // a position without OIDs cannot show a replacement
		id := fmt.Sprint("table ", t.OID)
		if replaced && !f.reported[id] {
			found = append(found, newBypass(id, t.Configured))
		}
	}
	return found, err
}

// byRewrite finds the tables that were rewritten after the validation of pos.
//
// SET UNLOGGED and SET LOGGED rewrite a table, and the rows inserted in between never reach the WAL. But a harmless
// change of the columns can rewrite it too. byRewrite reports only the ambiguous rewrites, which may be of either kind.
func (f finder) byRewrite(ctx context.Context, pos position.Position) (found []bypass, _ error) {
	if !pos.WasValidated() {
		return nil, nil
	}
	current, err := f.db.FindTables(ctx, f.tables, pos.FollowedOIDs())
	if err != nil {
		return nil, err
	}
	// A trace is a sign in the catalog of earlier DDL. pos lists the traces that its validation has already seen.
	newValidation, traces, err := f.db.InspectDDL(ctx, pos.Publication, current)
	if err != nil {
		return nil, err
	}
	accounted := pos.AccountedTraces()
	tablesByOID := position.Position{Validation: newValidation}.FollowedOIDs()
	for _, trace := range traces {
		id := "rewrite " + trace.ID
		if accounted[trace.ID] || f.reported[id] || !trace.IsAmbiguous(accounted) {
			continue
		}
		if name, ok := tablesByOID[trace.Table]; ok {
			found = append(found, newBypass(id, name))
		}
	}
	return found, nil
}

// byAttach finds the partitions that were attached with rows after the validation of pos.
//
// It also returns the next value for pos.Attached, the list of the partitions that need no further examination. If it
// has examined them all, that lists every attached partition. If the deadline or an error stops it early, it returns
// pos.Attached unchanged, with the bypasses found so far.
func (f finder) byAttach(ctx context.Context, pos position.Position) (found []bypass, attached string, _ error) {
	attachments, err := f.db.Attachments(ctx, f.tables)
	if err != nil {
		return nil, pos.Attached, err
	}
	for _, a := range attachments {
		id := fmt.Sprintf("attachment %d/%d", a.OID, a.Xid)
		if a.AccountedFor(pos.Attached) || f.reported[id] || f.emptyAttachments[id] {
			continue
		}
		if !f.deadline.IsZero() && time.Now().After(f.deadline) {
			return found, pos.Attached, nil
		}
		hasRows, err := f.db.MayHaveEarlierRows(ctx, a)
		switch {
		case err != nil:
			return found, pos.Attached, err
		case hasRows:
			found = append(found, newBypass(id, a.Root()))
		case f.emptyAttachments != nil:
			f.emptyAttachments[id] = true
		}
	}
	return found, catalog.EncodeAttachments(attachments), nil
}

// FindAttached reports whether a partition with rows was attached to one of tables after the validation of pos.
// attached is the next value for pos.Attached.
func FindAttached(ctx context.Context, db *catalog.Conn, pos position.Position, tables []pgsql.Table) (withRows bool, attached string, _ error) {
	found, attached, err := finder{db: db, tables: tables}.byAttach(ctx, pos)
	return len(found) > 0, attached, err
}
