package main

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/delivery/compare"
	"github.com/outboxd/outboxd/internal/delivery/evidence"
	"github.com/outboxd/outboxd/internal/delivery/recovery"
)

const notRunningFix = "Start the connector. If it is running, `outboxd status` shows why it is paused, held or waiting."

const keepRows = "Do not delete outbox rows: they may be the only copy of their events. "

// summarizeReport returns the first line of verify's output, and its error unless the report is a success.
//
// An event is undecided if it is neither found in Kafka nor accounted for. A report is unsettled if the connector has
// not passed every committed event yet, so that a later comparison may find more of them delivered. With --against, the
// report compares the records of two relays instead of a table with Kafka.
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

	// Undecided events are listed beside a more serious finding. On their own they get a sentence below.
	undecided := r.Counts[compare.Undecided]
	if undecided > 0 && (hasDifferences || cannotResume) {
		findings = append(findings, fmt.Sprintf("%d undecided", undecided))
	}

	// The most serious finding decides the fix.
	failure := &fault.Error{Code: code, Exit: fault.ExitFailure}
	switch {
	case cannotResume:
		failure.Found = strings.Join(append(findings, "the connector cannot resume: "+r.PositionError), ", ")
		failure.Fix = keepRows + "`outboxd check` shows the fix."
		if r.NeedsRecovery {
			failure.Fix = keepRows + recoverFix(r) + "If a setting may be wrong, `outboxd check` shows it."
		}
	case len(r.Children) > 0:
		children := fmt.Sprintf("rows in a child table or foreign partition are not published (%s)", strings.Join(r.Children, ", "))
		failure.Found = strings.Join(append(findings, children), ", ")
		failure.Fix = keepRows + "`outboxd check` shows the fix."
	case hasDifferences:
		failure.Found = strings.Join(findings, ", ")
		failure.Fix = differenceFix(r, o)
	case r.UndecidedTables > 0:
		failure.Found = "a part of the log was passed over, and its events may be lost"
		failure.Fix = keepRows + recoverFix(r)
	case undecided > 0:
		failure.Found = fmt.Sprintf("no differences were found, but %s could not be checked and may be lost",
			plural(undecided, "event"))
		failure.Fix = undecidedFix(r)
	case o.wait.on && r.Unsettled():
		failure.Found = unsettledText(r)
		failure.Fix = keepRows + unsettledFix(r)
		if r.NotRunning {
			failure.Found += ", and no instance is reading the log"
		}
	case o.Against == "" && r.Unsettled():
		const advice = ". Before you rely on their delivery, run `outboxd verify --wait`."
		return "Pending: " + unsettledText(r) + advice, nil
	default:
		return successText(r, o), nil
	}

	headline = prefix + failure.Found + "."
	if hasDifferences && !cannotResume { // the error is printed without the headline's prefix
		failure.Found = "differences: " + failure.Found
	}
	return headline, failure
}

// describeDifferences returns a phrase, such as "3 missing", for each kind of difference that the report has.
func describeDifferences(r compare.Report, o verifyOptions) (found []string) {
	kinds := []compare.Kind{compare.Missing, compare.Altered, compare.OutOfOrder}
	if !o.allowDuplicates {
		kinds = append(kinds, compare.Duplicate)
	}
	if o.Against != "" {
		kinds = append(kinds, compare.Extra)
	}
	for _, k := range kinds {
		if n := r.Counts[k]; n > 0 {
			found = append(found, fmt.Sprintf("%d %s", n, kindLabel(k)))
		}
	}
	return found
}

func differenceFix(r compare.Report, o verifyOptions) string {
	const details = "See docs/reference/errors.md#verify_differs for the causes of each kind. " +
		"To list every difference, pass --out FILE."
	mayLackEvents := r.Counts[compare.Missing] > 0 || r.UndecidedTables > 0
	if !mayLackEvents || o.Against != "" {
		return details
	}
	return keepRows + recoverFix(r) + details
}

// recoverFix suggests the recovery that examines every missing and undecided event.
func recoverFix(r compare.Report) string {
	since := ""
	if !r.NeedsRecovery && !r.OldestAbsent.IsZero() { // no lost position or recorded gap tells recover where to look
		since = " --since " + recovery.SinceFor(r.OldestAbsent).Format(time.DateOnly)
	}
	return "Stop the connector and run `outboxd recover" + since + "`, which publishes the rows that Kafka lacks. "
}

func undecidedFix(r compare.Report) string {
	const details = "See docs/reference/errors.md#verify_undecided."
	if r.WhyLogNotRead != "" { // the log after the checkpoint could not be read
		return keepRows + unsettledFix(r)
	}

	// Unverified counts the rows that are older than the ledger.
	if r.Unverified != r.Counts[compare.Undecided] {
		return keepRows + recoverFix(r) + details
	}

	const tooOld = "These rows are older than the connector's ledger, and Kafka no longer has records of their age. "
	if r.NewestUnverified.IsZero() {
		return tooOld + "Select the later ones with --from-id. " + details
	}
	since := r.NewestUnverified.Add(time.Second).Format(time.RFC3339)
	return tooOld + "`outboxd verify --wait --since " + since + "` checks the later ones. " + details
}

// unsettledText says why the connector is not known to have passed every committed event.
func unsettledText(r compare.Report) string {
	pending := r.Counts[compare.Pending]
	switch {
	case r.WhyLogNotRead != "":
		return "the log may hold events that are not in Kafka, because " + r.WhyLogNotRead
	case len(r.Uncaptured) > 0:
		return "the connector does not capture " + strings.Join(r.Uncaptured, ", ") + " yet"
	case pending > 0 && r.Events == 0:
		return fmt.Sprintf("the table has no rows to compare, and the log has %s that the checkpoint has not passed",
			plural(pending, "event"))
	case pending > 0:
		return fmt.Sprintf("the connector has yet to deliver %s", plural(pending, "event"))
	}
	return "the checkpoint has not passed every event in the log, or a snapshot is unfinished"
}

func unsettledFix(r compare.Report) string {
	if r.WhyLogNotRead != "" {
		return "Run `outboxd verify --wait` with the connector's environment, where its checkpoint can be read."
	}
	if len(r.Uncaptured) > 0 {
		return "Start or restart every instance with this OUTBOXD_TABLES. " +
			"`outboxd status` shows what it is waiting for. Then run `outboxd verify --wait` again."
	}
	return "If the connector is stopped, start it. `outboxd status` shows what it is waiting for. " +
		"Then run `outboxd verify --wait` again."
}

func successText(r compare.Report, o verifyOptions) string {
	if o.Against != "" {
		return fmt.Sprintf("Verified: both relays have the same %s in their common range.", plural(r.Matched, "event"))
	}
	delivered := r.Matched + r.Counts[compare.Expired] + r.Counts[compare.Compacted]
	text := fmt.Sprintf("Verified: %s delivered, and none is missing or pending", plural(delivered, "event"))
	if r.Events == 0 {
		text = "Verified: there are no rows to compare, and the checkpoint has passed every event in the log"
	}

	accountedFor := []struct {
		kind compare.Kind
		text string
	}{
		{compare.Parked, "parked"},
		{compare.Skipped, "skipped or left out on purpose"},
		{compare.Rejected, "rejected by the mapping"},
	}
	for _, rest := range accountedFor {
		if n := r.Counts[rest.kind]; n > 0 {
			text += fmt.Sprintf("; %d %s", n, rest.text)
		}
	}
	return text + "."
}

func kindLabel(k compare.Kind) string { return strings.ReplaceAll(string(k), "_", " ") }

// The kinds of findings in the order of the output. The counts of the first group are shown even if they are zero.
var (
	alwaysCounted  = []compare.Kind{compare.Missing, compare.Altered, compare.OutOfOrder, compare.Duplicate}
	countedIfFound = []compare.Kind{
		compare.Undecided, compare.Suspect, compare.Pending, compare.Expired, compare.Compacted,
		compare.Parked, compare.Skipped, compare.Rejected, compare.Extra,
	}
)

// verifyText returns the output that follows the first line. out is the value of --out.
func verifyText(r compare.Report, shown []compare.Finding, out string) string {
	return countsText(r) + caveatsText(r) + examplesText(r, shown, out)
}

func countsText(r compare.Report) string {
	var b strings.Builder
	fmt.Fprintf(&b, "events    %d\nrecords   %d\nmatched   %d\n", r.Events, r.Records, r.Matched)
	for _, k := range slices.Concat(alwaysCounted, countedIfFound) {
		if n := r.Counts[k]; n > 0 || slices.Contains(alwaysCounted, k) {
			fmt.Fprintf(&b, "%-12s %d\n", kindLabel(k), n)
		}
	}
	return b.String()
}

// caveatsText says how the order was checked, and what limited the comparison.
func caveatsText(r compare.Report) string {
	var b strings.Builder
	checkedBy := make([]string, 0, len(r.Order))
	for basis, n := range r.Order { // a basis is what gives the expected order, such as the log position
		checkedBy = append(checkedBy, fmt.Sprintf("%s (%d aggregates)", basis, n))
	}
	slices.Sort(checkedBy)
	if len(checkedBy) > 0 {
		fmt.Fprintf(&b, "order checked by %s\n", strings.Join(checkedBy, ", "))
	}
	if r.NoID > 0 {
		fmt.Fprintf(&b, "%d records have no id; specify its location with --id\n", r.NoID)
	}
	for _, t := range r.MissingTopics {
		fmt.Fprintf(&b, "topic %s does not exist\n", t)
	}
	if r.DeniedDeadLetters != "" && r.Counts[compare.Missing] > 0 {
		fmt.Fprintf(&b, "%s cannot be read, so events parked there count as missing\n", r.DeniedDeadLetters)
	}
	if r.Assumed > 0 {
		fmt.Fprintf(&b, "%d expired events count as delivered, provided that %s\n", r.Assumed, evidence.Assumption)
	}
	for _, t := range r.OpenTransactions {
		fmt.Fprintf(&b, "%s ends in an open transaction: records after its start were not read\n", t)
	}
	return b.String()
}

func examplesText(r compare.Report, shown []compare.Finding, out string) string {
	var b strings.Builder
	var all int64
	for _, n := range r.Counts {
		all += n
	}
	for _, e := range shown {
		at := ""
		if e.Partition >= 0 {
			at = fmt.Sprintf(" at %d/%d", e.Partition, e.Offset)
		}
		if e.Topic == "" && e.ID == "" { // the finding is about a table, not an event
			fmt.Fprintf(&b, "  %-12s %s\n", kindLabel(e.Kind), e.Detail)
			continue
		}
		fmt.Fprintf(&b, "  %-12s %s id %s%s %s\n", kindLabel(e.Kind), e.Topic, e.ID, at, e.Detail)
	}
	if rest := all - int64(len(shown)); rest > 0 && out == "" {
		fmt.Fprintf(&b, "  and %d more; --out FILE writes all of them\n", rest)
	}
	return b.String()
}
