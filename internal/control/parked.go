package control

import (
	"context"
	"fmt"
	"slices"
	"time"
	"unicode/utf8"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/admin"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/pipeline"
)

// ParkedEntry is one entry of what is parked, as commands show it.
type ParkedEntry struct {
	ID     string    `json:"id"`
	Topic  string    `json:"topic"`
	Table  string    `json:"table"`
	Event  string    `json:"event"` // that was refused
	Reason string    `json:"reason"`
	Detail string    `json:"detail,omitempty"`
	Since  time.Time `json:"since"`
	Events int       `json:"events"` // that wait, at least
}

// ParkedEvent is one event that waits.
type ParkedEvent struct {
	ID          string            `json:"id"`
	WaitsFor    string            `json:"held_behind,omitempty"`
	Position    string            `json:"position"`
	CommitAt    time.Time         `json:"commit_time"`
	Topic       string            `json:"topic,omitempty"`
	Key         string            `json:"key,omitempty"`
	Bytes       int               `json:"bytes"`
	Headers     map[string]string `json:"headers,omitempty"` // names, and with the payload values
	Value       string            `json:"value,omitempty"`   // with the payload, where it is text …
	ValueBase64 []byte            `json:"value_base64,omitempty"`
}

// ParkedDetails is an entry with the first of its events.
type ParkedDetails struct {
	ParkedEntry
	Letters []ParkedEvent `json:"letters"`
}

// ParkedArguments name what is to be done with what is parked.
type ParkedArguments struct {
	ID      string `json:"id"`
	Payload string `json:"payload,omitempty"` // true: show values too
	Skip    string `json:"skip,omitempty"`    // of a release: the event to leave out
}

// ParkedResult tells what was done with an entry.
type ParkedResult struct {
	ID     string `json:"id"`
	Events int    `json:"events"`
}

// maxShownEvents is how many events of an entry are shown.
const maxShownEvents = 100

// parkedActions let a command steer what is parked.
func parkedActions(c *config.Config, e *pipeline.Engine, letters pipeline.DeadLetters, log *zap.Logger) []admin.Action {
	if letters == nil {
		return nil
	}
	return []admin.Action{
		readOnlyAction("parked-list", func(context.Context, admin.Call, struct{}) ([]ParkedEntry, error) {
			list := []ParkedEntry{}
			for _, p := range e.Parked() {
				list = append(list, parkedEntry(p))
			}
			return list, nil
		}),
		readOnlyAction("parked-show", func(ctx context.Context, _ admin.Call, a ParkedArguments) (ParkedDetails, error) {
			return showParked(ctx, c, e, letters, a)
		}),
		action("parked-release", func(ctx context.Context, call admin.Call, a ParkedArguments) (ParkedResult, error) {
			after := "%d events sent"
			if a.Skip != "" {
				after += fmt.Sprintf(", event %q left out", a.Skip)
			}
			n, err := e.Release(ctx, a.ID, a.Skip, auditParked(log, e, call, "parked release", a.ID, after))
			return ParkedResult{a.ID, n}, err
		}),
		action("parked-drop", func(ctx context.Context, call admin.Call, a ParkedArguments) (ParkedResult, error) {
			n, err := e.Drop(ctx, a.ID, auditParked(log, e, call, "parked drop", a.ID, "forgotten with %d events"))
			return ParkedResult{a.ID, n}, err
		}),
	}
}

// auditParked gives what writes the audit line when it is over, which may be long after
// whoever told it has gone. What changed nothing leaves none.
func auditParked(log *zap.Logger, e *pipeline.Engine, call admin.Call, name, id, after string) func(int, error) {
	there := func() bool {
		return slices.ContainsFunc(e.Parked(), func(p checkpoint.Parked) bool { return p.ID == id })
	}
	was := there()
	return func(n int, err error) {
		switch {
		case err == nil:
			auditCall(log, call, name, id+" of "+e.Name, "parked", fmt.Sprintf(after, n))
		case n > 0 || was && !there():
			auditCall(log, call, name, id+" of "+e.Name, "parked", fmt.Sprintf(after+"; the rest stays parked: %v", n, err))
		}
	}
}

func parkedEntry(p checkpoint.Parked) ParkedEntry {
	return ParkedEntry{ID: p.ID, Topic: p.Topic, Table: p.Table, Event: p.Event, Reason: p.Reason, Detail: p.Detail, Since: p.Since, Events: p.Events}
}

func showParked(ctx context.Context, c *config.Config, e *pipeline.Engine, letters pipeline.DeadLetters, a ParkedArguments) (ParkedDetails, error) {
	payload := a.Payload == "true"
	if payload && !c.ShowPayloads {
		return ParkedDetails{}, fault.Config(fault.CodeConfig, "Set OUTBOXD_HTTP_SHOW_PAYLOADS=true at the running instance, or read the dead-letter topic.", nil, "the running instance shows no payloads")
	}
	for _, p := range e.Parked() {
		if p.ID != a.ID {
			continue
		}
		found, _, err := letters.Read(ctx, &p, maxShownEvents)
		if err != nil {
			return ParkedDetails{}, err
		}
		s := ParkedDetails{ParkedEntry: parkedEntry(p)}
		for i := range found {
			s.Letters = append(s.Letters, parkedEvent(&found[i], payload))
		}
		return s, nil
	}
	return ParkedDetails{}, fault.Config(fault.CodeConfig, "See outboxd parked list.", nil, "nothing is parked as %.300q", a.ID)
}

func parkedEvent(l *pipeline.Letter, payload bool) ParkedEvent {
	out := ParkedEvent{ID: l.Event(), WaitsFor: l.Behind, Position: l.Position, CommitAt: l.CommitAt}
	m := l.Message
	if m == nil { // a row that no record could be made of
		for _, v := range l.Row.Values {
			out.Bytes += len(v.Data)
		}
		return out
	}
	out.Topic, out.Key, out.Bytes, out.Headers = m.Topic, textOrHex(m.Key), m.Size(), map[string]string{}
	for _, h := range m.Headers {
		out.Headers[h.Name] = ""
		if payload {
			out.Headers[h.Name] = textOrHex(h.Value)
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

func textOrHex(b []byte) string {
	if utf8.Valid(b) {
		return string(b)
	}
	return fmt.Sprintf("0x%x", b)
}
