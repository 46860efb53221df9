package admin

import (
	"fmt"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/cmdline"
)

// Status is the answer of /status.
type Status struct {
	// Sentence tells state, since when, what blocks it and what to do.
	Sentence string    `json:"sentence"`
	Name     string    `json:"name"`
	Version  string    `json:"version"`
	State    string    `json:"state"`
	Since    time.Time `json:"since,omitzero"`
	Ready    bool      `json:"ready"`
	Role     string    `json:"role,omitempty"`
	Holder   string    `json:"holder,omitempty"`
	Blocked  string    `json:"blocked,omitempty"`

	Paused    *Paused        `json:"paused,omitempty"`
	StoppedAt *RejectedEvent `json:"stopped_at,omitempty"`
	RetryAt   time.Time      `json:"attempt_at,omitzero"`
	// Commands are what can be told to a connector in this state.
	Commands []Command `json:"commands,omitempty"`

	Positions struct {
		Read    string `json:"read"`
		Settled string `json:"settled"`
		Saved   string `json:"saved"`
	} `json:"positions"`
	InFlight struct {
		Events int   `json:"events"`
		Bytes  int64 `json:"bytes"`
		// Oldest is told when it waits for longer than usual.
		Oldest *InFlightEvent `json:"oldest,omitempty"`
	} `json:"in_flight"`
	UnsavedEvents int     `json:"unsaved_events"`
	LagSeconds    float64 `json:"lag_seconds"`
	CaughtUp      bool    `json:"caught_up"`

	Snapshot *Snapshot `json:"snapshot,omitempty"`

	Error     *Failure `json:"error,omitempty"`
	SaveError string   `json:"save_error,omitempty"`

	Last struct {
		Heard     time.Time `json:"heard,omitzero"`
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

// Command is one to run, as it is typed into a shell.
type Command struct {
	Run         string `json:"run"`
	Description string `json:"does"`
}

// Source is what the database keeps for the connector.
type Source struct {
	CheckedAt         time.Time        `json:"asked_at"`
	RetainedBytes     int64            `json:"retained_bytes"`
	SecondsToLimit    *float64         `json:"seconds_to_limit,omitempty"`
	OldestTransaction *OpenTransaction `json:"oldest_transaction,omitempty"`
}

// OpenTransaction holds the database's log as long as it is open.
type OpenTransaction struct {
	Name    string    `json:"name"`
	Since   time.Time `json:"since"`
	Seconds float64   `json:"seconds"`
}

// Failure is an error as it is shown. Code, Found and Fix are there when someone must act.
type Failure struct {
	Code  string `json:"code,omitempty"`
	Found string `json:"found,omitempty"`
	Fix   string `json:"fix,omitempty"`
	Text  string `json:"text"` // the whole chain
}

const (
	unusual = 2 * time.Second // how long an event may wait before it is named
	soon    = 4 * time.Hour   // before the database drops log that is needed, that is told
)

func newStatus(r Report, a Readiness, now time.Time) Status {
	s := Status{
		Sentence: sentence(r, a, now), Name: r.Name, Version: r.Version, State: r.State, Since: r.Since,
		Ready: a.Ready, Role: a.Role, Holder: r.Holder, Blocked: a.Reason,
		UnsavedEvents: r.UnsavedEvents, LagSeconds: r.Lag.Seconds(), CaughtUp: r.CaughtUp,
		Error: newFailure(r.Err), Snapshot: r.Snapshot,
		Paused: r.Paused, StoppedAt: r.StoppedAt, RetryAt: r.RetryAt, Commands: commands(r),
	}
	if r.SaveErr != nil {
		s.SaveError = r.SaveErr.Error()
	}
	s.Positions.Read, s.Positions.Settled, s.Positions.Saved = r.Read, r.Settled, r.Saved
	s.InFlight.Events, s.InFlight.Bytes = r.InFlightEvents, r.InFlightBytes
	if o := r.Oldest; o != nil && now.Sub(o.Since) > unusual {
		s.InFlight.Oldest = o
	}
	s.Last.Heard, s.Last.Read, s.Last.Delivered, s.Last.Saved = r.LastReceived, r.LastRead, r.LastDelivered, r.LastSaved
	s.Source = newSource(r, now)
	s.Parked.Aggregates, s.Parked.Events, s.Parked.Entries = r.ParkedAggregates, r.ParkedEvents, r.Parked
	s.Counts.Read, s.Counts.Delivered, s.Counts.Sessions = r.EventsRead, r.EventsDelivered, r.Sessions
	return s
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

// commands gives what to run.
func commands(r Report) []Command {
	switch {
	case r.Paused != nil:
		return []Command{{"outboxd resume", "lets it go on"}}
	case r.State == active && r.ParkedEvents > 0:
		return []Command{{"outboxd parked list", "tells what waits and why"}, {"outboxd parked release --all", "sends it once that is mended"}}
	case r.State != held:
		return nil
	}
	all := []Command{{"outboxd resume", "looks at once"}}
	if r.StoppedAt != nil && r.StoppedAt.ID != "" {
		all = append(all, Command{cmdline.SkipCommand(r.StoppedAt.ID) + " --reason '…'", "leaves that event out"})
	}
	return all
}

// spoken makes the end of a sentence of commands.
func spoken(commands []Command) string {
	parts := make([]string, len(commands))
	for i, c := range commands {
		parts[i] = c.Run + " " + c.Description
	}
	return strings.Join(parts, "; ") + "."
}

// standing is the sentence of a connector that somebody paused.
func standing(head string, r Report) string {
	text := fmt.Sprintf("%s. It stands still since %s, as %s told it", head, r.Paused.Since.UTC().Format(time.RFC3339), r.Paused.By)
	if r.Paused.Reason != "" {
		text += " (" + strings.Join(strings.Fields(r.Paused.Reason), " ") + ")"
	}
	if r.Err != nil {
		text += fmt.Sprintf("; just now: %s", oneLine(r.Err))
	}
	return text + ". Nothing is read or published, also after a restart. " + r.PauseWarning + " To do: outboxd resume, when it is time."
}

// holding is the sentence of one that is held.
func holding(head string, r Report, now time.Time) string {
	fix := ""
	if f := fault.As(r.Err); f != nil && f.Fix != "" {
		fix = strings.TrimRight(f.Fix, ". ") + ". "
	}
	return fmt.Sprintf("%s: %s. Nothing is published; it looks again by itself in %s. To do: %s%s",
		head, oneLine(r.Err), max(0, r.RetryAt.Sub(now)).Round(time.Second), fix, spoken(commands(r)))
}

// moving is the sentence of an active one that does its work.
func moving(head string, r Report) string {
	doing := fmt.Sprintf("publishing, %d events in flight, %s behind", r.InFlightEvents, r.Lag.Round(time.Millisecond))
	switch {
	case r.Snapshot != nil:
		doing = fmt.Sprintf("publishing the rows that were there before the first start, %d of about %d read (%s), then the log", r.Snapshot.Rows, r.Snapshot.Estimate, r.Snapshot.Table)
	case r.CaughtUp:
		doing = "caught up with the log"
	}
	switch {
	case r.SecondsToLimit != nil && *r.SecondsToLimit < soon.Seconds():
		return fmt.Sprintf("%s: %s, but in %s the database drops log that is still needed. To do: find what holds it up, or raise the limit; see Disk in docs/operations.md.",
			head, doing, time.Duration(*r.SecondsToLimit*float64(time.Second)).Round(time.Second))
	case r.ParkedEvents > 0:
		return fmt.Sprintf("%s: %s, but %d events are parked: they were refused, or wait behind one of their aggregate that was, or for a topic that does not exist. To do: %s", head, doing, r.ParkedEvents, spoken(commands(r)))
	}
	return fmt.Sprintf("%s: %s; %s", head, doing, nothing)
}

// headline is the sentence as the page shows it, which has name, state, time and commands beside it.
func (s *Status) headline(r Report, now time.Time) (text, todo string) {
	text = strings.TrimLeft(strings.TrimPrefix(s.Sentence, head(r, now)), ":,. ")
	text = strings.TrimPrefix(text, "but ")
	text, todo, _ = strings.Cut(text, " To do: ")
	if word, _, _ := strings.Cut(text, " "); !strings.Contains(word, "_") { // a code stays as it is
		first, size := utf8.DecodeRuneInString(text)
		text = string(unicode.ToUpper(first)) + text[size:]
	}
	if len(s.Commands) > 0 {
		todo = strings.TrimSpace(strings.TrimSuffix(todo, spoken(s.Commands)))
	}
	return text, todo
}

func head(r Report, now time.Time) string {
	return fmt.Sprintf("%s is %s since %s (%s)", r.Name, r.State, r.Since.UTC().Format(time.RFC3339), now.Sub(r.Since).Round(time.Second))
}

const nothing = "nothing to do."

// sentence is what an operator reads first.
func sentence(r Report, a Readiness, now time.Time) string {
	head := head(r, now)
	switch {
	case r.Paused != nil:
		return standing(head, r)
	case r.State == held && r.Err != nil:
		return holding(head, r, now)
	case r.State == active && !a.Ready:
		return fmt.Sprintf("%s but blocked: %s. %s", head, a.Reason, remedy(r))
	case r.State == active && r.SaveErr == nil && r.Blocker != "":
		return fmt.Sprintf("%s, but %s. %s", head, waits(r), remedy(r))
	case r.State == active && r.SaveErr != nil:
		return fmt.Sprintf("%s, but the checkpoint can't be saved: %v. Mend the checkpoint store; reading stops once OUTBOXD_CHECKPOINT_MAX_EVENTS are unsaved.", head, r.SaveErr)
	case r.State == active:
		return moving(head, r)
	case r.State == standby:
		return fmt.Sprintf("%s: %s is the active one, this one takes over when that ends; %s", head, orElse(r.Holder, "another instance"), nothing)
	case r.State == draining && r.Blocker != "":
		return fmt.Sprintf("%s: it stops as soon as %d events in flight are acknowledged, or when OUTBOXD_DRAIN_TIMEOUT is over, but they wait: %s. To do: %s.", head, r.InFlightEvents, r.Blocker, r.BlockerFix)
	case r.State == draining:
		return fmt.Sprintf("%s: it stops as soon as %d events in flight are acknowledged; %s", head, r.InFlightEvents, nothing)
	case r.Err == nil && r.State == stopped:
		return fmt.Sprintf("%s: it was asked to; %s", head, nothing)
	case r.Err == nil:
		return fmt.Sprintf("%s: it takes the lease and opens the log; %s", head, nothing)
	}
	doing := "It tries again by itself."
	if r.State == stopped {
		doing = "It does not go on by itself."
	}
	fix := ""
	if f := fault.As(r.Err); f != nil && f.Fix != "" {
		fix = " To do: " + f.Fix
	}
	return fmt.Sprintf("%s: %s. %s%s", head, oneLine(r.Err), doing, fix)
}

// remedy says what to do about an active instance that does not move.
func remedy(r Report) string {
	switch {
	case r.SaveErr != nil && r.UnsavedEvents > 0:
		return "Mend the checkpoint store; it goes on by itself."
	case r.Blocker != "":
		return "To do: " + r.BlockerFix + "; it goes on by itself."
	case r.InFlightEvents > 0:
		return "See that the brokers are reachable and take writes; it goes on by itself."
	case !r.BatchPendingSince.IsZero():
		return "See the last warnings of its log for what it waits for; without one, restart it and report it."
	}
	return "See that the database is reachable and sends; it goes on by itself."
}

func orElse(s, other string) string {
	if s == "" {
		return other
	}
	return s
}

func oneLine(err error) string { return strings.Join(strings.Fields(err.Error()), " ") }
