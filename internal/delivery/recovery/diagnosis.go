package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/delivery/ledger"
	"github.com/outboxd/outboxd/source"
)

// diagnosis is the state of a connector that may need a recovery.
type diagnosis struct {
	stored  command.StoreContents
	ledger  *ledger.Ledger
	intent  Intent       // of an earlier attempt, or else with only Lost and SavedAt
	resumed bool         // there was an earlier attempt
	failure *fault.Error // why the position cannot be used; nil if it can, or if there is none
}

// position returns the last position that the connector or an earlier attempt had.
func (d *diagnosis) position() source.Position { return cmp.Or(d.intent.Start, d.intent.Lost) }

// diagnose loads the checkpoint and sets the result's Needed and Cause. It fails for a cause that has a harmless fix.
func (r *recoverer) diagnose(ctx context.Context) error {
	stored, err := command.InspectStore(ctx, r.store, r.cfg)
	if err != nil {
		return err
	}
	c := stored.Checkpoint
	if r.ledger != nil && c.Equal(r.stored.Checkpoint) && stored.Damage == r.stored.Damage {
		return nil // unchanged since the diagnosis without the lease
	}
	r.diagnosis = diagnosis{stored: stored, intent: Intent{Lost: c.Position, SavedAt: c.SavedAt}}
	if r.ledger, err = ledgerOf(c); err != nil {
		return err
	}
	switch c.Position.Kind() {
	case source.TeardownKind, source.CutoverKind:
		return c.Position.Unfinished()
	case source.RecoveryKind:
		if r.intent, err = ParseIntent(c.Position); err != nil {
			return fault.Position(fault.CodeCheckpointUnreadable, "Finish the recovery with the version of outboxd that began it.", err, "the checkpoint cannot be read")
		}
		r.intent, r.resumed = r.intent.Restarted(), true
	}
	if at := r.position(); at != "" {
		if r.failure, err = r.validate(ctx, at); err != nil {
			return err
		}
	}
	r.result.CheckpointAt = r.intent.SavedAt
	r.result.Cause, err = r.cause(ctx)
	r.result.Needed = r.result.Cause != ""
	return err
}

// ledgerOf returns the checkpoint's ledger, with the skips that it does not contain yet.
func ledgerOf(c checkpoint.Checkpoint) (*ledger.Ledger, error) {
	l, err := ledger.Parse(c.Ledger)
	if err != nil {
		return nil, err
	}
	skips := c.Skipped
	if r := c.Refused; r != nil && r.Skip {
		skips = append(skips, checkpoint.Skipped{Table: r.Table, ID: r.ID})
	}
	for _, s := range skips {
		if s.ID != "" {
			l.Skip(s.Table, []byte(s.ID))
		}
	}
	return l, nil
}

// validate returns the fault that a recovery would fix, or an error that it would not.
func (r *recoverer) validate(ctx context.Context, at source.Position) (*fault.Error, error) {
	err := command.ValidatePosition(ctx, r.store, r.source, at)
	if err == nil && !r.resumed { // some gaps appear only while the log is read
		var mark string
		if mark, err = r.db.Mark(ctx); err == nil {
			err = r.db.Unread(ctx, at, mark, func([]source.Row) error { return nil })
		}
	}
	f := fault.As(err)
	switch {
	case err == nil, errors.Is(err, source.ErrAdvanced):
		return nil, nil
	case !isUnreadableLog(err):
		return nil, err
	case command.IsForeign(f) && !r.NewServer:
		return nil, fault.Position(f.Code, "Nothing was changed, and nothing is lost if a setting is wrong: check OUTBOXD_SOURCE_URL, OUTBOXD_NAME and OUTBOXD_CHECKPOINT. "+
			"If this server replaces the checkpoint's, after an upgrade or a move, run `outboxd recover --new-server`.", f.Err, "%s", f.Found)
	}
	return f, nil
}

// isUnreadableLog reports whether err means that the log does not supply some rows.
func isUnreadableLog(err error) bool {
	return fault.ExitCode(err) == fault.ExitPosition || fault.Is(err, fault.CodeStatementLogged)
}

// cause says why a recovery is needed, or returns "" if it is not.
func (r *recoverer) cause(ctx context.Context) (string, error) {
	switch {
	case r.resumed:
		return "an earlier recovery has not finished", nil
	case r.failure != nil:
		return r.failure.Error(), nil //nolint:nilerr // the failure is what will be repaired
	case r.stored.Damage != "":
		return fmt.Sprintf("the checkpoint in %s is %s", r.cfg.Checkpoint, r.stored.Damage), nil
	case !r.stored.Saved:
		return fmt.Sprintf("there is no checkpoint of %q in %s", r.cfg.Name, r.cfg.Checkpoint), nil
	case r.stored.Checkpoint.Intent():
		return "", nil // run finishes the first start
	}
	tables, err := r.db.Covered(ctx, r.position())
	switch {
	case err != nil:
		return "", err
	case HasGaps(r.ledger, tables):
		return "the position is valid, but a part of the log was passed over", nil
	case r.AllMissing || !r.Since.IsZero():
		return "the position is valid; comparing on request", nil
	}
	return "", nil
}

// review completes the plan in the result, and fails if it needs a decision that the operator has not made.
func (r *recoverer) review(ctx context.Context, g *gap) error {
	rows := g.selector.Counts
	r.result.Rows, r.result.Overtaken, r.result.Changes = rows, g.Overtaken, g.changes
	doubts, err := r.doubts(ctx, g)
	r.result.Doubts = doubts
	switch {
	case err != nil:
		return err
	case len(doubts) > 0 && r.Since.IsZero() && r.AcceptGap == "":
		return fault.Config(fault.CodeDecisionNeeded, r.doubtFix(g), nil,
			"the recovery cannot be shown to be complete: %s", strings.Join(doubts, "; "))
	case g.Ambiguous.Count > 0:
		return AmbiguousOrder(g.Ambiguous.Topic, g.Ambiguous.ID)
	case g.Overtaken.Count > 0 && !r.AllowReorder:
		return fault.Config(fault.CodeDecisionNeeded,
			"Nothing was changed. `outboxd recover --allow-reorder` publishes them after those later events; on a compacted topic they then replace them.", nil,
			"Kafka already holds later events of the same key for %d missing events, such as %.64q in topic %q", g.Overtaken.Count, g.Overtaken.ID, g.Overtaken.Topic)
	}
	return nil
}

// doubtFix names the flags that let the operator proceed despite doubts.
func (r *recoverer) doubtFix(g *gap) string {
	fix, since := "Nothing was changed. ", "TIME"
	if !r.intent.SavedAt.IsZero() {
		since = r.intent.SavedAt.Add(-Margin).UTC().Format(time.RFC3339)
	}
	if g.timed || g.tablesWithRows == 0 {
		fix += "If the gap began after a known time, `outboxd recover --since " + since + "` publishes every row from then on that Kafka lacks; allow for lag and long transactions. "
	} else {
		fix += "The rows have no creation time, so --since cannot be used. "
	}
	fix += "`outboxd recover --accept-gap REASON` publishes only the rows that are certainly missing"
	if rows := g.selector.Counts; rows.Expired+rows.Unrecorded > 0 {
		fix += ", or with --all-missing the doubtful ones too"
	}
	return fix + ". See docs/recovery.md."
}

// doubts lists the reasons why the gap may hold events that the recovery would not publish, or the reverse.
func (r *recoverer) doubts(ctx context.Context, g *gap) (doubts []string, _ error) {
	add := func(applies bool, format string, args ...any) {
		if applies {
			doubts = append(doubts, fmt.Sprintf(format, args...))
		}
	}
	rows, complete, otherHistory := g.selector.Counts, g.complete, g.selector.Intent.ReusedIDs
	add(r.stored.Damage == "unreadable" || r.failure != nil && r.failure.Code == fault.CodeCheckpointUnreadable,
		"the checkpoint cannot be read; if a newer outboxd wrote it, run that version instead")
	add(!r.stored.Saved && r.stored.Damage == "" && !complete,
		"no checkpoint was found; if the connector has run before, first check OUTBOXD_NAME, OUTBOXD_CHECKPOINT and OUTBOXD_KAFKA_BROKERS")
	add(rows.Unrecorded > 0 && (!complete || g.hadGaps || !r.stored.Saved),
		"%d rows are not in Kafka, and the checkpoint does not record whether they were parked or left out on purpose", rows.Unrecorded)
	add(g.Reused.Count > 0, "%d rows have the id of a different event in Kafka, such as %.64q in topic %q, so consumers that deduplicate will ignore them", g.Reused.Count, g.Reused.ID, g.Reused.Topic)
	add(otherHistory && g.Extra.Count > 0,
		"%d records in Kafka have no row, such as %.64q in topic %q: if this server is a replica that is still catching up, wait for it instead", g.Extra.Count, g.Extra.ID, g.Extra.Topic)
	if complete && !g.hadGaps {
		return doubts, nil // the log has everything
	}
	purgedAt, err := r.store.PurgeTime(ctx)
	if err != nil {
		return nil, command.Unreachable(err, command.BrokersUnreachable, command.BrokersFix)
	}
	purging := r.cfg.Maintenance.PurgeAfter != nil
	add(g.Extra.Count > 0 && !otherHistory && !purging && g.NewestExtra.After(purgedAt),
		"%d records in Kafka have no row, such as %.64q in topic %q: if the application deletes its rows, or the database lost them, events of the gap may be gone too", g.Extra.Count, g.Extra.ID, g.Extra.Topic)
	add(g.tablesWithRows < len(r.cfg.Tables) && !purging,
		"an outbox table is empty: if the application deletes its rows, their events in the gap are gone")
	add(r.cfg.Postgres.MessagePrefix != "", "logical messages are not stored in a table, so those of the gap are gone")
	add(rows.Expired > 0, "%d rows are not in Kafka, but retention, compaction or the deletion of a topic may have removed them after delivery", rows.Expired)
	return doubts, nil
}
