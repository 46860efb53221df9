package admin

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/sink"
)

// ParkedAreSafe says what parking means for events and consumers.
const ParkedAreSafe = "Parked events are safe in the dead-letter topic, but consumers get them only once you release them."

// summarizeParked describes the parked events by the entry that must be fixed first.
func summarizeParked(in Instance) summary {
	parked := AreParked(in.ParkedEvents)
	s := summary{
		headline:  parked + ".",
		safe:      ParkedAreSafe,
		todo:      in.ParkedFix,
		hasParked: true,
	}
	if len(in.Parked) == 0 {
		return s
	}

	e := FirstToFix(in.Parked)
	cause, detail := rejectionCause(&RejectedEvent{ID: e.Event, Table: e.Table, Reason: e.Reason}, 0), e.Detail
	if e.Reason == sink.ReasonUnknownTopic { // it may exist by now
		cause, detail = fmt.Sprintf("topic %q was not found", e.Topic), ""
	}
	switch {
	case pipeline.IsForDeletedTopic(in.ParkedFix) && e.Reason == sink.ReasonUnknownTopic:
		s.headline = fmt.Sprintf("Topic %q was deleted, and %s.", e.Topic, parked)
	case in.Missing != nil:
		s.headline = "Some earlier events are missing from Kafka, and " + parked + "."
		s.details = sentences("Parking began because " + cause)
	default:
		s.headline = parked + ": " + cause + "."
	}

	later := "Later events of its aggregate wait behind it, and other aggregates are published"
	switch {
	case e.Whole:
		later = "Later events of that topic are parked too, and other topics are published"
	case e.Key == nil:
		later = "Later events do not wait for it, because it has no usable topic or key"
	}
	s.details = append(s.details, sentences(detail, later)...)
	if len(in.Parked) > 1 {
		s.details = append(s.details, fmt.Sprintf("That is one of %d entries, which may have other causes.", len(in.Parked)))
	}
	return s
}

// FirstToFix returns the oldest entry of a missing topic, or else the oldest. Such a topic may have been deleted with its
// events, and the fix of another entry may need it.
func FirstToFix(entries []checkpoint.Parked) checkpoint.Parked {
	return slices.MinFunc(entries, func(a, b checkpoint.Parked) int {
		return cmp.Or(CompareReasons(a.Reason, b.Reason), a.Since.Compare(b.Since))
	})
}

// CompareReasons orders a missing topic before any other reason for parking.
func CompareReasons(a, b string) int {
	switch aFirst, bFirst := a == sink.ReasonUnknownTopic, b == sink.ReasonUnknownTopic; {
	case aFirst == bFirst:
		return 0
	case aFirst:
		return -1
	}
	return 1
}

// withParked mentions the parked events in a summary of something else. An instance that is starting or waiting does
// not know them, because another may be active.
func (s summary) withParked(in Instance) summary {
	if in.ParkedEvents > 0 && !s.hasParked && in.State != pipeline.Starting && in.State != pipeline.Waiting {
		s.details = append(slices.Clip(s.details), "Also, "+AreParked(in.ParkedEvents)+", as `outboxd parked list` shows.")
	}
	return s
}

// AreParked returns a clause such as "3 events are parked".
func AreParked(events int) string {
	if events == 1 {
		return "1 event is parked"
	}
	return fmt.Sprintf("%d events are parked", events)
}
