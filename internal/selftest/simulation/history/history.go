// Package history records what happened in one simulated run and checks it against docs/guarantees.md.
// It imports nothing from outboxd, so it cannot share a mistake with the code that it checks.
package history

import (
	"fmt"
	"strings"
	"time"
)

// Kind says what an Event describes.
type Kind string

// The kinds of events, with the fields that each one sets.
const (
	Commit       Kind = "commit"        // the application committed a row: ID, Topic, Key, Value, MidTx
	Record       Kind = "record"        // consumers can see an event: ID, Process, Sent, Left, Late, Topic, Key, Value
	Letter       Kind = "letter"        // a dead letter became visible: ID, Process, Sent, Left, Late
	Purge        Kind = "purge"         // a row was deleted: ID
	Excuse       Kind = "excuse"        // a setting or the operator allows a row to stay unpublished: ID
	Repeat       Kind = "repeat"        // the operator has a row published again, although it may be a duplicate: ID
	Interrupt    Kind = "interrupt"     // a documented cause of duplicates struck Process
	LogLoss      Kind = "log loss"      // the database discarded log that the connector needed
	Renew        Kind = "lease renewed" // the database granted or extended the lease of Process
	SplitBrain   Kind = "split brain"   // two instances may both trust their lease
	Recovery     Kind = "recovery"      // a recovery accepted the records that Kafka holds as delivered
	LostStop     Kind = "lost stop"     // Process stopped because it found its position unusable
	FaultsEnded  Kind = "faults end"    // no fault is injected after this
	CaughtUp     Kind = "caught up"     // the saved position is at the last row and no dead letter waits
	CouldPublish Kind = "could publish" // rows wait, Process reaches all servers, and no operator is needed; once a second
	Note         Kind = "note"          // context for the reader; the checker ignores it
	Unexpected   Kind = "UNEXPECTED:"   // Process ended with an error that no fault explains
)

// Event is one step of a History.
type Event struct {
	At      time.Duration // since the start
	Kind    Kind
	Process string

	ID, Topic, Key, Value string // Key is empty for a row without an aggregate
	// MidTx is set if more rows of its transaction follow.
	MidTx bool
	// Sent is when Process handed the record to its sink.
	Sent time.Duration
	// Left is when the request that carried the record left Process.
	Left time.Duration
	// Late is set if the request was already on its way when its sender crashed, gave up on it or lost the lease.
	Late bool

	Detail any // formatted only if the history is printed
}

// History is a run's events in the order in which they happened.
type History struct {
	ExactlyOnce bool
	// MaxDuplicates is how many events one Interrupt may duplicate.
	MaxDuplicates int
	Events        []Event
}

func (e *Event) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%11.6f %-10s", e.At.Seconds(), e.Process)
	if e.Kind != Note {
		fmt.Fprintf(&b, " %s", e.Kind)
	}
	if e.ID != "" {
		fmt.Fprintf(&b, " #%s", e.ID)
	}
	if e.Topic != "" {
		fmt.Fprintf(&b, " %s/%s", e.Topic, e.Key)
	}
	if e.Late {
		b.WriteString(" (late)")
	}
	if e.Detail != nil {
		fmt.Fprintf(&b, " %v", e.Detail)
	}
	return b.String()
}

// String returns one line for each event.
func (h *History) String() string {
	var b strings.Builder
	for i := range h.Events {
		b.WriteString(h.Events[i].String() + "\n")
	}
	return b.String()
}
