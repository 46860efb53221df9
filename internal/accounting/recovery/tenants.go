package recovery

import (
	"context"
	"slices"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/contract/tenant"
	"github.com/outboxd/outboxd/internal/evidence"
)

// omitWaitingTenants leaves out of the recovery the new tenants that cannot be published yet. None of their rows has
// been read, so the lost log has taken nothing from them: the connector publishes them from the table once it can.
//
// It is called once for each attempt, so that a tenant which is repaired meanwhile is left out of every step alike.
func (r *recoverer) omitWaitingTenants(ctx context.Context) error {
	omitter, ok := r.Capabilities.Tenants.(tenant.Omitter)
	if !ok {
		return nil
	}
	waiting, err := omitter.FindWaiting(ctx, r.intent.Lost)
	if err != nil {
		return command.DatabaseError(err)
	}
	waiting = slices.DeleteFunc(waiting, r.addsToPublication)
	if len(waiting) == 0 {
		return nil
	}
	var names []string
	for _, w := range waiting {
		names = append(names, w.Table)
	}
	omitter.Omit(names)

	// If a tenant has vanished, a waiting one may be that tenant under another name, and must be compared with Kafka.
	current, err := r.Capabilities.Tenants.Tables(ctx, r.intent.Lost)
	if err != nil || len(r.vanishedTenants(current)) > 0 {
		omitter.Omit(nil)
		return command.DatabaseError(err)
	}

	for _, w := range waiting {
		r.log.Warn("a new tenant cannot be published yet, so the recovery leaves it waiting; keep its rows",
			zap.String("table", w.Table), zap.String("cause", w.Found), zap.Stringer("fix", w.Fix))
	}
	return nil
}

// addsToPublication reports whether the recovery ends a tenant's wait itself. Only `outboxd recover` repairs the
// publication.
func (r *recoverer) addsToPublication(w tenant.Waiting) bool {
	return w.Unpublished && !r.automatic && (w.Addable || r.cfg.Maintenance.Login.URL != "")
}

// surveyTenants compares the tenants in the database with those at the lost position, and sets r.vanished.
//
// All rows of a new tenant must be published, so it is recorded as having started with no rows left out. But if tenant
// a has vanished and b is new, b may be a under another name, with rows that were already published. No start is
// recorded then, and the rows of b stay in doubt.
func (r *recoverer) surveyTenants(ctx context.Context) error {
	if r.Capabilities.Tenants == nil {
		return nil
	}
	current, err := r.Capabilities.Tenants.Tables(ctx, r.intent.Lost)
	if err != nil {
		return err
	}
	r.vanished = r.vanishedTenants(current)
	isNew := r.Capabilities.Tenants.Unlisted(r.intent.Lost)
	for _, name := range current {
		if isNew(name) && len(r.vanished) == 0 {
			r.state.Apply(evidence.Started{Table: name})
		}
	}
	return nil
}

// vanishedTenants returns the tenants of the lost position that are not among the current tables.
func (r *recoverer) vanishedTenants(current []string) []string {
	isNew := r.Capabilities.Tenants.Unlisted(r.intent.Lost)
	return slices.DeleteFunc(r.state.Tables(), func(name string) bool {
		existedAtLoss := r.state.Recorded(name) && r.cfg.IsTenant(name) && !isNew(name)
		return !existedAtLoss || slices.Contains(current, name)
	})
}
