package recovery

import (
	"net/http"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// The copy's creation times have no zone, and are eight hours old. So they may be new ones of a zone in the west.
func TestPrintedCommandLeavesOutTheRowsOfACopiedTable(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("postgres"), e2e.On("mysql")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		f.EnableCommands()
		p := f.StartActive("OUTBOXD_ON_STOP=hold")
		f.CommitOld("own", 3)
		f.Tail.WaitEvents(t, 3)

		create, swap := "CREATE TABLE copied LIKE outbox", "RENAME TABLE outbox TO old, copied TO outbox"
		if v.IsPostgres() {
			create = "SET ROLE cdc; CREATE TABLE copied (LIKE outbox INCLUDING ALL); RESET ROLE"
			swap = "ALTER TABLE outbox RENAME TO old; ALTER TABLE copied RENAME TO outbox"
		}
		f.Exec(create)
		f.Exec(f.PurgeInsert("copied", "production", 50, time.Now().UTC().Add(-8*time.Hour).Format(time.DateTime), 0))
		f.Exec(swap)
		harness.Eventually(t, "the status advises a recovery", func() bool {
			return slices.ContainsFunc(f.StatusCommands(), func(c string) bool { return strings.HasPrefix(c, "outboxd recover") })
		})
		printed := map[string][]string{"status": f.StatusCommands()}
		p.Signal(syscall.SIGTERM) // a held instance exits with its fault
		p.Wait(t)
		printed["check"] = e2e.PastedLines(f.Run(2, "check"))
		printed["verify"] = f.CommandsOf(f.RunProcess(1, "verify"))
		printed["recover"] = f.CommandsOf(f.RunProcess(2, "recover", "--yes"))

		const flag = "--accept-gap 'rows of a copied table'"
		expect.Contains(t, "log", p.Log(), flag)
		for name, commands := range printed {
			if at := slices.IndexFunc(commands, func(c string) bool { return strings.HasSuffix(c, flag) }); at < 1 {
				t.Fatalf("%s does not offer to leave the rows out, after the command that loses nothing: %q", name, commands)
			}
		}
		f.Paste(printed["status"][len(printed["status"])-1])

		p = f.StartActive()
		f.CommitOld("later", 1)
		f.WaitKey("later")
		f.RequireReady(p)
		f.Verify(0, "--wait")
		f.RequireRecords(4)
	})
}

var printedStart = regexp.MustCompile(`OUTBOXD_START=snapshot:[\d-]+`)

// A program's own sink has the advice of stdout.
//
//test:tier nightly=mysql
func TestPrintedFixRestartsAConnectorWithAnotherSink(t *testing.T) {
	e2e.EachExclusive(t, []e2e.Variant{e2e.On("postgres"), e2e.On("mysql")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v)
		f.EnableCommands()
		f.Set("OUTBOXD_SINK=stdout", "OUTBOXD_KAFKA_BROKERS=")
		f.StartActive().Stop(t)
		f.CommitOld("missed", 3)
		f.LosePosition()

		held := f.Start("OUTBOXD_ON_STOP=hold")
		f.WaitHeld(held, "position_lost")
		outputs := map[string]string{"status": f.Run(0, "status"), "status --json": f.Run(0, "status", "--json")}
		held.Signal(syscall.SIGTERM)
		held.Wait(t)
		run := f.RunProcess(3, "run")
		outputs["log"], outputs["run"] = held.Log(), run.Log()
		outputs["check"] = f.Run(2, "check")
		outputs["recover"] = f.RunProcess(2, "recover").Log()
		const teardown = "outboxd teardown --abandon"
		for name, output := range outputs {
			expect.Lacks(t, name, output, "outboxd recover")
			expect.Contains(t, name, output, "OUTBOXD_SINK=stdout "+teardown)
		}

		f.Paste(teardown)
		p := f.StartActive(printedStart.FindString(run.Log()))
		f.WaitMetric(p, "outboxd_events_delivered_total", 3)
		p.WaitCode(t, "/readyz", http.StatusOK)
	})
}

func TestCheckDoesNotDoubtATableThatAwaitsItsStart(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("postgres"), e2e.On("mysql")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewRecoveringFixture(t, v).WithTopics().WithName()
		f.AddTable().Commit(5)
		f.DeliverOld(2)
		f.Set("OUTBOXD_TABLES=outbox,more")
		for _, start := range []string{"snapshot", "now:" + time.Now().AddDate(0, 0, 2).Format(time.DateOnly)} {
			f.Env["OUTBOXD_START"] = start
			expect.Equal(t, "the forecast with "+start, f.Reported("table.recovery"),
				"OK nothing was found that would stop an automatic recovery; not examined until the connector has started on it: more\n")
		}

		f.Exec("DELETE FROM outbox")
		expect.Contains(t, "the forecast once the first table's rows are deleted", f.Reported("table.recovery"), "the application deletes its rows")
	})
}
