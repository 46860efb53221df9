package app

import (
	"io"
	"slices"
	"strings"

	"go.uber.org/zap"
	"go.uber.org/zap/buffer"
	"go.uber.org/zap/zapcore"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/display"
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
	var p prose
	for _, f := range fields {
		if !p.take(f) {
			inline = append(inline, f)
		}
	}

	line, err := c.Encoder.EncodeEntry(entry, inline)
	if err != nil {
		return nil, err
	}
	for text := range strings.Lines(p.String()) {
		line.AppendString("    " + text)
	}
	return line, nil
}

// prose is what a terminal shows below a log entry: what happened, and then what to do.
type prose struct {
	happened []string
	fix      fault.Advice
	code     string
	stops    bool // only an entry about a fault that stops publishing has an exit code
}

// take notes what a field contributes, and reports whether the entry's own line can do without it.
func (p *prose) take(f zapcore.Field) bool {
	switch f.Key {
	case "code":
		p.code = f.String
	case "exit":
		p.stops = true
	case "found", "error":
		if clause := strings.Join(linesOf(f), " "); clause != "" {
			p.happened = append(p.happened, display.Sentence(clause))
		}
		return true
	case "fix":
		if fix, ok := f.Interface.(fault.Advice); ok {
			p.fix = fix
			return true
		}
		for _, text := range linesOf(f) {
			p.fix.Fix = append(p.fix.Fix, fault.Step{Text: text})
		}
		return true
	}
	return false
}

func (p *prose) String() string {
	if p.stops && p.fix.Found != "" { // the advice is the whole message
		return display.Message{Code: p.code, Advice: p.fix}.Text("Publishing stopped")
	}
	return display.Wrap(p.happened...) + display.Format(p.fix.Fix)
}

// linesOf returns the lines of a field that is a text, an error or a list of texts.
func linesOf(f zapcore.Field) (lines []string) {
	values := zapcore.NewMapObjectEncoder()
	f.AddTo(values)
	texts, isList := values.Fields[f.Key].([]any)
	if !isList {
		texts = []any{values.Fields[f.Key]}
	}
	for _, value := range texts {
		text, _ := value.(string)
		for line := range strings.Lines(text) {
			lines = append(lines, strings.TrimSpace(line))
		}
	}
	return slices.Compact(lines) // a driver's error repeats a line for each attempt to connect
}
