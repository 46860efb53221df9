package postgres

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/outboxd/outboxd/preflight"
)

// patroniFix keeps Patroni from dropping the slot. It avoids a `slots` entry, with which Patroni would create
// a missing slot itself, possibly before the publication.
func (s *Source) patroniFix() string {
	return fmt.Sprintf("unless the slot is listed under slots, add this with patronictl edit-config: ignore_slots: [{name: %q, type: logical}]", s.cfg.Slot)
}

// checkPatroni warns if Patroni has a session on the server. SQL can't see its configuration.
func (s *Source) checkPatroni(ctx context.Context, conn *pgx.Conn) []preflight.Result {
	const id = "pg.patroni"
	var managed bool
	if err := conn.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_stat_activity WHERE application_name LIKE 'Patroni%')`).Scan(&managed); err != nil {
		return []preflight.Result{preflight.Failed(id, err)}
	}
	if !managed {
		return nil
	}
	return []preflight.Result{{Status: preflight.Warn, ID: id, Fix: []string{s.patroniFix()},
		Found: fmt.Sprintf("Patroni manages this server and drops inactive slots that its configuration does not list; unread events in slot %q would be lost", s.cfg.Slot)}}
}
