package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// When Kafka rejects an event, the process is held. Retries and restarts add no further duplicates. It continues by
// itself once the topic accepts the event, or immediately when the event is skipped.
func TestHoldsAtRejectedEvent(t *testing.T) {
	variants := []variant{{"postgres", inTopic, harness.Plain}, on("mysql")}
	eachParallel(t, variants, func(t *testing.T, v variant) {
		for _, recovery := range []string{"raising the topic's limit", "skip"} {
			f := newFixture(t, v)
			f.enableCommands()
			f.withLimitedTopics()
			f.env["OUTBOXD_ON_STOP"] = "hold"
			p := f.startActive()
			f.commit(100)
			f.waitDelivered()
			large := f.commitOversized()
			f.commit(100)
			summary := f.waitHeld(p, "event_refused")
			if !strings.Contains(summary, "outboxd skip --id '"+string(large.ID)+"'") {
				t.Errorf("the status does not print the skip command: %s", summary)
			}
			p.Signal(syscall.SIGTERM)
			requireExit(t, p, 4, "event_refused", string(large.ID))
			p = f.start()
			f.waitHeld(p, "event_refused")
			f.run(4, "resume", "--yes")    // retries now
			if n := f.maxCopies(); n > 2 { // later events on other partitions are sent a second time
				t.Errorf("an event has %d copies, want at most 2", n)
			}
			expected := f.committedEvents()
			if recovery == "skip" {
				f.run(1, "skip", "--yes", "--id", "another")
				if out := f.run(0, "skip", "--yes", "--id", string(large.ID), "--reason", "known"); !strings.Contains(out, "was skipped; the running instance is") {
					t.Errorf("skip: %s", out)
				}
				f.requireSkipAudit(p, large)
				expected = without(expected, []checker.Event{large})
			} else {
				for _, topic := range f.topics {
					harness.SetTopicConfig(t, topic, "max.message.bytes", "1000000")
				}
			}
			f.tail.WaitEvents(t, len(expected))
			p.WaitActive(t)
			p.Stop(t)
			checker.Require(t, f.compare("held, fixed by "+recovery, expected), 100)
		}
	})
}

// An instance that is held by its own size limit gives up the lease, so an instance with a larger limit can continue.
// The first instance becomes a standby and later takes over again.
func TestHeldInstanceYieldsLease(t *testing.T) {
	t.Parallel()
	f := newFixture(t, variant{"postgres", inTopic, harness.Plain}).withTopics().withShortTimers()
	f.enableCommands()
	f.env["OUTBOXD_ON_STOP"] = "hold"
	p := f.startActive("OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=20KiB")
	f.commit(50)
	large := f.commitOversized()
	f.commit(50)
	f.waitHeld(p, "event_refused")
	f.run(4, "resume", "--yes")
	if _, events := f.tail.Counts(); events > 50 {
		t.Errorf("%d events were delivered while held, want at most 50", events)
	}
	other := f.startActive("OUTBOXD_HTTP_ADDR=" + harness.FreeAddr(t))
	f.waitState(p, "standby")
	f.waitDelivered()
	other.Stop(t)
	p.WaitActive(t)
	f.commit(50)
	f.finish(p, "held, while another instance published event "+string(large.ID), 0)
}

// lossCase is a way to lose the position while the connector is stopped, and the matching recovery.
type lossCase struct {
	name    string
	variant variant
	code    string
	lose    func(f *fixture)
	recover func(f *fixture, summary string)
}

// run requires that the printed recovery command works while the process is held, which means that it has released the
// lease, and that the process then continues by itself.
func (l lossCase) run(t *testing.T) {
	f := newFixture(t, l.variant).withTopics()
	f.enableCommands()
	f.env["OUTBOXD_ON_STOP"], f.env["OUTBOXD_START"] = "hold", "now"
	f.deliverAndStop(50)
	f.commit(20)
	l.lose(f)
	p := f.start()
	l.recover(f, f.waitHeld(p, l.code))
	p.WaitActive(t)
	f.commit(50)
	expected := f.committedEvents()
	f.tail.WaitEvents(t, len(expected))
	p.Stop(t)
	checker.Require(t, f.compare("held: "+l.name, expected), 0)
}

func TestHoldsAtLostPosition(t *testing.T) {
	t.Parallel()
	for _, l := range []lossCase{
		{"slot dropped", variant{"postgres", inTopic, harness.Plain}, "position_lost", func(f *fixture) {
			f.callOnSlots("pg_drop_replication_slot(slot_name)")
		}, recoverByCommand},
		{"slot moved", on("postgres"), "position_lost", func(f *fixture) {
			f.callOnSlots("pg_replication_slot_advance(slot_name, pg_current_wal_lsn())")
		}, recoverByCommand},
		{"publication altered", on("postgres"), "publication_lost", func(f *fixture) {
			name := f.db.(*harness.Postgres).Name + "_outbox"
			f.exec("ALTER PUBLICATION " + name + " DROP TABLE outbox")
			f.exec("ALTER PUBLICATION " + name + " ADD TABLE outbox")
		}, recoverByCommand},
		{"checkpoint corrupt", on("postgres"), "checkpoint_unreadable", func(f *fixture) {
			if err := os.WriteFile(filepath.Join(f.dir, checkpointFile), []byte("{"), 0o600); err != nil {
				f.t.Fatal(err)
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
	lossCase{"log purged", on("mysql"), "position_lost", func(f *fixture) { f.db.(*harness.MySQL).PurgeLogs(f.t) }, recoverByCommand}.run(t)
}

// recoverByCommand runs recover, and requires that the status recommends it.
func recoverByCommand(f *fixture, summary string) {
	f.t.Helper()
	if !strings.Contains(summary, "`outboxd recover`") {
		f.t.Errorf("the status does not recommend recover: %s", summary)
	}
	f.run(0, "recover", "--yes")
}

// recoverBySet runs the checkpoint set command that the status prints.
func recoverBySet(f *fixture, summary string) {
	f.t.Helper()
	match := setCommand.FindStringSubmatch(summary)
	if match == nil {
		f.t.Fatalf("no command in: %s", summary)
	}
	f.runWhenLeaseFree("checkpoint", "set", "--yes", "--to", strings.Trim(match[1], "'"))
}

// runWhenLeaseFree runs a command, retrying while the held instance briefly has the lease for a retry.
func (f *fixture) runWhenLeaseFree(args ...string) {
	f.t.Helper()
	harness.Eventually(f.t, strings.Join(args, " "), func() bool {
		c := f.command()
		c.Args = args
		p := harness.Start(f.t, c)
		code := p.Wait(f.t)
		if code != 0 && !strings.Contains(p.Log(), "lease_held") {
			f.t.Fatalf("exit code %d: %s", code, p.Log())
		}
		return code == 0
	})
}
