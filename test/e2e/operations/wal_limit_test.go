package operations

import (
	"encoding/json"
	"slices"
	"testing"

	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// Every default server has this warning, so the text gives it one line. The statements are in the JSON form.
func TestWALLimitIsOneLineWithAWorkingFix(t *testing.T) {
	t.Parallel()
	const id = "pg.wal_limit"
	f := e2e.NewFixture(t, e2e.On("postgres"))
	f.ResetSystemLater()
	if line := f.Problem(id); line.Status != preflight.StatusWarn || line.Fix != "" {
		t.Errorf("want a warning without steps, got %+v", line)
	}

	var results []preflight.JSON
	if err := json.Unmarshal([]byte(harness.Start(t, f.CommandWithArgs("check", "--json")).Stdout()), &results); err != nil {
		t.Fatal(err)
	}
	i := slices.IndexFunc(results, func(r preflight.JSON) bool { return r.ID == id })
	if i < 0 || len(results[i].Fix) < 2 {
		t.Fatalf("no statements for %s in %+v", id, results)
	}
	f.Paste(results[i].Fix[1:]...) // the first entry says when to set a limit
	harness.Eventually(t, "the warning is gone", func() bool { return f.Problem(id).Status == "" })
}
