package main

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"unicode"
	"unicode/utf8"
)

// print writes s to stdout, with control characters escaped so that text from a row cannot control the terminal.
func (p *process) print(s string) error {
	if _, err := io.WriteString(escaped(p.stdout), s); err != nil {
		return fmt.Errorf("write result: %w", err)
	}
	return nil
}

func (p *process) printJSON(v any) error {
	e := json.NewEncoder(escaped(p.stdout))
	e.SetEscapeHTML(false)
	e.SetIndent("", "  ")
	if err := e.Encode(v); err != nil {
		return fmt.Errorf("write result: %w", err)
	}
	return nil
}

// printResult prints v if --json is set, and text otherwise.
func (p *process) printResult(v any, text string) error {
	if p.json {
		return p.printJSON(v)
	}
	return p.print(text)
}

// dataOutput is stdout for data that another program reads: exact, unless it is a terminal.
func (p *process) dataOutput() io.Writer {
	if p.stdoutTerminal {
		return escaped(p.stdout)
	}
	return p.stdout
}

// escapingWriter keeps text from rows and servers from controlling a terminal. It writes control characters other than
// newline and tab as \uXXXX, which leaves the meaning of JSON unchanged, and invalid UTF-8 as U+FFFD. It is not safe
// for concurrent use.
type escapingWriter struct {
	w       io.Writer
	partial []byte // the start of a character that the next Write completes
}

func (e *escapingWriter) Write(p []byte) (int, error) {
	e.partial = append(e.partial, p...)
	out := make([]byte, 0, len(e.partial))
	for utf8.FullRune(e.partial) {
		r, size := utf8.DecodeRune(e.partial)
		e.partial = e.partial[size:]
		if r != '\n' && r != '\t' && unicode.In(r, unicode.Cc, unicode.Bidi_Control) {
			out = fmt.Appendf(out, `\u%04x`, r)
		} else {
			out = utf8.AppendRune(out, r)
		}
	}
	if _, err := e.w.Write(out); err != nil {
		return 0, err
	}
	return len(p), nil
}

func escaped(w io.Writer) io.Writer { return &escapingWriter{w: w} }

// labeledRows returns a function that adds a line to b: a label, padded to labelWidth, and a formatted value.
func labeledRows(b *strings.Builder, labelWidth int) func(label, format string, args ...any) {
	return func(label, format string, args ...any) {
		fmt.Fprintf(b, "%-*s %s\n", labelWidth, label, fmt.Sprintf(format, args...))
	}
}

// plural returns a count with its noun, such as "1 entry" or "2 entries".
func plural[T int | int64](n T, noun string) string {
	switch {
	case n == 1:
		return "1 " + noun
	case strings.HasSuffix(noun, "y"):
		return fmt.Sprintf("%d %sies", n, strings.TrimSuffix(noun, "y"))
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
