package debezium

import (
	"maps"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/harness"
	"github.com/outboxd/outboxd/test/load"
)

// commit has the application commit n events.
func (a *application) commit(t *testing.T, n int) {
	t.Helper()
	cfg := a.load
	cfg.Events, cfg.PerSecond = n, 0
	if _, err := load.Run(t.Context(), a.db.SQL(), cfg); err != nil {
		t.Fatal(err)
	}
}

// refused runs a command that must end with that code and say all of that.
func (a *application) refused(t *testing.T, code int, says []string, args ...string) {
	t.Helper()
	log := a.run(t, code, args...).Log()
	for _, s := range says {
		if !strings.Contains(log, s) {
			t.Errorf("%s does not say %q:\n%s", strings.Join(args, " "), s, log)
		}
	}
}

// A slot whose place is worth nothing is not taken over: one with another plugin, which Debezium makes unless
// told otherwise, and one that was made anew behind the connector's back. What the refusal tells to do works.
func TestSlotsThatAreRefused(t *testing.T) {
	t.Parallel()
	a := newApplication(t, "postgres")
	c := newConnector(t, a.db, plain)
	c.start(t)
	a.commit(t, 100)
	a.tail.WaitEvents(t, 100)
	c.stop(t)

	postgres := a.db.(*harness.Postgres)
	slot := c.config["slot.name"]
	apply := []string{"import-debezium", c.file(t), "--apply", "--yes"}
	postgres.Exec(t, `SELECT pg_drop_replication_slot($1)`, slot)
	postgres.Exec(t, `SELECT pg_logical_emit_message(true, '', 'written while there was no slot')`)
	postgres.Exec(t, `SELECT pg_create_logical_replication_slot($1, 'pgoutput')`, slot)
	a.refused(t, 3, []string{"position_lost", slot, "may never have been published", "outboxd verify", "checkpoint set --to slot"}, apply...)

	// decoderbufs has to be installed on the server; what matters is that it is not pgoutput.
	postgres.Exec(t, `SELECT pg_drop_replication_slot($1)`, slot)
	postgres.Exec(t, `SELECT pg_create_logical_replication_slot($1, 'test_decoding')`, slot)
	a.refused(t, 2, []string{"test_decoding", "outboxd setup --start now"}, apply...)

	c.config = maps.Clone(c.config)
	for _, option := range []string{"plugin.name", "publication.name", "publication.autocreate.mode"} {
		delete(c.config, option)
	}
	env := filepath.Join(t.TempDir(), "outboxd.env")
	a.refused(t, 2, []string{"decoderbufs", "outboxd setup --start now"}, "import-debezium", c.file(t), "--out", env)

	// The writers stand still, and all is published.
	a.run(t, 0, "setup", "--env-file", env, "--start", "now", "--yes")
	a.commit(t, 100)
	p := harness.Start(t, harness.Command{Args: []string{"run", "--env-file", env}, Env: a.env})
	p.WaitActive(t)
	a.commit(t, 100)
	a.judge(t, "from another plugin", 0)
	p.Stop(t)
}
