package control

import (
	"context"
	"fmt"
	"time"
	"unicode/utf8"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/internal/server/admin"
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

// maxShownEvents limits ParkedDetails.Letters.
const maxShownEvents = 100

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

func (c commands) showParked(ctx context.Context, _ admin.Call, a ParkedArguments) (ParkedDetails, error) {
	payload := a.Payload == "true"
	if payload && !c.cfg.ShowPayloads {
		const fix = "Set OUTBOXD_HTTP_SHOW_PAYLOADS=true for the running instance, or read the dead-letter topic."
		return ParkedDetails{}, fault.Config(fault.CodeConfig, fix, nil, "the running instance does not show payloads")
	}
	if err := c.engine.RequireCheckpoint(); err != nil {
		return ParkedDetails{}, err
	}
	entry := c.findParked(a.ID)
	if entry == nil {
		return ParkedDetails{}, fault.New(fault.CodeConfig, fault.ExitConfig, nil, fmt.Sprintf("nothing is parked as %.300q", a.ID),
			fault.Run("For the IDs, run:", "outboxd parked list"))
	}

	letters, _, err := c.engine.DeadLetters.Read(ctx, entry, maxShownEvents)
	if err != nil {
		return ParkedDetails{}, err
	}
	details := ParkedDetails{ParkedEntry: parkedEntry(*entry, c.fixes.of(ctx, *entry)[0])}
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

func (c commands) dropParked(ctx context.Context, call admin.Call, a ParkedArguments) (ParkedResult, error) {
	n, err := c.engine.Drop(ctx, a.ID, c.auditParked(call, "parked drop", a.ID, "dropped"))
	return ParkedResult{a.ID, n}, err
}

// auditParked returns the completion callback of a release or drop, which may run long after the caller has
// disconnected. It writes an audit line unless the command changed nothing.
func (c commands) auditParked(call admin.Call, name, id, outcome string) func(int, error) {
	existed := c.findParked(id) != nil
	return func(events int, err error) {
		after := fmt.Sprintf("%d events %s", events, outcome)
		if err != nil {
			entryRemoved := existed && c.findParked(id) == nil
			if events == 0 && !entryRemoved { // it failed before it changed anything
				return
			}
			after += fmt.Sprintf("; the rest stays parked: %v", err)
		}
		c.audit(call, name, id+" of "+c.cfg.Name, "parked", after)
	}
}

func (c commands) findParked(id string) *checkpoint.Parked {
	for _, p := range c.engine.Parked() {
		if p.ID == id {
			return &p
		}
	}
	return nil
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
		Steps:  fix.Fix,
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
