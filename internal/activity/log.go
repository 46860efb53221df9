package activity

import (
	"slices"

	"go.uber.org/zap/zapcore"

	"github.com/outboxd/outboxd/internal/admin"
)

// Core wraps a logger's core to record its warnings and errors.
func (r *Recorder) Core(core zapcore.Core) zapcore.Core { return &recordingCore{core, r} }

type recordingCore struct {
	zapcore.Core
	recorder *Recorder
}

// With implements zapcore.Core.
func (c *recordingCore) With(fields []zapcore.Field) zapcore.Core {
	return c.recorder.Core(c.Core.With(fields))
}

// Check implements zapcore.Core.
func (c *recordingCore) Check(e zapcore.Entry, checked *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	if c.Enabled(e.Level) {
		return checked.AddCore(e, c)
	}
	return checked
}

// Write implements zapcore.Core.
func (c *recordingCore) Write(e zapcore.Entry, fields []zapcore.Field) error {
	if e.Level >= zapcore.WarnLevel {
		c.recorder.addLine(e, fields)
	}
	return c.Core.Write(e, fields)
}

func (r *Recorder) addLine(e zapcore.Entry, fields []zapcore.Field) {
	m := zapcore.NewMapObjectEncoder()
	for _, f := range fields {
		f.AddTo(m)
	}
	text := e.Message
	if e.LoggerName != "" {
		text = e.LoggerName + ": " + text
	}
	for _, name := range []string{"found", "error", "fix"} {
		if s, _ := m.Fields[name].(string); s != "" {
			text += ": " + s
		}
	}
	code, _ := m.Fields["code"].(string)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lines = append(r.lines, admin.LogLine{At: e.Time, Code: code, Text: displayText([]byte(text))})
	r.lines = slices.Delete(r.lines, 0, max(0, len(r.lines)-maxLines))
}
