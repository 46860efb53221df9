package rejection

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// When Kafka rejects an event, the process is held. Retries and restarts add no further duplicates. It continues by
// itself once the topic accepts the event, or immediately when the event is skipped.
func TestHoldsAtRejectedEvent(t *testing.T) {
	variants := []e2e.Variant{{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}, e2e.On("mysql")}
	e2e.EachParallel(t, variants, func(t *testing.T, v e2e.Variant) {
		recovery := map[string]string{"postgres": "skip", "mysql": "raising the topic's limit"}[v.Service]
		f := e2e.NewFixture(t, v)
		f.EnableCommands()
		f.WithLimitedTopics()
		f.Env["OUTBOXD_ON_STOP"] = "hold"
		p := f.StartActive()
		f.Commit(100)
		f.WaitDelivered()
		large := f.CommitOversized()
		f.Commit(100)
		summary := f.WaitHeld(p, "event_refused")
		if !strings.Contains(summary, "outboxd skip --id '"+string(large.ID)+"'") {
			t.Errorf("the status does not print the skip command: %s", summary)
		}
		p.Signal(syscall.SIGTERM)
		e2e.RequireExit(t, p, 4, "event_refused", string(large.ID))
		p = f.Start()
		f.WaitHeld(p, "event_refused")
		f.Run(4, "resume", "--yes")    // retries now
		if n := f.MaxCopies(); n > 2 { // later events on other partitions are sent a second time
			t.Errorf("an event has %d copies, want at most 2", n)
		}
		expected := f.CommittedEvents()
		if recovery == "skip" {
			f.Run(1, "skip", "--yes", "--id", "another")
			if out := f.Run(0, "skip", "--yes", "--id", string(large.ID), "--reason", "known"); !strings.Contains(out, "is excluded (skipped); the running instance is") {
				t.Errorf("skip: %s", out)
			}
			f.RequireSkipAudit(p, large)
			expected = e2e.Without(expected, []checker.Event{large})
		} else {
			f.Paste(f.StatusCommands()[0])
		}
		f.Tail.WaitEvents(t, len(expected))
		p.WaitActive(t)
		f.WaitMetric(p, "outboxd_stopped", 0)
		p.WaitCaughtUp(t)
		p.Stop(t)
		checker.Require(t, f.Compare("held, fixed by "+recovery, expected), 100)
	})
}

// An instance that is held by its own size limit gives up the lease, so an instance with a larger limit can continue.
// The first instance becomes a standby and later takes over again.
func TestHeldInstanceYieldsLease(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.Variant{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}).WithTopics().WithShortTimers()
	f.EnableCommands()
	f.Env["OUTBOXD_ON_STOP"] = "hold"
	p := f.StartActive("OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=20KiB")
	f.Commit(50)
	large := f.CommitOversized()
	f.Commit(50)
	f.WaitHeld(p, "event_refused")
	f.Run(4, "resume", "--yes")
	if _, events := f.Tail.Counts(); events > 50 {
		t.Errorf("%d events were delivered while held, want at most 50", events)
	}
	other := f.StartActive("OUTBOXD_HTTP_ADDR=" + harness.FreeAddr(t))
	f.WaitState(p, "standby")
	f.WaitDelivered()
	other.Stop(t)
	p.WaitActive(t)
	f.Commit(50)
	f.Finish(p, "held, while another instance published event "+string(large.ID), 0)
}

// lossCase is a way to lose the position while the connector is stopped, and the matching recovery.
type lossCase struct {
	name    string
	variant e2e.Variant
	code    string
	lose    func(f *e2e.Fixture)
	recover func(f *e2e.Fixture, summary string)
}

// run requires that the printed recovery command works while the process is held, which means that it has released the
// lease, and that the process then continues by itself.
func (l lossCase) run(t *testing.T) {
	f := e2e.NewFixture(t, l.variant).WithTopics()
	f.EnableCommands()
	f.Env["OUTBOXD_ON_STOP"], f.Env["OUTBOXD_START"] = "hold", harness.DatedNow
	f.DeliverAndStop(50)
	f.Commit(20)
	l.lose(f)
	p := f.Start()
	l.recover(f, f.WaitHeld(p, l.code))
	p.WaitActive(t)
	f.Commit(50)
	expected := f.CommittedEvents()
	f.Tail.WaitEvents(t, len(expected))
	p.Stop(t)
	checker.Require(t, f.Compare("held: "+l.name, expected), 0)
}

func TestHoldsAtLostPosition(t *testing.T) {
	t.Parallel()
	for _, l := range []lossCase{
		{"slot dropped", e2e.Variant{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}, "position_lost", func(f *e2e.Fixture) {
			f.CallOnSlots("pg_drop_replication_slot(slot_name)")
		}, recoverByCommand},
		{"slot moved", e2e.On("postgres"), "position_lost", func(f *e2e.Fixture) {
			f.CallOnSlots("pg_replication_slot_advance(slot_name, pg_current_wal_lsn())")
		}, recoverByCommand},
		{"publication altered", e2e.On("postgres"), "publication_lost", func(f *e2e.Fixture) {
			name := f.DB.(*harness.Postgres).Name + "_outbox"
			f.Exec("ALTER PUBLICATION " + name + " DROP TABLE outbox")
			f.Exec("ALTER PUBLICATION " + name + " ADD TABLE outbox")
		}, recoverByCommand},
		{"checkpoint corrupt", e2e.On("postgres"), "checkpoint_unreadable", func(f *e2e.Fixture) {
			if err := os.WriteFile(filepath.Join(f.Dir, e2e.CheckpointFile), []byte("{"), 0o600); err != nil {
				f.T.Fatal(err)
			}
		}, recoverBySet},
	} {
		t.Run(l.name, func(t *testing.T) {
			t.Parallel()
			l.run(t)
		})
	}
}

func TestHoldsAtPurgedBinlog(t *testing.T) {
	t.Parallel()
	harness.Exclusive(t, "mysql")
	lossCase{"log purged", e2e.On("mysql"), "position_lost", func(f *e2e.Fixture) { f.DB.(*harness.MySQL).PurgeLogs(f.T) }, recoverByCommand}.run(t)
}

// recoverByCommand runs recover, and requires that the status recommends it.
func recoverByCommand(f *e2e.Fixture, summary string) {
	f.T.Helper()
	if !strings.Contains(summary, "`outboxd recover`") {
		f.T.Errorf("the status does not recommend recover: %s", summary)
	}
	f.Run(0, "recover", "--yes")
}

// recoverBySet runs the checkpoint set command that the status prints.
func recoverBySet(f *e2e.Fixture, summary string) {
	f.T.Helper()
	match := e2e.SetCommand.FindStringSubmatch(summary)
	if match == nil {
		f.T.Fatalf("no command in: %s", summary)
	}
	f.RunWhenLeaseFree("checkpoint", "set", "--yes", "--to", strings.Trim(match[1], "'"))
}
