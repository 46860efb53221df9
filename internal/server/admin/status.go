package admin

import (
	"cmp"
	"fmt"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/sink"
)

// Status is the response of /status.
type Status struct {
	Sentence string `json:"sentence"` // the state, Headline, Detail, Todo and Commands on one line
	Headline string `json:"headline"` // one short sentence
	Detail   string `json:"detail,omitempty"`
	Todo     string `json:"todo,omitempty"`
	// Explanation has Detail, Todo and Commands in parts.
	Explanation Explanation `json:"explanation"`

	Name    string    `json:"name"`
	Version string    `json:"version"`
	State   string    `json:"state"`
	Since   time.Time `json:"since,omitzero"`
	Ready   bool      `json:"ready"`
	Role    string    `json:"role,omitempty"`
	Holder  string    `json:"holder,omitempty"`  // who has the lease
	Blocked string    `json:"blocked,omitempty"` // the reason that /readyz gives

	Active *pipeline.ActiveInstance `json:"active,omitempty"` // where the holder is, if a standby knows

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
		Received  time.Time `json:"heard,omitzero"` // the same as Read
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
	// DelayedEvents are parked only until they are due, and are not among Parked.
	DelayedEvents int `json:"delayed_events,omitempty"`

	Counts struct {
		Read      uint64 `json:"read"`
		Delivered uint64 `json:"delivered"`
		Sessions  uint64 `json:"sessions"`
	} `json:"counts"`
}

// Positions are the last positions that were read, acknowledged by the sink, and saved. Each is given in its encoded
// form and as text for people: an LSN, a GTID set, or a binlog file and offset.
type Positions struct {
	Read        string `json:"read"`
	Settled     string `json:"settled"`
	Saved       string `json:"saved"`
	ReadText    string `json:"read_text"`
	SettledText string `json:"settled_text"`
	SavedText   string `json:"saved_text"`
}

// Parked is a group of events that wait in the dead-letter topic.
type Parked struct {
	ID     string    `json:"id,omitempty"` // as the parked commands accept it; empty if it would reveal a hidden key
	Topic  string    `json:"topic"`
	Events int       `json:"events"`
	Since  time.Time `json:"since"`
	Reason string    `json:"reason"`
}

// Paused records who paused the connector, and why.
type Paused struct {
	By     string    `json:"by"`
	Reason string    `json:"reason,omitempty"`
	Since  time.Time `json:"since"`
}

// RejectedEvent is the event at which publishing stopped.
type RejectedEvent struct {
	Table       string `json:"table"`
	ID          string `json:"id"`
	Transaction string `json:"transaction"` // empty for a log entry that is not a row
	Row         uint32 `json:"row"`
	Reason      string `json:"reason"`
	Size        int    `json:"size,omitempty"` // of key, value and headers; 0 if unknown
}

// InFlightEvent is an event that the sink has not acknowledged.
type InFlightEvent struct {
	Topic     string    `json:"topic"`
	Partition *int32    `json:"partition,omitempty"` // nil if not yet known
	ID        string    `json:"id"`
	Since     time.Time `json:"since"`
	Tries     int       `json:"tries"` // failed attempts
	Error     string    `json:"error,omitempty"`
}

func (e *InFlightEvent) String() string {
	destination := e.Topic
	if e.Partition != nil {
		destination = fmt.Sprintf("%s/%d", e.Topic, *e.Partition)
	}
	text := fmt.Sprintf("the oldest is event %.100q for %s, %s", e.ID, destination, plural(e.Tries, "failed attempt"))
	if e.Error != "" {
		text += ", last error: " + oneLine(e.Error)
	}
	return text
}

// Snapshot is the progress of the initial snapshot.
type Snapshot struct {
	Table    string    `json:"table"` // being read
	Rows     int64     `json:"rows"`  // read so far
	Estimate int64     `json:"rows_estimate"`
	Since    time.Time `json:"since"` // when this process began reading
}

// Recovery is the progress of an automatic recovery.
type Recovery struct {
	Step  string `json:"step"` // what the recovery is doing, in words
	Done  int64  `json:"done"`
	Total int64  `json:"total,omitempty"`
}

// Command is a shell command that the status suggests.
type Command struct {
	Run         string `json:"run"`
	Description string `json:"does"`

	lead     string // introduces it as a step; if empty, the description does
	fallback bool   // it is a step only if the fix has no shell command, so that an operator gets one next command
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

// status builds the response of /status from an instance's state. The limits decide whether it counts as stalled.
func (l Limits) status(in Instance, now time.Time) Status {
	ready := l.readiness(in, now)
	summary := l.summarize(in, now).withLogExpiry(in).withUncaptured(in).withMissing(in).withParked(in).withRisk(in)
	summary, suggested := in.forSink(summary, suggestedCommands(in))
	s := Status{
		Headline: summary.headline,
		Detail:   strings.Join(summary.details, " "),
		Todo:     summary.todo.String(),
		Commands: suggested,

		Name:    in.Name,
		Version: in.Version,
		State:   string(in.State),
		Since:   in.Since,
		Ready:   ready.Ready,
		Role:    ready.Role,
		Holder:  in.Holder,
		Active:  in.Active,
		Blocked: ready.Reason,

		Positions:     in.Positions,
		UnsavedEvents: in.UnsavedEvents,
		LagSeconds:    in.Lag(now).Seconds(),
		CaughtUp:      in.CaughtUp,

		Error:     newFailure(cmp.Or(in.Err, in.SchemaErr)),
		Snapshot:  (*Snapshot)(in.Snapshot),
		Source:    newSource(in, now),
		StoppedAt: in.rejectedEvent(),
		RetryAt:   in.NextRetryAt,
	}
	// Attempts alternate between these two states.
	if (in.State == pipeline.Starting || in.State == pipeline.Waiting) && !in.InactiveSince.IsZero() {
		s.Since = in.InactiveSince
	}
	s.Explanation = explain(summary, s.Commands, s.Error)
	s.Sentence = s.sentence(summary.todo, now)

	if p := in.Paused; p != nil {
		s.Paused = &Paused{By: p.By, Reason: p.Why, Since: p.At}
	}
	if in.State == pipeline.Recovering {
		s.Recovery = &Recovery{Step: in.Recovery.Step, Done: in.Recovery.Done, Total: in.Recovery.Total}
	}
	if in.SaveErr != nil {
		s.SaveError = in.SaveErr.Error()
	}

	s.InFlight.Events = in.InFlightEvents
	s.InFlight.Bytes = in.InFlightBytes
	if o := in.OldestInFlight; o != nil && now.Sub(o.Since) > slowDelivery {
		s.InFlight.Oldest = newInFlightEvent(o)
		if in.KafkaOutage != nil { // a broker's last answer is from before that
			s.InFlight.Oldest.Error = ""
		}
	}

	s.Last.Received = in.LastRead
	s.Last.Read = in.LastRead
	s.Last.Delivered = in.LastDelivered
	s.Last.Saved = in.LastSaved

	s.Parked.Aggregates = len(in.Parked)
	s.Parked.Events = in.ParkedEvents
	s.DelayedEvents = in.DelayedEvents
	s.Parked.Entries = oldestParked(in.Parked, in.HideKeys)

	s.Counts.Read = in.EventsRead
	s.Counts.Delivered = in.EventsDelivered
	s.Counts.Sessions = in.Sessions
	return s
}

func newSource(in Instance, now time.Time) *Source {
	if in.Retention.AskedAt.IsZero() {
		return nil
	}
	s := &Source{
		CheckedAt:      in.Retention.AskedAt,
		RetainedBytes:  in.Retention.Bytes,
		SecondsToLimit: in.secondsToLimit(),
	}
	if o := in.Retention.Oldest; o != nil && o.Name != "" {
		age := max(0, now.Sub(o.Since))
		s.OldestTransaction = &OpenTransaction{Name: o.Name, Since: o.Since, Seconds: age.Seconds()}
	}
	return s
}

func newInFlightEvent(u *sink.Unanswered) *InFlightEvent {
	e := &InFlightEvent{Topic: u.Topic, ID: u.ID, Since: u.Since, Tries: u.Tries, Error: u.Err}
	if u.Partition >= 0 {
		e.Partition = &u.Partition
	}
	return e
}

// maxShownEntries limits the parked entries in the status.
const maxShownEntries = 20

// oldestParked returns the entries that have waited longest.
func oldestParked(all []checkpoint.Parked, hideKeys bool) (shown []Parked) {
	var oldest []*checkpoint.Parked // in order; there can be too many entries to copy them for each request
	for i := range all {
		at := sort.Search(len(oldest), func(j int) bool { return oldest[j].Since.After(all[i].Since) })
		oldest = slices.Insert(oldest, at, &all[i])
		oldest = oldest[:min(len(oldest), maxShownEntries)]
	}
	for _, p := range oldest {
		e := Parked{ID: p.ID, Topic: p.Topic, Events: p.Events, Since: p.Since, Reason: p.Reason}
		if hideKeys && p.Key != nil {
			e.ID = "" // it contains the key
		}
		shown = append(shown, e)
	}
	return shown
}

func newFailure(err error) *Failure {
	if err == nil {
		return nil
	}
	f := &Failure{Text: err.Error()}
	if e := fault.As(err); e != nil {
		f.Code = e.Code
		f.Found = e.Summary()
		f.Fix = e.Fix.String()
	}
	return f
}
