package config

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"regexp"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/boundedfile"
)

var envName = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*$`)

// ReadEnvFile returns the entries of an env file, for Load. The error is a *fault.Error.
func ReadEnvFile(path string) ([]string, []Warning, error) {
	data, err := boundedfile.Read(path, boundedfile.Config)
	if err != nil {
		return nil, nil, fault.Config(fault.CodeConfig,
			"Pass --env-file the path of a readable file of KEY=VALUE lines.", err, "the env file cannot be read")
	}
	data = boundedfile.DecodeUTF16(data)
	if !bytes.ContainsRune(data, '\n') { // lines may end in a carriage return alone
		data = bytes.ReplaceAll(data, []byte("\r"), []byte("\n"))
	}
	vars, warnings, err := ParseEnvFile(bytes.NewReader(data))
	if err != nil {
		return nil, nil, fault.Config(fault.CodeConfig, "Write one KEY=VALUE per line.", err, "env file %q is invalid", path)
	}
	return vars, warnings, nil
}

// quotedWithComment matches a quoted value that a comment follows.
var quotedWithComment = regexp.MustCompile(`^("[^"]*"|'[^']*')\s+#`)

// ParseEnvFile parses KEY=VALUE lines. It skips blank lines and # comments, and strips a leading "export " and one pair
// of single or double quotes around the value. Nothing is expanded. Errors never include a value.
func ParseEnvFile(r io.Reader) ([]string, []Warning, error) {
	var vars []string
	var warnings []Warning
	lines := bufio.NewScanner(r)
	lines.Buffer(nil, int(boundedfile.Config.Bytes())) // one line may fill the file
	for n := 1; lines.Scan(); n++ {
		line := strings.TrimSpace(strings.TrimPrefix(lines.Text(), boundedfile.ByteOrderMark))
		if line == "" || line[0] == '#' {
			continue
		}
		line = strings.TrimPrefix(line, "export ")
		name, value, ok := strings.Cut(line, "=")
		name = strings.TrimSpace(name)
		if !ok || !envName.MatchString(name) {
			return nil, nil, fmt.Errorf("line %d is not KEY=VALUE", n)
		}

		value, keptComment, ok := parseEnvValue(value)
		if !ok {
			return nil, nil, fmt.Errorf("line %d: the value of %s has an unterminated quote", n, name)
		}
		if keptComment && strings.HasPrefix(name, Prefix) {
			text := fmt.Sprintf("on line %d of the env file %s; move the comment to its own line, or quote the value", n, commentInValue)
			warnings = append(warnings, Warning{Name: name, Text: text})
		}
		if strings.ContainsRune(value, 0) {
			return nil, nil, fmt.Errorf("line %d: the value of %s contains a NUL byte", n, name)
		}
		vars = append(vars, name+"="+value)
	}
	if err := lines.Err(); err != nil {
		return nil, nil, fmt.Errorf("read line: %w", err)
	}
	return vars, warnings, nil
}

// parseEnvValue returns the value in the text after KEY=. keptComment reports that a part of the value looks like a
// comment. ok is false if a quote is not closed.
//
//	text          value        keptComment
//	a # note      a # note     true
//	#a            #a           false
//	"a" # note    a            false
//	"a" # "b"     a" # "b      true
func parseEnvValue(text string) (value string, keptComment, ok bool) {
	value = strings.TrimSpace(text)
	if !startsWithQuote(value) {
		// The = goes in front so that the # of KEY=#a does not look like the start of a comment.
		return value, inlineComment.MatchString("=" + text), true
	}

	commented := quotedWithComment.FindStringSubmatch(value)
	switch {
	case len(value) >= 2 && value[len(value)-1] == value[0]:
		return value[1 : len(value)-1], commented != nil, true
	case commented != nil:
		quoted := commented[1]
		return quoted[1 : len(quoted)-1], false, true
	}
	return "", false, false
}
