package purge

import (
	"context"
	"fmt"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
)

func TestPurgeFailsOnlyForCertainUnloggedRows(t *testing.T) {
	t.Parallel()
	for _, certain := range []bool{true, false} {
		db := newFakeDB(t, "", evidence.ReasonNeverRead, evidence.ReasonSkipped, evidence.ReasonNeverRead)
		c := db.connector()
		c.FindsUnlogged = func(_ context.Context, _ *source.Table, ids []int64) bool {
			expect.Equal(t, "suspects", fmt.Sprint(ids), "[2 4]")
			return certain
		}
		result, err := db.runWith(c, Options{})
		expect.NoError(t, "purge", err)
		expect.Equal(t, "deleted rows", result.Deleted, 1)
		expect.Equal(t, "the command fails", UnloggedError([]*TableResult{&result}) != nil, certain)
	}
}
