package config

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"regexp"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/boundedfile"
)

var envName = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*$`)

// ReadEnvFile returns the entries of an env file, for Load. The error is a *fault.Error.
func ReadEnvFile(path string) ([]string, error) {
	data, err := boundedfile.Read(path, boundedfile.Config)
	if err != nil {
		return nil, fault.Config(fault.CodeConfig, "Pass --env-file the path of a readable file of KEY=VALUE lines.", err, "env file")
	}
	vars, err := ParseEnvFile(bytes.NewReader(data))
	if err != nil {
		return nil, fault.Config(fault.CodeConfig, "Write one KEY=VALUE per line.", err, "env file %q", path)
	}
	return vars, nil
}

// ParseEnvFile parses KEY=VALUE lines. It skips blank lines and # comments, and
// strips a leading "export " and one pair of single or double quotes around the
// value. Nothing is expanded. Errors never include a value.
func ParseEnvFile(r io.Reader) ([]string, error) {
	var vars []string
	lines := bufio.NewScanner(r)
	lines.Buffer(nil, 1<<20)
	for n := 1; lines.Scan(); n++ {
		line := strings.TrimSpace(strings.TrimPrefix(lines.Text(), "\ufeff"))
		if line == "" || line[0] == '#' {
			continue
		}
		line = strings.TrimPrefix(line, "export ")
		name, value, ok := strings.Cut(line, "=")
		name = strings.TrimSpace(name)
		if !ok || !envName.MatchString(name) {
			return nil, fmt.Errorf("line %d is not KEY=VALUE", n)
		}
		value = strings.TrimSpace(value)
		if value != "" && (value[0] == '"' || value[0] == '\'') {
			q := value[0]
			if len(value) < 2 || value[len(value)-1] != q {
				return nil, fmt.Errorf("line %d: the value of %s has an unterminated quote", n, name)
			}
			value = value[1 : len(value)-1]
		}
		if strings.ContainsRune(value, 0) {
			return nil, fmt.Errorf("line %d: the value of %s contains a NUL byte", n, name)
		}
		vars = append(vars, name+"="+value)
	}
	if err := lines.Err(); err != nil {
		return nil, fmt.Errorf("read line: %w", err)
	}
	return vars, nil
}
