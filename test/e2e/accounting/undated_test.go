package accounting

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/e2e"
)

// Laravel's bulk insert leaves created_at NULL.
//
//test:tier nightly=mariadb
func TestRowsWithoutACreationTimeAreReported(t *testing.T) {
	e2e.EachParallel(t, purgeVariants, func(t *testing.T, v e2e.Variant) {
		const undated, found = "no creation time", "3 rows with no creation time"
		f := e2e.NewFixture(t, v).AllowPurge().WithTopics()
		p := f.StartActive()
		f.CommitOld("old", 2)
		f.Exec(strings.ReplaceAll(f.PurgeInsert("outbox", "bulk", 3, "", 0), "'')", "NULL)"))
		f.Tail.WaitEvents(t, 5)
		p.Stop(t)

		expect.Contains(t, "check without purging", f.Reported("table.purge"), found)
		expect.Equal(t, "undated rows in the JSON", f.RequirePurge(2, e2e.RowCounts{}, "--dry-run").Undated.Rows, 3)
		out := f.Run(0, "purge", "--older-than", "1d", "--yes")
		expect.Contains(t, "the output of purge", out, found)
		f.RequireRows("outbox", e2e.RowCounts{"bulk": 3})
		fix := e2e.PastedLines(out)
		if len(fix) != 1 {
			t.Fatalf("purge advises %q, want one command:\n%s", fix, out)
		}

		f.Set("OUTBOXD_PURGE_AFTER=1d")
		expect.Contains(t, "the fix of check", f.CheckFix("table.purge"), fix[0])
		p = f.StartActive()
		p.WaitLog(t, undated, 1)
		p.Stop(t)
		expect.Equal(t, "warnings", e2e.CountWarnings(p, fix[0]), 1)

		f.Exec(strings.ReplaceAll(f.PurgeInsert("outbox", "pending", 1, "", 0), "'')", "NULL)"))
		f.Paste(fix...)
		f.RequireRows("outbox", e2e.RowCounts{"pending": 1})
		f.Exec("DELETE FROM outbox")
		expect.Lacks(t, "check after the fix", f.Reported("table.purge"), undated)
		expect.Lacks(t, "purge after the fix", f.Run(0, "purge", "--older-than", "1d", "--yes"), undated)
	})
}
