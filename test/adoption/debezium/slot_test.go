package debezium

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
)

// commit commits n events.
func (a *application) commit(t *testing.T, n int) {
	t.Helper()
	cfg := a.load
	cfg.Events, cfg.PerSecond = n, 0
	if _, err := load.Run(t.Context(), a.db.SQL(), cfg); err != nil {
		t.Fatal(err)
	}
}

// requireFailure runs a command and checks its exit code and that its log contains each fragment.
func (a *application) requireFailure(t *testing.T, code int, fragments []string, args ...string) {
	t.Helper()
	log := a.run(t, code, args...).Log()
	for _, s := range fragments {
		if !strings.Contains(log, s) {
			t.Errorf("the log of %s lacks %q:\n%s", strings.Join(args, " "), s, log)
		}
	}
}

// The import rejects a slot that was recreated without the connector's knowledge, and a slot with
// another output plugin than the configuration names.
func TestImportRejectsUnusableSlots(t *testing.T) {
	t.Parallel()
	a := newApplication(t, "postgres")
	c := newConnector(t, a.db, checkerOptions)
	c.start(t)
	a.commit(t, 100)
	a.tail.WaitEvents(t, 100)
	c.stop(t)

	postgres := a.db.(*harness.Postgres)
	slot := c.config["slot.name"]
	apply := []string{"import-debezium", c.writeConfig(t), "--apply", "--yes"}
	postgres.Exec(t, `SELECT pg_drop_replication_slot($1)`, slot)
	postgres.Exec(t, `SELECT pg_logical_emit_message(true, '', 'written while there was no slot')`)
	postgres.Exec(t, `SELECT pg_create_logical_replication_slot($1, 'pgoutput')`, slot)
	a.requireFailure(t, 3, []string{"position_lost", slot, "may never have been published", "outboxd verify", "checkpoint set --to slot"}, apply...)

	postgres.Exec(t, `SELECT pg_drop_replication_slot($1)`, slot)
	postgres.Exec(t, `SELECT pg_create_logical_replication_slot($1, 'test_decoding')`, slot)
	a.requireFailure(t, 2, []string{"test_decoding", "outboxd setup --start now"}, apply...)
}
