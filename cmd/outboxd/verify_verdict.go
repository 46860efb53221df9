package main

import (
	"fmt"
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
	keepRows      = fault.Risk("Do not delete outbox rows: they may be the only copy of their events.")
	checkFix      = fault.Run("To see the fix, run:", "outboxd check")
)

// summarizeReport returns the first line of verify's output, and its error unless the report is a success.
//
// A report is unsettled if the connector has not passed every committed event yet, so that a later comparison may find
// more of them delivered. With --against, the report compares the records of two relays instead of a table with Kafka.
func summarizeReport(r compare.Report, o verifyOptions) (headline string, err error) {
	findings := describeDifferences(r, o)
	hasDifferences := len(findings) > 0
	cannotResume := r.PositionError != ""
	code := fault.CodeVerifyUndecided
	prefix := "Undecided: "
	if hasDifferences {
		code = fault.CodeVerifyDiffers
		prefix = "Differences: "
	}

	// Unknown events are listed beside a more serious finding. On their own they get a sentence below.
	unknown := r.Counts[compare.Undecided]
	if unknown > 0 && (hasDifferences || cannotResume) {
		findings = append(findings, fmt.Sprintf("%d unknown", unknown))
	}

	// The most serious finding decides the fix.
	var found string
	var fix fault.Advice
	switch {
	case r.OtherSettings != "" && !r.OtherSettingsHold:
		found = strings.Join(append(findings, r.OtherSettings), ", ")
		fix = fault.Join(keepRows, fault.Do(evidence.OtherSettingsFix))
		if r.NeedsRecovery { // a start would put new events ahead of the missing ones
			fix = fault.Join(keepRows, fault.Do("If the connector is not to run with these settings, use its environment instead."),
				fault.Run("Otherwise pause or stop the connector, and publish the rows that Kafka lacks before it continues:", "outboxd recover"))
		}
	case cannotResume:
		found = strings.Join(append(findings, "the connector cannot resume: "+r.PositionError), ", ")
		fix = fault.Join(keepRows, checkFix)
		if r.NeedsRecovery {
			fix = fault.Join(recoverFix(r, o), fault.Do("If a setting may be wrong, `outboxd check` shows it."))
		}
	case len(r.Children) > 0:
		children := fmt.Sprintf("rows in a child table or foreign partition are not published (%s)", strings.Join(r.Children, ", "))
		found, fix = strings.Join(append(findings, children), ", "), fault.Join(keepRows, checkFix)
	case hasDifferences:
		found, fix = strings.Join(findings, ", "), differenceFix(r, o)
	case r.AwaitsCensus:
		found, fix = unsettledText(r), unsettledFix(r)
	case r.UndecidedTables > 0:
		found, fix = "a part of the log was passed over, and its events may be lost", recoverFix(r, o)
	case len(r.BrokenTopics) > 0:
		found, fix = strings.Join(r.BrokenTopics, " and ")+" lost records, so events may be missing", recoverFix(r, o)
	case unknown > 0:
		found = fmt.Sprintf("no differences were found, but the status of %s is unknown", plural(unknown, "event"))
		fix = unknownFix(r, o)
	case o.wait.on && r.Unsettled():
		found, fix = unsettledText(r), unsettledFix(r)
		if r.NotRunning {
			found += ", and no instance is reading the log"
		}
	case o.Against == "" && r.Unsettled():
		return "Pending: " + unsettledText(r) + ". Before you rely on their delivery, run `outboxd verify --wait --allow-repeats`.", nil
	default:
		return successText(r, o), nil
	}

	headline = prefix + found + "."
	if hasDifferences && !cannotResume { // the error is printed without the headline's prefix
		found = "differences: " + found
	}
	return headline, fault.New(code, fault.ExitFailure, nil, found, fix)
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

// describeDifferences returns a phrase, such as "3 missing", for each kind of difference that the report has.
func describeDifferences(r compare.Report, o verifyOptions) (found []string) {
	for _, k := range o.differenceKinds() {
		if n := r.Counts[k]; n > 0 {
			found = append(found, fmt.Sprintf("%d %s", n, strings.ReplaceAll(string(k), "_", " ")))
		}
	}
	return found
}

// differenceFix advises on a report with differences, and on the events beside them that may not be in Kafka.
func differenceFix(r compare.Report, o verifyOptions) fault.Advice {
	onlyDuplicates := r.Counts[compare.Duplicate] > 0 && !o.allowDuplicates && len(describeDifferences(r, o)) == 1
	var fix fault.Advice
	switch {
	case o.Against != "":
	case r.AwaitsCensus && r.Counts[compare.Missing] == 0:
		fix = fault.Join(fault.Detail("Also, %s.", unsettledText(r)), unsettledFix(r))
	case r.Counts[compare.Missing] > 0 || r.UndecidedTables > 0: // the recovery examines the unknown events too
		fix = recoverFix(r, o)
	case r.Counts[compare.Undecided] > 0:
		fix = unknownFix(r, o)
	case r.Unsettled() && o.wait.on:
		fix = fault.Join(fault.Detail("Also, %s.", unsettledText(r)), unsettledFix(r))
	case onlyDuplicates && r.Unsettled():
		fix = fault.Risk("No event was found missing, but %s.", unsettledText(r))
	case onlyDuplicates:
		fix = fault.Risk("No event is missing.")
	}
	if r.Counts[compare.Altered] > 0 && o.mayHideUpdates {
		fix = fault.Join(fix, fault.Do("If the application completes an event after its insert, and the publication has only inserts, see `outboxd help pg.updates`."))
	}
	if !onlyDuplicates {
		return fault.Join(fix, fault.Do("To list every difference, pass --out FILE."))
	}
	if o.Against != "" {
		fix = fault.Risk("Neither relay lacks an event in their common range.")
	}
	return fault.Join(fix,
		fault.Detail("At-least-once delivery sends some events again after a crash or a rejected event."),
		fault.Do("To accept duplicates, run the command again with --allow-repeats."))
}

// recoverFix suggests the recovery that examines every missing and unknown event.
func recoverFix(r compare.Report, o verifyOptions) fault.Advice {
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
	if o.lacksTopic { // a running instance would publish its new events there first
		publish = fault.Run("Do not create the missing topic yet. To restore it, and publish the rows that Kafka lacks, run:", command)
	}
	if r.MayBeCopy {
		publish = fault.Join(publish, cmdline.LeaveOutCopyFix())
	}
	if r.Records == 0 { // publishing cannot put an old event behind a newer one
		return fault.Join(keepRows, publish, moved, retired)
	}
	return fault.Join(keepRows, moved, publish, retired)
}

func unknownFix(r compare.Report, o verifyOptions) fault.Advice {
	if r.WhyLogNotRead != "" { // the log after the checkpoint could not be read
		return unsettledFix(r)
	}
	if r.Unverified != r.Counts[compare.Undecided] { // Unverified counts the rows that are older than the ledger
		return recoverFix(r, o)
	}

	tooOld := fault.Join(keepRows,
		fault.Detail("The unknown rows are older than the connector's ledger, and Kafka no longer has records of their age."))
	if r.NewestUnverified.IsZero() {
		return fault.Join(tooOld, fault.Do("Select the later ones with --from-id."))
	}
	since := r.NewestUnverified.Add(time.Second).Format(time.RFC3339)
	return fault.Join(tooOld, fault.Run("To check the later ones, run:", "outboxd verify --wait --allow-repeats --since "+since))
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

func successText(r compare.Report, o verifyOptions) string {
	if o.Against != "" {
		return fmt.Sprintf("Verified: both relays have the same %s in their common range.", plural(r.Matched, "event"))
	}
	n := countStatuses(r)
	text := fmt.Sprintf("Verified: %s delivered, and none is missing or pending", plural(n[evidence.Delivered], "event"))
	switch {
	case r.Events > 0 || r.Counts[compare.Rejected] > 0:
	case o.SelectsByValue():
		return "Nothing to verify: no event's row is selected."
	case o.FromID != "" || o.ToID != "":
		return "Nothing to verify: no selected row has an id in this range."
	default:
		text = "Verified: there are no rows to compare, and the checkpoint has passed every event in the log"
	}
	if n[evidence.Parked] > 0 {
		text += fmt.Sprintf("; %d parked", n[evidence.Parked])
	}
	if n[evidence.Excluded] > 0 {
		text += fmt.Sprintf("; %d excluded (skipped or left out)", n[evidence.Excluded])
	}
	return text + "."
}
