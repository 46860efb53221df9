// Package message lays out a fault for a person: what happened, whether events are at risk, and what to do.
//
// A fault (fault.Error) travels through logs and between releases as two strings: found, which says what is wrong, and
// fix. Their structure is therefore a convention of the text, which this package reads:
//
//   - The first sentence of found is the headline. A semicolon ends a sentence too.
//   - A sentence that begins like "Nothing is lost" or "Events … may be lost" states the risk; riskStatement has the
//     forms. Without one, the error's code decides.
//   - A command to run is in backticks, after "run" or a colon. SQL and other programs' commands need no backticks
//     if they end the sentence. A command elsewhere is only mentioned, and stays in its sentence.
package message

import (
	"regexp"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
)

// Message is a fault in the parts that a reader looks for.
type Message struct {
	Code     string
	Headline string   // a clause: lower case, without a period
	Details  []string // sentences
	Risk     string   // whether events can be lost; empty if the fault does not concern them
	Steps    []Step
}

// Of returns the message for a fault that ended a command.
func Of(f *fault.Error) Message {
	first, details := headline(foundAndCause(f))
	m := Message{Code: f.Code, Headline: first}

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
	if m.Risk == "" {
		m.Risk = usualRisk(f)
	}
	return m
}

// OfStop is Of for a fault that stopped publishing. It always states the risk.
func OfStop(f *fault.Error) Message {
	m := Of(f)
	if m.Risk == "" {
		m.Risk = delayed // the events are late, but not lost
	}
	return m
}

// foundAndCause joins f.Found and the error that caused it. If f.Found is a statement, the cause becomes a sentence of
// its own. Otherwise it completes f.Found after a colon.
func foundAndCause(f *fault.Error) string {
	switch {
	case f.Err == nil:
		return f.Found
	case isStatement(f.Found):
		return f.Found + "; " + f.Err.Error()
	}
	return f.Found + ": " + f.Err.Error()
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

// Text returns the message as lines. lead says what has ended, such as "Publishing stopped".
func (m Message) Text(lead string) string {
	lines := []string{lead + ": " + m.Headline + " (" + m.Code + ")."}
	lines = append(lines, m.Details...)
	if m.Risk != "" {
		lines = append(lines, m.Risk)
	}
	return Wrap(lines...) + Format(m.Steps)
}

// riskStatement matches a sentence of a fault's own text that says whether events are at risk.
var riskStatement = regexp.MustCompile(`^(Nothing is lost|No events? (is|are) lost|No data is at risk` +
	`|Events .* may be lost|Do not delete outbox rows)`)

func statesRisk(sentence string) bool { return riskStatement.MatchString(sentence) }

const (
	delayed     = "Events wait. They are safe for as long as the table or the log keeps them."
	onlyInTable = "Events are at risk: the outbox table may have the only copy of the unpublished ones, so do not delete its rows."
)

// usualRisks has the default sentence for each fault code that concerns events. A sentence must be true of every fault
// that it is used for, so one that reassures also names its condition.
var usualRisks = map[string]string{
	fault.CodePositionLost:    onlyInTable,
	fault.CodePublicationLost: onlyInTable,
	fault.CodeStatementLogged: onlyInTable,
	fault.CodeDiverged: "Events are at risk: Kafka may lack rows of this server, and may have events that the server lost. " +
		"Do not delete outbox rows.",
	fault.CodeForeign: "Nothing is lost if the cause is a wrong setting. " +
		"Do not delete the checkpoint or outbox rows.",
	fault.CodeCheckpointUnreadable: "It is unknown which events were published, so do not delete outbox rows.",
	fault.CodeSchemaUnknown:        "Nothing is lost while the binlog keeps the unread events.",
	fault.CodeVerifyDiffers:        "Kafka does not match the outbox, so do not delete outbox rows.",
	fault.CodeVerifyUndecided:      "Some events may not be in Kafka, so do not delete outbox rows.",
	fault.CodeReplayIncomplete:     "Nothing is lost: a replay only sends events again.",
}

// usualRisk returns "" for a fault that does not by itself put events at risk.
func usualRisk(f *fault.Error) string {
	if risk, ok := usualRisks[f.Code]; ok {
		return risk
	}
	if f.Exit == fault.ExitPosition {
		return "Events may be unpublished, so do not delete outbox rows."
	}
	return ""
}
