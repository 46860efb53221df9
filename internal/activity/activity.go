// Package activity remembers the little that the status page shows beside the
// engine's status: events per topic, the last events read, and the last warnings
// and errors of the log. It is fed by the engine's hooks, by the router's way,
// and by the logger; none of them knows of it.
package activity

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"go.uber.org/zap/zapcore"

	"github.com/outboxd/outboxd/internal/admin"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

const (
	eventsKept = 20
	linesKept  = 12
	topicsKept = 100 // by name; metrics count more
	otherTopic = "other topics"
	shownMost  = 1024 // bytes of a key, an id, a payload, a line
)

// Config says what may be shown.
type Config struct {
	HideKeys, ShowPayloads bool
}

// Recorder is safe for concurrent use.
type Recorder struct {
	Config
	mu     sync.Mutex
	topics map[string]uint64
	read   int               // events noted so far; the last is events[(read-1)%eventsKept]
	events [eventsKept]event // in turn
	lines  []admin.LogLine   // oldest first
}

// event is what is kept of a message: a copy, in memory that serves again, for every
// batch passes here. Its text is made when somebody looks.
type event struct {
	at      time.Time
	topic   string
	size    int
	id      []byte
	key     []byte // nil: the message has none
	payload []byte // nil: a tombstone
}

// New makes one that has seen nothing.
func New(c Config) *Recorder { return &Recorder{Config: c, topics: map[string]uint64{}} }

// Delivered counts n events delivered to a topic.
func (a *Recorder) Delivered(topic string, n int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if _, known := a.topics[topic]; !known && len(a.topics) >= topicsKept {
		topic = otherTopic
	}
	a.topics[topic] += uint64(n)
}

// Route is what a pipeline calls to turn rows into messages.
type Route func(rows []source.Row, dst []sink.Message) ([]sink.Message, error)

// Watch gives route, with a look at the last messages of each batch.
func (a *Recorder) Watch(route Route) Route {
	return func(rows []source.Row, dst []sink.Message) ([]sink.Message, error) {
		before := len(dst)
		out, err := route(rows, dst)
		a.note(out[max(before, len(out)-eventsKept):])
		return out, err
	}
}

func (a *Recorder) note(messages []sink.Message) {
	if len(messages) == 0 {
		return
	}
	now := time.Now()
	a.mu.Lock()
	defer a.mu.Unlock()
	for i := range messages {
		m, e := &messages[i], &a.events[a.read%eventsKept]
		a.read++
		e.at, e.topic, e.size, e.id = now, m.Topic, m.Size(), kept(e.id, m.ID)
		if !a.HideKeys {
			e.key = kept(e.key, m.Key)
		}
		if a.ShowPayloads {
			e.payload = kept(e.payload, m.Value)
		}
	}
}

// kept copies what can be shown of b into memory that served before, and a byte more, which tells that b goes on.
func kept(memory, b []byte) []byte {
	if b == nil {
		return nil
	}
	if memory == nil {
		memory = []byte{}
	}
	return append(memory[:0], b[:min(len(b), shownMost+1)]...)
}

func (a *Recorder) shown(e *event) admin.Event {
	s := admin.Event{At: e.at, Topic: e.topic, ID: shown(e.id), Size: e.size}
	switch {
	case a.HideKeys:
		s.NoKey = "hidden"
	case e.key == nil:
		s.NoKey = "no key"
	default:
		s.Key = shown(e.key)
	}
	if a.ShowPayloads {
		p := "tombstone"
		if e.payload != nil {
			p = shown(e.payload)
		}
		s.Payload = &p
	}
	return s
}

// Snapshot returns a copy, newest first.
func (a *Recorder) Snapshot() admin.Activity {
	a.mu.Lock()
	defer a.mu.Unlock()
	out := admin.Activity{Lines: slices.Clone(a.lines)}
	for n := a.read; n > max(0, a.read-eventsKept); n-- {
		out.Events = append(out.Events, a.shown(&a.events[(n-1)%eventsKept]))
	}
	slices.Reverse(out.Lines)
	for t, n := range a.topics {
		out.Topics = append(out.Topics, admin.Topic{Topic: t, Delivered: n})
	}
	slices.SortFunc(out.Topics, func(a, b admin.Topic) int {
		return cmp.Or(cmp.Compare(b.Delivered, a.Delivered), strings.Compare(a.Topic, b.Topic))
	})
	return out
}

// Core gives core, with warnings and errors remembered.
func (a *Recorder) Core(core zapcore.Core) zapcore.Core { return &tap{core, a} }

type tap struct {
	zapcore.Core
	seen *Recorder
}

// With implements zapcore.Core.
func (t *tap) With(fields []zapcore.Field) zapcore.Core { return &tap{t.Core.With(fields), t.seen} }

// Check implements zapcore.Core.
func (t *tap) Check(e zapcore.Entry, to *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	if t.Enabled(e.Level) {
		return to.AddCore(e, t)
	}
	return to
}

// Write implements zapcore.Core.
func (t *tap) Write(e zapcore.Entry, fields []zapcore.Field) error {
	if e.Level >= zapcore.WarnLevel {
		t.seen.line(e, fields)
	}
	return t.Core.Write(e, fields)
}

func (a *Recorder) line(e zapcore.Entry, fields []zapcore.Field) {
	m := zapcore.NewMapObjectEncoder()
	for _, f := range fields {
		f.AddTo(m)
	}
	l := admin.LogLine{At: e.Time, Text: e.Message}
	if e.LoggerName != "" {
		l.Text = e.LoggerName + ": " + l.Text
	}
	l.Code, _ = m.Fields["code"].(string)
	for _, name := range []string{"found", "error", "fix"} {
		if s, ok := m.Fields[name].(string); ok && s != "" {
			l.Text += ": " + s
		}
	}
	l.Text = shown([]byte(l.Text))
	a.mu.Lock()
	defer a.mu.Unlock()
	a.lines = append(a.lines, l)
	a.lines = slices.Delete(a.lines, 0, max(0, len(a.lines)-linesKept))
}

// shown makes text of b that a reader can bear.
func shown(b []byte) string {
	cut := len(b) > shownMost
	if cut {
		n := shownMost
		for n > shownMost-utf8.UTFMax && !utf8.RuneStart(b[n]) {
			n--
		}
		b = b[:n]
	}
	s := strings.ToValidUTF8(string(b), "\uFFFD")
	if cut {
		s += "…"
	}
	return s
}
