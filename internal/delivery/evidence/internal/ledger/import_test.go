package ledger

import (
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source"
)

func TestFirstStartAfterImportEndsNoPeriod(t *testing.T) {
	t.Parallel()
	table := Table{Exclusions: []Exclusion{{Kind: Unverified}}}
	table.EndPeriod(Period{Rows: source.RowSet{Partial: true}, Until: time.UnixMicro(0)})
	expect.Equal(t, "periods if no row was read", len(table.Periods), 0)

	table.EndPeriod(Period{Rows: source.RowSet{Partial: true}, Until: time.Now()})
	expect.Equal(t, "periods if a release has read rows", len(table.Periods), 1)
}
