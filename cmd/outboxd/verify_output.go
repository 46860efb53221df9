package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/accounting/verify"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/base/display"
	"github.com/outboxd/outboxd/internal/evidence"
)

// verifyResult is the output of verify --json.
type verifyResult struct {
	Events   []verifiedEvent   `json:"events,omitempty"`
	Examples []compare.Finding `json:"examples"`
	Report   compare.Report    `json:"report"`
}

// verifiedEvent is the JSON form of a verify.Answer.
type verifiedEvent struct {
	ID      string             `json:"id"`
	Table   string             `json:"table,omitempty"`
	Status  string             `json:"status"`
	Reason  string             `json:"reason,omitempty"`
	Detail  string             `json:"detail,omitempty"`
	Records []compare.Location `json:"records"`
}

func eventsJSON(answers []verify.Answer) (events []verifiedEvent) {
	for _, a := range answers {
		events = append(events, verifiedEvent{
			ID: a.ID, Table: a.Table, Status: a.Status.String(), Reason: a.Reason, Detail: a.Detail,
			Records: append([]compare.Location{}, a.Records...), // empty rather than null
		})
	}
	return events
}

// findingsByKind has the first findings of each kind, in the order of their ids.
type findingsByKind = map[compare.Kind][]compare.Finding

// verifyText returns verify's output for a person, and its error unless the report is a success. The error has the risk and
// the next step.
func verifyText(r compare.Report, answers []verify.Answer, first findingsByKind, o verifyOptions) (string, error) {
	var b strings.Builder
	for _, answer := range answers {
		b.WriteString(answer.String() + "\n")
	}
	notes := notesText(r, o)

	if failure := findFailure(r, o); failure != nil {
		b.WriteString("Not verified: " + failure.Found + ".\n")
		listed := append(o.differenceKinds(), compare.Undecided, compare.Suspect, compare.Rejected)
		if len(answers) > 0 { // they do not locate a record that is repeated or out of order
			listed = slices.DeleteFunc(listed, func(k compare.Kind) bool { return k != compare.Duplicate && k != compare.OutOfOrder })
		} else if o.Against == "" {
			b.WriteString(countsText(r))
		}
		b.WriteString(notes)
		for _, kind := range listed {
			b.WriteString(listText(kind, first[kind], r, o))
		}
		return b.String() + display.Format(o.addEnvFile(offersFix(r)).Fix), failure
	}

	n := countRows(r)
	waiting := n[evidence.Pending] + n[evidence.Parked] + n[evidence.Excluded]
	switch {
	case len(answers) > 0 && !o.SelectsByValue():
		if o.FromID != o.ToID && r.Unsettled() { // the range may have pending events whose rows are deleted
			b.WriteString(successText(r, o) + "\n")
		}
		return b.String(), nil
	case o.SelectsByValue() && waiting > 0:
		fmt.Fprintf(&b, "Not all of these events have reached consumers: %s.\n", statusList(n))
	case o.Against == "" && r.Unsettled():
		b.WriteString(successText(r, o) + "\n" + countsText(r))
	default:
		b.WriteString(successText(r, o) + "\n")
	}
	return b.String() + notes + display.Format(o.addEnvFile(nextStep(r, o)).Fix), nil
}

// nextStep says what is left to do after a report that is no failure.
func nextStep(r compare.Report, o verifyOptions) fault.Advice {
	switch fix := offersFix(r); {
	case len(fix.Fix) > 0:
		return fix
	case countRows(r)[evidence.Parked] > 0:
		return fault.Run("Parked events reach consumers only once they are released. To see the cause and the fix, run:", "outboxd parked list")
	case o.Against == "" && r.Unsettled() && r.NotRunning:
		return notRunningFix
	case o.Against == "" && r.Unsettled():
		return fault.Run("Before you rely on their delivery, wait for them:", "outboxd verify --wait --allow-repeats")
	}
	return fault.Advice{}
}

// countRows divides the compared rows by their status.
func countRows(r compare.Report) map[evidence.Status]int64 {
	n := map[evidence.Status]int64{
		evidence.Pending:  r.Counts[compare.Pending] - r.RowlessPending,
		evidence.Parked:   r.Counts[compare.Parked],
		evidence.Excluded: r.Counts[compare.Skipped],
		evidence.Missing:  r.Counts[compare.Missing],
		evidence.Unknown:  r.Counts[compare.Undecided] - r.RowlessUndecided,
	}
	delivered := r.Events
	for _, others := range n {
		delivered -= others
	}
	n[evidence.Delivered] = max(delivered, 0)
	for status, rows := range r.RejectedByStatus {
		n[status] += rows
	}
	return n
}

// statusList returns, for example, "2 are delivered, and 1 is parked".
func statusList(n map[evidence.Status]int64) string {
	var clauses []string
	for _, status := range []evidence.Status{
		evidence.Delivered, evidence.Pending, evidence.Parked, evidence.Excluded, evidence.Missing, evidence.Unknown,
	} {
		if n[status] > 0 {
			clauses = append(clauses, are(n[status], "")+" "+status.String())
		}
	}
	return joinClauses(clauses)
}

// countsText gives the statuses of all compared rows.
func countsText(r compare.Report) string {
	rows := r.Events + r.Counts[compare.Rejected]
	if rows == 0 {
		return ""
	}
	text := fmt.Sprintf("Of the %s compared, %s.\n", plural(rows, "row"), statusList(countRows(r)))
	if r.RowlessPending > 0 {
		text += fmt.Sprintf("Besides those, %s pending in the log.\n", are(r.RowlessPending, "event"))
	}
	return text
}

// notesText says what the verdict leaves unsaid, and what limited the comparison, with a line for each fact.
func notesText(r compare.Report, o verifyOptions) string {
	var b strings.Builder
	count := func(n int64, noun, format string) {
		if n > 0 {
			fmt.Fprintf(&b, format+"\n", plural(n, noun))
		}
	}
	name := func(names []string, format string) {
		for _, name := range names {
			fmt.Fprintf(&b, format+"\n", name)
		}
	}
	if o.Against == "" {
		count(r.Counts[compare.Expired]-r.Elsewhere, "delivered event", "Retention has removed %s from Kafka.")
		count(r.Counts[compare.Compacted], "delivered event", "Compaction has removed %s from Kafka.")
		count(r.Earlier-r.Elsewhere, "event", "That includes %s delivered with earlier settings.")
		if hasOnlyLeftCluster(r) && !needsRecovery(r) {
			count(r.Elsewhere, "event", "That includes %s that only the earlier Kafka cluster has: consumers must read them there, or you must send every event again with `outboxd replay --where true`.")
		} else {
			count(r.Elsewhere, "event", "Today's topics have no record of %s delivered with earlier settings, before a move.")
		}
		count(r.Counts[compare.Extra], "record", "Kafka also has %s without a row (purged, deleted or another producer's).")
	} else {
		count(r.Counts[compare.Expired]+r.Counts[compare.Pending], "event", "That leaves out %s outside the common range.")
		count(r.Rewritten, "event", "Consumers will see a difference in %s equal only apart from nulls, empty arrays, digits or quoting that Debezium changes in JSON.")
	}
	count(r.Assumed, "event", "Counting %s without a record as delivered assumes that "+evidence.Assumption+".")
	count(r.Counts[compare.Rejected], "row", "The mapping rejects %s.")
	if o.allowDuplicates {
		count(r.Counts[compare.Duplicate], "duplicate", "Kafka has %s, which --allow-repeats accepts.")
	}
	count(r.Counts[compare.Suspect], "record", "Kafka has %s in a suspect order, which concurrent transactions could explain.")
	count(r.NoID, "record", "Kafka has %s without an id; --id says where to find it.")
	if r.OtherSettings != "" && r.OtherSettingsHold {
		fmt.Fprintf(&b, "Although every row has its record, %s.\n", r.OtherSettings)
	}
	name(r.NotFound, "Kafka is not searched for the events of deleted or purged rows, and no selected row belongs to the aggregate %q.")
	isNamed := func(topic string) bool { return slices.Contains(r.AbsentTopics, topic) }
	name(slices.DeleteFunc(slices.Clone(r.MissingTopics), isNamed), "Topic %q does not exist.")
	if r.DeniedDeadLetters != "" && r.Counts[compare.Missing] > 0 {
		fmt.Fprintf(&b, "%s cannot be read, so events parked there count as missing.\n", r.DeniedDeadLetters)
	}
	for _, topic := range r.GrownUnderTraffic {
		fmt.Fprintf(&b, "Note that %s.\n", cmdline.GrownUnderTraffic(topic))
	}
	name(r.OpenTransactions, "%s ends in an open transaction: records after its start were not read.")
	return b.String()
}

// hasOnlyLeftCluster reports whether the rows that purging keeps are all from before a move to another Kafka cluster. Unlike
// another topic or key, that is hardly a mistake.
func hasOnlyLeftCluster(r compare.Report) bool {
	return len(r.Offers) > 0 && !slices.ContainsFunc(r.Offers, func(o evidence.Offer) bool { return o.Missing || !o.OnlyCluster })
}

// needsRecovery reports whether the failure's fix is a recovery, from which no other advice should distract.
func needsRecovery(r compare.Report) bool { return r.Counts[compare.Missing] > 0 || r.NeedsRecovery }

// offersFix advises on the rows that purging keeps, although no compared row is missing.
func offersFix(r compare.Report) (fix fault.Advice) {
	if needsRecovery(r) || hasOnlyLeftCluster(r) {
		return fix
	}
	missing := evidence.MissingOffers(r.Offers)
	if slices.ContainsFunc(missing, func(o evidence.Offer) bool { return o.Parked }) { // a consent now would let purging delete them
		return fault.Join(
			fault.Run("Some events were parked on their way to an earlier topic, and a release sends them there. First release them, as this command explains:", "outboxd status"),
			fault.Run("Then run this command again, which prints the one that publishes them here:", "outboxd verify"))
	}
	if len(missing) < len(r.Offers) && r.Counts[compare.Undecided] == r.Unverified { // other unknown events need a recovery
		fix = fault.Run("If consumers lack the events from before the move, as after a wrong topic, this command sends all events again:", "outboxd replay --where true")
	}
	if len(missing) > 0 {
		fix = fault.Join(fix, fault.Do("Other events were missing earlier. They have been sent again, or their rows are gone or were not compared."))
	}
	return fault.Join(fix, evidence.AdviseGivingUp(r.Offers, ""))
}

var listHeadings = map[compare.Kind]string{
	compare.Missing:    "Missing",
	compare.Undecided:  "Unknown",
	compare.Altered:    "Altered",
	compare.OutOfOrder: "Out of order",
	compare.Duplicate:  "Repeated",
	compare.Suspect:    "In a suspect order",
	compare.Rejected:   "Rejected by the mapping",
	compare.Extra:      "Only in the other relay's topics",
}

// listText lists the first findings of a kind, and counts the rest. A reason that they share is in the heading.
func listText(kind compare.Kind, first []compare.Finding, r compare.Report, o verifyOptions) string {
	if len(first) == 0 {
		return ""
	}
	first = first[:min(len(first), listedExamples)]
	reason := func(f compare.Finding) string {
		if f.Detail == "" || (kind == compare.Missing && slices.Contains(r.AbsentTopics, f.Topic)) { // the verdict has it
			return ""
		}
		return " (" + f.Detail + ")"
	}
	shared := reason(first[0])
	if first[0].ID == "" || slices.ContainsFunc(first, func(f compare.Finding) bool { return reason(f) != shared }) {
		shared = ""
	}

	var b strings.Builder
	b.WriteString(listHeadings[kind] + shared + ":\n")
	for _, f := range first {
		if f.ID == "" && f.Topic == "" { // it is about a table or a topic
			b.WriteString("  " + f.Detail + "\n")
			continue
		}
		b.WriteString("  event " + f.ID)
		if f.Topic != "" {
			b.WriteString(", topic " + f.Topic)
		}
		if f.Partition >= 0 {
			fmt.Fprintf(&b, ", partition %d, offset %d", f.Partition, f.Offset)
		}
		b.WriteString(strings.TrimPrefix(reason(f), shared) + "\n")
	}
	if more := r.Counts[kind] - int64(len(first)); more > 0 && o.out != "" {
		fmt.Fprintf(&b, "  and %d more, which are in %s\n", more, o.out)
	} else if more > 0 {
		fmt.Fprintf(&b, "  and %d more; --out FILE writes all of them\n", more)
	}
	return b.String()
}
