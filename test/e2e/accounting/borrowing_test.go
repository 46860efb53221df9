package accounting

import (
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// These tests are about `outboxd recover` beside running instances.

const lentHeadline = "Standing by while `outboxd recover` publishes missing events."

// runningPair is two instances, each with an HTTP address of its own.
type runningPair struct {
	purging
	instances [2]*harness.Process
}

// startPair starts the active instance, and then a standby.
func (f purging) startPair() runningPair {
	f.T.Helper()
	f.EnableCommands()
	active, standby := f.StartActive(), f.Start("OUTBOXD_HTTP_ADDR="+harness.FreeAddr(f.T))
	standby.WaitCode(f.T, "/readyz", http.StatusOK)
	return runningPair{f, [2]*harness.Process{active, standby}}
}

// await waits until one instance is in the state and the other is a ready standby. Commands then go to the former.
func (r runningPair) await(state string) (holder *harness.Process) {
	r.T.Helper()
	harness.Eventually(r.T, "an instance is "+state+" beside a ready standby", func() bool {
		for i, p := range r.instances {
			if other := r.instances[1-i]; p.Status()["state"] == state && other.Status()["state"] == "standby" && e2e.IsReady(other, "/readyz") {
				holder = p
			}
		}
		return holder != nil
	})
	r.Set("OUTBOXD_HTTP_ADDR=" + strings.TrimPrefix(holder.HTTP, "http://"))
	return holder
}

// finish requires that the pair publishes, and that the topic has every event once and in order.
func (r runningPair) finish() {
	r.T.Helper()
	r.requireQuiet(r.await("active"))
	events := r.CommittedEvents()
	harness.Eventually(r.T, "the topic has every event", func() bool { return len(harness.RecordsAt(r.T, r.Level, r.Topics...)) >= len(events) })
	r.RequireDelivered("in the end", events, 0)
}

// The operator previews the plan and confirms it, while the application keeps writing and the instance parks its events.
//
//test:tier nightly=mariadb
func TestRecoverRestoresADeletedTopicBesideAPair(t *testing.T) {
	variants := e2e.WithSharedCheckpoint("postgres", "mysql", "mariadb")
	e2e.EachAlternatingMode(t, 0, variants, func(t *testing.T, fixture *e2e.Fixture) {
		f := withOneTopic(fixture)
		f.WithDeadLetter()
		f.Set("OUTBOXD_REJECT_AFTER=1s")
		f.deliver("a", 20)
		harness.DeleteTopic(t, f.Topics[0])
		pair := f.startPair()
		f.CommitOld("a", 2)
		f.WaitMetric(pair.instances[0], "outboxd_parked_events", 2)

		writing, written := make(chan struct{}), make(chan struct{})
		go func() {
			defer close(written)
			for {
				if _, err := f.DB.SQL().ExecContext(t.Context(), f.PurgeInsert("outbox", "b", 1, e2e.PurgeOld, 0)); err != nil {
					return
				}
				select {
				case <-writing:
					return
				case <-time.After(50 * time.Millisecond):
				}
			}
		}()
		expect.Contains(t, "a dry run", f.Run(0, "recover", "--dry-run"), "create the deleted topic", "publishing pauses")
		declined, _ := f.TryInTerminal("no", "recover")
		expect.Contains(t, "the question", declined, "publishing pauses", "[yes/no]")
		expect.Lacks(t, "the holder's log before the consent", pair.instances[0].Log(), "lending the lease")

		output := f.AnswerInTerminal("yes", "recover")
		close(writing)
		<-written
		expect.Contains(t, "recover", output, "Recovered: published", "It created the deleted topic", "They may have seen 20 of them", "The instances continue", "outboxd parked release --all")
		expect.Equal(t, "questions", strings.Count(output, "[yes/no]"), 1)
		active := pair.await("active")
		if f.Env["OUTBOXD_DELIVERY"] != "exactly-once" { // which releases them by itself
			f.Paste(f.StatusCommands()...)
		}
		f.WaitMetric(active, "outboxd_parked_events", 0)
		printed := e2e.PastedLines(output)
		f.Paste(printed[len(printed)-1]) // the comparison
		pair.finish()
	})
}

// The command is frozen while it waits, so that the pair is seen with the lease lent.
func TestPairContinuesAfterTheBorrowerHasFrozenOrDied(t *testing.T) {
	e2e.EachParallel(t, e2e.WithSharedCheckpoint("postgres", "mysql"), func(t *testing.T, v e2e.Variant) {
		f := withOneTopic(e2e.NewFixture(t, v))
		f.deliver("a", 5)
		pair := f.startPair()
		for _, end := range []syscall.Signal{syscall.SIGKILL, syscall.SIGSTOP} {
			pair.await("active")
			command := harness.Start(t, f.CommandWithArgs("recover", "--all-missing", "--yes"))
			command.MayFail()
			command.WaitLog(t, "asking the active instance to wait", 0)
			command.Signal(syscall.SIGSTOP)
			for _, p := range pair.instances {
				harness.Eventually(t, "the status says who has the lease", func() bool { return p.Status()["headline"] == lentHeadline })
			}
			expect.Contains(t, "status", f.StatusOnOneLine(), "This instance waits for `outboxd recover`", "database session")
			f.CommitOld("a", 2)
			command.Signal(end)
			pair.await("active")
			command.Kill()
		}
		pair.finish()
	})
}

// Pausing before the rollback keeps new events from overtaking those that went astray.
//
//test:tier nightly=mysql
func TestPausedPairLendsTheLeaseAndStaysPaused(t *testing.T) {
	e2e.EachAlternatingMode(t, 1, e2e.WithSharedCheckpoint("postgres", "mysql"), func(t *testing.T, fixture *e2e.Fixture) {
		f := withOneTopic(fixture)
		f.deliver("a", 5)
		f.EnableCommands()
		wrong := f.withOtherTopic()
		deployed := wrong.StartActive()
		f.CommitOld("a", 7)
		harness.Eventually(t, "the events have gone astray", func() bool { return harness.Retained(t, wrong.Topics[0]) >= 7 })
		f.Run(0, "pause", "--yes")
		deployed.Stop(t)
		pair := runningPair{f, [2]*harness.Process{f.Start(), f.Start("OUTBOXD_HTTP_ADDR=" + harness.FreeAddr(t))}}
		pair.await("paused")
		f.CommitOld("a", 2)

		f.Paste(f.CommandsOf(f.RunProcess(1, "verify"))[0])
		pair.await("paused")
		f.Run(0, "resume", "--yes")
		pair.finish()
	})
}

func TestCommandWithOtherSettingsDoesNotBorrowTheLease(t *testing.T) {
	t.Parallel()
	f := withOneTopic(e2e.NewFixture(t, e2e.On("postgres")))
	f.deliver("a", 5)
	p := f.StartActive()
	otherHost := f.CommandWithArgs("recover", "--accept-gap", "lost", "--yes")
	otherHost.Dir = t.TempDir() // which lacks the checkpoint's file
	recoverWith := func(setting string) *harness.Process {
		return harness.Start(t, f.CopyWith(setting).CommandWithArgs("recover", "--all-missing", "--yes"))
	}
	commands := map[string]*harness.Process{
		"OUTBOXD_KAFKA_PARTITIONER":           recoverWith("OUTBOXD_KAFKA_PARTITIONER=crc32"),
		"the records' columns":                recoverWith("OUTBOXD_COLUMN_PLACEMENT=team:header=shop"),
		"another cluster, topic or key":       harness.Start(t, f.withOtherTopic().CommandWithArgs("recover", "--all-missing", "--yes")),
		"could not start from the checkpoint": harness.Start(t, otherHost),
	}
	for sign, command := range commands {
		e2e.RequireExit(t, command, 2, "lease_held", sign)
	}
	expect.Lacks(t, "the instance's log", p.Log(), "lending the lease")
	f.requireQuiet(p)
}

// The topic rejects an event as too large, which interrupts the recovery after it has saved its intent.
func TestPairPrintsTheCommandThatFinishesAnInterruptedRecovery(t *testing.T) {
	t.Parallel()
	f := withOneTopic(e2e.NewFixture(t, e2e.WithSharedCheckpoint("mysql")[0]).ExactlyOnce().WithShortTimers())
	f.Set("OUTBOXD_ON_STOP=hold")
	p := f.StartActive()
	f.CommitOld("a", 3)
	f.Exec(f.PurgeInsert("outbox", "a", 1, e2e.PurgeOld, 30000))
	f.CommitOld("a", 2)
	f.WaitDelivered()
	p.Stop(t)
	harness.DeleteTopic(t, f.Topics[0])
	f.WithLimitedTopics()
	pair := f.startPair()

	f.Run(4, "recover", "--since", "2019-01-01", "--yes")
	f.WaitState(pair.instances[0], "held")
	var commands []string
	harness.Eventually(t, "the status has a command", func() bool { commands = f.StatusCommands(); return len(commands) > 0 })
	expect.Equal(t, "the first of them", commands[0], "outboxd recover --since 2019-01-01T00:00:00Z --yes")
	f.SetSizeLimit("100000")
	f.Paste(commands[0])
	pair.finish()
}
