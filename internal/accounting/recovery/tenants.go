package recovery

import (
	"context"
	"slices"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/source/tenant"
)

// tenantChanges says how the database's tenants differ from those of the lost position.
//
// Say that the position has the tenants a and b. If the database has a, b and c, then c is new, and all its rows must be
// published. If it has only a and c, then c may be b under another name, and some of its rows may be in Kafka already.
type tenantChanges struct {
	added    []string
	vanished []string
}

func (c tenantChanges) certainlyNew() []string {
	if len(c.vanished) > 0 {
		return nil
	}
	return c.added
}

// compareTenants returns the changes since the lost position. There are none if OUTBOXD_TABLES has no pattern.
func compareTenants(ctx context.Context, j *job, d *diagnosis) (changes tenantChanges, _ error) {
	tenants := j.DB.Tenants()
	if tenants == nil {
		return changes, nil
	}
	current, err := tenants.Tables(ctx, d.intent.Lost)
	if err != nil {
		return changes, err
	}
	positionLacks := tenants.Unlisted(d.intent.Lost)
	for _, name := range current {
		if positionLacks(name) {
			changes.added = append(changes.added, name)
		}
	}
	// The ledger also remembers tenants that were dropped long ago, but the position does not.
	for _, name := range d.state.Tables() {
		existedAtLoss := j.cfg.IsTenant(name) && d.state.Recorded(name) && !positionLacks(name)
		if existedAtLoss && !slices.Contains(current, name) {
			changes.vanished = append(changes.vanished, name)
		}
	}
	return changes, nil
}

// omitWaitingTenants keeps a new tenant that cannot be published yet, as for lack of a grant, from blocking the recovery
// of the others. It makes the source ignore that tenant in all later steps, even if it is repaired meanwhile.
//
// That loses nothing. None of the tenant's rows has been read, and the connector publishes them all from the table once
// it can. But that holds only if the tenant is certainly new; see tenantChanges.
func omitWaitingTenants(ctx context.Context, j *job, d *diagnosis) error {
	tenants := j.DB.Tenants()
	if tenants == nil {
		return nil
	}
	waiting, err := tenants.FindWaiting(ctx, d.intent.Lost)
	if err != nil {
		return command.DatabaseError(err)
	}
	// If an operator confirms the recovery, it can add a tenant to the publication, which is all that some of them wait for.
	if j.mode.confirmed {
		hasOwner := j.cfg.Maintenance.Login.URL != ""
		waiting = slices.DeleteFunc(waiting, func(w tenant.Waiting) bool { return w.Unpublished && (w.Addable || hasOwner) })
	}
	if len(waiting) == 0 {
		return nil
	}

	// A waiting tenant can make compareTenants fail, so they are omitted before it shows whether they are certainly new.
	var names []string
	for _, w := range waiting {
		names = append(names, w.Table)
	}
	tenants.Omit(names)
	if changes, err := compareTenants(ctx, j, d); err != nil || len(changes.vanished) > 0 {
		tenants.Omit(nil)
		return command.DatabaseError(err) // nil if a tenant has vanished: the recovery goes on, and omits none
	}

	for _, w := range waiting {
		j.log.Warn("a new tenant cannot be published yet, so the recovery leaves it waiting; keep its rows",
			zap.String("table", w.Table), zap.String("cause", w.Found), zap.Stringer("fix", w.Fix))
	}
	return nil
}
