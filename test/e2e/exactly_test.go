package e2e

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/checker"
	"github.com/outboxd/outboxd/test/harness"
)

// After repeated SIGKILLs, a read_committed consumer sees each event once.
func TestExactlyOnceKilled(t *testing.T) {
	eachParallel(t, allDatabases(0), func(t *testing.T, at variant) {
		s := newFixture(t, at).exactlyOnce().withTopics()
		p := s.startActive()
		l := s.startLoad(500)
		counts := []int{1, 250, 97, 400}
		for i := range harness.Repetitions(3, 20) {
			s.waitRecords(counts[i%len(counts)])
			p.Kill()
			p = s.startActive()
		}
		s.stopLoad(l)
		s.finish(p, "exactly once, killed", 0)
	})
}

func TestExactlyOnceDatabaseKilled(t *testing.T) {
	eachExclusive(t, allDatabases(0), func(t *testing.T, at variant) {
		harness.RestartOnCleanup(t, at.service)
		s := newFixture(t, at).exactlyOnce().withTopics()
		p := s.startActive()
		l := s.startLoad(1000)
		for range harness.Repetitions(1, 4) {
			s.waitRecords(200)
			harness.Ctl(t, "kill", at.service)
			harness.Ctl(t, "start", at.service)
		}
		s.waitRecords(200)
		s.stopLoad(l)
		s.finish(p, "exactly once, database killed", 0)
	})
}

// A Kafka transaction left open by a crash blocks read_committed consumers. The next instance aborts it long before the
// broker's timeout would.
func TestExactlyOnceStandbyEndsWhatACrashLeftOpen(t *testing.T) {
	eachParallel(t, bothSources(0), func(t *testing.T, at variant) {
		s := newFixture(t, at).exactlyOnce().withTopics()
		s.env["OUTBOXD_TRANSACTION_TIMEOUT"] = "10m"
		s.env["OUTBOXD_TRANSACTION_INTERVAL"] = "1m" // keeps the transaction open
		all := harness.NewTail(t, s.topics...)
		first := s.startActive()
		s.commit(1)
		s.tail.WaitRecords(t, 1) // the first transaction after a start commits immediately
		s.commit(200)
		all.WaitRecords(t, 201)
		if n, _ := s.tail.Counts(); n != 1 {
			t.Fatalf("%d records are visible before the commit", n-1)
		}
		second := s.start("OUTBOXD_TRANSACTION_INTERVAL=100ms")
		second.WaitReady(t)
		killed := time.Now()
		first.Kill()
		s.waitDelivered()
		t.Logf("consumers were blocked for %s", time.Since(killed).Round(10*time.Millisecond))
		s.finish(second, "exactly once, taken over", 0)
	})
}

// A suspended instance that wakes up after a takeover is fenced: none of its writes become visible.
func TestExactlyOnceFrozen(t *testing.T) {
	eachParallel(t, bothSources(1), func(t *testing.T, at variant) {
		s := newFixture(t, at).exactlyOnce().withTopics()
		frozen(s, "exactly once, suspended", 0)
	})
}

// With at-least-once delivery, a suspended instance causes a bounded number of duplicates, and each key still ends with
// its latest event.
func TestFrozen(t *testing.T) {
	eachParallel(t, bothSources(0), func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics().smallWindow()
		frozen(s, "suspended", 2*maxDuplicates)
	})
}

// suspendActiveInstance suspends the active instance under load until a standby has taken over, then lets it continue.
func frozen(s *fixture, what string, window int) {
	t := s.t
	first := s.startActive()
	second := s.start()
	second.WaitReady(t)
	l := s.startLoad(300)
	s.waitRecords(200)
	first.Signal(syscall.SIGSTOP)
	second.WaitActive(t)
	s.waitRecords(200)
	first.Signal(syscall.SIGCONT)
	first.WaitCode(t, "/readyz?role=active", 503)
	first.WaitReady(t)
	second.WaitCode(t, "/readyz?role=active", 200) // a save by the woken instance may have conflicted with one of its own
	s.waitRecords(200)
	s.stopLoad(l)
	s.waitDelivered()
	first.Stop(t)
	s.finish(second, what, window)
}

// Another connector's open Kafka transaction delays neither startup nor delivery.
func TestExactlyOnceBesideAnOpenTransaction(t *testing.T) {
	t.Parallel()
	neighbour := newFixture(t, on("postgres")).exactlyOnce().withTopics()
	neighbour.env["OUTBOXD_TRANSACTION_TIMEOUT"], neighbour.env["OUTBOXD_TRANSACTION_INTERVAL"] = "10m", "1m"
	all := harness.NewTail(t, neighbour.topics...)
	frozen := neighbour.startActive()
	neighbour.commit(1)
	neighbour.tail.WaitRecords(t, 1)
	neighbour.commit(50)
	all.WaitRecords(t, 51)
	frozen.Signal(syscall.SIGSTOP)
	defer frozen.Signal(syscall.SIGCONT)

	s := newFixture(t, on("postgres")).exactlyOnce().withTopics()
	p := s.startActive()
	s.commit(100)
	s.finish(p, "exactly once, next to an open transaction", 0)
}

// If connectors for two databases have the same name, the second is rejected before it can fence the first.
func TestExactlyOnceNameOfAnother(t *testing.T) {
	eachParallel(t, bothSources(0), func(t *testing.T, at variant) {
		s := newFixture(t, at).exactlyOnce().withTopics()
		p := s.startActive()
		s.commit(50)
		s.waitDelivered()
		other := newFixture(t, at)
		if at.isPostgres() { // the lease is per database, but slot names are per server
			other.env["OUTBOXD_POSTGRES_SLOT"] = harness.Unique("slot_")
			other.env["OUTBOXD_POSTGRES_PUBLICATION"] = harness.Unique("publication_")
		}
		for _, name := range []string{"OUTBOXD_DELIVERY", "OUTBOXD_NAME", "OUTBOXD_CHECKPOINT"} {
			other.env[name] = s.env[name]
		}
		if at.isPostgres() {
			requireExit(t, other.start(), 3, "foreign")
		} else { // a second MySQL database shares the binlog, so use another server
			other.env["OUTBOXD_SOURCE_URL"] = newFixture(t, on("postgres")).env["OUTBOXD_SOURCE_URL"]
			requireExit(t, other.start(), 3, "foreign")
		}
		s.commit(50)
		s.waitDelivered()
		if n, _ := p.Metric("outboxd_restarts_total", `reason="sink"`); n != 0 {
			t.Errorf("the first connector was fenced %v times", n)
		}
		s.finish(p, "exactly once, next to a connector with the same name", 0)
	})
}

// Without the checkpoint it is unknown which events after the slot's position were delivered, so exactly-once delivery
// does not resume from the slot unless the operator says so.
func TestExactlyOnceNeedsItsCheckpoint(t *testing.T) {
	t.Parallel()
	s := newFixture(t, on("postgres")).exactlyOnce().withTopics()
	p := s.startActive()
	s.commit(50)
	s.waitDelivered()
	p.Stop(t)
	harness.DeleteTopic(t, s.checkpointTopic())
	for _, start := range []string{"auto", "resume"} {
		requireExit(t, s.start("OUTBOXD_START="+start), 3, "position_lost", "exactly-once", "outboxd checkpoint set --to slot")
	}
	p = s.startActive("OUTBOXD_START=now")
	s.commit(50)
	s.waitDelivered()
	p.Stop(t)
	harness.DeleteTopic(t, s.checkpointTopic())
	s.run(0, "checkpoint", "set", "--to", "slot", "--yes")
	p = s.startActive("OUTBOXD_START=resume")
	s.commit(50)
	s.finish(p, "exactly once, from the slot's position", 0)
}

// Kafka rejects two events. Earlier events are visible once, however often the connector restarts. Delivery continues
// when the first is skipped and the topic's limit is raised for the second.
func TestExactlyOnceRefusedByKafka(t *testing.T) {
	t.Parallel()
	s := newFixture(t, on("postgres")).exactlyOnce().limited()
	p := s.startActive()
	s.commit(100)
	s.waitDelivered()
	first, second := s.large(), s.large()
	s.commit(100)
	requireExit(t, p, 4, "event_refused", "too_large", string(first.ID), "limit is 20000")
	requireExit(t, s.start(), 4, "event_refused", "too_large", string(first.ID))
	s.leftOut(s.ended(0, "skip", "--yes", "--id", string(first.ID), "--reason", "known"), first)
	requireExit(t, s.start(), 4, "event_refused", "too_large", string(second.ID))
	s.tail.WaitRecords(t, 100)
	if n, _ := s.tail.Counts(); n != 100 {
		t.Errorf("%d events are visible, want the 100 before the rejected ones", n)
	}
	s.raise("1000000")
	p = s.startActive()
	rest := without(s.committedEvents(), []checker.Event{first})
	s.tail.WaitEvents(t, len(rest))
	p.Stop(t)
	s.requireDelivered("exactly once, one rejected event skipped and one accepted later", rest, 0)
}

// A source transaction that outlasts the Kafka transaction timeout is split into several Kafka transactions. After a
// crash, delivery resumes after the last committed part.
func TestExactlyOnceLongTransaction(t *testing.T) {
	eachExclusive(t, bothSources(1), func(t *testing.T, at variant) {
		s := newFixture(t, at).exactlyOnce().withTopics()
		s.env["OUTBOXD_TRANSACTION_TIMEOUT"] = "3s" // a transaction is split after a third of the timeout
		s.env["OUTBOXD_BUFFER_EVENTS"] = "500"      // slows delivery down
		s.env["OUTBOXD_KAFKA_LINGER"] = "250ms"
		if harness.Long() {
			s.env["OUTBOXD_TRANSACTION_TIMEOUT"] = "60s"
		}
		p := s.startActive()
		s.commitInOneTx(harness.Repetitions(15_000, 1_000_000))
		cut := func() bool {
			for _, r := range harness.RecordsAt(t, checker.Committed, s.checkpointTopic()) {
				if strings.Contains(string(r.Value), `"done"`) {
					return true
				}
			}
			return false
		}
		harness.Eventually(t, "a partial transaction is checkpointed", cut)
		p.Kill()
		p = s.startActive()
		s.finish(p, "exactly once, a long transaction", 0)
	})
}
