package check

import (
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/preflight"
)

func TestPassesOfManyTenantsDoNotDisplaceACaveat(t *testing.T) {
	t.Parallel()
	results := slices.Repeat([]preflight.Result{preflight.OK("table.purge", "it can be purged")}, 10)
	caveat := preflight.Caveat("table.purge", "the user may not purge", fault.SQL("", "GRANT DELETE ON last.outbox TO relay"))
	kept := condense(append(results, caveat), 1)
	expect.Equal(t, "the last result", kept[len(kept)-1].Found, caveat.Found)
}

func TestResultsAboutAStartReplaceEarlierOnes(t *testing.T) {
	t.Parallel()
	results := report{
		preflight.OK("only", "on"),
		preflight.Fail(publicationCheck, "it lacks a table"),
		preflight.OK("several", "count"),
		preflight.WithSubject("a", preflight.Warn("several", "a is denied")),
	}
	results.revise(
		preflight.Warn("only", "unused"),
		preflight.OK(publicationCheck, "the table will be added"),
		preflight.WithSubject("a", preflight.Fail("several", "a waits")),
		preflight.WithSubject("b", preflight.Fail("several", "b waits")),
		preflight.WithSubject("b", preflight.Warn("several", "b is denied")))
	var got []string
	for _, r := range results {
		got = append(got, string(r.Status)+" "+r.Found)
	}
	expect.Equal(t, "results", strings.Join(got, ", "), "WARN unused, OK the table will be added, OK count, FAIL a waits, FAIL b waits")
}
