package check

import (
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/advice"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/contract/finding"
	"github.com/outboxd/outboxd/preflight"
)

func TestPassesOfManyTenantsDoNotDisplaceACaveat(t *testing.T) {
	t.Parallel()
	results := slices.Repeat([]preflight.Result{finding.OK("table.purge", "it can be purged")}, 10)
	caveat := finding.Caveat("table.purge", "the user may not purge", advice.SQL("", "GRANT DELETE ON last.outbox TO relay"))
	kept := condense(append(results, caveat), 1)
	expect.Equal(t, "the last result", kept[len(kept)-1].Found, caveat.Found)
}

func TestResultsAboutAStartReplaceEarlierOnes(t *testing.T) {
	t.Parallel()
	results := report{
		finding.OK("only", "on"),
		finding.Fail(publicationCheck, "it lacks a table"),
		finding.OK("several", "count"),
		finding.WithSubject("a", finding.Warn("several", "a is denied")),
	}
	results.revise(
		finding.Warn("only", "unused"),
		finding.OK(publicationCheck, "the table will be added"),
		finding.WithSubject("a", finding.Fail("several", "a waits")),
		finding.WithSubject("b", finding.Fail("several", "b waits")),
		finding.WithSubject("b", finding.Warn("several", "b is denied")))
	var got []string
	for _, r := range results {
		got = append(got, string(r.Status)+" "+r.Found)
	}
	expect.Equal(t, "results", strings.Join(got, ", "), "WARN unused, OK the table will be added, OK count, FAIL a waits, FAIL b waits")
}
