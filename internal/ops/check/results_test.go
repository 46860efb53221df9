package check

import (
	"slices"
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
