package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

const (
	RecoveredLine = "recovered from a lost position"
	WiderLine     = "comparing more rows and records"
)

func NewRecoveringFixture(t *testing.T, v Variant) *Fixture {
	t.Helper()
	f := NewFixture(t, v)
	f.Env["OUTBOXD_ON_LOST_POSITION"] = "recover"
	return f
}

// RecoverResult is the JSON output of recover.
type RecoverResult struct {
	Needed    bool
	Rows      map[string]any
	Published int
}

// RecoverJSON runs recover and requires the exit code and the row counts. Counts that are not listed are not checked.
func (f *Fixture) RecoverJSON(exit int, rows map[string]int, args ...string) (r RecoverResult) {
	f.T.Helper()
	out := f.Run(exit, append([]string{"recover", "--json", "--yes"}, args...)...)
	if err := json.Unmarshal([]byte(out), &r); err != nil {
		f.T.Fatalf("recover %v: %v: %s", args, err, out)
	}
	for name, want := range rows {
		if r.Rows[name] != float64(want) {
			f.T.Errorf("recover %v: %s = %v, want %d\n%s", args, name, r.Rows[name], want, out)
		}
	}
	return r
}

// RecoverOnOneLine runs recover, and returns its output without the line breaks, which depend on the length of random names.
func (f *Fixture) RecoverOnOneLine(args ...string) string {
	f.T.Helper()
	return strings.Join(strings.Fields(f.Run(0, append([]string{"recover"}, args...)...)), " ")
}

// RequireRecoverRefuses requires recover to fail with the code and texts, and to change nothing.
func (f *Fixture) RequireRecoverRefuses(exit int, texts ...string) {
	f.T.Helper()
	before := f.ConnectorState()
	RequireExit(f.T, f.RunProcess(exit, "recover", "--yes"), exit, texts...)
	if after := f.ConnectorState(); after != before {
		f.T.Errorf("a refusal changed the state from\n%s\nto\n%s", before, after)
	}
}

// ConnectorState describes the checkpoint, the slots and the number of records.
func (f *Fixture) ConnectorState() string {
	f.T.Helper()
	state := f.Run(0, "checkpoint", "show") + fmt.Sprint(len(harness.Records(f.T, f.Topics...)), " records")
	if f.IsPostgres() {
		state += ", slots: " + f.QueryString("SELECT count(*)::text FROM pg_replication_slots WHERE database = current_database()")
	}
	return state
}

// RequirePositionLost requires that every start mode fails with position_lost and publishes nothing. The connector must
// have delivered exactly 50 events before.
func (f *Fixture) RequirePositionLost(texts ...string) {
	f.T.Helper()
	for _, start := range []string{"auto", "now", "resume"} {
		RequireExit(f.T, f.Start("OUTBOXD_START="+start), 3, append([]string{"position_lost"}, texts...)...)
	}
	if records, _ := f.Tail.Counts(); records != 50 {
		f.T.Errorf("%d records, want only the 50 delivered before the loss", records)
	}
}

// RequireVerdict runs a command and requires its exit code and the beginning of its output.
func (f *Fixture) RequireVerdict(exit int, verdict string, args ...string) {
	f.T.Helper()
	if out := f.Run(exit, args...); !strings.HasPrefix(out, verdict) {
		f.T.Errorf("%v does not begin with %q:\n%s", args, verdict, out)
	}
}

// WaitUnpublished waits until the connector is unready because of unpublished rows and has saved that, and requires the
// status command to print the texts. The fixture needs EnableCommands.
func (f *Fixture) WaitUnpublished(p *harness.Process, texts ...string) {
	f.T.Helper()
	harness.Eventually(f.T, "the status reports unpublished rows", func() bool {
		return p.Status()["headline"] == "Some committed rows are not being published."
	})
	p.WaitCode(f.T, "/readyz", http.StatusServiceUnavailable)
	if n, _ := p.Metric("outboxd_unpublished_tables"); n != 1 {
		f.T.Errorf("outboxd_unpublished_tables = %v, want 1", n)
	}
	harness.Eventually(f.T, "the ledger is saved", func() bool {
		saved, _ := os.ReadFile(filepath.Join(f.Dir, CheckpointFile))
		return regexp.MustCompile("rows reached the table|has rows that are not published").Match(saved)
	})
	var out string
	harness.Eventually(f.T, "the status command reports them", func() bool { // the DDL may also make the stream reconnect
		out = f.StatusOnOneLine()
		return strings.Contains(out, "are not being published")
	})
	for _, text := range texts {
		if !strings.Contains(out, text) {
			f.T.Errorf("the status lacks %q:\n%s", text, out)
		}
	}
}

// RequireReady requires that the connector is ready, and has never reported unpublished rows.
func (f *Fixture) RequireReady(p *harness.Process) {
	f.T.Helper()
	p.WaitCode(f.T, "/readyz", http.StatusOK)
	if strings.Contains(p.Log(), "not ready: ") {
		f.T.Errorf("a needless alarm:\n%s", p.Log())
	}
}

// RequireAllPublished starts the connector, and requires it to be ready with each of n events in Kafka once.
func (f *Fixture) RequireAllPublished(n int) {
	f.T.Helper()
	p := f.StartActive()
	f.CommitOld("last", 1)
	f.Tail.WaitEvents(f.T, n+1)
	f.Verify(0, "--wait")
	f.RequireReady(p)
	p.Stop(f.T)
	f.RequireRecords(n + 1)
}

// DeliverOld starts the connector, commits n old events, waits for them, and stops it.
func (f *Fixture) DeliverOld(n int) {
	f.T.Helper()
	p := f.StartActive()
	f.CommitOld("a", n)
	f.Tail.WaitEvents(f.T, n)
	p.Stop(f.T)
}
