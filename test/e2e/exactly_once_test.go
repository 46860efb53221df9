package e2e

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// After repeated SIGKILLs, a read_committed consumer sees each event once.
//
//test:tier core=postgres,mysql race databases brokers
func TestExactlyOnceWhenKilled(t *testing.T) {
	eachParallel(t, allDatabases(0), func(t *testing.T, v variant) {
		f := newFixture(t, v).exactlyOnce().withTopics()
		p := f.startActive()
		l := f.startLoad(500)
		counts := []int{1, 250, 97, 400}
		for i := range harness.Repetitions(3, 20) {
			f.waitRecords(counts[i%len(counts)])
			p.Kill()
			p = f.startActive()
		}
		f.stopLoad(l)
		f.finish(p, "exactly once, killed", 0)
	})
}

//test:tier race
func TestExactlyOnceWhenDatabaseIsKilled(t *testing.T) {
	eachExclusive(t, allDatabases(0), func(t *testing.T, v variant) {
		harness.RestartOnCleanup(t, v.service)
		f := newFixture(t, v).exactlyOnce().withTopics()
		p := f.startActive()
		l := f.startLoad(1000)
		for range harness.Repetitions(1, 4) {
			f.waitRecords(200)
			p = f.crashDatabase(p)
		}
		f.waitRecords(200)
		f.stopLoad(l)
		f.finish(p, "exactly once, database killed", 0)
	})
}

// A Kafka transaction left open by a crash blocks read_committed consumers. The next instance aborts it long before the
// broker's timeout would.
//
//test:tier race brokers
func TestExactlyOnceStandbyAbortsTransactionAfterCrash(t *testing.T) {
	eachParallel(t, bothSources(0), func(t *testing.T, v variant) {
		f := newFixture(t, v).exactlyOnce().withTopics()
		f.env["OUTBOXD_TRANSACTION_TIMEOUT"] = "10m"
		f.env["OUTBOXD_TRANSACTION_INTERVAL"] = "1m" // keeps the transaction open
		all := harness.NewTail(t, f.topics...)
		first := f.startActive()
		f.commit(1)
		f.tail.WaitRecords(t, 1) // the first transaction after a start commits immediately
		f.commit(200)
		all.WaitRecords(t, 201)
		if n, _ := f.tail.Counts(); n != 1 {
			t.Fatalf("%d records are visible before the commit", n-1)
		}
		second := f.start("OUTBOXD_TRANSACTION_INTERVAL=100ms")
		second.WaitReady(t)
		killed := time.Now()
		first.Kill()
		f.waitDelivered()
		t.Logf("consumers were blocked for %s", time.Since(killed).Round(10*time.Millisecond))
		f.finish(second, "exactly once, taken over", 0)
	})
}

// Another connector's open Kafka transaction delays neither startup nor delivery.
//
//test:tier brokers
func TestExactlyOnceIgnoresOtherOpenTransactions(t *testing.T) {
	t.Parallel()
	other := newFixture(t, on("postgres")).exactlyOnce().withTopics()
	other.env["OUTBOXD_TRANSACTION_TIMEOUT"], other.env["OUTBOXD_TRANSACTION_INTERVAL"] = "10m", "1m"
	all := harness.NewTail(t, other.topics...)
	frozen := other.startActive()
	other.commit(1)
	other.tail.WaitRecords(t, 1)
	other.commit(50)
	all.WaitRecords(t, 51)
	frozen.Signal(syscall.SIGSTOP)
	defer frozen.Signal(syscall.SIGCONT)

	f := newFixture(t, on("postgres")).exactlyOnce().withTopics()
	p := f.startActive()
	f.commit(100)
	f.finish(p, "exactly once, next to an open transaction", 0)
}

// If connectors for two databases have the same name, the second is rejected before it can fence the first.
func TestExactlyOnceRejectsDuplicateConnectorName(t *testing.T) {
	eachParallel(t, bothSources(0), func(t *testing.T, v variant) {
		f := newFixture(t, v).exactlyOnce().withTopics()
		p := f.startActive()
		f.commit(50)
		f.waitDelivered()
		other := newFixture(t, v)
		if v.isPostgres() { // the lease is per database, but slot names are per server
			other.env["OUTBOXD_POSTGRES_SLOT"] = harness.Unique("slot_")
			other.env["OUTBOXD_POSTGRES_PUBLICATION"] = harness.Unique("publication_")
		}
		for _, name := range []string{"OUTBOXD_DELIVERY", "OUTBOXD_NAME", "OUTBOXD_CHECKPOINT"} {
			other.env[name] = f.env[name]
		}
		if v.isPostgres() {
			requireExit(t, other.start(), 3, "foreign")
		} else { // a second MySQL database shares the binlog, so use another server
			other.env["OUTBOXD_SOURCE_URL"] = newFixture(t, on("postgres")).env["OUTBOXD_SOURCE_URL"]
			requireExit(t, other.start(), 3, "foreign")
		}
		f.commit(50)
		f.waitDelivered()
		if n, _ := p.Metric("outboxd_restarts_total", `reason="sink"`); n != 0 {
			t.Errorf("the first connector was fenced %v times", n)
		}
		f.finish(p, "exactly once, next to a connector with the same name", 0)
	})
}

// Without the checkpoint it is unknown which events after the slot's position were delivered, so exactly-once delivery
// does not resume from the slot unless the operator says so.
func TestExactlyOnceRequiresCheckpoint(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).exactlyOnce().withTopics()
	p := f.startActive()
	f.commit(50)
	f.waitDelivered()
	p.Stop(t)
	harness.DeleteTopic(t, f.checkpointTopic())
	for _, start := range []string{"auto", "resume"} {
		requireExit(t, f.start("OUTBOXD_START="+start), 3, "position_lost", "exactly-once", "outboxd checkpoint set --to slot")
	}
	p = f.startActive("OUTBOXD_START=now")
	f.commit(50)
	f.waitDelivered()
	p.Stop(t)
	harness.DeleteTopic(t, f.checkpointTopic())
	f.run(0, "checkpoint", "set", "--to", "slot", "--yes")
	p = f.startActive("OUTBOXD_START=resume")
	f.commit(50)
	f.finish(p, "exactly once, from the slot's position", 0)
}

// Kafka rejects two events. Earlier events are visible once, however often the connector restarts. Delivery continues
// when the first is skipped and the topic's limit is raised for the second.
//
//test:tier brokers
func TestExactlyOnceStopsAtRejectedEvent(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).exactlyOnce().withLimitedTopics()
	p := f.startActive()
	f.commit(100)
	f.waitDelivered()
	first, second := f.commitOversized(), f.commitOversized()
	f.commit(100)
	requireExit(t, p, 4, "event_refused", "too_large", string(first.ID), "in public.outbox was rejected: too_large", "limit is 19.5 KiB")
	requireExit(t, f.start(), 4, "event_refused", "too_large", string(first.ID))
	f.requireSkipAudit(f.runProcess(0, "skip", "--yes", "--id", string(first.ID), "--reason", "known"), first)
	requireExit(t, f.start(), 4, "event_refused", "too_large", string(second.ID))
	f.tail.WaitRecords(t, 100)
	if n, _ := f.tail.Counts(); n != 100 {
		t.Errorf("%d events are visible, want the 100 before the rejected ones", n)
	}
	f.setSizeLimit("1000000")
	p = f.startActive()
	rest := without(f.committedEvents(), []checker.Event{first})
	f.tail.WaitEvents(t, len(rest))
	p.Stop(t)
	f.requireDelivered("exactly once, one rejected event skipped and one accepted later", rest, 0)
}

// A source transaction that outlasts the Kafka transaction timeout is split into several Kafka transactions. After a
// crash, delivery resumes after the last committed part.
//
//test:tier race
func TestExactlyOnceSplitsLongTransaction(t *testing.T) {
	eachExclusive(t, bothSources(1), func(t *testing.T, v variant) {
		f := newFixture(t, v).exactlyOnce().withTopics()
		f.env["OUTBOXD_TRANSACTION_TIMEOUT"] = "3s" // a transaction is split after a third of the timeout
		f.env["OUTBOXD_BUFFER_EVENTS"] = "500"      // slows delivery down
		f.env["OUTBOXD_KAFKA_LINGER"] = "250ms"
		if harness.Long() {
			f.env["OUTBOXD_TRANSACTION_TIMEOUT"] = "60s"
		}
		p := f.startActive()
		f.commitInOneTx(harness.Repetitions(15_000, 1_000_000))
		cut := func() bool {
			for _, r := range harness.RecordsAt(t, checker.Committed, f.checkpointTopic()) {
				if strings.Contains(string(r.Value), `"done"`) {
					return true
				}
			}
			return false
		}
		harness.Eventually(t, "a partial transaction is checkpointed", cut)
		p.Kill()
		p = f.startActive()
		f.finish(p, "exactly once, a long transaction", 0)
	})
}
