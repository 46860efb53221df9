package recovery

import (
	"context"
	"fmt"
	"sync"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/accounting/verify"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/source"
)

// consultLosses lets `outboxd recover` publish the events that went to a mistaken place, or that purging has found
// missing. An automatic recovery leaves them to an operator, and their rows stay.
func (r *recoverer) consultLosses(ctx context.Context) {
	r.state.Consult(sync.OnceValue(func() *evidence.Losses {
		losses, err := command.LoadLosses(ctx, r.Store)
		if err != nil { // that must not keep the connector from publishing
			r.log.Warn("the rows that purging has found missing are unknown, and may stay unpublished", zap.Error(err))
		}
		return losses
	}), !r.automatic && !r.forecasting)
}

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

// settleLosses removes the incidents from the loss note whose rows are now all in Kafka.
func (r *recoverer) settleLosses(ctx context.Context, g *gapSearch) error {
	if r.automatic {
		return nil
	}
	losses, _ := command.LoadLosses(ctx, r.Store) // after an error, the rows only stay
	if !losses.Settle(g.selector.Recovery) {
		return nil
	}
	return command.Unreachable(r.Store.SaveLossNote(ctx, losses.Encode()), "the note of missing rows could not be saved", command.BrokersFix)
}
