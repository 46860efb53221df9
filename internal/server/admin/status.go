package admin

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
)

// Status is the response of /status.
type Status struct {
	Sentence string `json:"sentence"` // the state, Headline, Detail, Todo and Commands on one line
	Headline string `json:"headline"` // one short sentence
	Detail   string `json:"detail,omitempty"`
	Todo     string `json:"todo,omitempty"`

	Name    string    `json:"name"`
	Version string    `json:"version"`
	State   string    `json:"state"`
	Since   time.Time `json:"since,omitzero"`
	Ready   bool      `json:"ready"`
	Role    string    `json:"role,omitempty"`
	Holder  string    `json:"holder,omitempty"`
	Blocked string    `json:"blocked,omitempty"`

	Paused    *Paused        `json:"paused,omitempty"`
	StoppedAt *RejectedEvent `json:"stopped_at,omitempty"`
	RetryAt   time.Time      `json:"attempt_at,omitzero"`
	Commands  []Command      `json:"commands,omitempty"`

	Positions Positions `json:"positions"`
	InFlight  struct {
		Events int   `json:"events"`
		Bytes  int64 `json:"bytes"`
		// Oldest is set only after slowDelivery.
		Oldest *InFlightEvent `json:"oldest,omitempty"`
	} `json:"in_flight"`
	UnsavedEvents int     `json:"unsaved_events"`
	LagSeconds    float64 `json:"lag_seconds"`
	CaughtUp      bool    `json:"caught_up"`

	Snapshot *Snapshot `json:"snapshot,omitempty"`
	Recovery *Recovery `json:"recovery,omitempty"`

	Error     *Failure `json:"error,omitempty"`
	SaveError string   `json:"save_error,omitempty"`

	Last struct {
		Received  time.Time `json:"heard,omitzero"`
		Read      time.Time `json:"read,omitzero"`
		Delivered time.Time `json:"delivered,omitzero"`
		Saved     time.Time `json:"saved,omitzero"`
	} `json:"last"`
	Source *Source `json:"source,omitempty"`
	Parked struct {
		Aggregates int      `json:"aggregates"`
		Events     int      `json:"events"`
		Entries    []Parked `json:"entries"` // the oldest
	} `json:"parked,omitzero"`
	Counts struct {
		Read      uint64 `json:"read"`
		Delivered uint64 `json:"delivered"`
		Sessions  uint64 `json:"sessions"`
	} `json:"counts"`
}

// Command is a shell command that the status suggests.
type Command struct {
	Run         string `json:"run"`
	Description string `json:"does"`
}

// Source describes the log that the database retains for the connector.
type Source struct {
	CheckedAt         time.Time        `json:"asked_at"`
	RetainedBytes     int64            `json:"retained_bytes"`
	SecondsToLimit    *float64         `json:"seconds_to_limit,omitempty"`
	OldestTransaction *OpenTransaction `json:"oldest_transaction,omitempty"`
}

// OpenTransaction is a transaction that prevents the database from deleting log.
type OpenTransaction struct {
	Name    string    `json:"name"`
	Since   time.Time `json:"since"`
	Seconds float64   `json:"seconds"`
}

// Failure is an error in the status. Code, Found and Fix are set if an operator has to act.
type Failure struct {
	Code  string `json:"code,omitempty"`
	Found string `json:"found,omitempty"`
	Fix   string `json:"fix,omitempty"`
	Text  string `json:"text"` // including all causes
}

// slowDelivery is how long an event must be in flight before the status names it.
const slowDelivery = 2 * time.Second

func (l Limits) status(r Report, now time.Time) Status {
	ready, summary := l.readiness(r, now), l.summarize(r, now)
	s := Status{
		Headline: summary.headline, Detail: summary.detail, Todo: summary.todo, Commands: suggestedCommands(r),
		Name: r.Name, Version: r.Version, State: r.State, Since: r.Since,
		Ready: ready.Ready, Role: ready.Role, Holder: r.Holder, Blocked: ready.Reason,
		Positions: r.Positions, UnsavedEvents: r.UnsavedEvents, LagSeconds: r.Lag.Seconds(), CaughtUp: r.CaughtUp,
		Error: newFailure(cmp.Or(r.Err, r.SchemaErr)), Snapshot: r.Snapshot, Recovery: r.Recovery, Source: newSource(r, now),
		Paused: r.Paused, StoppedAt: r.StoppedAt, RetryAt: r.RetryAt,
	}
	s.Sentence = strings.Join(s.Lines(now), " ")
	if r.SaveErr != nil {
		s.SaveError = r.SaveErr.Error()
	}
	s.InFlight.Events, s.InFlight.Bytes = r.InFlightEvents, r.InFlightBytes
	if o := r.Oldest; o != nil && now.Sub(o.Since) > slowDelivery {
		s.InFlight.Oldest = o
	}
	s.Last.Received, s.Last.Read, s.Last.Delivered, s.Last.Saved = r.LastReceived, r.LastRead, r.LastDelivered, r.LastSaved
	s.Parked.Aggregates, s.Parked.Events, s.Parked.Entries = r.ParkedAggregates, r.ParkedEvents, r.Parked
	s.Counts.Read, s.Counts.Delivered, s.Counts.Sessions = r.EventsRead, r.EventsDelivered, r.Sessions
	return s
}

// Lines returns the parts of Sentence, as of now.
func (s *Status) Lines(now time.Time) []string {
	lines := []string{
		fmt.Sprintf("%s is %s since %s (%s).", s.Name, s.State, s.Since.UTC().Format(time.RFC3339), max(0, now.Sub(s.Since)).Round(time.Second)),
		s.Headline,
	}
	if s.Detail != "" {
		lines = append(lines, s.Detail)
	}
	if s.Todo != "" {
		lines = append(lines, "To do: "+s.Todo)
	}
	for _, c := range s.Commands {
		lines = append(lines, fmt.Sprintf("`%s` %s.", c.Run, c.Description))
	}
	return lines
}

func newSource(r Report, now time.Time) *Source {
	if r.RetentionCheckedAt.IsZero() {
		return nil
	}
	s := &Source{CheckedAt: r.RetentionCheckedAt, RetainedBytes: r.RetainedBytes, SecondsToLimit: r.SecondsToLimit}
	if r.OldestOpen != "" {
		s.OldestTransaction = &OpenTransaction{Name: r.OldestOpen, Since: r.OldestOpenSince, Seconds: max(0, now.Sub(r.OldestOpenSince)).Seconds()}
	}
	return s
}

func newFailure(err error) *Failure {
	if err == nil {
		return nil
	}
	f := &Failure{Text: err.Error()}
	if e := fault.As(err); e != nil {
		f.Code, f.Found, f.Fix = e.Code, e.Found, e.Fix
	}
	return f
}
