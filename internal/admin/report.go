package admin

import (
	"fmt"
	"strings"
	"time"
)

// Report is what the connector tells of itself. It holds no secret and no payload.
type Report struct {
	Name    string
	Version string

	State  string // starting, standby, active, waiting, draining, paused, held, stopped
	Since  time.Time
	Holder string // standby: who holds the lease
	Err    error  // why the last session ended; nil once a stream is open again

	Paused       *Paused        // who had it stand still; nil: nobody
	StoppedAt    *RejectedEvent // held: the event that it stopped at, if it is one
	RetryAt      time.Time      // held: when it makes the next attempt by itself
	PauseWarning string         // what standing still costs, as a sentence

	Read, Settled, Saved string // positions

	Blocker    string // what the events in flight wait for, where the sink can tell
	BlockerFix string // what to do about it

	Oldest *InFlightEvent // the event in flight that was handed to the sink first; nil: none

	InFlightEvents int       // read and not yet acknowledged
	InFlightBytes  int64     // of those: key + value + headers, or what their rows hold in memory if that is more
	UnsavedEvents  int       // acknowledged and not yet saved
	OldestCommit   time.Time // of the oldest event in flight; zero if none
	Lag            time.Duration
	CaughtUp       bool

	LastReceived      time.Time // last bytes from the source, heartbeats included
	LastRead          time.Time // last batch from the source
	BatchPendingSince time.Time // when the batch came that is not handed to the sink yet; zero: none
	LastDelivered     time.Time // last acknowledgement from the sink
	LastSaved         time.Time // last save
	SaveErr           error     // the last save failed with this; nil when saves work
	WindowFull        bool      // as much is unsaved as may be: reading stops

	RetainedBytes      int64     // of log that the database keeps for us
	SecondsToLimit     *float64  // until the database drops log that we need; nil: it comes no nearer, or there is no limit
	OldestOpen         string    // the oldest open transaction, which holds log; "" when there is none worth telling
	OldestOpenSince    time.Time // when it began
	RetentionCheckedAt time.Time // when the database was asked for these; zero: it doesn't tell

	ParkedAggregates int      // entries of what is parked
	ParkedEvents     int      // that wait in the dead-letter topic
	Parked           []Parked // the oldest of these entries

	EventsRead, EventsDelivered, Sessions uint64

	Snapshot *Snapshot // nil: no first snapshot is under way
}

// Parked is one entry of what waits in the dead-letter topic.
type Parked struct {
	ID     string    `json:"id,omitempty"` // as commands name it; not there where keys are hidden
	Topic  string    `json:"topic"`
	Events int       `json:"events"`
	Since  time.Time `json:"since"`
	Reason string    `json:"reason"`
}

// Paused tells who had the connector stand still, and why.
type Paused struct {
	By     string    `json:"by"`
	Reason string    `json:"reason,omitempty"`
	Since  time.Time `json:"since"`
}

// RejectedEvent is the event that the stream stopped at.
type RejectedEvent struct {
	Table       string `json:"table"`
	ID          string `json:"id"`
	Transaction string `json:"transaction"`
	Row         uint32 `json:"row"`
	Reason      string `json:"reason"`
}

// InFlightEvent is an event that waits for its acknowledgement.
type InFlightEvent struct {
	Topic     string    `json:"topic"`
	Partition *int32    `json:"partition,omitempty"` // nil: not known yet
	ID        string    `json:"id"`
	Since     time.Time `json:"since"`
	Tries     int       `json:"tries"` // that led nowhere
	Error     string    `json:"error,omitempty"`
}

func (o *InFlightEvent) String() string {
	where := o.Topic
	if o.Partition != nil {
		where = fmt.Sprintf("%s/%d", o.Topic, *o.Partition)
	}
	text := fmt.Sprintf("the oldest is event %.100q for %s, %d tries", o.ID, where, o.Tries)
	if o.Error != "" {
		text += ", the last met: " + strings.Join(strings.Fields(o.Error), " ")
	}
	return text
}

// Snapshot tells how far a first snapshot is.
type Snapshot struct {
	Table    string    `json:"table"` // being read
	Rows     int64     `json:"rows"`  // read so far
	Estimate int64     `json:"rows_estimate"`
	Since    time.Time `json:"since"` // this run began to read
}

// The states of a Report.
const (
	starting = "starting"
	standby  = "standby"
	active   = "active"
	waiting  = "waiting"
	draining = "draining"
	paused   = "paused"
	held     = "held"
	stopped  = "stopped"
)

// defaultStallLimit is how long nothing may happen: so it shows within a minute.
const defaultStallLimit = 45 * time.Second

// Limits says how long nothing may happen before an active instance no longer
// counts as moving (I8). A zero field stands for 45 s.
type Limits struct {
	Source time.Duration // nothing heard from the source while nothing is in flight
	Sink   time.Duration // nothing acknowledged while events are in flight
	Save   time.Duration // saves fail while events are unsaved
}

func (l Limits) withDefaults() Limits {
	for _, d := range []*time.Duration{&l.Source, &l.Sink, &l.Save} {
		if *d == 0 {
			*d = defaultStallLimit
		}
	}
	return l
}

// Readiness is the answer of /readyz.
type Readiness struct {
	Ready bool   `json:"ready"`
	Role  string `json:"role,omitempty"` // active or standby; "" when neither
	State string `json:"state"`
	// Reason says why it is not ready, or what an active instance is blocked by,
	// or what its events wait for while that is not too long.
	Reason string `json:"reason,omitempty"`
}

// Ready judges a report: an active instance that moves and a healthy standby are
// ready. So is a paused one, which does what it was told: a roll-out must not wait for
// it, and a Service must go on to lead to it, for resume.
func (l Limits) Ready(r Report, now time.Time) Readiness {
	a := Readiness{State: r.State}
	switch r.State {
	case active:
		a.Role = active
		a.Reason = l.blocked(r, now)
		a.Ready = a.Reason == ""
		if a.Ready {
			a.Reason = waits(r)
		}
	case standby:
		a.Role, a.Ready = standby, true
	case draining:
		a.Role, a.Reason = active, "draining: it stops"
		if w := waits(r); w != "" {
			a.Reason += "; " + w
		}
	case paused:
		a.Ready, a.Reason = true, "paused"
		if r.Paused != nil {
			a.Reason = "paused by " + r.Paused.By
		}
	case starting, waiting, held, stopped:
		if a.Reason = r.State; r.Err != nil {
			a.Reason = fmt.Sprintf("%s: %v", r.State, r.Err)
		}
	default:
		a.Reason = fmt.Sprintf("unknown state %q", r.State)
	}
	return a
}

// blocked says what keeps an active instance from moving, "" when nothing does.
func (l Limits) blocked(r Report, now time.Time) string {
	quiet := func(limit time.Duration, events ...time.Time) (time.Duration, bool) {
		last := r.Since
		for _, e := range events {
			if e.After(last) {
				last = e
			}
		}
		d := now.Sub(last)
		return d.Round(time.Second), d > limit
	}
	if r.SaveErr != nil && r.UnsavedEvents > 0 {
		if d, over := quiet(l.Save, r.LastSaved); over || r.WindowFull {
			return fmt.Sprintf("no checkpoint saved for %s, %d events unsaved: %v", d, r.UnsavedEvents, r.SaveErr)
		}
	}
	if r.InFlightEvents > 0 {
		// After a quiet time the last ack is old, but the oldest event in flight
		// is not. It can't have been read after the last read, whatever the
		// database's clock says.
		begun := r.OldestCommit
		if begun.After(r.LastRead) {
			begun = r.LastRead
		}
		if d, over := quiet(l.Sink, r.LastDelivered, begun); over {
			reason := fmt.Sprintf("no acknowledgement from the sink for %s, %d events in flight", d, r.InFlightEvents)
			if r.Blocker != "" {
				reason += ": " + r.Blocker
			}
			if r.Oldest != nil {
				reason += "; " + r.Oldest.String()
			}
			return reason
		}
		return ""
	}
	if d, over := quiet(l.Source, r.BatchPendingSince); over && !r.BatchPendingSince.IsZero() { // whatever is heard meanwhile
		return fmt.Sprintf("what was read %s ago is not handed to the sink", d)
	}
	if d, over := quiet(l.Source, r.LastReceived, r.LastRead); over {
		return fmt.Sprintf("nothing heard from the source for %s", d)
	}
	return ""
}

// waits says what events in flight wait for, "" when the sink tells of nothing.
func waits(r Report) string {
	if r.Blocker == "" {
		return ""
	}
	return fmt.Sprintf("%d events wait: %s", r.InFlightEvents, r.Blocker)
}
