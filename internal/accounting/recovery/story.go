package recovery

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/base/display"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source/sortkey"
	"github.com/outboxd/outboxd/source/tenant"
)

// report describes the plan.
func (r *review) report() *Report {
	g := r.gap
	trust, _ := r.order.leastTrusted(&g.Conflicts)
	report := &Report{
		Name: r.cfg.Name, DryRun: r.DryRun, Needed: true, Cause: g.diagnosis.cause, CheckpointAt: g.intent.SavedAt,
		Rows: g.selector.Counts, Overtaken: g.Overtaken, Changes: g.restart.Changes, Assumption: r.assumption(),
		Doubts: slices.Concat(g.reused.Found, r.doubts(), r.rewound.Found), Columns: r.guessedColumns(),
		Story: Story{
			Problem: r.problem(), Actions: r.logDeeds(g), Repeats: g.selector.Repeats,
			InOrder: !r.AllowReorder && trust >= sortkey.Consistent && g.AcrossTables.Count == 0,
			First:   r.rewound.Fix(), Command: r.commandWith(r.Choices),
		},
	}
	if g.logReusesIDs() {
		report.Doubts = append(report.Doubts, withoutLogDoubt)
	}
	if r.behind() != "" {
		report.Risks = append(report.Risks, undoneEventsStay)
	}
	if r.mayLoseEvents() {
		report.Risks = append(report.Risks, r.risk().Risk)
	}
	// That rows are gone is the reason for the sentence above. The operator has decided about it, and need not hear it again.
	for _, found := range slices.Concat(r.withoutGoneRows(r.losses.texts()), r.rewound.Found) {
		report.Risks = append(report.Risks, display.Sentence(found))
	}
	lostRecords := g.selector.LostWithoutRows()
	if topic := g.deletedTopic(); len(lostRecords) == 0 && topic != "" && g.audit.AnyDeleted(func(table string) bool { return g.tablesOf[topic][table] }) {
		lostRecords = []string{fmt.Sprintf("topic %q", topic)} // no offsets have shown that
	}
	for _, topic := range lostRecords {
		report.addDoubt(topic + " lost records, and the events whose rows were deleted may be lost for good")
	}
	return report
}

// doubts says why the gap may not be filled completely.
func (r *review) doubts() []string {
	return slices.Concat(r.losses.obstacles, doubtfulRows(r.gap.selector.Counts)).texts()
}

// withoutGoneRows returns the clauses, except for those of the obstacles with RowsGone.
func (r *review) withoutGoneRows(clauses []string) []string {
	return slices.DeleteFunc(slices.Clone(clauses), func(clause string) bool {
		return slices.ContainsFunc(r.losses.obstacles, func(o Obstacle) bool { return o.RowsGone && o.Found == clause })
	})
}

// problem names the situation. The comparison may have found out more than the diagnosis.
func (r *review) problem() string {
	g, d := r.gap, r.gap.diagnosis
	if behind := r.behind(); behind != "" {
		return behind
	}
	if d.positionFault != nil && !d.resumed {
		return d.positionFault.Found
	}
	if topic := g.deletedTopic(); topic != "" && !d.cannotRun() {
		return fmt.Sprintf("topic %q was deleted", topic)
	}
	return d.cause
}

// deletedTopic returns a topic that has acknowledged some of the missing events and no longer exists, or "".
func (g *gap) deletedTopic() string {
	for _, topic := range g.missingTopics {
		if g.selector.AcknowledgingTopics[topic] {
			return topic
		}
	}
	return ""
}

const undoneEventsStay = "Published events that the database has lost stay in Kafka."

// behind returns a headline if the database has gone back to an earlier state, and otherwise "".
//
// Rows that are gone do not show that by themselves, because the application may delete them. A counter that has gone back
// does, and so does a log that has. If only the server or the publication is new, it is likely when the newest rows are gone
// while older ones remain, which is the opposite of a clean-up.
func (r *review) behind() string {
	g := r.gap
	rowsGone := slices.ContainsFunc(r.losses.obstacles, func(o Obstacle) bool { return o.RowsGone })
	if g.reused.Any() || g.countersLost || r.rewound.Certain || (g.intent.ReusedIDs && rowsGone) {
		return cmdline.DatabaseIsBehind
	}
	replaced := g.diagnosis.positionFault != nil && (r.NewServer || g.diagnosis.positionFault.Code == fault.CodePublicationLost)
	if replaced && rowsGone && r.losses.rowsKnownGone && g.selector.Counts.Delivered > 0 {
		return "the database seems to be behind what was published, as after a restore: its newest published rows are gone"
	}
	return ""
}

// explain returns the headline and the details of a refusal.
func (r *review) explain(f *refusal) (headline string, details fault.Advice) {
	reasons, lead := f.found, "The recovery needs a decision, because %s."
	switch headline = r.behind(); {
	case headline != "":
		details = fault.Detail(undoneEventsStay)
		if reasons, lead = r.withoutGoneRows(reasons), "Also, %s."; len(reasons) > 0 {
			details, reasons = fault.Join(details, fault.Detail("%s", display.Sentence(reasons[0]))), reasons[1:]
		}
	case r.mode.confirmed:
		headline = r.problem()
	default: // AutomaticError begins with the problem
		headline, reasons, lead = reasons[0], reasons[1:], "Also, %s."
	}
	for _, reason := range reasons {
		details = fault.Join(details, fault.Detail(lead, reason))
		lead = "Also, %s."
	}
	if r.mode.confirmed { // the suggested command may have --yes, and then shows no plan
		details.Details = append(details.Details, Assumptions(r.assumption(), r.guessedColumns())...)
	}
	return headline, details
}

// mayLoseEvents reports whether the gap may hold events that no recovery can publish.
func (r *review) mayLoseEvents() bool {
	return len(r.losses.obstacles) > 0 || r.gap.logReusesIDs() || r.behind() != ""
}

// risk says which events those are.
func (r *review) risk() fault.Advice {
	switch {
	case !r.mayLoseEvents():
		return rowsAreSafe
	case r.behind() == cmdline.DatabaseIsBehind: // a held instance saves again and again, so the checkpoint's time says nothing
		return fault.Risk("Events that were not yet published when their rows were lost cannot be recovered, if there were any.")
	case r.gap.intent.SavedAt.IsZero():
		return fault.Risk("Events that were not yet published may be lost, if their rows are gone.")
	}
	savedAt := r.gap.intent.SavedAt.UTC().Format("2006-01-02 15:04 UTC")
	return fault.Risk("Events that were not published by %s may be lost, if their rows are gone.", savedAt)
}

// Assumptions returns the fields Assumption and Columns of a Report as sentences.
func Assumptions(assumption string, columns []string) (sentences []string) {
	if assumption != "" {
		sentences = append(sentences, display.Sentence(assumption))
	}
	for _, place := range columns {
		sentences = append(sentences, "Without a checkpoint, the recovery uses "+place+".")
	}
	return sentences
}

// assumption says what the plan takes for granted.
func (r *review) assumption() string {
	g := r.gap
	var all []string
	if change := g.selector.OtherSettings(); change != "" {
		all = append(all, change+". Unless you have changed that on purpose, use its environment")
	}
	if n := g.selector.Assumed + g.oldAssumed; n > 0 {
		all = append(all, fmt.Sprintf("rows without a record (%d) count as delivered, provided that %s", n, evidence.Assumption))
	}
	if r.losses.cleanedByAge {
		all = append(all, "rows have been deleted, oldest first; no unpublished one is gone, provided that only their age decides that")
	}
	if n := r.losses.erased; n > 0 {
		all = append(all, fmt.Sprintf("some delivered rows (%d) have been deleted; no unpublished one is gone, provided that those were single cases", n))
	}
	if trust, why := r.order.leastTrusted(&g.Conflicts); trust == sortkey.Untested {
		all = append(all, why+"; they are published by that time")
	}
	return strings.Join(all, "; ")
}

// guessedColumns describes each topic and key that no setting and no checkpoint has chosen.
func (r *review) guessedColumns() (lines []string) {
	if r.gap.diagnosis.stored.Checkpoint.Ledger != "" {
		return nil
	}
	tables := map[string][]string{}
	for _, t := range r.gap.tables {
		if m, err := routing.Describe(r.cfg, t); err == nil && (m.DefaultTopic || m.DefaultKey) {
			topic := strings.NewReplacer("{aggregate_type}", "{"+m.AggregateType+"}", "{event_type}", "{"+m.EventType+"}").Replace(m.Topic)
			place := fmt.Sprintf("topic %s and key column %q", topic, cmp.Or(m.AggregateID, m.ID))
			tables[place] = append(tables[place], m.Table)
		}
	}
	for _, place := range slices.Sorted(maps.Keys(tables)) {
		lines = append(lines, fmt.Sprintf("%s, for %s; if the earlier events had others, set OUTBOXD_COLUMN_… first",
			place, tenant.Some(slices.Sorted(slices.Values(tables[place])))))
	}
	return lines
}

// logDeeds says what a recovery changes in the database.
func (j *job) logDeeds(g *gap) (deeds []Deed) {
	if repairs := g.restart.Repairs; len(repairs) > 0 {
		deeds = append(deeds, deed("repair", "repaired", "the publication (%s)", strings.Join(repairs, "; ")))
	}
	switch {
	case g.restart.DropsSlot:
		deeds = append(deeds, deed("replace", "replaced", "slot %q with a new one", j.cfg.Postgres.Slot))
	case len(g.restart.Changes) > 0:
		deeds = append(deeds, deed("create", "created", "slot %q", j.cfg.Postgres.Slot))
	}
	return deeds
}

// remainingSteps says how to get from a finished recovery to a verified connector.
func (e *executor) remainingSteps() fault.Advice {
	var steps fault.Advice
	switch {
	case e.result.Paused != nil:
		steps = fault.Run("Publishing is still paused. Once an instance is running, resume it:", "outboxd resume")
	case e.borrowed:
		steps = fault.Do("The instances continue by themselves, but these steps are left.")
	default:
		steps = fault.Do("Running instances continue by themselves within a minute. If none is running, start them as usual.")
	}

	parked := 0
	for _, entry := range e.result.Parked {
		parked += entry.Events
	}
	switch {
	case parked == 0:
	case slices.ContainsFunc(e.result.Parked, func(entry checkpoint.Parked) bool { return !e.hasRestoredTopicOf(entry) }):
		steps = fault.Join(steps, fault.Run(fmt.Sprintf("Some events are parked (%d). To see why, and how to release them, run:", parked), "outboxd status"))
	default:
		steps = fault.Join(steps, fault.Run(fmt.Sprintf("Newer events were parked while the topic was missing (%d). To publish them after the recovered ones, run:", parked),
			"outboxd parked release --all"))
	}
	if len(e.deleted.all()) > 0 {
		steps = fault.Join(steps, fault.Do("Tell the topic's consumers to read it from its beginning, and to discard the ids that they have seen. Kafka has deleted their offsets with the topic."))
	}
	return fault.Join(steps, fault.Run("Check that Kafka has every event:", "outboxd verify --wait --allow-repeats"))
}

// hasRestoredTopicOf reports whether an entry was parked for lack of a topic that exists again.
func (e *executor) hasRestoredTopicOf(entry checkpoint.Parked) bool {
	exists := slices.Contains(e.deleted.all(), entry.Topic) || (e.gap.selector.Topics[entry.Topic] && !slices.Contains(e.gap.missingTopics, entry.Topic))
	return entry.Reason == sink.ReasonUnknownTopic && exists
}
