package compat

import (
	"encoding/json"
	"go/ast"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// findExitCodes records how the failures that need no server end: exit code, error code, and the keys of the last log line.
func findExitCodes(t *testing.T, found entries, bin binary) {
	t.Helper()
	for name, r := range map[string]result{
		"unknown command":     bin.run(t, nil, "no-such-command"),
		"unknown flag":        bin.run(t, nil, "check", "--no-such-flag"),
		"extra argument":      bin.run(t, nil, "version", "extra"),
		"unknown variable":    bin.run(t, offline("OUTBOXD_NO_SUCH_VARIABLE=1"), "config"),
		"missing variable":    bin.run(t, nil, "run"),
		"damaged checkpoint":  bin.run(t, offline("OUTBOXD_CHECKPOINT=file:"+tempFile(t, "damaged")), "checkpoint", "show"),
		"no running instance": bin.run(t, offline(), "status"),
	} {
		lines := strings.Split(strings.TrimSpace(r.stderr), "\n")
		var last map[string]any
		if err := json.Unmarshal([]byte(lines[len(lines)-1]), &last); err != nil {
			t.Errorf("%s: the last log line is not JSON: %q", name, r.stderr)
		}
		found.add("exit %d with %v: %s", r.exit, last["code"], name)
		for key := range last {
			found.add("json last log line: .%s", key)
		}
	}
}

var (
	exitConstant = regexp.MustCompile(`^Exit[A-Z]`)
	codeConstant = regexp.MustCompile(`^Code[A-Z]`)
)

// findCodeConstants records the values of the constants Exit… and Code…, in any package.
func findCodeConstants(found entries, src *module) {
	for _, p := range src.packages {
		p.inspect(func(n ast.Node) {
			spec, ok := n.(*ast.ValueSpec)
			if !ok || len(spec.Values) != 1 {
				return
			}
			value, ok := spec.Values[0].(*ast.BasicLit)
			switch name := spec.Names[0].Name; {
			case !ok:
			case exitConstant.MatchString(name):
				found.add("exit %s", value.Value)
			case codeConstant.MatchString(name):
				found.add("error %s", strings.Trim(value.Value, `"`))
			}
		})
	}
}

// checkID needs another prefix when `outboxd check` gets a new group of checks.
var checkID = regexp.MustCompile(`^(checkpoint|kafka|mysql|pg|record|registry|table)\.[a-z0-9_.]+$`)

// findCheckIDs records the ids in the packages that import the type of a check's result.
func findCheckIDs(t *testing.T, found entries, src *module) {
	t.Helper()
	home := findObject(t, src, checkResultKeys).pkg
	for _, p := range src.packages {
		if p == home || slices.Contains(p.Imports, home.ImportPath) {
			for id := range p.literals(checkID) {
				found.add("check %s", id)
			}
		}
	}
}
