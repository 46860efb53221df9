package activity

import (
	"slices"
	"strings"

	"go.uber.org/zap/zapcore"

	"github.com/outboxd/outboxd/internal/server/admin"
)

// Core wraps a logger's core to record the warnings and errors for which it is enabled.
func (r *Recorder) Core(core zapcore.Core) zapcore.Core {
	return zapcore.NewTee(core, &logCore{core, r})
}

// logCore is a zapcore.Core that writes to a Recorder.
type logCore struct {
	zapcore.LevelEnabler
	recorder *Recorder
}

func (c *logCore) With([]zapcore.Field) zapcore.Core { return c }
func (c *logCore) Sync() error                       { return nil }

func (c *logCore) Check(e zapcore.Entry, checked *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	if e.Level >= zapcore.WarnLevel && c.Enabled(e.Level) {
		return checked.AddCore(e, c)
	}
	return checked
}

// Write records one line: the logger's name, the message, and the fields that describe an error.
func (c *logCore) Write(e zapcore.Entry, fields []zapcore.Field) error {
	m := zapcore.NewMapObjectEncoder()
	for _, f := range fields {
		f.AddTo(m)
	}
	if m.Fields["entry"] != nil && c.recorder.cfg.HideKeys { // its id has the key, which the other fields repeat
		clear(m.Fields)
	}
	text := e.Message
	if e.LoggerName != "" {
		text = e.LoggerName + ": " + text
	}
	for _, name := range []string{"found", "error"} {
		if s, _ := m.Fields[name].(string); s != "" {
			text += ": " + s
		}
	}
	if fix, _ := m.Fields["fix"].(string); fix != "" {
		text = strings.TrimSuffix(text, ".") + ". " + fix
	}
	code, _ := m.Fields["code"].(string)
	failure := code != "" || m.Fields["error"] != nil || m.Fields["lease_lost"] != nil

	r := c.recorder
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lines = append(r.lines, admin.LogLine{At: e.Time, Code: code, Text: displayText([]byte(text)), Failure: failure})
	r.lines = slices.Delete(r.lines, 0, max(0, len(r.lines)-maxLines))
	return nil
}
