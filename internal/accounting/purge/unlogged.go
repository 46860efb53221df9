package purge

import (
	"context"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/tenant"
)

// maxSuspects limits the ids of a table that are passed on for a search. Any one of them stands for its whole span.
const maxSuspects = 1_000_000

// suspectedIDs has the integer ids of rows that are kept because the log may lack them. Purging keeps a row at the
// slightest doubt, so only a search can tell whether that is worth an alarm.
type suspectedIDs []int64

func (s *suspectedIDs) note(reason Reason, row *database.Candidate) {
	if reason != Reason(evidence.ReasonNeverRead) || len(*s) == maxSuspects {
		return
	}
	if id := compare.NumberOf(row.ID); id != compare.NoNumber {
		*s = append(*s, id)
	}
}

// reportUnlogged notes the tables that certainly have rows which the log lacks.
func (r *run) reportUnlogged(ctx context.Context) {
	for _, t := range r.tables {
		t.result.hasUnlogged = r.lastProof.HasUnlogged(t.name) || (len(t.suspects) > 0 && r.connector.FindsUnlogged(ctx, t.Table(), t.suspects))
	}
}

// UnloggedError is MissingError for rows that the log lacks.
func UnloggedError(results []*TableResult) error {
	var tables []string
	for _, r := range results {
		if r.hasUnlogged {
			tables = append(tables, r.Table)
		}
	}
	if len(tables) == 0 {
		return nil
	}
	return fault.New(fault.CodeVerifyDiffers, fault.ExitFailure, nil,
		"rows reached "+tenant.Some(tables)+" without passing through the log, and are not published",
		fault.Detail("They are kept. The other rows are purged as usual."),
		fault.Risk("Do not delete those rows: they are the only copy of their events."),
		cmdline.UnloggedFix())
}
