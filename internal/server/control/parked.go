package control

import (
	"context"
	"fmt"
	"time"
	"unicode/utf8"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/internal/server/admin"
	"github.com/outboxd/outboxd/internal/wiring"
)

// ParkedEntry is a group of events that wait in the dead-letter topic.
type ParkedEntry struct {
	ID     string    `json:"id"`
	Topic  string    `json:"topic"`
	Table  string    `json:"table"`
	Event  string    `json:"event"` // id of the rejected event
	Reason string    `json:"reason"`
	Detail string    `json:"detail,omitempty"`
	Since  time.Time `json:"since"`
	Events int       `json:"events"` // a lower bound
	// Steps get the events published.
	Steps fault.Steps `json:"steps,omitempty"`
}

// ParkedEvent is one event of a ParkedEntry.
type ParkedEvent struct {
	ID          string            `json:"id"`
	WaitsFor    string            `json:"held_behind,omitempty"`
	Position    string            `json:"position"`
	CommitAt    time.Time         `json:"commit_time"`
	Topic       string            `json:"topic,omitempty"`
	Key         string            `json:"key,omitempty"`
	Bytes       int               `json:"bytes"`
	Headers     map[string]string `json:"headers,omitempty"`      // the values are empty unless payloads were requested
	Value       string            `json:"value,omitempty"`        // the payload, if it is UTF-8
	ValueBase64 []byte            `json:"value_base64,omitempty"` // the payload otherwise
}

// ParkedDetails is an entry with the first of its events.
type ParkedDetails struct {
	ParkedEntry
	Letters []ParkedEvent `json:"letters"`
}

// ParkedArguments are the arguments of the parked actions.
type ParkedArguments struct {
	ID      string `json:"id"`
	Payload string `json:"payload,omitempty"` // show: "true" includes payloads
	Skip    string `json:"skip,omitempty"`    // release: the event to omit
}

// ParkedResult is the number of events that were released or dropped.
type ParkedResult struct {
	ID     string `json:"id"`
	Events int    `json:"events"`
}

// ParkedResults is the outcome of the release of all entries.
type ParkedResults struct {
	Released []ParkedResult `json:"released"`
	// Delayed counts the entries that stay parked until an event is due, which is no failure.
	Delayed int `json:"delayed,omitempty"`
	// Failure is the first error, if any. Further has the text of the others.
	Failure *admin.ActionError `json:"failure,omitempty"`
	Further []string           `json:"further,omitempty"`
}

// addFailure records an error.
func (r *ParkedResults) addFailure(err error) {
	if r.Failure == nil {
		r.Failure = new(admin.NewActionError(err))
	} else {
		r.Further = append(r.Further, err.Error())
	}
}

// maxShownEvents limits ParkedDetails.Letters.
const maxShownEvents = 100

// finishedLettersTimeout limits how long a hint waits for the brokers.
const finishedLettersTimeout = 10 * time.Second

func (c commands) listParked(ctx context.Context, _ admin.Call, _ struct{}) ([]ParkedEntry, error) {
	if err := c.engine.RequireCheckpoint(); err != nil {
		return nil, err
	}
	entries, parked := []ParkedEntry{}, c.engine.Parked()
	for i, fix := range c.fixes.of(ctx, parked...) {
		entries = append(entries, parkedEntry(parked[i], fix))
	}
	return entries, nil
}

// finishedLettersAction returns the hint that follows the list. It goes by the saved checkpoint, which a restart would
// use, rather than by the engine's.
func finishedLettersAction(p *wiring.Parts) admin.Action {
	return readOnlyAction("parked-finished", func(ctx context.Context, _ admin.Call, _ struct{}) (fault.Advice, error) {
		ctx, cancel := context.WithTimeout(ctx, finishedLettersTimeout)
		defer cancel()
		return p.FinishedLettersHint(ctx, func() (checkpoint.Checkpoint, error) {
			store := p.NewStore(zap.NewNop())
			defer store.Close() //nolint:errcheck // it was only read
			return store.Load(ctx)
		})
	})
}

func (c commands) showParked(ctx context.Context, _ admin.Call, a ParkedArguments) (ParkedDetails, error) {
	payload := a.Payload == "true"
	if payload && !c.cfg.ShowPayloads {
		const fix = "Set OUTBOXD_HTTP_SHOW_PAYLOADS=true for the running instance, or read the dead-letter topic."
		return ParkedDetails{}, fault.Config(fault.CodeConfig, fix, nil, "the running instance does not show payloads")
	}
	if err := c.engine.RequireCheckpoint(); err != nil {
		return ParkedDetails{}, err
	}
	entry, found := c.engine.FindParked(a.ID)
	if !found {
		return ParkedDetails{}, fault.New(fault.CodeConfig, fault.ExitConfig, nil, fmt.Sprintf("nothing is parked as %.300q", a.ID),
			fault.Run("For the IDs, run:", "outboxd parked list"))
	}

	letters, err := parking.FirstLetters(ctx, c.engine.DeadLetters, entry, maxShownEvents)
	if err != nil {
		return ParkedDetails{}, err
	}
	details := ParkedDetails{ParkedEntry: parkedEntry(entry, c.fixes.of(ctx, entry)[0])}
	for i := range letters {
		details.Letters = append(details.Letters, parkedEvent(&letters[i], payload))
	}
	return details, nil
}

func (c commands) releaseParked(ctx context.Context, call admin.Call, a ParkedArguments) (ParkedResult, error) {
	outcome := "sent"
	if a.Skip != "" {
		outcome += fmt.Sprintf(", event %q skipped", a.Skip)
	}
	n, err := c.engine.Release(ctx, a.ID, a.Skip, c.auditParked(call, "parked release", a.ID, outcome))
	return ParkedResult{a.ID, n}, err
}

func (c commands) releaseAllParked(ctx context.Context, call admin.Call, _ struct{}) (ParkedResults, error) {
	if c.engine.RequireCheckpoint() == nil { // the entries' lines follow at the end, so this is the only trace after a kill
		c.audit(call, "parked release", "all entries of "+c.cfg.Name, "parked", "release requested")
	}
	finished := make(chan ParkedResults, 1)
	err := c.engine.ReleaseAll(ctx, func(results []parking.Result, err error) {
		outcome := ParkedResults{Released: []ParkedResult{}}
		if err != nil {
			outcome.addFailure(err)
		}
		for _, r := range results {
			switch {
			case !r.Ended:
				r.Err = err
			case parking.IsNotDue(r.Err):
				outcome.Delayed++
			case r.Err != nil:
				outcome.addFailure(r.Err)
			default:
				outcome.Released = append(outcome.Released, ParkedResult{r.ID, r.Events})
			}
			c.auditResult(call, "parked release", "sent", r)
		}
		finished <- outcome
	})
	select {
	case outcome := <-finished:
		return outcome, nil
	default: // it has not started, or continues in the background
		return ParkedResults{}, err
	}
}

func (c commands) dropParked(ctx context.Context, call admin.Call, a ParkedArguments) (ParkedResult, error) {
	n, err := c.engine.Drop(ctx, a.ID, c.auditParked(call, "parked drop", a.ID, "dropped"))
	return ParkedResult{a.ID, n}, err
}

// auditParked returns the completion callback of a release or drop, which may run long after the caller has
// disconnected.
func (c commands) auditParked(call admin.Call, name, id, outcome string) func(int, error) {
	_, existed := c.engine.FindParked(id)
	return func(events int, err error) {
		_, exists := c.engine.FindParked(id)
		c.auditResult(call, name, outcome, parking.Result{ID: id, Events: events, Removed: existed && !exists, Err: err})
	}
}

// auditResult writes an audit line, unless the command failed before it changed the entry.
func (c commands) auditResult(call admin.Call, name, outcome string, r parking.Result) {
	after := fmt.Sprintf("%d events %s", r.Events, outcome)
	if r.Err != nil {
		if r.Events == 0 && !r.Removed {
			return
		}
		after += fmt.Sprintf("; the rest stays parked: %v", r.Err)
	}
	c.audit(call, name, r.ID+" of "+c.cfg.Name, "parked", after)
}

func parkedEntry(p checkpoint.Parked, fix fault.Advice) ParkedEntry {
	return ParkedEntry{
		ID:     p.ID,
		Topic:  p.Topic,
		Table:  p.Table,
		Event:  p.Event,
		Reason: p.Reason,
		Detail: p.Detail,
		Since:  p.Since,
		Events: p.Events,
		Steps:  entrySteps(fix, &p),
	}
}

// parkedEvent describes a letter. It has the header values and the value only if payload is set.
func parkedEvent(l *parking.Letter, payload bool) ParkedEvent {
	out := ParkedEvent{ID: l.Event(), WaitsFor: l.WaitsFor, Position: l.Position, CommitAt: l.CommitAt}
	m := l.Message
	if m == nil { // the row could not be converted to a message
		for _, v := range l.Row.Values {
			out.Bytes += len(v.Data)
		}
		return out
	}

	out.Topic = m.Topic
	out.Key = parking.IDText(m.Key)
	out.Bytes = m.Size()
	out.Headers = map[string]string{}
	for _, h := range m.Headers {
		out.Headers[h.Name] = ""
		if payload {
			out.Headers[h.Name] = parking.IDText(h.Value)
		}
	}
	switch {
	case !payload:
	case utf8.Valid(m.Value):
		out.Value = string(m.Value)
	default:
		out.ValueBase64 = m.Value
	}
	return out
}
