package verify

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/delivery/compare"
	"github.com/outboxd/outboxd/internal/delivery/evidence"
)

// Answer says whether one event went out.
type Answer struct {
	ID     string
	Table  string // "" if the connector has only one, or if it is unknown
	Status evidence.Status
	Reason string // a few words; may be ""
	Detail string // a clause; may be ""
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
	return fmt.Sprintf("topic %s, partition %d, offset %d", f.Topic, f.Partition, f.Offset)
}

// answerWithoutRow is the answer for an id that neither a table nor the checkpoint knows. record may be nil.
func answerWithoutRow(id string, record *compare.Finding, whyNotSearched string) Answer {
	a := Answer{ID: id, Reason: "no such row"}
	const guesses = "It was never committed, or its row was deleted"
	switch {
	case record != nil: // without the row, only the id connects the record with this connector
		a.Status, a.Reason = evidence.Delivered, "its row is purged or deleted"
		a.Detail = location(record) + ". That record has its id, but could be another producer's"
	case whyNotSearched != "":
		a.Detail = "Kafka was not searched, because " + whyNotSearched + ". " + guesses
	default:
		a.Detail = "no record with this id was found either. " + guesses
	}
	return a
}

// connectorState supplies the reasons why an event is pending, parked or skipped.
type connectorState struct {
	saved           checkpoint.Checkpoint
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
	switch {
	case o.Kind == compare.Altered:
		if a.Status != evidence.Unknown { // the connector has read the row, so the record is its own
			a.Status = evidence.Delivered
		}
		a.Reason = "altered"
		a.Detail = location(&o.Finding) + ", but " + o.Detail + " from the row's"
	case a.Status == evidence.Delivered:
		a.Reason, a.Detail = explainDelivered(row)
	case a.Status == evidence.Pending:
		a.Reason, a.Detail = s.explainPending(row)
	case a.Status == evidence.Parked:
		a.Reason, a.Detail = s.explainParked(row)
	case a.Status == evidence.Excluded:
		a.Reason, a.Detail = s.explainExcluded(row)
	case o.Partition >= 0:
		a.Detail = location(&o.Finding) + " has its id, but " + o.Detail
	default:
		a.Detail = cmp.Or(o.Detail, "Kafka has no record of it")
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
	if o.Replayed {
		reason = "replayed"
	}
	if o.Verdict.Assumed {
		detail += ". That assumes that " + evidence.Assumption
	}
	return reason, detail
}

func (s connectorState) explainPending(row askedRow) (reason, detail string) {
	stop := s.saved.Refused
	stopped := stop != nil && !stop.Skip
	switch {
	case stopped && stop.Table == row.table && cmdline.SameEvent(stop.ID, string(row.id)):
		return "rejected: " + stop.Reason, "publishing has stopped at this event"
	case stopped:
		return "", "publishing has stopped at the rejected event " + quoteID(cmdline.EventID(stop.ID))
	case s.saved.Paused != nil:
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
	entries := s.saved.Parked
	own := slices.IndexFunc(entries, func(e checkpoint.Parked) bool {
		return e.Table == row.table && cmdline.SameEvent(e.Event, string(row.id))
	})
	if own >= 0 {
		return "rejected: " + entries[own].Reason, waits
	}
	for _, e := range entries {
		if e.Topic == row.topic && (e.Whole || e.Key != nil && row.key != nil && slices.Equal(e.Key, row.key)) {
			return fmt.Sprintf("behind event %s, rejected: %s", quoteID(cmdline.EventID(e.Event)), e.Reason), waits
		}
	}
	return "", waits
}

func (s connectorState) explainExcluded(row askedRow) (reason, detail string) {
	verdict := row.outcome.Verdict
	if verdict.Reason != evidence.ReasonSkipped {
		return verdict.Explain(), ""
	}
	for _, skip := range slices.Backward(s.saved.Skipped) {
		if skip.Table == row.table && cmdline.SameEvent(skip.ID, string(row.id)) {
			return "skipped", "it was rejected: " + skip.Reason
		}
	}
	return "skipped, or dropped while parked", ""
}
