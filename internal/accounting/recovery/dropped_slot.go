package recovery

import (
	"context"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// slotEvents are the unread events in a slot that no table has.
type slotEvents struct {
	count   int64
	table   string // of the first
	id      string // of the first
	keepFix fault.Advice
}

// findOnlyInSlot reads the slot that the recovery would drop, and returns the events that it would lose with that. The
// slot is read up to a log end from before the comparison, so a row that the plan does not know has been deleted.
func (r *review) findOnlyInSlot(ctx context.Context) (found slotEvents, err error) {
	g := r.gap
	pg, isPostgres := r.DB.(database.Postgres)
	if !isPostgres || g.restart.Discarded == nil || g.logReusesIDs() { // for the last, see lostWithLog
		return found, nil
	}
	router, err := routing.NewRouter(r.cfg)
	if err != nil {
		return found, err
	}
	ids := idReader{source: &Source{Columns: collect.Columns(r.cfg, func(*source.Table) {}), Route: router.Route}}
	found.keepFix = g.restart.Discarded.Keep
	err = pg.ScanUnread(ctx, *g.restart.Discarded, func(rows []source.Row) error {
		for i := range rows {
			if !router.Selects(&rows[i]) {
				continue
			}
			table, id, err := ids.read(&rows[i])
			if err != nil {
				return err
			}
			action, err := g.plan.Lookup(table, id)
			if err != nil {
				return err
			}
			if action == Unknown {
				found.add(table, id)
			}
		}
		return nil
	})
	return found, command.DatabaseError(err)
}

func (e *slotEvents) add(table string, id []byte) {
	if e.count == 0 {
		e.table, e.id = table, string(id)
	}
	e.count++
}

func (e *slotEvents) obstacles() (found obstacles) {
	if e.count > 0 {
		found.add(noFix, "the slot that this recovery drops has unread events whose rows are gone (%d), beginning with %.64q of %s", e.count, e.id, e.table)
	}
	return found
}

// fix returns the way that loses none of the events. recoverAgain is the operator's command.
func (e *slotEvents) fix(recoverAgain string) fault.Advice {
	switch {
	case e.count == 0:
		return noFix
	case len(e.keepFix.Commands()) > 0:
		return fault.Join(e.keepFix, fault.Run("Then run this command, which continues in the slot if that can be read to its end:", recoverAgain))
	}
	return fault.Join(
		fault.Do("To lose none of the slot's events, insert their rows again, with the same ids, from a backup or from the application's data."),
		fault.Run("Then run:", recoverAgain))
}
