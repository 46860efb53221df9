package message

import (
	"regexp"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/advice"
)

// parse reads a fault that has no advice.
func parse(f *fault.Error) advice.Advice {
	first, details := headline(f.Found)
	m := advice.Advice{Headline: first}
	var risks []string
	for _, detail := range details {
		if statesRisk(detail) {
			risks = append(risks, detail)
		} else {
			m.Details = append(m.Details, detail)
		}
	}
	for _, step := range Steps(f.Fix) {
		if len(step.Commands) == 0 && statesRisk(step.Text) {
			risks = append(risks, step.Text)
		} else {
			m.Steps = append(m.Steps, step)
		}
	}
	m.Risk = strings.Join(slices.Compact(risks), " ")
	return m
}

// headline returns the first clause of text, and the rest as sentences. It cuts that clause at a colon if a statement
// precedes the colon.
func headline(text string) (first string, details []string) {
	all := clauses(text)
	if len(all) == 0 {
		return "", nil
	}
	first = all[0]
	end, colon := indexOutside(first, skipEnclosed, ": ")
	if colon != "" && isStatement(first[:end]) {
		details = append(details, sentence(first[end+len(colon):]))
		first = first[:end]
	}
	for _, clause := range all[1:] {
		details = append(details, sentence(clause))
	}
	return first, details
}

// isStatement reports whether the text before a colon says something. A mere subject does not, as in
// `checkpoint topic "offsets": an ACL is missing` or `verify: unknown flag`.
func isStatement(text string) bool {
	words := len(strings.Fields(text))
	if strings.HasSuffix(text, `"`) { // a quoted name adds a word to a subject
		return words > 3
	}
	return words > 2 || strings.HasSuffix(text, " failed")
}

// riskStatement matches a sentence of a fault's own text that says whether events are at risk.
var riskStatement = regexp.MustCompile(`^(Nothing is lost|No events? (is|are) lost|No data is at risk` +
	`|Events .* may be lost|Do not delete outbox rows)`)

func statesRisk(sentence string) bool { return riskStatement.MatchString(sentence) }
