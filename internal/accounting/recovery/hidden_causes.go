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
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/tenant"
)

// findHiddenCause says why a recovery is needed although the checkpoint and the log show nothing wrong, or returns "".
// It reads the tables, and may read the topics.
func (c *commandRun) findHiddenCause(ctx context.Context) (string, error) {
	bypassed, err := c.Bypassed(ctx, c.diagnosis.stored.Checkpoint)
	if err != nil {
		return "", err
	}
	if len(bypassed) == 0 {
		return c.causeInKafka(ctx)
	}
	return "rows reached " + tenant.Some(bypassed) + " without passing through the database's log", nil
}

// causeInKafka is findHiddenCause for the rows that were read, but whose events Kafka lacks. Finding those takes a whole
// comparison, so it makes one only for a move or a deleted topic. If events are known to be missing, the recovery's own
// comparison will do.
func (c *commandRun) causeInKafka(ctx context.Context) (string, error) {
	losses, err := command.LoadLosses(ctx, c.Store)
	if err != nil {
		return "", err
	}
	var awaited []string
	wasAbsent := false // that topic may have been deleted, although the checkpoint has no ends that show it
	for _, entry := range c.diagnosis.stored.Checkpoint.Parked {
		awaited = append(awaited, entry.Topic)
		wasAbsent = wasAbsent || entry.Reason == sink.ReasonUnknownTopic
	}
	topicIsDeleted, err := c.findBreaks(ctx, c.diagnosis.state, awaited)
	if err != nil {
		return "", command.BrokersError(err)
	}
	offers := c.diagnosis.state.Offers(losses, c.Today)
	if missing := evidence.MissingOffers(offers); len(missing) > 0 {
		c.knownMissing = !c.diagnosis.state.HasOpenBreak(losses) // that must be ended, even if no row is missing
		return "Kafka lacks " + missing[0].Events, nil
	}
	if c.verifiedCause != "" { // a second comparison would only prolong the pause
		c.knownMissing = true
		return c.verifiedCause, nil
	}
	if len(offers) == 0 && !topicIsDeleted && !wasAbsent {
		if moves, err := c.isMove(ctx); err != nil || !moves {
			return "", err
		}
	}
	return c.causeByVerifying(ctx)
}

// causeByVerifying is findHiddenCause by a whole comparison, which needs no lease.
func (c *commandRun) causeByVerifying(ctx context.Context) (string, error) {
	report, err := c.Verify(ctx, verify.Options{Adopted: true, Dir: c.Dir, Progress: c.Progress})
	if fault.ExitCode(err) == fault.ExitConfig { // a valid position alone needs no right to read the topics
		c.log.Warn("cannot look for events that are missing from their topics", zap.Error(err))
		return "", nil
	}
	c.topicsCompared = true
	if err != nil || report.Counts[compare.Missing] == 0 {
		return "", err
	}
	c.verifiedCause = fmt.Sprintf("events are missing from their topics (%d)", report.Counts[compare.Missing])
	return c.verifiedCause, nil
}

// isMove reports whether the command has another cluster, topic or key than the connector has last used. A valid
// position alone needs no right to read the tables.
func (c *commandRun) isMove(ctx context.Context) (bool, error) {
	var tables []*source.Table
	noteTable := func(t *source.Table) (id, created string, err error) {
		tables = append(tables, t)
		return routing.IDColumns(c.cfg)(t)
	}
	err := c.DB.ListFirst(ctx, noteTable, 1, func([]database.Listed) error { return nil })
	if err != nil && fault.As(err) == nil {
		return false, command.DatabaseError(err)
	}
	return c.diagnosis.state.Move(ctx, c.Today, tables) != "", nil
}

// checkIDs rejects a valid position if an instance would refuse to start at it, because ids are being reused.
func (c *commandRun) checkIDs(ctx context.Context) {
	d := c.diagnosis
	if d.resumed || d.positionFault != nil || !c.DB.ServerChanged(d.intent.Lost) {
		return
	}
	checker := c.IDChecker(c.cfg, d.state, c.log)
	checker.Patient = true
	if err := checker.CheckPosition(ctx, d.intent.Lost); fault.Is(err, fault.CodeDiverged) {
		d.positionFault = fault.As(err)
		d.cause = d.positionFault.Error()
	} else if err != nil {
		reusedids.WarnUnchecked(c.log, err)
	}
}
