package accounting

import (
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/e2e"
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
