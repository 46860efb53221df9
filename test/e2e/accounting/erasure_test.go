package accounting

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// eraseKeys delivers some events, and overwrites the key of five, as an erasure request does.
func (f purging) eraseKeys() {
	f.T.Helper()
	f.Set("OUTBOXD_ON_UPDATE=ignore")
	f.deliver("customer", 5)
	f.deliver("other", 3)
	f.Exec("UPDATE outbox SET aggregate_id = 'erased' WHERE aggregate_id = 'customer'")
}

func TestErasedKeyIsNoLoss(t *testing.T) {
	eachPurging(t, "postgres mysql", "mysql", func(t *testing.T, f purging) {
		f.eraseKeys()
		output := f.purge(e2e.RowCounts{"erased": 5}, e2e.RowCounts{"altered": 5})
		for _, advice := range []string{"outboxd recover", "outboxd replay", "--give-up", "OUTBOXD_ON_UPDATE=ignore.", "are not purged"} {
			expect.Lacks(t, "the output of purging", output, advice)
		}
		expect.Equal(t, "the problem that check finds", f.Problem("table.purge").Found, "")
		f.Verify(1).RequireCounts(t, "once only those rows remain", map[string]int{"altered": 5, "extra": 3})

		f.retain()
		f.purge(e2e.RowCounts{}, e2e.RowCounts{})
	})
}

func TestErasedKeyExcusesNoLoss(t *testing.T) {
	eachPurging(t, "postgres", "mysql", func(t *testing.T, f purging) {
		f.eraseKeys()
		f.recreateTopic()
		lost := e2e.RowCounts{"erased": 5, "other": 3}
		giveUpIn(t, f.purge(lost, e2e.RowCounts{"missing": 8}), 1)
		f.retain()
		f.purge(lost, e2e.RowCounts{"missing": 8})
	})
}

func oneLine(text string) string { return strings.Join(strings.Fields(text), " ") }

//test:tier nightly=mysql,mariadb
func TestErasureBesideAPair(t *testing.T) {
	e2e.EachParallel(t, e2e.WithSharedCheckpoint("postgres", "mysql", "mariadb"), func(t *testing.T, v e2e.Variant) {
		const customer = "customer-4711"
		f := e2e.NewRecoveringFixture(t, v).WithWorkers()
		f.WithDeadLetter()
		f.WithLimitedTopics()
		pair := []*harness.Process{f.StartActive(), f.Start("OUTBOXD_HTTP_ADDR=" + harness.FreeAddr(t))}
		for range 44 {
			f.CommitEvent(customer, 0)
			f.CommitEvent("CUSTOMER-4711", 0)
		}
		f.CommitEvent(customer, 21000)
		harness.Eventually(t, "the event is parked", func() bool { return len(f.ParkedList()) == 1 })
		traffic := f.StartLoad(50)

		expect.Contains(t, "the question", f.AnswerInTerminal("no", "purge", "--aggregate", customer), `45 matching rows for topic "`+f.Topics[0])
		expect.Contains(t, "an erasure of old rows", f.Run(0, "purge", "--aggregate", customer, "--older-than", "1d", "--yes"), "no row is old enough")
		expect.Contains(t, "a dry run", f.Run(1, "purge", "--aggregate", customer, "--dry-run"), "would purge 44 of the 45")
		expect.Equal(t, "rows before the erasure", f.MarkingCount("lower(aggregate_id) = '"+customer+"'"), 89)

		p := f.RunProcess(1, "purge", "--aggregate", customer, "--yes")
		for _, text := range []string{"Purged 44 of the 45 matching rows.", "1 parked", "until about 20", "has a copy of 1 of the matching events", "outboxd parked list", "so drop the parked events"} {
			expect.Contains(t, "the result", oneLine(p.Stdout()), text)
		}
		expect.Lacks(t, "the log", p.Log(), customer)
		f.Run(0, "parked", "drop", f.Topics[0]+"/"+customer, "--yes", "--reason", "erasure")
		_, statement, _ := strings.Cut(f.Run(1, "purge", "--aggregate", customer, "--yes"), "\n  DELETE ")
		statement, _, _ = strings.Cut(statement, "\n")
		f.Exec("DELETE " + statement)
		expect.Contains(t, "a repeated erasure", f.Run(0, "purge", "--aggregate", customer, "--yes"), "no row matches")
		f.StopLoad(traffic)

		expect.Equal(t, "rows whose key differs only in case", f.MarkingCount("lower(aggregate_id) = '"+customer+"'"), 44)
		expect.Contains(t, "what check says about a recovery", f.Reported("table.recovery"), "nothing was found that would stop")
		f.Verify(0, "--wait=30s")
		for _, p := range pair {
			p.WaitReady(t)
			expect.Lacks(t, "an instance's log", p.Log(), "not purged")
		}
	})
}
