package e2e

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/checker"
	"github.com/outboxd/outboxd/test/harness"
)

// SIGKILL after counted events, again and again: who reads what is committed sees each event once.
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

// A transaction that a crash left open hides what comes behind it from readers.
// The next instance ends it, long before the brokers would.
func TestExactlyOnceStandbyEndsWhatACrashLeftOpen(t *testing.T) {
	eachParallel(t, bothSources(0), func(t *testing.T, at variant) {
		s := newFixture(t, at).exactlyOnce().withTopics()
		s.env["OUTBOXD_TRANSACTION_TIMEOUT"] = "10m"
		s.env["OUTBOXD_TRANSACTION_INTERVAL"] = "1m" // nothing is committed by itself
		all := harness.NewTail(t, s.topics...)
		first := s.startActive()
		s.commit(1)
		s.tail.WaitRecords(t, 1) // the first after a start doesn't wait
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
		t.Logf("readers waited %s", time.Since(killed).Round(10*time.Millisecond))
		s.finish(second, "exactly once, taken over", 0)
	})
}

// A frozen instance wakes when another one has taken over: nothing of it is seen.
func TestExactlyOnceFrozen(t *testing.T) {
	eachParallel(t, bothSources(1), func(t *testing.T, at variant) {
		s := newFixture(t, at).exactlyOnce().withTopics()
		frozen(s, "exactly once, frozen", 0)
	})
}

// The same at least once: the documented window, and never an old event behind a newer one for good.
func TestFrozen(t *testing.T) {
	eachParallel(t, bothSources(0), func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics().smallWindow()
		frozen(s, "frozen", 2*maxDuplicates)
	})
}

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
	second.WaitCode(t, "/readyz?role=active", 200) // a save of the one that woke may have got in the way of its own
	s.waitRecords(200)
	s.stopLoad(l)
	s.waitDelivered()
	first.Stop(t)
	s.finish(second, what, window)
}

// A neighbour's transaction that stays open delays neither start nor delivery.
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
	s.finish(p, "exactly once, beside an open transaction", 0)
}

// Two databases whose connectors were given the same name: the second one is
// refused before it fences off the first, which notices nothing.
func TestExactlyOnceNameOfAnother(t *testing.T) {
	eachParallel(t, bothSources(0), func(t *testing.T, at variant) {
		s := newFixture(t, at).exactlyOnce().withTopics()
		p := s.startActive()
		s.commit(50)
		s.waitDelivered()
		other := newFixture(t, at)
		if at.isPostgres() { // lease and slot are of the database
			other.env["OUTBOXD_POSTGRES_SLOT"] = harness.Unique("slot_")
			other.env["OUTBOXD_POSTGRES_PUBLICATION"] = harness.Unique("publication_")
		}
		for _, name := range []string{"OUTBOXD_DELIVERY", "OUTBOXD_NAME", "OUTBOXD_CHECKPOINT"} {
			other.env[name] = s.env[name]
		}
		if at.isPostgres() {
			requireExit(t, other.start(), 3, "foreign")
		} else { // the same server's log: only the table is another
			other.env["OUTBOXD_SOURCE_URL"] = newFixture(t, on("postgres")).env["OUTBOXD_SOURCE_URL"]
			requireExit(t, other.start(), 3, "foreign")
		}
		s.commit(50)
		s.waitDelivered()
		if n, _ := p.Metric("outboxd_restarts_total", `reason="sink"`); n != 0 {
			t.Errorf("the one that was there first was fenced %v times", n)
		}
		s.finish(p, "exactly once, beside another of its name", 0)
	})
}

// Without its checkpoint nobody knows what was delivered behind the slot's place.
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
	s.finish(p, "exactly once, from the slot's place", 0)
}

// Kafka refuses two events: what stands before them is seen once, however often it is started
// again; when the first is left out, and the topic takes the other, all goes on.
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
		t.Errorf("%d events are visible, want the 100 before those that are refused", n)
	}
	s.raise("1000000")
	p = s.startActive()
	rest := without(s.committedEvents(), []checker.Event{first})
	s.tail.WaitEvents(t, len(rest))
	p.Stop(t)
	s.requireDelivered("exactly once, refused by Kafka, skipped and mended", rest, 0)
}

// A source transaction that takes longer than one of Kafka's may is cut, and a
// crash in the middle goes on behind what is committed.
func TestExactlyOnceLongTransaction(t *testing.T) {
	eachExclusive(t, bothSources(1), func(t *testing.T, at variant) {
		s := newFixture(t, at).exactlyOnce().withTopics()
		s.env["OUTBOXD_TRANSACTION_TIMEOUT"] = "3s" // it is cut after a third of that
		s.env["OUTBOXD_BUFFER_EVENTS"] = "500"      // slowly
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
		harness.Eventually(t, "a cut", cut)
		p.Kill()
		p = s.startActive()
		s.finish(p, "exactly once, a long transaction", 0)
	})
}
