package accounting

import (
	"fmt"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// swapForCopy replaces the outbox as an online schema change does.
func swapForCopy(f *e2e.Fixture) {
	f.T.Helper()
	f.Exec("CREATE TABLE ghost LIKE outbox")
	f.Exec("INSERT INTO ghost SELECT * FROM outbox")
	f.Exec("RENAME TABLE outbox TO old, ghost TO outbox")
	f.Exec("DROP TABLE old")
}

func TestVerifyWaitsUntilASwappedTableIsExamined(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("mysql")).WithTopics()
	direct := f.Env["OUTBOXD_SOURCE_URL"]
	proxy := f.WithProxy()
	p := f.StartActive()
	f.Env["OUTBOXD_SOURCE_URL"] = direct
	f.CommitOld("a", 3)
	f.Tail.WaitEvents(t, 3)
	f.Exec("DELETE FROM outbox WHERE id = 1")

	proxy.Refuse() // the census needs a new session
	swapForCopy(f)
	f.CommitOld("a", 1)
	p.WaitLog(t, "cannot find the rows that a gap holds; will retry", 0)
	verify := harness.Start(t, f.CommandWithArgs("verify", "--wait=5m"))
	early := f.RunProcess(1, "verify")
	e2e.RequireExit(t, early, 1, "verify_undecided", "has yet to check")
	verify.WaitLog(t, "waiting for pending events", 0)

	proxy.Heal()
	if code := verify.Wait(t); code != 0 {
		t.Errorf("verify --wait exits with %d:\n%s", code, verify.Stdout())
	}
	f.Paste(f.CommandsOf(early)...)
}

// With pooled ids, lower ones follow the highest. If that row is gone, the copy looks like a table whose ids have
// restarted, and only Kafka can show that its rows are the delivered ones.
func TestRecoveryClearsASwappedTableThatLooksTruncated(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("mysql")).WithTopics().AllowPurge()
	p := f.StartActive()
	for _, id := range []int{1, 51, 2} {
		f.Exec(fmt.Sprintf(`INSERT INTO outbox (id, aggregate_type, aggregate_id, event_type, payload, created_at)
			VALUES (%d, '%s', 'a%[1]d', 'made', '{"seq": %[1]d}', '%[3]s')`, id, f.Types[0], e2e.PurgeOld))
	}
	f.Tail.WaitEvents(t, 3)
	f.Exec("DELETE FROM outbox WHERE id IN (1, 51)")
	swapForCopy(f)
	p.WaitLog(t, "cannot tell whether the log contained all of the table's rows", 0)
	refusal := f.RunProcess(1, "verify", "--wait")

	p.Stop(t)
	f.RecoverAsAdvised(refusal)
	f.StartActive()
	f.Verify(0, "--wait")
	f.RequireRecords(3)
	f.RequirePurge(1, nil)
}
