package app

import (
	"io"
	"strings"

	"go.uber.org/zap"
	"go.uber.org/zap/buffer"
	"go.uber.org/zap/zapcore"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/advice"
	"github.com/outboxd/outboxd/internal/base/message"
)

// NewLogger returns a logger that writes every entry to w, without sampling.
// level defaults to info. format is "json" (the default) or "console".
func NewLogger(w io.Writer, level, format string) *zap.Logger {
	minLevel, err := zapcore.ParseLevel(level)
	if err != nil {
		minLevel = zapcore.InfoLevel
	}

	encoding := zap.NewProductionEncoderConfig()
	encoding.EncodeTime = zapcore.ISO8601TimeEncoder
	encoding.EncodeDuration = zapcore.StringDurationEncoder
	encoding.TimeKey = "time"
	encoder := zapcore.NewJSONEncoder(encoding)
	if format == "console" {
		encoding.EncodeLevel = zapcore.CapitalLevelEncoder
		encoder = consoleEncoder{zapcore.NewConsoleEncoder(encoding)}
	}
	return zap.New(zapcore.NewCore(encoder, zapcore.Lock(zapcore.AddSync(w)), minLevel))
}

// consoleEncoder formats the log for a terminal. It prints the fields found, error and fix as plain text below the
// entry's line. As JSON, the quotes in a suggested command would be escaped, and the command could not be pasted.
type consoleEncoder struct{ zapcore.Encoder }

func (c consoleEncoder) Clone() zapcore.Encoder { return consoleEncoder{c.Encoder.Clone()} }

func (c consoleEncoder) EncodeEntry(entry zapcore.Entry, fields []zapcore.Field) (*buffer.Buffer, error) {
	var inline []zapcore.Field // printed as JSON on the entry's own line
	var steps *advice.Advice
	values := zapcore.NewMapObjectEncoder() // the input of proseOf
	for _, f := range fields {
		if a, ok := f.Interface.(advice.Advice); ok {
			steps = &a
		}
		switch f.Key {
		case "found", "error", "fix":
			f.AddTo(values)
		case "code", "exit":
			f.AddTo(values)
			inline = append(inline, f)
		default:
			inline = append(inline, f)
		}
	}

	line, err := c.Encoder.EncodeEntry(entry, inline)
	if err != nil {
		return nil, err
	}
	for text := range strings.Lines(proseOf(values.Fields, steps)) {
		line.AppendString("    " + text)
	}
	return line, nil
}

// proseOf returns the lines below a log entry: what happened, and then what to do. Only an entry about a fault that
// stops publishing has an exit code.
func proseOf(fields map[string]any, steps *advice.Advice) string {
	found := textOf(fields["found"])
	fix := textOf(fields["fix"])
	if exit, stopsPublishing := fields["exit"].(int64); stopsPublishing {
		f := &fault.Error{Code: textOf(fields["code"]), Exit: int(exit), Found: found, Fix: fix, Advice: steps}
		return message.OfStop(f).Text("Publishing stopped")
	}
	happened := append(message.Sentences(found), message.Sentences(textOf(fields["error"]))...)
	if steps != nil {
		return message.Wrap(happened...) + message.Format(steps.Steps)
	}
	return message.Wrap(happened...) + message.Format(message.Steps(fix))
}

// textOf returns the value of a string field, or the lines of a list.
func textOf(value any) string {
	switch value := value.(type) {
	case string:
		return value
	case []any:
		lines := make([]string, len(value))
		for i, line := range value {
			lines[i] = textOf(line)
		}
		return strings.Join(lines, "\n")
	}
	return ""
}
