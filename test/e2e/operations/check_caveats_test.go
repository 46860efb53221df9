package operations

import (
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// isOnlyNamed reports whether check's text has an id in its list of the checks that simply pass.
func isOnlyNamed(output, id string) bool {
	return regexp.MustCompile(`(?m)^OK   (\S+, )*` + regexp.QuoteMeta(id) + `(,|$)`).MatchString(output)
}

// With the default settings, neither automatic recovery nor purging is on, so what would stop them is no warning.
func TestCheckPrintsCaveatsOfChecksThatPass(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{{Service: "mysql", Shape: harness.Debezium}}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		f.IgnoreOtherTestsCodecs()
		f.DeliverAndStop(3)
		out := f.Run(0, "check")
		for id, caveat := range map[string]string{"table.recovery": "cannot be put in order", "table.purge": "purging is off"} {
			if isOnlyNamed(out, id) || !strings.Contains(out, caveat) {
				t.Errorf("%s does not say %q:\n%s", id, caveat, out)
			}
			if problem := e2e.ProblemIn(out, id); problem.ID != "" {
				t.Errorf("%s is %s, want OK", id, problem.Status)
			}
		}
		alter := regexp.MustCompile(`ALTER TABLE .*;`).FindString(out)
		setting := regexp.MustCompile(`OUTBOXD_SNAPSHOT_ORDER_BY=\w+`).FindString(out)
		if alter == "" || setting == "" {
			t.Fatalf("check prints no fix for the order:\n%s", out)
		}

		f.Paste(alter)
		f.Set(configtest.Pasted(t, setting)...)
		f.DeliverAndStop(20)
		if out := f.Run(0, "check"); !isOnlyNamed(out, "table.recovery") {
			t.Errorf("after the fix, table.recovery still has a caveat:\n%s", out)
		}
	})
}
