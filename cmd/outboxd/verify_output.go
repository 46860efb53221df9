package main

import (
	"fmt"
	"maps"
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

// verifyText returns verify's output for a person, and its error unless the report is a success.
func verifyText(r compare.Report, answers []verify.Answer, shown []compare.Finding, o verifyOptions) (string, error) {
	headline, failure := summarizeReport(r, o)
	var sentences strings.Builder
	for _, answer := range answers {
		sentences.WriteString(answer.String() + "\n")
	}
	text := sentences.String()
	switch {
	case len(answers) > 0 && failure == nil && o.SelectsByValue():
		return text + headline + "\n" + caveatsText(r, o), nil
	case len(answers) > 0 && failure == nil:
		if o.FromID != o.ToID && r.Unsettled() { // the range may have pending events whose rows are deleted
			text += headline + "\n"
		}
		return text, nil
	case len(answers) > 0:
		// The answers do not locate a duplicate or a record that is out of order.
		shown = slices.DeleteFunc(slices.Clone(shown), func(f compare.Finding) bool {
			return f.Kind != compare.Duplicate && f.Kind != compare.OutOfOrder
		})
		return text + headline + "\n" + caveatsText(r, o) + examplesText(shown, 0), failure
	case failure == nil && o.Against == "" && r.Unsettled(): // this verdict does not count the delivered events
		return headline + "\n" + countsText(r) + caveatsText(r, o), nil
	case failure == nil:
		return headline + "\n" + caveatsText(r, o), nil
	}

	var unlisted int64
	shown = slices.DeleteFunc(slices.Clone(shown), func(f compare.Finding) bool { return !o.lists(f.Kind) })
	if o.out == "" {
		unlisted = -int64(len(shown))
		for kind, n := range r.Counts {
			if o.lists(kind) {
				unlisted += n
			}
		}
	}
	return headline + "\n" + countsText(r) + caveatsText(r, o) + examplesText(shown, unlisted), failure
}

// lists reports whether the text names the events of a kind. Those that are delivered and in order are only counted.
func (o verifyOptions) lists(kind compare.Kind) bool {
	switch kind {
	case compare.Expired, compare.Compacted:
		return false
	case compare.Extra, compare.Duplicate:
		return slices.Contains(o.differenceKinds(), kind)
	}
	return true
}

// statusOfKind has the kinds of findings that are a status.
var statusOfKind = map[compare.Kind]evidence.Status{
	compare.Expired:   evidence.Delivered,
	compare.Compacted: evidence.Delivered,
	compare.Pending:   evidence.Pending,
	compare.Parked:    evidence.Parked,
	compare.Skipped:   evidence.Excluded,
	compare.Missing:   evidence.Missing,
	compare.Undecided: evidence.Unknown,
}

func countStatuses(r compare.Report) map[evidence.Status]int64 {
	n := map[evidence.Status]int64{}
	maps.Copy(n, r.RejectedByStatus)
	n[evidence.Delivered] += r.Matched
	for kind, status := range statusOfKind {
		n[status] += r.Counts[kind]
	}
	return n
}

// countsText has a line for each status that some event has.
func countsText(r compare.Report) string {
	var b strings.Builder
	row := labeledRows(&b, 12)
	n := countStatuses(r)
	for _, status := range []evidence.Status{
		evidence.Delivered, evidence.Pending, evidence.Parked, evidence.Excluded, evidence.Missing, evidence.Unknown,
	} {
		if n[status] > 0 {
			row(status.String(), "%d", n[status])
		}
	}
	return b.String()
}

// caveatsText says what the verdict leaves unsaid, and what limited the comparison.
func caveatsText(r compare.Report, o verifyOptions) string {
	var b strings.Builder
	count := func(n int64, noun, text string) {
		if n > 0 {
			fmt.Fprintf(&b, "%s %s\n", plural(n, noun), text)
		}
	}
	if o.Against == "" {
		count(r.Counts[compare.Expired]-r.Elsewhere, "event", "delivered (expired from Kafka)")
		count(r.Earlier-r.Elsewhere, "event", "delivered with earlier settings")
		count(r.Elsewhere, "event", "delivered with earlier settings, before a move, with no record here")
		count(r.Counts[compare.Compacted], "event", "delivered (compacted)")
		count(r.Counts[compare.Extra], "record", "without a row (purged, deleted or another producer's)")
	} else {
		count(r.Counts[compare.Expired]+r.Counts[compare.Pending], "event", "outside the common range")
		count(r.Rewritten, "event", "equal only apart from nulls, empty arrays, digits or quoting that Debezium changes in JSON; consumers will see that difference")
	}
	count(r.Assumed, "event", "without a record counted as delivered, provided that "+evidence.Assumption)
	count(r.Counts[compare.Rejected], "row", "rejected by the mapping")
	if o.allowDuplicates {
		count(r.Counts[compare.Duplicate], "duplicate", "accepted")
	}
	count(r.Counts[compare.Suspect], "record", "in a suspect order, which concurrent transactions could explain")
	count(r.NoID, "record", "without an id; specify its location with --id")
	if r.OtherSettings != "" && r.OtherSettingsHold {
		fmt.Fprintf(&b, "every row has its record, but %s\n", r.OtherSettings)
	}
	for _, id := range r.NotFound {
		fmt.Fprintf(&b, "no selected row belongs to the aggregate %q; Kafka is not searched for the events of deleted or purged rows\n", id)
	}
	for _, t := range r.MissingTopics {
		fmt.Fprintf(&b, "topic %s does not exist\n", t)
	}
	if r.DeniedDeadLetters != "" && r.Counts[compare.Missing] > 0 {
		fmt.Fprintf(&b, "%s cannot be read, so events parked there count as missing\n", r.DeniedDeadLetters)
	}
	for _, t := range r.GrownUnderTraffic {
		b.WriteString(cmdline.GrownUnderTraffic(t) + "\n")
	}
	for _, t := range r.OpenTransactions {
		fmt.Fprintf(&b, "%s ends in an open transaction: records after its start were not read\n", t)
	}
	if len(r.Offers) > 0 && r.Counts[compare.Missing] == 0 && !r.NeedsRecovery { // otherwise a recovery comes first, in the fix
		b.WriteString(display.Format(o.addEnvFile(offersFix(r)).Fix))
	}
	return b.String()
}

// offersFix advises on what can still be given up, although no compared row is missing.
func offersFix(r compare.Report) (fix fault.Advice) {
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

// findingLabel returns a finding's status or, for a delivered event, what is wrong with its record.
func findingLabel(f compare.Finding) string {
	if f.Kind == compare.Rejected {
		return f.Verdict.Status.String()
	}
	if status, ok := statusOfKind[f.Kind]; ok {
		return status.String()
	}
	return strings.ReplaceAll(string(f.Kind), "_", " ")
}

func examplesText(shown []compare.Finding, unlisted int64) string {
	var b strings.Builder
	for _, e := range shown {
		var words []string
		if e.Topic != "" {
			words = append(words, e.Topic)
		}
		if e.ID != "" { // otherwise the finding is about a table
			words = append(words, "id "+e.ID)
		}
		if e.Partition >= 0 {
			words = append(words, fmt.Sprintf("at %d/%d", e.Partition, e.Offset))
		}
		if e.Detail != "" {
			words = append(words, "("+e.Detail+")")
		}
		fmt.Fprintf(&b, "  %-12s %s\n", findingLabel(e), strings.Join(words, " "))
	}
	if unlisted > 0 {
		fmt.Fprintf(&b, "  and %d more; --out FILE writes all of them\n", unlisted)
	}
	return b.String()
}
