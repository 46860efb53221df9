package main

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/recovery"
	"github.com/outboxd/outboxd/internal/base/display"
	"github.com/outboxd/outboxd/internal/evidence"
)

// recoveryText returns the result of a recovery. err is its failure, which is printed afterwards.
func (p *process) recoveryText(r *recovery.Report, err error) string {
	switch {
	case err != nil && r.Position != "":
		return p.outcomeText("Incomplete", r)
	case err != nil && r.Begun:
		return "Not recovered: the connector cannot continue yet. Do not delete outbox rows.\n"
	case err != nil: // a refusal says it all
		return ""
	case !r.Needed && r.TopicsCompared:
		return "Nothing to recover: the connector can continue, and no event is missing.\n"
	case !r.Needed:
		return "Nothing to recover: the connector can continue where it left off.\n" +
			p.stepsText(fault.Run("The topics were not compared with the rows. If events may be missing there, run:", "outboxd verify"))
	case r.DryRun:
		return p.planText(r, fault.Run("This was a dry run, which changed nothing. To recover, run:", r.Command))
	}
	return p.outcomeText("Recovered", r)
}

func (p *process) stepsText(steps ...fault.Advice) string {
	return display.Format(p.addEnvFile(fault.Join(steps...)).Fix)
}

// planText says what a recovery will do. last is the step that ends the text.
func (p *process) planText(r *recovery.Report, last fault.Advice) string {
	missing := r.Rows.FromTable + r.Rows.FromLog
	publishes := "The recovery finds no event to publish."
	if missing > 0 {
		publishes = fmt.Sprintf("The recovery will publish %s that Kafka lacks.%s", plural(missing, "event"), creationPeriod(r.Rows))
	}
	sentences := append([]string{"Recoverable: " + r.Problem + ".", publishes}, recoveryEffects(r, missing, false)...)
	if r.Pause > 0 {
		sentences = append(sentences, fmt.Sprintf("Meanwhile publishing pauses, for about %s and until those events are out.", max(r.Pause.Round(time.Second), time.Second)))
	}
	var topics fault.Advice
	if len(r.TopicCommands) > 0 {
		topics = fault.Run("When the recovery asks for it, and not before, the administrator must run:", r.TopicCommands...)
	}
	return display.Wrap(sentences...) + p.stepsText(r.First, topics, last)
}

// outcomeText says what a recovery has done, and what is left to do.
func (p *process) outcomeText(verdict string, r *recovery.Report) string {
	published := fmt.Sprintf("published %s that Kafka lacked", plural(r.Published, "event"))
	if r.Published == 0 {
		published = "no event was published"
	}
	if r.Published+r.Rows.FromTable+r.Rows.FromLog == 0 {
		published = "found no event to publish"
	}
	sentences := append([]string{verdict + ": " + published + "."}, recoveryEffects(r, r.Published, true)...)
	return display.Wrap(sentences...) + p.stepsText(r.First, r.Afterwards)
}

func creationPeriod(rows recovery.Counts) string {
	const minute = "2006-01-02 15:04"
	from, to := rows.Oldest.UTC().Format(minute), rows.Newest.UTC().Format(minute)
	switch {
	case rows.Oldest.IsZero():
		return ""
	case from == to:
		return " The rows are from " + to + " UTC."
	}
	return " The rows are from " + from + " to " + to + " UTC."
}

// recoveryEffects returns the sentences that a plan and a result share. events is the number that is published.
func recoveryEffects(r *recovery.Report, events int64, done bool) (sentences []string) {
	say := func(d recovery.Deed) {
		if done {
			sentences = append(sentences, d.Done)
		} else {
			sentences = append(sentences, d.Planned)
		}
	}
	for _, action := range r.Actions {
		say(action)
	}
	counts := r.Rows
	if done { // the step that releases the parked events has their number, which has grown since the comparison
		counts.Parked = 0
	}
	if rows := unpublishedRows(counts); rows != "" {
		say(recovery.Deed{Planned: "It will not publish " + rows + ".", Done: "It did not publish " + rows + "."})
	}

	switch {
	case events == 0:
	case r.Overtaken.Count > 0:
		sentences = append(sentences, fmt.Sprintf("Consumers get %s out of order, after a later one of the same key.", plural(r.Overtaken.Count, "event")))
	case r.InOrder:
		sentences = append(sentences, "Consumers get the events in order.")
	default:
		sentences = append(sentences, "Consumers may get some of the events out of order.")
	}
	if repeats := min(r.Repeats, events); repeats > 0 {
		sentences = append(sentences, fmt.Sprintf("They may have seen %d of them before, under the same ids.", repeats))
	}

	risks := r.Risks
	if r.Vanished > 0 {
		risks = append(slices.Clip(risks), fmt.Sprintf("The events of %s are lost, because those were deleted during the recovery.", plural(r.Vanished, "row")))
	}
	if n := r.Rows.FromTable + r.Rows.FromLog - r.Vanished - events; n > 0 && r.Parked == 0 {
		risks = append(slices.Clip(risks), fmt.Sprintf("It could not publish %s, and the warnings in its log say why.", plural(n, "further event")))
	}
	if len(risks) == 0 && r.Rows.MissingBeforeSince+r.Rows.TooOld+r.Rows.Doubtful() == 0 {
		risks = []string{"No event is lost, unless its row was deleted before outboxd could publish it."}
	}
	return slices.Concat(sentences, risks, recovery.Assumptions(r.Assumption, r.Columns))
}

// unpublishedRows lists the undelivered rows that a recovery does not publish, or returns "" if there are none.
func unpublishedRows(rows recovery.Counts) string {
	var groups []string
	for _, group := range []struct {
		n      int64
		status evidence.Status
		why    string
	}{
		{rows.Parked, evidence.Parked, "in the dead-letter topic"},
		{rows.Skipped, evidence.Excluded, "skipped or dropped"},
		{rows.LeftOut, evidence.Excluded, "left out on purpose"},
		{rows.MissingBeforeSince, evidence.Missing, "created before --since, but NEVER PUBLISHED"},
		{rows.TooOld, evidence.Unknown, "created before --since"},
		{rows.Expired, evidence.Unknown, "may have expired"},
		{rows.Unrecorded, evidence.Unknown, "may have been left out on purpose"},
	} {
		if group.n > 0 {
			groups = append(groups, fmt.Sprintf("%s (%s)", plural(group.n, group.status.String()+" row"), group.why))
		}
	}
	return strings.Join(groups, ", or ")
}
