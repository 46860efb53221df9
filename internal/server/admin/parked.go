package admin

import (
	"fmt"
	"slices"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/pipeline"
)

// ParkedAreSafe says what parking means for events and consumers.
const ParkedAreSafe = "Parked events are safe in the dead-letter topic, but consumers get them only after a release."

// summarizeParked describes the parked events by the oldest entry.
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

	e := slices.MinFunc(in.Parked, func(a, b checkpoint.Parked) int { return a.Since.Compare(b.Since) })
	cause := rejectionCause(&RejectedEvent{ID: e.Event, Table: e.Table, Reason: e.Reason}, 0)
	s.headline = parked + ": " + cause + "."
	found := "That was found at " + e.Since.UTC().Format(time.RFC3339)
	if in.Missing != nil {
		s.headline = "Some earlier events are missing from Kafka, and " + parked + "."
		found = "Parking began at " + e.Since.UTC().Format(time.RFC3339) + ": " + cause
	}
	if e.Detail != "" {
		found += " (" + e.Detail + ")"
	}

	later := "Later events of its aggregate wait behind it, and other aggregates are published"
	switch {
	case e.Whole:
		later = "Later events of its topic wait behind it, and other topics are published"
	case e.Key == nil:
		later = "Later events do not wait for it, because it has no usable topic or key"
	}
	s.details = sentences(found, later)
	if len(in.Parked) > 1 {
		s.details = append(s.details, fmt.Sprintf("That is the oldest of %d entries, which may have other causes.", len(in.Parked)))
	}
	return s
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
