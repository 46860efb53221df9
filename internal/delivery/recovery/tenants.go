package recovery

import (
	"context"
	"slices"

	"github.com/outboxd/outboxd/internal/contract/tenant"
	"github.com/outboxd/outboxd/internal/delivery/compare"
	"github.com/outboxd/outboxd/internal/delivery/tally"
	"github.com/outboxd/outboxd/source"
)

// surveyTenants sets r.vanished, and records in the ledger that nothing was left out of the tenants that have appeared
// since the lost position. If one has vanished, a new one may be the same table under another name, and stays in doubt.
func (r *recoverer) surveyTenants(ctx context.Context) error {
	tenants := tenant.Of(r.db)
	if tenants == nil {
		return nil
	}
	current, err := tenants.Tables(ctx, r.intent.Lost)
	if err != nil {
		return err
	}
	unlisted := tenants.Unlisted(r.intent.Lost)
	r.vanished = slices.DeleteFunc(r.ledger.RecordedTables(), func(name string) bool {
		return !r.cfg.IsTenant(name) || unlisted(name) || slices.Contains(current, name)
	})
	for _, name := range current {
		if unlisted(name) && len(r.vanished) == 0 {
			r.ledger.Start(source.TableStart{Table: name})
		}
	}
	return nil
}

// isUnread implements compare.GapOptions.Unread.
func (s *Selector) isUnread(row compare.Origin) bool {
	return s.Audit.Find(row.Table, row.ID, row.Mark) == tally.Unread
}
