package admin

import (
	"context"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/resume"
	"github.com/outboxd/outboxd/source/mysql/internal/session"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/snapshot"
	"github.com/outboxd/outboxd/source/tenant"
)

// OwnerCheck implements database.Ownership, which keeps a connector from using the checkpoint of another one with the
// same name. All databases of a server share one binlog, so only the tables that a position lists show which connector
// it belongs to.
type OwnerCheck struct {
	Validator *resume.Validator
	Connector string // OUTBOXD_NAME
}

// VerifyOwner returns a fault if stored seems to be another connector's.
//
// Say that stored lists only shop.outbox, while this configuration lists only billing.outbox. shop.outbox is then
// called replaced. If it was renamed or dropped, the operator has merely updated the configuration. If it still exists,
// another connector may be reading it, and Verify fails.
//
// VerifyOwner accepts a position that is malformed or is another server's. The validation of the position rejects those.
func (o OwnerCheck) VerifyOwner(ctx context.Context, stored source.Position) error {
	v := o.Validator
	stored = snapshot.KnownPosition(stored)
	at, err := position.Parse(stored)
	if err != nil {
		return nil // validating the position reports it
	}
	q, err := v.Client.Refresh(ctx)
	if err != nil {
		return err
	}
	defer q.Disconnect()
	if err := v.Tables.Refresh(ctx); err != nil {
		return err
	}

	replacedPatterns := o.replacedPatterns(at)
	if len(v.Tables.Replaced(at)) == 0 && len(replacedPatterns) == 0 {
		return nil
	}

	// A table that was only renamed does not count as replaced.
	at, err = o.withRenames(ctx, stored, at)
	positionValid := err == nil
	if !positionValid {
		rejection := fault.As(err)
		if rejection == nil { // a transient error, which says nothing about the position
			return err
		}
		if isFromAnotherServer(rejection) {
			return nil // validating the position reports it
		}
		// The position is this server's, but unusable, as after a purge of the binlog. The check goes on, because a
		// recovery must not take over another connector's checkpoint either. The binlog cannot be searched for renames,
		// so only those that the position itself records are applied.
		at = v.ApplyReadRenames(at)
	}

	if len(replacedPatterns) > 0 {
		return database.Replaced(o.Connector, replacedPatterns)
	}
	return o.rejectReplaced(ctx, q, v.Tables.Replaced(at), positionValid)
}

// replacedPatterns covers a position without tables, which has only patterns that no table has matched yet. Those
// patterns then show whose position it is. They are returned if the configuration has none of them.
func (o OwnerCheck) replacedPatterns(at position.Position) []string {
	if at.Tables != position.NoTables {
		return nil
	}
	stillConfigured := o.Validator.Tables.Selector().Within(at.Patterns)
	if stillConfigured != nil {
		return nil
	}
	return tenant.FormatPatterns(at.Patterns)
}

// withRenames validates stored, whose parsed form is at, and returns it with the current names of its tables.
// With an error it still returns a position, in which some renames may be missing.
func (o OwnerCheck) withRenames(
	ctx context.Context,
	stored source.Position,
	at position.Position,
) (position.Position, error) {
	start, err := o.Validator.ValidateAndProbe(ctx, stored)
	if err != nil {
		return at, err
	}
	return o.Validator.ApplyRenames(ctx, start)
}

// isFromAnotherServer reports whether f rejects a position as another server's. With MySQL's GTIDs, f itself has
// CodeDiverged, and only the fault that it wraps has CodeForeign.
func isFromAnotherServer(f *fault.Error) bool {
	causedByForeign := f.Code == fault.CodeDiverged && fault.Is(f.Err, fault.CodeForeign)
	return f.Code == fault.CodeForeign || causedByForeign
}

// rejectReplaced returns a fault unless all the replaced tables are known to be gone.
func (o OwnerCheck) rejectReplaced(
	ctx context.Context,
	q *client.Session,
	replaced []sqltext.TableName,
	positionValid bool,
) error {
	var remaining []string
	anyHidden := false
	for _, t := range replaced {
		kind, err := q.TableProperty(ctx, t, "TABLE_TYPE")
		if err == nil && kind == "" { // the catalog omits it, so find out whether it is gone or only hidden
			err = q.TouchTable(ctx, t)
		}
		switch {
		case kind == "VIEW", client.IsMissingTable(err): // the table is gone, even if a view has taken its name
			continue
		case fault.Is(err, fault.CodeGrantMissing): // as when each connector has a user of its own
			anyHidden = true
		case err != nil:
			return err
		}
		remaining = append(remaining, session.PublicName(t))
	}
	if len(remaining) == 0 {
		return nil
	}

	f := database.Replaced(o.Connector, remaining)
	if anyHidden {
		f.Add(fault.Do("If the old tables were dropped, grant this user SELECT on their database, so that it can see that."))
	}
	if !positionValid {
		f.Add(position.FixNewServer("If the database was moved to this server, run"))
	}
	return f
}

// Activity reports whether an instance of this connector is reading the binlog.
func (o OwnerCheck) Activity(ctx context.Context) (database.Activity, error) {
	q, err := o.Validator.Client.Connect(ctx)
	if err != nil {
		return database.NoActivity, err
	}
	defer q.Disconnect()
	dumping, err := q.IsDumping(ctx)
	if err != nil {
		return database.NoActivity, err
	}
	if dumping {
		return database.Reading, nil
	}
	return database.NoActivity, nil
}
