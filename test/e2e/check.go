package e2e

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/test/support/harness"
)

// CheckLine is one result in the text that check prints.
type CheckLine struct {
	Status   preflight.Status
	ID       string
	Found    string
	Fix      string   // the sentences and commands of its fixes, on one line
	Commands []string // the lines of its fixes that a reader would paste
}

// ParseCheck reads the problems in the text that check prints.
func ParseCheck(output string) (results []CheckLine) {
	const commandIndent = "            "
	inProblem := false
	for line := range strings.Lines(output) {
		if !strings.HasPrefix(line, " ") {
			inProblem = strings.HasPrefix(line, "WARN ") || strings.HasPrefix(line, "FAIL ")
			if words := strings.Fields(line); inProblem {
				results = append(results, CheckLine{Status: preflight.Status(words[0]), ID: words[1], Found: strings.Join(words[2:], " ")})
			}
			continue
		}
		if !inProblem {
			continue
		}
		r := &results[len(results)-1]
		text := strings.TrimPrefix(strings.TrimSpace(line), "fix: ")
		if strings.HasPrefix(line, commandIndent) {
			r.Commands = append(r.Commands, text)
		}
		if text != "Run:" {
			r.Fix = strings.TrimSpace(r.Fix + " " + text)
		}
	}
	return results
}

// ProblemIn returns the first failure with an ID in check's output, or else the first warning, or else the zero CheckLine.
func ProblemIn(output, id string) CheckLine {
	results := ParseCheck(output)
	for _, status := range []preflight.Status{preflight.StatusFail, preflight.StatusWarn} {
		if i := slices.IndexFunc(results, func(r CheckLine) bool { return r.ID == id && r.Status == status }); i >= 0 {
			return results[i]
		}
	}
	return CheckLine{}
}

// Problem runs check and returns ProblemIn of its output. The output is shown if the test fails.
func (f *Fixture) Problem(id string) CheckLine {
	f.T.Helper()
	output := harness.Start(f.T, f.CommandWithArgs("check")).Stdout()
	f.T.Cleanup(func() {
		if f.T.Failed() {
			f.T.Logf("output of check:\n%s", output)
		}
	})
	return ProblemIn(output, id)
}

// Reported runs check --json and returns what it says under an ID, with the fixes. Unlike the text, that includes the
// checks that pass.
func (f *Fixture) Reported(id string) (text string) {
	f.T.Helper()
	p := harness.Start(f.T, f.CommandWithArgs("check", "--json"))
	var results []preflight.JSON
	if err := json.Unmarshal([]byte(p.Stdout()), &results); err != nil {
		f.T.Fatalf("check --json: %v\n%s", err, p.Log())
	}
	for _, r := range results {
		if r.ID == id {
			text += strings.Join(append([]string{string(r.Status), r.Found}, r.Fix...), " ") + "\n"
		}
	}
	if text == "" {
		f.T.Fatalf("check has no result for %s:\n%s", id, p.Stdout())
	}
	return text
}

// CheckFix runs check and returns the fix for one check ID, or "" if that check passes.
func (f *Fixture) CheckFix(id string) string {
	f.T.Helper()
	return f.Problem(id).Fix
}

// RequireFix returns the fix that check's output gives for a failed check.
func (f *Fixture) RequireFix(output, id string) string {
	f.T.Helper()
	r := ProblemIn(output, id)
	if r.Status != preflight.StatusFail || r.Fix == "" {
		f.T.Fatalf("check prints no fix for %s:\n%s", id, output)
	}
	return r.Fix
}
