package teardown

import (
	"cmp"
	"context"
	"strings"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/source/postgres"
)

// findUndelivered finds the events that would never be published if the connector were removed now. It sets r.Pending,
// r.Parked, r.Rejected and, if they cannot all be counted, r.WhyUnknown. slot is the slot to drop, or nil.
func (t *teardown) findUndelivered(ctx context.Context, r *Report, slot *postgres.Leftover) error {
	saved := t.stored.Checkpoint
	for _, entry := range saved.Parked {
		r.Parked += max(entry.Events, 1) // an entry stands for at least one event in the dead-letter topic
	}
	if t.stored.Damage != "" {
		r.WhyUnknown = "the checkpoint is " + t.stored.Damage
		return nil
	}
	if saved.Position == "" {
		if slot == nil { // the connector never started, or is gone
			return nil
		}
		if reason, suspected := t.suspectCheckpointElsewhere(ctx); suspected {
			r.WhyUnknown = reason
			return nil
		}
	}

	if slot != nil {
		r.WhyUnknown = slot.Doubt
	}
	if saved.Refused != nil && !saved.Refused.Skip {
		r.Rejected = cmdline.EventID(saved.Refused.ID)
	}
	t.Progress("looking for undelivered events")
	if err := t.scanLog(ctx, r); err != nil {
		return t.handleScanError(ctx, r, err)
	}
	return nil
}

// suspectCheckpointElsewhere is called if the slot exists, but the configured store has no checkpoint. A changed
// setting may have left the checkpoint, with its list of parked events, in another store or Kafka cluster.
func (t *teardown) suspectCheckpointElsewhere(ctx context.Context) (reason string, suspected bool) {
	// Search the other stores. If the search itself fails, go on: a connector with a checkpoint file can be removed
	// while the brokers are down.
	if err := t.CheckMoved(ctx); fault.Is(err, fault.CodeStartChoice) { // another store has it
		return fault.As(err).Found, true
	}

	// An error here means that the connector has used another cluster, or that this could not be ruled out.
	if err := t.CheckCluster(ctx); err != nil {
		return err.Error(), true
	}
	return "", false
}

// handleScanError either returns an error of scanLog, or records it in r.WhyUnknown so that --abandon decides.
func (t *teardown) handleScanError(ctx context.Context, r *Report, err error) error {
	if failure := fault.As(err); failure != nil {
		if command.IsForeign(failure) { // this may be the wrong server, so not even --abandon may remove anything
			return err
		}
		r.WhyUnknown = cmp.Or(r.WhyUnknown, failure.Found)
		return nil
	}

	// The error is temporary, so another attempt may get the count.
	if !t.Abandon || ctx.Err() != nil {
		return command.Unreachable(err, "the log could not be scanned for undelivered events",
			"Nothing was removed. Try again, or pass --abandon to proceed without the count.")
	}
	r.WhyUnknown = cmp.Or(r.WhyUnknown, err.Error())
	return nil
}

// scanLog counts the events after the checkpoint or, without one, after the slot's position. It also looks for signs
// of undelivered events that the log does not have.
func (t *teardown) scanLog(ctx context.Context, r *Report) error {
	noPosition := t.stored.Checkpoint.Position == ""
	cfg := evidence.Config{Log: t.DB, Columns: routing.IDColumns(t.cfg), Store: t.Store}
	if noPosition {
		at, err := t.Postgres.SlotPosition(ctx)
		if err != nil {
			return err
		}
		cfg.Store = assumedCheckpoint{Store: t.Store, assumed: checkpoint.Checkpoint{Name: t.cfg.Name, Position: at}}
	}
	proof, err := evidence.New(cfg).Prove(ctx)
	if err != nil {
		return err
	}

	r.Pending = proof.PendingEvents
	if r.Pending > 0 {
		// The count includes all rows of a partly delivered transaction, so the delivered ones are subtracted. At
		// least one event stays pending, so that this correction alone never lets the teardown proceed.
		r.Pending = max(r.Pending-int64(proof.Checkpoint.Done.Rows), 1)
	}
	if reason := t.whyCountIncomplete(proof); reason != "" {
		r.WhyUnknown = cmp.Or(r.WhyUnknown, reason)
		return nil
	}

	// Finally, look for rows that were never in the log, such as those of a table that was swapped in before the
	// checkpoint. That takes a scan of the tables, so it is skipped if there is a reason to refuse already, or no saved
	// checkpoint to compare the tables with.
	if r.Undelivered() != "" || noPosition {
		return nil
	}
	bypassed, err := t.Bypassed(ctx, proof.Checkpoint)
	if len(bypassed) > 0 {
		r.WhyUnknown = unloggedReason(bypassed)
	}
	return err
}

func unloggedReason(tables []string) string {
	return "some rows of " + strings.Join(tables, ", ") + " never reached the log, and `outboxd recover` has not published them"
}

// whyCountIncomplete says why more events may be undelivered than the proof counts as pending, or returns "".
func (t *teardown) whyCountIncomplete(proof *evidence.Proof) string {
	state, _ := evidence.Load(proof.Checkpoint) // the proof has loaded it too
	switch {
	case !proof.CoversAll(len(t.cfg.Tables)):
		return "a snapshot is unfinished, or the connector has not started on one of the tables"
	case len(proof.UnpublishedChildren()) > 0:
		return "the rows of " + strings.Join(proof.UnpublishedChildren(), ", ") + " are not published"
	case proof.Interruption != nil: // the position is valid, except for some tenants
		return "the log may lack rows of a table, and `outboxd recover` has not examined it"
	case proof.MayHaveBypassedLog(): // the log after the checkpoint shows a change such as a table swap
		return "rows may have reached a table without being logged; start the connector once, and it looks for them"
	case len(state.Unpublished().Tables) > 0:
		return unloggedReason(state.Unpublished().Tables)
	case proof.HasUnexaminedGap(): // as after an operator set the position forward
		return "the connector may not have read every row, and `outboxd recover` has not looked for the others"
	}
	return ""
}

// assumedCheckpoint is a store that loads a checkpoint which was never saved.
type assumedCheckpoint struct {
	checkpoint.Store
	assumed checkpoint.Checkpoint
}

func (s assumedCheckpoint) Load(context.Context) (checkpoint.Checkpoint, error) {
	return s.assumed, nil
}
