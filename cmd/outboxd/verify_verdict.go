package main

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/accounting/recovery"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/evidence"
)

var (
	notRunningFix = fault.Run("Start the connector. If it is running, this command shows why it is paused, held or waiting:", "outboxd status")
	keepRows      = fault.Risk("Consumers may lack events. Do not delete outbox rows: they may be the only copy.")
	checkFix      = fault.Run("To see the fix, run:", "outboxd check")
)

// findFailure returns the fault of a report, or nil if it is a success. Its Found is the report's first sentence.
//
// A report is unsettled if the connector has not passed every committed event yet, so that a later comparison may find
// more of them delivered. With --against, the report compares the records of two relays instead of a table with Kafka.
func findFailure(r compare.Report, o verifyOptions) *fault.Error {
	differences := describeDifferences(r, o)
	unknown := r.Counts[compare.Undecided]

	// The most serious finding is the cause, and decides the fix.
	cause := causeOfLoss(r)
	var fix fault.Advice
	switch {
	case r.OtherSettings != "" && !r.OtherSettingsHold:
		cause, fix = r.OtherSettings, fault.Join(keepRows, fault.Do(evidence.OtherSettingsFix))
		if r.NeedsRecovery { // a start would put new events ahead of the missing ones
			fix = fault.Join(keepRows, fault.Do("If the connector is not to run with these settings, use its environment instead."),
				fault.Run("Otherwise pause or stop the connector, and publish the rows that Kafka lacks before it continues:", "outboxd recover"))
		}
	case r.PositionError != "":
		differences = append(differences, "the connector cannot resume: "+cmp.Or(r.PositionProblem, r.PositionError))
		fix = fault.Join(keepRows, checkFix)
		if r.NeedsRecovery {
			fix = fault.Join(recoverFix(r), fault.Do("If a setting may be wrong, `outboxd check` shows it."))
		}
	case len(r.Children) > 0:
		cause = fmt.Sprintf("rows in a child table or foreign partition are not published (%s)", strings.Join(r.Children, ", "))
		fix = fault.Join(keepRows, checkFix)
	case len(differences) > 0:
		fix = differenceFix(r, o)
	case r.AwaitsCensus:
		cause, fix = unsettledText(r), unsettledFix(r)
	case r.UndecidedTables > 0 || len(r.BrokenTopics) > 0:
		cause, fix = cmp.Or(cause, "the connector may not have read every row")+", so events may be missing from Kafka", recoverFix(r)
	case unknown > 0:
		cause, fix = "it is unknown whether "+plural(unknown, "event")+" reached Kafka", unknownFix(r)
	case o.wait.on && r.Unsettled():
		cause, fix = pendingText(r), unsettledFix(r)
	default:
		return nil
	}

	code := fault.CodeVerifyUndecided
	if len(describeDifferences(r, o)) > 0 {
		code = fault.CodeVerifyDiffers
	}
	if cause != "" {
		differences = slices.Insert(differences, 0, cause)
	}
	return fault.New(code, fault.ExitFailure, nil, joinClauses(differences), fix)
}

// causeOfLoss says why events are or may be missing, or returns "" if that is unknown.
func causeOfLoss(r compare.Report) string {
	var causes []string
	for _, topic := range slices.Compact(slices.Sorted(slices.Values(slices.Concat(r.DeletedTopics, r.AbsentTopics)))) {
		state := "does not exist"
		if slices.Contains(r.DeletedTopics, topic) {
			state = "was deleted"
		}
		causes = append(causes, fmt.Sprintf("topic %q %s", topic, state))
	}
	if len(r.BrokenTopics) > len(causes) { // a deleted topic is among them
		causes = append(causes, strings.Join(r.BrokenTopics, " and ")+" lost records")
	}
	if r.Unlogged {
		causes = append(causes, "some rows never reached the log")
	}
	return strings.Join(causes, ", ")
}

// joinClauses returns "a", "a, and b" or "a, b, and c".
func joinClauses(clauses []string) string {
	last := len(clauses) - 1
	if last < 1 {
		return strings.Join(clauses, "")
	}
	return strings.Join(clauses[:last], ", ") + ", and " + clauses[last]
}

// are returns "1 event is" or "2 events are". noun may be empty.
func are(n int64, noun string) string {
	subject := strconv.FormatInt(n, 10)
	if noun != "" {
		subject = plural(n, noun)
	}
	if n == 1 {
		return subject + " is"
	}
	return subject + " are"
}

// differenceKinds returns the kinds of findings that are differences.
func (o verifyOptions) differenceKinds() []compare.Kind {
	kinds := []compare.Kind{compare.Missing, compare.Altered, compare.OutOfOrder}
	if !o.allowDuplicates {
		kinds = append(kinds, compare.Duplicate)
	}
	if o.Against != "" {
		kinds = append(kinds, compare.Extra)
	}
	return kinds
}

// describeDifferences returns a clause for each kind of difference that the report has.
func describeDifferences(r compare.Report, o verifyOptions) (clauses []string) {
	for _, kind := range o.differenceKinds() {
		switch n := r.Counts[kind]; {
		case n == 0:
		case kind == compare.Missing && o.Against != "":
			clauses = append(clauses, are(n, "event")+" missing from the other relay's topics")
		case kind == compare.Missing:
			clauses = append(clauses, are(n, "event")+" missing from Kafka")
		case kind == compare.Extra:
			clauses = append(clauses, are(n, "record")+" only in the other relay's topics")
		default:
			clauses = append(clauses, are(n, "record")+" "+strings.ReplaceAll(string(kind), "_", " "))
		}
	}
	return clauses
}

// differenceFix advises on a report with differences, and on the events beside them that may not be in Kafka.
func differenceFix(r compare.Report, o verifyOptions) fault.Advice {
	onlyDuplicates := r.Counts[compare.Duplicate] > 0 && !o.allowDuplicates && len(describeDifferences(r, o)) == 1
	var fix fault.Advice
	switch {
	case o.Against != "":
		fix = fault.Do("To list every difference, pass --out FILE.")
	case r.AwaitsCensus && r.Counts[compare.Missing] == 0:
		fix = fault.Join(fault.Detail("Also, %s.", unsettledText(r)), unsettledFix(r))
	case r.Counts[compare.Missing] > 0 || r.UndecidedTables > 0: // the recovery examines the unknown events too
		fix = recoverFix(r)
	case r.Counts[compare.Undecided] > 0:
		fix = unknownFix(r)
	case r.Unsettled() && o.wait.on:
		fix = fault.Join(fault.Detail("Also, %s.", unsettledText(r)), unsettledFix(r))
	case onlyDuplicates && r.Unsettled():
		fix = fault.Risk("No event was found missing, but %s.", unsettledText(r))
	case onlyDuplicates:
		fix = fault.Risk("No event is missing.")
	default:
		fix = fault.Join(fault.Risk("Consumers may not have got those events as the table has them, so do not delete their rows."),
			fault.Do("To send their aggregates again, as the rows are and in their order, use outboxd replay with --aggregate."))
	}
	if r.Counts[compare.Altered] > 0 && o.mayHideUpdates {
		fix = fault.Join(fix, fault.Do("If the application completes an event after its insert, and the publication has only inserts, see `outboxd help pg.updates`."))
	}
	if !onlyDuplicates {
		return fix
	}
	if o.Against != "" {
		fix = fault.Risk("Neither relay lacks an event in their common range.")
	}
	return fault.Join(fix,
		fault.Detail("At-least-once delivery sends some events again after a crash or a rejected event."),
		fault.Do("To accept duplicates, run the command again with --allow-repeats."))
}

// recoverFix suggests the recovery that examines every missing and unknown event.
func recoverFix(r compare.Report) fault.Advice {
	command := "outboxd recover"
	if !r.NeedsRecovery && !r.OldestAbsent.IsZero() { // no lost position or recorded gap tells recover where to look
		command += " --since " + recovery.SinceFor(r.OldestAbsent).Format(time.DateOnly)
	}
	var moved, retired fault.Advice
	if !r.MovedAt.IsZero() {
		moved = fault.Run(recovery.MovedText(r.MovedAt)+", run:", "outboxd recover --since "+r.MovedAt.Format(time.RFC3339Nano))
	}
	missing := evidence.MissingOffers(r.Offers)
	if retired = evidence.AdviseGivingUp(missing, ""); len(missing) == 0 && len(r.MissingTopics) > 0 {
		retired = fault.Do("If a topic was deleted on purpose, `outboxd purge --older-than AGE --dry-run` prints the command that deletes its rows.")
	}
	publish := fault.Run("To publish the rows that Kafka lacks, run:", command)
	if len(r.AbsentTopics)+len(r.DeletedTopics) > 0 { // a running instance would publish its new events there first
		publish = fault.Run("Do not create the topic yourself. To restore it with every event that still has its row, run:", command)
	}
	if r.MayBeCopy {
		publish = fault.Join(publish, cmdline.LeaveOutCopyFix())
	}
	if r.Records == 0 { // publishing cannot put an old event behind a newer one
		return fault.Join(keepRows, publish, moved, retired)
	}
	return fault.Join(keepRows, moved, publish, retired)
}

func unknownFix(r compare.Report) fault.Advice {
	if r.WhyLogNotRead != "" { // the log after the checkpoint could not be read
		return unsettledFix(r)
	}
	if r.Unverified != r.Counts[compare.Undecided] { // Unverified counts the rows that are older than the ledger
		return recoverFix(r)
	}

	tooOld := fault.Join(keepRows,
		fault.Detail("Their rows are older than the connector's records, and Kafka no longer has events of their age."))
	if r.NewestUnverified.IsZero() {
		return fault.Join(tooOld, fault.Do("Select the later ones with --from-id."))
	}
	since := r.NewestUnverified.Add(time.Second).Format(time.RFC3339)
	return fault.Join(tooOld, fault.Run("To check the later ones, run:", "outboxd verify --wait --allow-repeats --since "+since))
}

// pendingText is unsettledText, and says if nothing is going to change that.
func pendingText(r compare.Report) string {
	if r.NotRunning {
		return unsettledText(r) + ", and no instance is reading the log"
	}
	return unsettledText(r)
}

// unsettledText says why the connector is not known to have passed every committed event.
func unsettledText(r compare.Report) string {
	pending := r.Counts[compare.Pending]
	switch {
	case r.WhyLogNotRead != "":
		return "the log may hold events that are not in Kafka, because " + r.WhyLogNotRead
	case len(r.Uncaptured) > 0:
		return "the connector does not capture " + strings.Join(r.Uncaptured, ", ") + " yet"
	case r.AwaitsCensus:
		return "the connector has yet to check whether rows reached a table without passing through the log"
	case pending > 0 && r.Events == 0:
		return fmt.Sprintf("the table has no rows to compare, and the log has %s that the checkpoint has not passed",
			plural(pending, "event"))
	case pending > 0:
		return fmt.Sprintf("the connector has yet to deliver %s", plural(pending, "event"))
	}
	return "the checkpoint has not passed every event in the log, or a snapshot is unfinished"
}

func unsettledFix(r compare.Report) fault.Advice {
	const again = "outboxd verify --wait --allow-repeats"
	if r.WhyLogNotRead != "" {
		return fault.Join(keepRows, fault.Run("With the connector's environment, where its checkpoint can be read, run:", again))
	}
	start := "If the connector is stopped, start it."
	if len(r.Uncaptured) > 0 {
		start = "Start or restart every instance with this OUTBOXD_TABLES."
	}
	return fault.Join(keepRows, fault.Do("%s `outboxd status` shows what it is waiting for.", start), fault.Run("Then run:", again))
}

// successText returns the first sentence of a report that is no failure.
func successText(r compare.Report, o verifyOptions) string {
	n := countRows(r)
	switch {
	case o.Against != "":
		return fmt.Sprintf("Verified: both relays have the same %s in their common range.", plural(r.Matched, "event"))
	case r.Unsettled():
		return "Pending: " + pendingText(r) + "."
	case r.Events > 0 || r.Counts[compare.Rejected] > 0:
	case o.SelectsByValue():
		return "Nothing to verify: no event's row is selected."
	case o.FromID != "" || o.ToID != "":
		return "Nothing to verify: no selected row has an id in this range."
	default:
		return "Verified: there are no rows to compare, and the checkpoint has passed every event in the log."
	}
	text := fmt.Sprintf("Verified: %s delivered, and none is missing or pending", plural(n[evidence.Delivered], "event"))
	if n[evidence.Parked] > 0 {
		text += fmt.Sprintf("; %d parked", n[evidence.Parked])
	}
	if n[evidence.Excluded] > 0 {
		text += fmt.Sprintf("; %d excluded (skipped or left out)", n[evidence.Excluded])
	}
	return text + "."
}
