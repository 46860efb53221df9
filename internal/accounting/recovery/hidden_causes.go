package recovery

import (
	"context"
	"fmt"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/accounting/reusedids"
	"github.com/outboxd/outboxd/internal/accounting/verify"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/contract/tenant"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/source"
)

// causeInKafka is findCause for the rows that were read, but whose events Kafka lacks. Finding those takes a whole
// comparison, so it makes one only for a move. If events are known to be missing, the recovery's own comparison will do.
func (r *recoverer) causeInKafka(ctx context.Context) (string, error) {
	losses, err := command.LoadLosses(ctx, r.Store)
	if err != nil {
		return "", err
	}
	offers := r.state.Offers(losses, r.Today)
	if missing := evidence.MissingOffers(offers); len(missing) > 0 {
		r.knownMissing = true
		return "the position is valid, but events are missing from their topics: " + missing[0].Events, nil
	}
	if len(offers) == 0 {
		if moves, err := r.isMove(ctx); err != nil || !moves {
			return "", err
		}
	}
	return r.causeByVerifying(ctx)
}

// causeByVerifying is findCause by a whole comparison, which needs no lease.
func (r *recoverer) causeByVerifying(ctx context.Context) (string, error) {
	report, err := r.Verify(ctx, verify.Options{Adopted: true, Dir: r.Dir, Progress: r.Progress})
	if fault.ExitCode(err) == fault.ExitConfig { // a valid position alone needs no right to read the topics
		r.log.Warn("cannot look for events that are missing from their topics", zap.Error(err))
		return "", nil
	}
	r.result.TopicsCompared = true
	if err != nil || report.Counts[compare.Missing] == 0 {
		return "", err
	}
	return fmt.Sprintf("the position is valid, but events are missing from their topics (%d)", report.Counts[compare.Missing]), nil
}

// isMove reports whether the command has another cluster, topic or key than the connector has last used. A valid
// position alone needs no right to read the tables.
func (r *recoverer) isMove(ctx context.Context) (bool, error) {
	var tables []*source.Table
	noteTable := func(t *source.Table) (id, created string, err error) {
		tables = append(tables, t)
		return routing.IDColumns(r.cfg)(t)
	}
	err := r.Capabilities.ListFirst(ctx, noteTable, 1, func([]source.Listed) error { return nil })
	if err != nil && fault.As(err) == nil {
		return false, command.DatabaseError(err)
	}
	return r.state.Move(ctx, r.Today, tables) != "", nil
}

// causeDespiteValidPosition is findCause for a position that can be used. Rows may be missing all the same, because
// they never entered the log, or because the connector moved past a part of it.
func (r *recoverer) causeDespiteValidPosition(ctx context.Context) (string, error) {
	tables, err := r.DB.Covered(ctx, r.intent.Latest())
	if err != nil {
		return "", err
	}
	// Rows can bypass the log, as with a table swap. tryPosition may just have met such a change in the log, or the
	// checkpoint may record that such rows are unpublished.
	bypassReported := r.takeBypassReport()
	switch {
	case bypassReported, r.state.Unpublished().Any():
		return "the position is valid, but the log may not have every row", nil
	case r.state.HasGaps(tables):
		return "the position is valid, but a part of the log was passed over", nil
	case r.requestsEarlierRows():
		return "the position is valid; comparing on request", nil
	case r.automatic: // an automatic recovery repairs only a lost position
		return "", nil
	}

	bypassed, err := r.Bypassed(ctx, r.stored.Checkpoint) // late, because it reads the tables
	if err != nil {
		return "", err
	}
	if len(bypassed) == 0 {
		return r.causeInKafka(ctx)
	}
	return "the position is valid, but rows reached " + tenant.Some(bypassed) + " without passing through the log", nil
}

// diagnoseWithIDs is diagnose, but also rejects a position that CheckIDs keeps an instance from starting at.
func (r *recoverer) diagnoseWithIDs(ctx context.Context) error {
	if err := r.diagnose(ctx); err != nil {
		return err
	}
	if r.automatic || r.resumed || r.positionFault != nil || !r.Capabilities.ServerChanged(r.intent.Lost) {
		return nil //nolint:nilerr // positionFault is what the recovery repairs
	}
	err := r.idChecker().CheckPosition(ctx, r.intent.Lost)
	if fault.Is(err, fault.CodeDiverged) {
		r.positionFault = fault.As(err)
		r.result.Cause = r.positionFault.Error()
		r.result.Needed = true
	} else if err != nil {
		reusedids.WarnUnchecked(r.log, err)
	}
	return nil
}
