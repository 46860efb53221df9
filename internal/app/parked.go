package app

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
	"github.com/outboxd/outboxd/internal/deadletter"
	"github.com/outboxd/outboxd/internal/kafkaconn"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink/kafka"
)

// newDeadLetters gives what keeps parked events; nil where the sink has no topics.
func newDeadLetters(c *config.Config) pipeline.DeadLetters {
	if c.Sink != "kafka" {
		return nil
	}
	return deadletter.New(deadletter.Config{
		Conn: kafkaConn(c), Topic: c.DeadLetterTopic, Name: c.Name, MaxBytes: c.Kafka.MaxMessageBytes,
		Limit: func(ctx context.Context) int {
			t, err := kafka.Inspect(ctx, kafkaConfig(c), c.DeadLetterTopic)
			if err != nil { // whoever writes to it tells
				return 0
			}
			return t.MaxBytes
		},
		Validate: func(ctx context.Context) error {
			t, _ := kafka.Inspect(ctx, kafkaConfig(c), c.DeadLetterTopic) // the write reports an unreachable topic
			if r := deadLetterRetention(c, t); r.Status == preflight.Fail {
				return fault.Config(fault.CodeServerSetting, r.Fix[0], nil, "cannot park an event: %s; publishing waits and nothing is skipped", r.Found)
			}
			return nil
		},
	})
}

// parks tells whether events may come to be parked.
func parks(c *config.Config) bool {
	return c.Sink == "kafka" && c.OnReject == string(pipeline.DeadLetter)
}

// mayPark tells whether the dead-letter topic is of use: exactly once events wait there until their topic is made.
func mayPark(c *config.Config) bool {
	return parks(c) || c.Delivery == config.ExactlyOnce
}

// deadLetterRights is the command that gives what parking takes.
func deadLetterRights(c *config.Config, create bool) string {
	operations := "Read Write"
	if create {
		operations += " Create"
	}
	conn := kafkaConn(c)
	return conn.Grant(operations, kafkaconn.Topic, c.DeadLetterTopic)
}

// makeDeadLetters makes the dead-letter topic, if run may.
func makeDeadLetters(ctx context.Context, c *config.Config, log *zap.Logger) error {
	if !c.AutoSetup {
		return nil
	}
	made, _, err := kafka.CreateTopics(ctx, kafkaConfig(c), []string{c.DeadLetterTopic})
	if err != nil {
		return fmt.Errorf("make the dead-letter topic: %w", err)
	}
	if len(made) > 0 {
		log.Info("dead-letter topic created", zap.String("topic", c.DeadLetterTopic))
	}
	return nil
}

// aside lets events of a topic that does not exist wait in the dead-letter topic, whatever OUTBOXD_ON_REJECT is: exactly
// once all others would wait with them.
type aside struct {
	c    *config.Config
	log  *zap.Logger
	told string // why they can't, as it was logged last
}

// can makes the dead-letter topic if need be, and tells whether events can wait there.
func (a *aside) can(ctx context.Context) bool {
	asking, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	found := preflight.Results{}
	if found.Add("", "", makeDeadLetters(asking, a.c, a.log)) {
		found = inspectDeadLetters(asking, a.c)
	}
	if ctx.Err() != nil {
		return false
	}
	for _, r := range found {
		if r.Status == preflight.OK || r.Status == preflight.Warn && parks(a.c) { // such as a topic that deletes what waits
			continue
		}
		if r.Found != a.told {
			a.told = r.Found
			a.log.Warn("events of all topics wait with those of one that does not exist, for these can't wait in the dead-letter topic",
				zap.String("detail", r.Found), zap.Strings("fix", r.Fix))
		}
		return false
	}
	a.told = ""
	return true
}

// checkDeadLetters looks whether events can be parked.
func checkDeadLetters(ctx context.Context, c *config.Config) []preflight.Result {
	if !mayPark(c) {
		return nil
	}
	results := inspectDeadLetters(ctx, c)
	for i := range results {
		if r := &results[i]; !parks(c) && r.Status != preflight.OK {
			r.Status = preflight.Warn
			r.Found += "; until that is mended all events wait with those of a topic that does not exist"
		}
	}
	return results
}

func inspectDeadLetters(ctx context.Context, c *config.Config) []preflight.Result {
	const id = "kafka.dead_letter_topic"
	t, err := kafka.Inspect(ctx, kafkaConfig(c), c.DeadLetterTopic)
	switch {
	case kafkaconn.Denied(err):
		r := preflight.Failed(id, err)
		r.Fix = []string{deadLetterRights(c, c.AutoSetup)}
		return []preflight.Result{r}
	case err != nil:
		return []preflight.Result{preflight.Failed(id, err)}
	case t.Partitions == 0 && c.AutoSetup:
		return []preflight.Result{{Status: preflight.OK, ID: id, Found: fmt.Sprintf("topic %q does not exist; run will create it", c.DeadLetterTopic)}}
	case t.Partitions == 0:
		return []preflight.Result{{Status: preflight.Fail, ID: id, Found: fmt.Sprintf("topic %q does not exist", c.DeadLetterTopic), Fix: []string{"outboxd setup", kafka.CreateCommand(kafkaConfig(c), c.DeadLetterTopic)}}}
	}
	return []preflight.Result{deadLetterRetention(c, t), kafka.CheckRights(ctx, kafkaConfig(c), "kafka.acl.dead_letter", c.DeadLetterTopic, "Read Write")}
}

// deadLetterRetention reports whether the existing dead-letter topic keeps every record.
func deadLetterRetention(c *config.Config, t kafka.Topic) preflight.Result {
	r := preflight.Result{Status: preflight.OK, ID: "kafka.dead_letter_topic", Found: fmt.Sprintf("topic %q is there", c.DeadLetterTopic)}
	repair := kafkaConn(c).RepairCommand(kafkaconn.DeadLetterTopic(c.DeadLetterTopic, int16(c.Kafka.TopicReplication), c.Kafka.MaxMessageBytes))
	switch {
	case t.Compacted:
		r.Status, r.Found = preflight.Fail, fmt.Sprintf("topic %q is compacted: Kafka would keep only the last parked event of each aggregate", c.DeadLetterTopic)
		r.Fix = []string{"Check OUTBOXD_DEAD_LETTER_TOPIC for a mistyped name. If the topic is used only for dead letters: " + repair}
	case t.RetentionLimits != "":
		r.Status, r.Found = preflight.Warn, fmt.Sprintf("topic %q has %s: Kafka deletes parked events beyond that", c.DeadLetterTopic, t.RetentionLimits)
		r.Fix = []string{repair}
	}
	return r
}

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

// ParkedLetter is one event that waits.
type ParkedLetter struct {
	ID          string            `json:"id"`
	Behind      string            `json:"held_behind,omitempty"`
	Position    string            `json:"position"`
	CommitAt    time.Time         `json:"commit_time"`
	Topic       string            `json:"topic,omitempty"`
	Key         string            `json:"key,omitempty"`
	Bytes       int               `json:"bytes"`
	Headers     map[string]string `json:"headers,omitempty"` // names, and with the payload values
	Value       string            `json:"value,omitempty"`   // with the payload, where it is text …
	ValueBase64 []byte            `json:"value_base64,omitempty"`
}

// ParkedShown is an entry with the first of its events.
type ParkedShown struct {
	ParkedEntry
	Letters []ParkedLetter `json:"letters"`
}

// ParkedArguments name what is to be done with what is parked.
type ParkedArguments struct {
	ID      string `json:"id"`
	Payload string `json:"payload,omitempty"` // true: show values too
	Skip    string `json:"skip,omitempty"`    // of a release: the event to leave out
}

// ParkedDone tells what was done with an entry.
type ParkedDone struct {
	ID     string `json:"id"`
	Events int    `json:"events"`
}

// shownLetters is how many events of an entry are shown.
const shownLetters = 100

// parkedActions let a command steer what is parked.
func parkedActions(c *config.Config, e *pipeline.Engine, letters pipeline.DeadLetters, log *zap.Logger) []admin.Action {
	if letters == nil {
		return nil
	}
	return []admin.Action{
		asked("parked-list", func(context.Context, admin.Call, struct{}) ([]ParkedEntry, error) {
			list := []ParkedEntry{}
			for _, p := range e.Parked() {
				list = append(list, entryOf(p))
			}
			return list, nil
		}),
		asked("parked-show", func(ctx context.Context, _ admin.Call, a ParkedArguments) (ParkedShown, error) {
			return showParked(ctx, c, e, letters, a)
		}),
		told("parked-release", func(ctx context.Context, call admin.Call, a ParkedArguments) (ParkedDone, error) {
			after := "%d events sent"
			if a.Skip != "" {
				after += fmt.Sprintf(", event %q left out", a.Skip)
			}
			n, err := e.Release(ctx, a.ID, a.Skip, auditParked(log, e, call, "parked release", a.ID, after))
			return ParkedDone{a.ID, n}, err
		}),
		told("parked-drop", func(ctx context.Context, call admin.Call, a ParkedArguments) (ParkedDone, error) {
			n, err := e.Drop(ctx, a.ID, auditParked(log, e, call, "parked drop", a.ID, "forgotten with %d events"))
			return ParkedDone{a.ID, n}, err
		}),
	}
}

// auditParked gives what writes the audit line when it is over, which may be long after
// whoever told it has gone. What changed nothing leaves none.
func auditParked(log *zap.Logger, e *pipeline.Engine, call admin.Call, action, id, after string) func(int, error) {
	there := func() bool {
		return slices.ContainsFunc(e.Parked(), func(p checkpoint.Parked) bool { return p.ID == id })
	}
	was := there()
	return func(n int, err error) {
		switch {
		case err == nil:
			auditCall(log, call, action, id+" of "+e.Name, "parked", fmt.Sprintf(after, n))
		case n > 0 || was && !there():
			auditCall(log, call, action, id+" of "+e.Name, "parked", fmt.Sprintf(after+"; the rest stays parked: %v", n, err))
		}
	}
}

func entryOf(p checkpoint.Parked) ParkedEntry {
	return ParkedEntry{ID: p.ID, Topic: p.Topic, Table: p.Table, Event: p.Event, Reason: p.Reason, Detail: p.Detail, Since: p.Since, Events: p.Events}
}

func showParked(ctx context.Context, c *config.Config, e *pipeline.Engine, letters pipeline.DeadLetters, a ParkedArguments) (ParkedShown, error) {
	payload := a.Payload == "true"
	if payload && !c.ShowPayloads {
		return ParkedShown{}, fault.Config(fault.CodeConfig, "Set OUTBOXD_HTTP_SHOW_PAYLOADS=true at the running instance, or read the dead-letter topic.", nil, "the running instance shows no payloads")
	}
	for _, p := range e.Parked() {
		if p.ID != a.ID {
			continue
		}
		found, _, err := letters.Read(ctx, &p, shownLetters)
		if err != nil {
			return ParkedShown{}, err
		}
		s := ParkedShown{ParkedEntry: entryOf(p)}
		for i := range found {
			s.Letters = append(s.Letters, letterOf(&found[i], payload))
		}
		return s, nil
	}
	return ParkedShown{}, fault.Config(fault.CodeConfig, "See outboxd parked list.", nil, "nothing is parked as %.300q", a.ID)
}

func letterOf(l *pipeline.Letter, payload bool) ParkedLetter {
	out := ParkedLetter{ID: l.Event(), Behind: l.Behind, Position: l.Position, CommitAt: l.CommitAt}
	m := l.Message
	if m == nil { // a row that no record could be made of
		for _, v := range l.Row.Values {
			out.Bytes += len(v.Data)
		}
		return out
	}
	out.Topic, out.Key, out.Bytes, out.Headers = m.Topic, textOf(m.Key), m.Size(), map[string]string{}
	for _, h := range m.Headers {
		out.Headers[h.Name] = ""
		if payload {
			out.Headers[h.Name] = textOf(h.Value)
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

func textOf(b []byte) string {
	if utf8.Valid(b) {
		return string(b)
	}
	return fmt.Sprintf("0x%x", b)
}

// shownParked is how many entries the status lists.
const shownParked = 20

// oldestParked gives the entries that wait longest, for the status.
func oldestParked(all []checkpoint.Parked, hideKeys bool) (shown []admin.Parked) {
	all = slices.Clone(all)
	slices.SortStableFunc(all, func(a, b checkpoint.Parked) int { return a.Since.Compare(b.Since) })
	for _, p := range all[:min(len(all), shownParked)] {
		e := admin.Parked{ID: p.ID, Topic: p.Topic, Events: p.Events, Since: p.Since, Reason: p.Reason}
		if hideKeys && p.Key != nil {
			e.ID = ""
		}
		shown = append(shown, e)
	}
	return shown
}
