package debezium

import (
	"encoding/json"
	"maps"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
)

// slotCutover is a running connector with Debezium's default plugin, and the commands that import-debezium printed for it.
type slotCutover struct {
	*application
	connector             *connector
	file, envFile         string
	prepare, apply, start []string
}

func newSlotCutover(t *testing.T) *slotCutover {
	t.Helper()
	s := &slotCutover{application: newApplication(t, "postgres-decoderbufs"), envFile: filepath.Join(t.TempDir(), "outboxd.env")}
	s.connector = newConnector(t, s.db, checkerOptions)
	for _, option := range []string{"plugin.name", "publication.name", "publication.autocreate.mode"} {
		delete(s.connector.config, option)
	}
	s.connector.start(t)
	s.requireSlots(t, "decoderbufs")
	s.file = s.connector.writeConfig(t)
	log := s.run(t, 0, "import-debezium", s.file, "--out", s.envFile).Log()
	var steps [][]string
	for line := range strings.Lines(log) {
		if command, ok := strings.CutPrefix(strings.TrimSpace(line), "outboxd "); ok {
			steps = append(steps, strings.Fields(strings.ReplaceAll(command, "'", ""))) // no argument has a space
		}
	}
	if len(steps) != 3 {
		t.Fatalf("want three commands in:\n%s", log)
	}
	s.prepare, s.apply, s.start = steps[0], slices.Concat(steps[1], []string{"--yes"}), steps[2]
	return s
}

func (s *slotCutover) newSlot() string {
	return strings.ReplaceAll(s.connector.name, "-", "_") + "_pgoutput"
}

// requireSlots checks the plugins of the database's slots.
func (s *slotCutover) requireSlots(t *testing.T, want string) {
	t.Helper()
	var got string
	err := s.db.SQL().QueryRowContext(t.Context(),
		"SELECT coalesce(string_agg(plugin, ',' ORDER BY plugin), '') FROM pg_replication_slots WHERE database = current_database() AND NOT temporary").Scan(&got)
	if err != nil || got != want {
		t.Fatalf("the slots use %q, want %q: %v", got, want, err)
	}
}

func (s *slotCutover) startOutboxd(t *testing.T) *harness.Process {
	t.Helper()
	p := harness.Start(t, harness.Command{Args: s.start, Env: s.env})
	p.WaitActive(t)
	return p
}

// The printed steps replace a decoderbufs connector under load, and each step fails if it comes too early.
// The connector then takes over again, on outboxd's slot.
func TestDecoderbufsCutoverUnderLoad(t *testing.T) {
	t.Parallel()
	s := newSlotCutover(t)
	c, writers := s.connector, s.startLoad(t)
	s.waitRecords(t, 300)
	s.requireFailure(t, 3, []string{"OUTBOXD_START is resume"}, s.start...)
	s.requireFailure(t, 2, []string{"does not exist", "--prepare"}, s.apply...)
	s.run(t, 0, s.prepare...)
	s.run(t, 0, s.prepare...)
	s.requireFailure(t, 3, []string{"operation_unfinished", "--apply"}, s.start...)
	s.requireFailure(t, 2, []string{"still running"}, s.apply...)
	s.requireSlots(t, "decoderbufs,pgoutput")

	s.tail.WaitEvents(t, len(s.db.CommittedEvents(t, checker.Debezium))+100) // Debezium has caught up
	c.stop(t)
	if output := s.run(t, 0, s.apply...).Stdout(); !strings.Contains(output, "expected duplicates: the last transaction that Debezium saved") {
		t.Errorf("the output does not announce the duplicates: %s", output)
	}
	s.requireSlots(t, "pgoutput")
	s.requireFailure(t, 2, []string{"the cutover is complete"}, s.apply...)
	p := s.startOutboxd(t)
	s.waitRecords(t, 600)
	p.Stop(t)

	slot := s.newSlot()
	s.requireFailure(t, 2, []string{"would skip events", "slot.name=" + slot}, "import-debezium", s.file, "--back", "--env-file", s.envFile)
	maps.Copy(c.config, map[string]string{"plugin.name": "pgoutput", "slot.name": slot, "publication.name": slot, "publication.autocreate.mode": "disabled"})
	c.request(t, http.MethodPut, "/config", c.config)
	var offsets any
	if err := json.Unmarshal([]byte(s.run(t, 0, "import-debezium", c.writeConfig(t), "--back", "--env-file", s.envFile).Stdout()), &offsets); err != nil {
		t.Fatal(err)
	}
	c.request(t, http.MethodPatch, "/offsets", offsets)
	c.resume(t)
	s.waitRecords(t, 300)
	if _, err := writers.Stop(); err != nil {
		t.Fatal(err)
	}
	s.requireDelivered(t, "cutover from decoderbufs and rollback", load.MaxTransaction)
}

// The connector stops before the new slot is created. That is safe only if it has published every event up to there.
func TestDecoderbufsCutoverAfterEarlyStop(t *testing.T) {
	t.Parallel()
	s := newSlotCutover(t)
	c, postgres := s.connector, s.db.(*harness.Postgres)
	s.commit(t, 100)
	s.tail.WaitEvents(t, 100)
	c.stop(t)
	s.commit(t, 7)
	s.run(t, 0, s.prepare...)
	s.requireFailure(t, 2, []string{"may not have published the events in between (7)", "Resume the connector"}, s.apply...)
	s.requireFailure(t, 2, []string{"may not have published", "--offsets-topic"}, slices.Concat(s.apply, []string{"--offsets-topic", "no-such-topic"})...)
	s.requireSlots(t, "decoderbufs,pgoutput")
	s.run(t, 0, "teardown", "--abandon", "--yes", "--env-file", s.envFile)
	s.requireSlots(t, "decoderbufs")
	var publications int
	if err := s.db.SQL().QueryRowContext(t.Context(), "SELECT count(*) FROM pg_publication").Scan(&publications); err != nil || publications != 0 {
		t.Errorf("teardown left %d publications: %v", publications, err)
	}

	c.resume(t)
	s.tail.WaitEvents(t, 107)
	c.stop(t)
	resent, _ := s.tail.Counts()
	postgres.Exec(t, "UPDATE outbox SET type = type") // neither this nor the other table's row is an event
	postgres.Exec(t, "CREATE TABLE outbox_archive AS SELECT 'table public.outbox: INSERT:' AS note")
	s.run(t, 0, s.prepare...)
	s.commit(t, 50)
	c.config["table.include.list"] = "public.outbox,public.outbox_archive" // the slot also has changes that outboxd does not publish
	shared := slices.Clone(s.apply)
	shared[1] = c.writeConfig(t)
	s.requireFailure(t, 2, []string{"also captures public.outbox_archive", "table.include.list=public.outbox"}, shared...)
	s.requireSlots(t, "decoderbufs,pgoutput")
	applied := s.run(t, 0, append(shared, "--set", "table.include.list=public.outbox")...)
	if !strings.Contains(applied.Log(), "also captures public.outbox_archive") {
		t.Errorf("no warning about the other table: %s", applied.Log())
	}
	if output := applied.Stdout(); !strings.Contains(output, "expected duplicates: none") {
		t.Errorf("the output announces duplicates: %s", output)
	}
	s.run(t, 0, slices.Concat(s.apply, []string{"--set", "slot.name=" + s.newSlot(), "--offsets-topic", "no-such-topic"})...) // outboxd's own slot is never dropped
	s.requireSlots(t, "pgoutput")
	p := s.startOutboxd(t)
	s.commit(t, 50)
	s.requireDelivered(t, "cutover from an idle decoderbufs connector", resent-107)
	p.Stop(t)
}
