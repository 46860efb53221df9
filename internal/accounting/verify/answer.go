package verify

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/evidence"
)

// Answer says whether one event went out.
type Answer struct {
	ID     string
	Table  string // "" if the connector has only one, or if it is unknown
	Status evidence.Status
	Reason string // a few words; may be ""
	Detail string // a clause; may be ""
	// Records are those with its id that were found. Unless the event is delivered, they may be another one's with its id.
	Records []compare.Location
}

// plainID matches an id that cannot be mistaken for a part of the sentence.
var plainID = regexp.MustCompile(`^[\w.:/-]+$`)

// String returns the answer as a sentence.
func (a Answer) String() string {
	text := "Event " + quoteID(a.ID)
	if a.Table != "" {
		text += " of " + a.Table
	}
	text += " is " + a.Status.String()
	if a.Reason != "" {
		text += " (" + a.Reason + ")"
	}
	if a.Detail != "" {
		text += ": " + a.Detail
	}
	return text + "."
}

func quoteID(id string) string {
	if plainID.MatchString(id) {
		return id
	}
	return strconv.Quote(id)
}

func location(f *compare.Finding) string {
	return locations(compare.Location{Topic: f.Topic, Partition: f.Partition, Offset: f.Offset})
}

// locations returns the words that follow "at".
func locations(records ...compare.Location) string {
	places := make([]string, len(records))
	for i, r := range records {
		places[i] = fmt.Sprintf("topic %s, partition %d, offset %d", r.Topic, r.Partition, r.Offset)
		if r.Replay {
			places[i] += " (a replay)"
		}
	}
	return strings.Join(places, " and at ")
}

// answerWithoutRow is the answer for an id that neither a table nor the checkpoint knows.
//
// A record with that id does not make it delivered. Two connectors with serial ids and the default topics, for example,
// have the same ids, and only a row could tell their events apart.
func answerWithoutRow(id string, records []compare.Location, whyNotSearched string) Answer {
	a := Answer{ID: id, Reason: "no such row", Records: records}
	const guesses = "It is not committed, or its row was deleted"
	switch {
	case len(records) > 0:
		a.Detail = "a record with this id is at " + locations(records...) + ", but without the row it cannot be told from another producer's"
	case whyNotSearched != "":
		a.Detail = "Kafka was not searched, because " + whyNotSearched + ". " + guesses
	default:
		a.Detail = "no record with this id was found either. " + guesses
	}
	return a
}

// connectorState supplies the reasons why an event is pending, parked or skipped.
type connectorState struct {
	proof           *evidence.Proof
	notRunning      bool
	openTransaction bool // in one of the topics
}

func (s connectorState) answerFor(row askedRow) Answer {
	a := Answer{ID: cmdline.EventID(row.id), Table: row.table}
	if row.ignored {
		a.Status, a.Reason, a.Detail = evidence.Excluded, "not an event", "the row filter omits it"
		return a
	}
	o := row.outcome
	a.Status = o.Verdict.Status
	hasRecord := o.Kind == "" && a.Status == evidence.Delivered || o.Kind == compare.Altered
	byID := s.proof.VerdictForID(row.table, row.id).Status
	switch {
	case hasRecord && (byID == evidence.Pending || byID == evidence.Parked): // ids are reused after a TRUNCATE
		a.Status = byID
		a.Reason, a.Detail = s.explainWaiting(byID, row)
		a.Detail += ". The record at " + location(&o.Finding) + " may be this event, or an earlier one with its id"
	case hasRecord && byID == evidence.Excluded && !o.Replayed:
		a.Status, a.Reason = evidence.Unknown, "skipped"
		a.Detail = "an event with this id was skipped. The record at " + location(&o.Finding) + " may be this event, or another one with its id"
	case o.Kind == compare.Altered:
		if a.Status != evidence.Unknown { // the connector has read the row, so the record is its own
			a.Status = evidence.Delivered
		}
		a.Reason = "altered"
		a.Detail = o.Detail
		if o.Partition >= 0 {
			a.Detail = location(&o.Finding) + ", but " + o.Detail + " from the row's"
		}
	case a.Status == evidence.Delivered:
		a.Reason, a.Detail = explainDelivered(row)
	case a.Status == evidence.Pending, a.Status == evidence.Parked:
		a.Reason, a.Detail = s.explainWaiting(a.Status, row)
	case a.Status == evidence.Excluded:
		a.Reason, a.Detail = s.explainExcluded(row)
	case o.Partition >= 0:
		a.Detail = location(&o.Finding) + " has its id, but " + o.Detail
	default:
		a.Detail = cmp.Or(o.Detail, "Kafka has no record of it")
	}
	if o.Partition >= 0 {
		first := compare.Location{Topic: o.Topic, Partition: o.Partition, Offset: o.Offset, Replay: o.Replayed}
		a.Records = append([]compare.Location{first}, o.Repeats...)
	}
	if len(o.Repeats) > 0 {
		a.Detail += ". The same record is also at " + locations(o.Repeats...)
	}
	return a
}

func explainDelivered(row askedRow) (reason, detail string) {
	o := row.outcome
	switch o.Kind {
	case compare.Rejected:
		reason, detail = "not compared", "the connector has read it, but its row cannot become a record now: "+row.rejection
	case compare.Expired:
		reason, detail = "expired from Kafka", "the connector has read it, and topic "+o.Topic+" no longer has its record"
	case compare.Compacted:
		reason, detail = "compacted", "the connector has read it, and topic "+o.Topic+" no longer has its record"
	default:
		detail = location(&o.Finding)
	}
	if o.Verdict.Earlier || o.Verdict.Elsewhere {
		reason, detail = "earlier settings", "the connector has published it to another cluster or topic, or with another key"
	}
	if o.Replayed {
		reason = "replayed"
	}
	if o.Verdict.Assumed {
		detail += ". That assumes that " + evidence.Assumption
	}
	return reason, detail
}

func (s connectorState) explainWaiting(status evidence.Status, row askedRow) (reason, detail string) {
	if status == evidence.Parked {
		return s.explainParked(row)
	}
	return s.explainPending(row)
}

func (s connectorState) explainPending(row askedRow) (reason, detail string) {
	stop := s.proof.Checkpoint.Refused
	stopped := stop != nil && !stop.Skip
	switch {
	case stopped && stop.Table == row.table && cmdline.SameEvent(stop.ID, string(row.id)):
		return "rejected: " + stop.Reason, "publishing has stopped at this event"
	case stopped:
		return "", "publishing has stopped at the rejected event " + quoteID(cmdline.EventID(stop.ID))
	case s.proof.Checkpoint.Paused != nil:
		return "", "the connector is paused"
	case row.rejection != "":
		return "", "its row cannot become a record: " + row.rejection
	case s.openTransaction:
		return "", "the checkpoint has yet to pass it, or an open Kafka transaction hides its record"
	case s.notRunning:
		return "", "no instance is reading the log"
	}
	return "", "the checkpoint has yet to pass it"
}

func (s connectorState) explainParked(row askedRow) (reason, detail string) {
	const waits = "it waits in the dead-letter topic"
	entries := s.proof.Checkpoint.Parked
	own := slices.IndexFunc(entries, func(e checkpoint.Parked) bool {
		return e.Table == row.table && cmdline.SameEvent(e.Event, string(row.id))
	})
	if own >= 0 {
		return "rejected: " + entries[own].Reason, waits
	}
	for _, e := range entries {
		if e.Blocks(row.table, row.topic, row.key) {
			return fmt.Sprintf("behind event %s, which was rejected: %s", quoteID(cmdline.EventID(e.Event)), e.Reason), waits
		}
	}
	return "", waits
}

func (s connectorState) explainExcluded(row askedRow) (reason, detail string) {
	verdict := row.outcome.Verdict
	if verdict.Reason != evidence.ReasonSkipped {
		return verdict.Explain(), ""
	}
	for _, skip := range slices.Backward(s.proof.Checkpoint.Skipped) {
		if skip.Table != row.table || !cmdline.SameEvent(skip.ID, string(row.id)) {
			continue
		}
		if skip.Reason == "" {
			return "skipped", ""
		}
		return "skipped", "it was rejected: " + skip.Reason
	}
	return "skipped, or dropped while parked", ""
}
