package accounting

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// rollBackAWrongTopic publishes two events to a wrong topic, and returns the printed command that gives them up.
func (f purging) rollBackAWrongTopic() string {
	f.T.Helper()
	f.deliver("before", 1)
	f.withOtherTopic().deliver("misplaced", 2)
	return giveUpIn(f.T, f.deliver("after", 1), 1)[0]
}

// requireGivesUp requires a command to take the only offer, and to delete nothing. A wrong name lists the offers.
func (f purging) requireGivesUp(command string) {
	f.T.Helper()
	offers := func() string { return f.RunProcess(2, "purge", "--give-up", "move-0", "--yes").Log() }
	rows := f.RowsByAggregate("outbox")
	expect.Contains(f.T, "the offers", offers(), command)
	f.Paste(command)
	expect.Contains(f.T, "the offers afterwards", offers(), "no rows are waiting for it")
	f.RequireRows("outbox", rows)
}

func TestGivingUpWorksWherePurgingDoesNot(t *testing.T) {
	for name, c := range map[string]struct {
		service string
		change  func(purging)
	}{
		"the rows are gone": {"mysql", func(f purging) { f.Exec("DELETE FROM outbox") }},
		"after a replay":    {"postgres", func(f purging) { f.Run(0, "replay", "--aggregate", "misplaced", "--yes") }},
		"no key and no creation time": {"mysql", func(f purging) {
			f.Exec("ALTER TABLE outbox MODIFY id BIGINT NOT NULL, DROP PRIMARY KEY, DROP created_at")
		}},
		"a row filter":    {"mysql", func(f purging) { f.Set("OUTBOXD_FILTER_BY=event_type", "OUTBOXD_FILTER_REGEX=made") }},
		"a lost position": {"postgres", func(f purging) { f.DB.LosePosition(f.T) }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := withOneTopic(e2e.NewFixture(t, e2e.On(c.service))) // on MySQL, the user may not delete
			command := f.rollBackAWrongTopic()
			c.change(f)
			f.requireGivesUp(command)
		})
	}
}

func TestGivingUpWorksOnAReadOnlyServer(t *testing.T) {
	e2e.EachExclusive(t, []e2e.Variant{e2e.On("mysql")}, func(t *testing.T, v e2e.Variant) {
		f := withOneTopic(e2e.NewFixture(t, v))
		command := f.rollBackAWrongTopic()
		f.Exec("SET GLOBAL read_only = ON")
		t.Cleanup(func() { _, _ = f.DB.SQL().Exec("SET GLOBAL read_only = OFF") })

		question := f.AnswerInTerminal("no", strings.Fields(command)[1:]...)
		expect.Contains(t, "the question", question, "deletes nothing itself")
		f.Verify(1)
		f.requireGivesUp(command)
		f.Verify(0).RequireCounts(t, "once they are given up", map[string]int{"skipped": 2})
	})
}

// The ids are even, so the loss has too many ranges for a list.
func TestGivingUpPrintsTheBoundsOfALargeLoss(t *testing.T) {
	t.Parallel()
	const rows = 1100
	f := withOneTopic(e2e.NewFixture(t, e2e.On("postgres")))
	p := f.StartActive()
	f.Exec(fmt.Sprintf(`INSERT INTO outbox (id, aggregate_type, aggregate_id, event_type, payload, created_at) OVERRIDING SYSTEM VALUE
		SELECT 2 * n, '%s', 'lost', 'made', '{}', '%s' FROM generate_series(1, %d) n`, f.Types[0], e2e.PurgeOld, rows))
	harness.Eventually(t, "the events are published", func() bool { return harness.Retained(t, f.Topics[0]) == rows })
	p.Stop(t)
	f.recreateTopic()

	args := strings.Fields(giveUpIn(t, f.Run(1, "purge", "--older-than", "1d", "--dry-run"), 1)[0])[1:]
	const bounds = "an id from 2 to 2200 and a creation time from " + e2e.PurgeOld + " to " + e2e.PurgeOld
	onOneLine := func(text string) string { return strings.Join(strings.Fields(text), " ") }
	question, _, _ := strings.Cut(f.AnswerInTerminal("no", args...), "[yes/no]")
	expect.Contains(t, "the question", onOneLine(question), bounds)
	f.RequireRows("outbox", e2e.RowCounts{"lost": rows})
	expect.Contains(t, "the result", onOneLine(f.Run(0, append(args, "--yes")...)), bounds)
	f.RequireRows("outbox", e2e.RowCounts{})
}
