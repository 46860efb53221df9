package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/base/display"
	"github.com/outboxd/outboxd/preflight"
)

// checkText returns what check prints without --json, in paragraphs: the passed checks, the previewed records, each
// problem, and the verdict. What needs attention is last, where a terminal still shows it.
func (p *process) checkText(results []preflight.Result) string {
	var named []preflight.Result
	inFull := map[string]bool{} // by id
	var described, records, briefWarnings, warnings, failures []string
	for _, r := range results {
		if r.IsPlainPass() && !slices.Contains(alwaysInFull, r.ID) {
			named = append(named, r)
			continue
		}
		inFull[r.ID] = true
		switch {
		case r.Status == preflight.StatusFail:
			failures = append(failures, p.resultText(r))
		case r.Status == preflight.StatusWarn && len(r.ShownFix().Fix) == 0: // its help has the steps
			briefWarnings = append(briefWarnings, p.resultText(r))
		case r.Status == preflight.StatusWarn:
			warnings = append(warnings, p.resultText(r))
		case len(r.Lines) > 0:
			records = append(records, recordText(r))
		default:
			described = append(described, p.resultText(r))
		}
	}
	// A bare id says that all is well, which is untrue if the same check has found something about another table.
	named = slices.DeleteFunc(named, func(r preflight.Result) bool { return inFull[r.ID] })
	passed := passedList(idsWithStatus(named, preflight.StatusOK)) + strings.Join(described, "")
	paragraphs := slices.Concat([]string{passed}, records, []string{strings.Join(briefWarnings, "")}, warnings, failures)
	paragraphs = slices.DeleteFunc(paragraphs, func(text string) bool { return text == "" })
	return strings.Join(append(paragraphs, verdict(results)), "\n")
}

// alwaysInFull are the checks that describe what the connector will do, which their reader may not expect.
var alwaysInFull = []string{"table.mapping", "checkpoint.place", "kafka.topic", "record.preview"}

// idsWithStatus returns each id once.
func idsWithStatus(results []preflight.Result, status preflight.Status) (ids []string) {
	for _, r := range results {
		if r.Status == status && !slices.Contains(ids, r.ID) {
			ids = append(ids, r.ID)
		}
	}
	return ids
}

// passedList returns ids on as few lines as a terminal needs, each of which begins with the status.
func passedList(ids []string) string {
	const width = 80
	var lines []string
	for _, id := range ids {
		if last := len(lines) - 1; last >= 0 && len(lines[last])+len(id)+2 <= width {
			lines[last] += ", " + id
		} else {
			lines = append(lines, "OK   "+id)
		}
	}
	return strings.Join(append(lines, ""), "\n")
}

func resultLine(r preflight.Result, found string) string {
	return fmt.Sprintf("%-4s %-22s %s\n", r.Status, r.ID, found)
}

func recordText(r preflight.Result) string {
	return resultLine(r, strings.Join(r.Lines, "\n       "))
}

// resultText returns a result, a line for each step of its fix, and an indented one for each command, so that it can be
// pasted. If the check passed, its fix is labeled as a tip.
func (p *process) resultText(r preflight.Result) string {
	label := "fix: "
	if r.Status == preflight.StatusOK {
		label = "tip: "
	}
	text := []string{resultLine(r, r.Found)}
	for _, step := range p.addEnvFile(r.ShownFix()).Fix {
		text = append(text, "     "+label+cmp.Or(step.Text, "Run:")+"\n")
		label = "     "
		for _, command := range step.Commands {
			text = append(text, "            "+command+"\n")
		}
	}
	return strings.Join(text, "")
}

// verdict says whether outboxd can run, and points to the help for the first of the worst problems.
func verdict(results []preflight.Result) string {
	failed := idsWithStatus(results, preflight.StatusFail)
	warned := idsWithStatus(results, preflight.StatusWarn)
	switch {
	case len(failed) > 0:
		return display.Wrap("Not ready: "+strings.Join(failed, ", ")+" did not pass.",
			"Apply the fixes above, then check again.", display.Pointer(failed[0]))
	case len(warned) > 0:
		return display.Wrap("Ready to run, but see "+strings.Join(warned, ", ")+" above.", display.Pointer(warned[0]))
	}
	return "Ready to run: every check passed.\n"
}
