package connectconfig

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
)

const jsonString = `"(?:[^"\\\n]|\\.)*"`

// Both expressions match a whole JSON string as their first alternative. That consumes the string, so that the // in
// "http://host", for example, is not taken for a comment.
var (
	// jsonExtension matches what people add to JSON.
	jsonExtension = regexp.MustCompile(jsonString +
		`|//.*|#.*|/\*(?s:.*?)\*/` + // comments
		`|\$\w+|\{\{[^{}"\n]*\}\}|` + bracedPattern + `|` + sentinelPattern) // $PORT, {{ port }}, ${PORT} or a sentinel
	trailingComma = regexp.MustCompile(jsonString + `|,\s*[}\]]`)
)

// standardJSON removes comments and trailing commas, and quotes placeholders that stand for a whole value, as in
// "database.port": ${PORT}. Line numbers do not change.
func (r *reader) standardJSON(text string) string {
	text = jsonExtension.ReplaceAllStringFunc(text, func(match string) string {
		switch match[0] {
		case '"':
			return match
		case '/', '#':
			return " " + strings.Repeat("\n", strings.Count(match, "\n"))
		}
		// interpolate rewrites $PORT as ${PORT}, but leaves {{ port }} alone. sentinelFor then hides either.
		placeholder := r.interpolate(match, composeSyntax)
		return `"` + r.sentinelFor(placeholder) + `"`
	})
	return trailingComma.ReplaceAllStringFunc(text, func(match string) string { return strings.TrimPrefix(match, ",") })
}

// readJSON reads one or more JSON values, with the comments and placeholders that people add to them.
func (r *reader) readJSON(text string) error {
	text = r.standardJSON(text)
	d := json.NewDecoder(strings.NewReader(text))
	d.UseNumber() // or 5432001 would print as 5.432001e+06
	for {
		start := int(d.InputOffset())
		var document any
		err := d.Decode(&document)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return jsonError(text, start)
		}
		if err := r.readDocument(document); err != nil {
			return err
		}
	}
}

// jsonError describes the syntax error in the value at start. The decoder's own message has no line number and quotes a
// character, which may be part of a password.
func jsonError(text string, start int) error {
	var syntax *json.SyntaxError
	err := json.Unmarshal([]byte(text[start:]), new(json.RawMessage))
	if !errors.As(err, &syntax) {
		return fmt.Errorf("line %d: invalid value", lineAt(text, start))
	}

	cause := "expected a value; strings need double quotes"
	switch message := syntax.Error(); {
	case strings.Contains(message, "max depth"):
		return errNesting
	case strings.Contains(message, "unexpected end"):
		cause = "the text ends before the closing brace"
	case strings.Contains(message, "escape"):
		cause = `invalid escape in a string; write a backslash as \\`
	case strings.Contains(message, "in string"):
		cause = "a string has no closing quote, or contains a tab or a line break"
	case strings.Contains(message, "key:value pair"), strings.Contains(message, "array element"):
		cause = "expected a comma or a closing bracket before this"
	case strings.Contains(message, "after object key"):
		cause = "expected a colon after the name"
	case strings.Contains(message, "object key"):
		cause = "expected a name in double quotes"
	}
	return fmt.Errorf("line %d: %s", lineAt(text, start+max(int(syntax.Offset)-1, 0)), cause)
}
