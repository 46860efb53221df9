package recovery

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/app/carryover"
	"github.com/outboxd/outboxd/internal/app/command"
	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/contract/tenant"
	"github.com/outboxd/outboxd/internal/delivery/proof"
)

// review completes the plan in the result, and fails if it needs a decision that the operator has not made.
func (r *recoverer) review(ctx context.Context, g *gap) error {
	rows := g.selector.Counts
	r.result.Rows, r.result.Overtaken, r.result.Changes = rows, g.Overtaken, g.changes
	r.result.Assumption = ""
	if n := g.selector.Assumed; n > 0 {
		r.result.Assumption = fmt.Sprintf("rows without a record (%d) count as delivered, provided that %s", n, proof.Assumption)
	}
	deletions, certain, err := r.signsOfDeletion(ctx, g)
	if err != nil {
		return err
	}
	if forgotten := g.selector.forgotten; len(forgotten) > 0 {
		deletions = append(deletions, forgotten.doubt(r.cfg.DeadLetterTopic))
		certain = true
	}
	losses := append(r.possibleLosses(g), deletions...)
	if r.stored.Empty() && !r.AllMissing { // --all-missing is how a new cluster is filled
		switch err := carryover.CheckCluster(ctx, r.cfg); {
		case fault.Is(err, fault.CodePositionLost):
			losses = append(losses, fault.As(err).Found+", so first check OUTBOXD_KAFKA_BROKERS")
		case err != nil:
			return command.Unreachable(err, carryover.SearchFailed, carryover.SearchFix)
		}
	}
	r.result.Doubts = slices.Concat(losses, doubtfulRows(rows))

	accepted := r.AcceptGap != ""
	// --since says nothing about rows that are gone. On a new server it means that the old one was drained.
	sinceSuffices := !r.Since.IsZero() && (!certain || r.NewServer)
	lossesDecided := len(losses) == 0 || accepted || sinceSuffices
	switch {
	case !lossesDecided || (rows.Doubtful() > 0 && !accepted):
		return fault.Config(fault.CodeDecisionNeeded, r.doubtFix(g, len(losses) > 0), nil,
			"the recovery cannot be shown to be complete: %s", strings.Join(r.result.Doubts, "; "))
	case rows.Abandoned > 0 && !accepted:
		return fault.Config(fault.CodeDecisionNeeded, r.abandonFix(g), nil, "%d rows that were created before --since were never published", rows.Abandoned)
	case g.Ambiguous.Count > 0:
		return AmbiguousOrder(g.Ambiguous.Topic, g.Ambiguous.ID)
	case g.Overtaken.Count > 0 && !r.AllowReorder:
		next := r.Choices
		next.AllowReorder = true
		return fault.Config(fault.CodeDecisionNeeded,
			fmt.Sprintf("Nothing was changed. `%s` publishes them after those later events; on a compacted topic they then replace them.", r.commandWith(next)), nil,
			"later events of the same key were already delivered for %d missing events, such as %.64q in topic %q", g.Overtaken.Count, g.Overtaken.ID, g.Overtaken.Topic)
	case r.automatic:
		return r.reviewAutomatic(g)
	}
	return nil
}

// doubtfulRows describes the rows whose status is unknown.
func doubtfulRows(rows Counts) (doubts []string) {
	if rows.Unrecorded > 0 {
		doubts = append(doubts, fmt.Sprintf("%d rows are not in Kafka, and the checkpoint does not record whether they were parked or left out on purpose", rows.Unrecorded))
	}
	if rows.Expired > 0 {
		doubts = append(doubts, fmt.Sprintf("%d rows have no record in Kafka, and the checkpoint does not show whether retention or compaction removed one, or the row was changed", rows.Expired))
	}
	return doubts
}

// possibleLosses lists the reasons why the gap may hold events that no recovery can publish, or that consumers will ignore.
func (r *recoverer) possibleLosses(g *gap) (doubts []string) {
	add := func(applies bool, format string, args ...any) {
		if applies {
			doubts = append(doubts, fmt.Sprintf(format, args...))
		}
	}
	otherHistory, reused := g.intent.ReusedIDs, g.selector.ReusedIDs
	if otherHistory {
		reused = g.selector.Namesakes
	}
	unreadable := r.stored.Damage == "unreadable" || (r.failure != nil && r.failure.Code == fault.CodeCheckpointUnreadable)
	add(unreadable, "the checkpoint cannot be read; if a newer outboxd wrote it, run that version instead")
	add(r.stored.Empty() && !g.complete,
		"no checkpoint was found; if the connector has run before, first check OUTBOXD_NAME, OUTBOXD_CHECKPOINT and OUTBOXD_KAFKA_BROKERS")
	add(reused.Count > 0, "%d rows have the id of a different event in Kafka, such as %.64q in topic %q, so consumers that deduplicate will ignore them", reused.Count, reused.ID, reused.Topic)
	add(otherHistory && g.Extra.Count > 0,
		"%d records in Kafka have no row, such as %.64q in topic %q: if this server is a replica that is still catching up, wait for it instead", g.Extra.Count, g.Extra.ID, g.Extra.Topic)
	add(g.needsTables() && len(r.vanished) > 0, "dropped or renamed since the checkpoint: %s; the events that a dropped table received in the gap are gone", tenant.Some(r.vanished))
	add(g.needsTables() && r.cfg.Postgres.MessagePrefix != "", "logical messages are not stored in a table, so those of the gap are gone")
	return doubts
}

// needsTables reports whether some events of the gap may be in no log.
func (g *gap) needsTables() bool { return !g.complete || g.hadGaps }

// signsOfDeletion lists the evidence that the application deletes its rows. An application that deletes only rows older
// than Kafka's retention leaves none. certain means that it has deleted rows as young as those of the gap.
func (r *recoverer) signsOfDeletion(ctx context.Context, g *gap) (doubts []string, certain bool, _ error) {
	if !g.needsTables() {
		return nil, false, nil
	}
	purgedAt, err := r.store.PurgeTime(ctx)
	if err != nil {
		return nil, false, command.Unreachable(err, command.BrokersUnreachable, command.BrokersFix)
	}
	unexplained := !isPurging(r.cfg, purgedAt) && !isIntact(g.selector.Audit.Census, g.tables)
	purgedAt = purgedUntil(r.cfg, purgedAt)
	audit, inUse := g.selector.Audit, 0
	for _, name := range g.tables {
		if audit.HasRowsSinceStart(name) && !r.cfg.IsTenant(name) {
			inUse++
		}
	}
	for _, t := range r.cfg.Tables { // one application writes to all of a pattern's tables, and some are usually empty
		hasRows := func(name string) bool {
			return r.cfg.IsTenant(name) && t.Matches(tenant.Split(name)) && audit.HasRowsSinceStart(name)
		}
		if slices.ContainsFunc(g.tables, hasRows) {
			inUse++
		}
	}
	for _, name := range slices.Concat(g.tables, r.ledger.RecordedTables()) { // also the empty ones
		certain = certain || audit.Summary(name).NewestDeleted.After(purgedAt)
	}
	const consequence = "events of the gap may be gone too"
	extraSincePurge := g.Extra.Count > 0 && g.NewestExtra.After(purgedAt)
	switch {
	case extraSincePurge && unexplained && !g.intent.ReusedIDs:
		doubts = append(doubts, fmt.Sprintf("%d records in Kafka have no row, such as %.64q in topic %q: if the application deletes its rows, or the database lost them, %s",
			g.Extra.Count, g.Extra.ID, g.Extra.Topic, consequence))
	case certain:
		doubts = append(doubts, "the newest row that the connector has read is gone: if the application deletes its rows, "+consequence)
	case slices.ContainsFunc(r.ledger.RecordedTables(), audit.DeletedEarly):
		doubts = append(doubts, "rows that were too young for OUTBOXD_PURGE_AFTER are gone: if the application deletes its rows, "+consequence)
	}
	if r.cfg.Maintenance.PurgeAfter == nil && inUse < len(r.cfg.Tables) {
		doubts = append(doubts, "an outbox table is empty, or has only rows from before the first start: if the application deletes its rows, their events in the gap are gone")
	}
	return doubts, certain, nil
}

// newAudit returns an audit that knows which rows continuous purging may have deleted.
func newAudit(c *config.Config, p *proof.Proof) *proof.Audit {
	audit := proof.NewAudit(p, components.TallyColumns(c))
	if age := c.Maintenance.PurgeAfter; age != nil && *age > 0 {
		audit.SetPurgeCutoff(time.Now().Add(-*age))
	}
	return audit
}

// isPurging reports whether continuous purging is on and may have deleted rows, given the stored purge time.
func isPurging(c *config.Config, stored time.Time) bool {
	return c.Maintenance.PurgeAfter != nil && !stored.IsZero()
}

// purgedUntil returns the latest commit time of a row that outboxd may have deleted, given the stored purge time.
// Continuous purging updates that only once a minute.
func purgedUntil(c *config.Config, stored time.Time) time.Time {
	if c.Maintenance.PurgeAfter == nil {
		return stored
	}
	return stored.Add(2 * time.Minute)
}

// acceptedLoss is the reason in a suggested command.
const acceptedLoss = "publish what the table still has"

// doubtFix suggests how to proceed despite doubts. The command that publishes the most comes first.
func (r *recoverer) doubtFix(g *gap, possibleLoss bool) string {
	rows := g.selector.Counts
	certain := r.Choices
	certain.AcceptGap = acceptedLoss
	if rows.Doubtful() == 0 {
		return fmt.Sprintf("Nothing was changed. `%s` publishes every missing event that can still be found (%d), and leaves none of them out. "+
			"Despite its name, the flag only acknowledges these doubts. See docs/operate/recovery.md.", r.commandWith(certain), rows.FromTable+rows.FromLog)
	}
	all := r.Choices
	if possibleLoss {
		all.AcceptGap = acceptedLoss
	}
	if rows.LeftOut == 0 {
		all.AllMissing = true
	} else { // --all-missing would publish those too
		all.Since = SinceFor(g.selector.Earliest)
	}
	certain.AcceptGap = "doubtful rows are not needed"
	return fmt.Sprintf("Nothing was changed. `%s` publishes the missing events (%d) and the doubtful ones (%d), which consumers may then see twice. "+
		"If you know that the doubtful ones are not needed, `%s` leaves them out. See docs/operate/recovery.md.",
		r.commandWith(all), rows.FromTable+rows.FromLog, rows.Doubtful(), r.commandWith(certain))
}

func (r *recoverer) abandonFix(g *gap) string {
	earlier, abandon := r.Choices, r.Choices
	earlier.Since, abandon.AcceptGap = SinceFor(g.selector.Earliest), "earlier rows are not needed"
	return fmt.Sprintf("Nothing was changed. `%s` publishes them too. `%s` gives them up for good.", r.commandWith(earlier), r.commandWith(abandon))
}

// everyRow is the earliest time that --since needs. It also selects the rows of a table without a creation time.
var everyRow = time.Unix(0, 0).UTC()

// SinceFor returns a value for --since that includes a row created at t, in whatever time zone it was written.
func SinceFor(t time.Time) time.Time {
	const day = 24 * time.Hour
	if since := t.Add(-27 * time.Hour).UTC().Truncate(day); since.After(everyRow) {
		return since
	}
	return everyRow
}

// commandWith returns the command line that repeats this recovery with other choices.
func (r *recoverer) commandWith(c Choices) string {
	words := []string{"outboxd", "recover"}
	add := func(set bool, flag ...string) {
		if set {
			words = append(words, flag...)
		}
	}
	add(c.NewServer, "--new-server")
	add(!c.Since.IsZero(), "--since", c.Since.UTC().Format(time.RFC3339))
	add(c.AllMissing, "--all-missing")
	add(c.AcceptGap != "", "--accept-gap", cmdline.ShellQuote(c.AcceptGap))
	add(c.AllowReorder, "--allow-reorder")
	add(r.Reason != "", "--reason", cmdline.ShellQuote(r.Reason))
	add(r.Dir != "", "--temp-dir", cmdline.ShellQuote(r.Dir))
	add(r.Yes, "--yes")
	return strings.Join(words, " ")
}
