// Package display lays out faults for a person: what happened, whether events are at risk, and what to do.
package display

import (
	"cmp"
	"slices"
	"strings"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
)

// Cause returns the headline and code of the fault in err, with its steps. That is what to say first about a failure
// which the fault explains. It is empty if there is no fault.
func Cause(err error) fault.Advice {
	f := fault.As(err)
	if f == nil {
		return fault.Advice{}
	}
	return fault.Advice{Found: f.Found + " (" + f.Code + ")", Fix: f.Fix}
}

// After returns a log message about a symptom, which begins with the headline of cause if that has one.
func After(cause fault.Advice, symptom string) string {
	if cause.Found == "" {
		return symptom
	}
	return cause.Found + ": " + symptom
}

// Message is a fault's code and advice, ready for display.
type Message struct {
	Code string
	fault.Advice
}

// Of returns the message for a fault that ended a command.
func Of(f *fault.Error) Message {
	m := Message{Code: f.Code, Advice: f.Advice}
	if f.Err != nil {
		m.Details = append(slices.Clone(m.Details), "Cause: "+causeText(f.Err))
	}
	m.Risk = cmp.Or(m.Risk, usualRisk(f))
	return m
}

// OfStop is Of for a fault that stopped publishing. It always states the risk.
func OfStop(f *fault.Error) Message {
	m := Of(f)
	m.Risk = cmp.Or(m.Risk, delayed)
	return m
}

// causeText returns an error as one sentence. A driver's error can repeat a line for each attempt to connect.
func causeText(err error) string {
	var lines []string
	for line := range strings.Lines(err.Error()) {
		lines = append(lines, strings.TrimSpace(line))
	}
	return strings.TrimSuffix(strings.Join(slices.Compact(lines), " "), ".") + "."
}

// Text returns the message as lines, of which the last is the Pointer. lead says what has ended, such as "Publishing
// stopped".
func (m Message) Text(lead string) string { return m.Brief(lead) + Pointer(m.Code) + "\n" }

// Pointer returns the sentence that leads to the help for an error code or a check id. It has no backticks, so that it
// is not taken for a step.
func Pointer(topic string) string { return "Learn more: outboxd help " + topic }

// Brief is Text without the Pointer.
func (m Message) Brief(lead string) string {
	lines := []string{lead + ": " + m.Found + " (" + m.Code + ")."}
	lines = append(lines, m.Details...)
	if m.Risk != "" {
		lines = append(lines, m.Risk)
	}
	return Wrap(lines...) + Format(m.Fix)
}

// Format returns the steps as lines, with each command indented on a line of its own.
func Format(steps fault.Steps) string {
	var b strings.Builder
	for _, step := range steps {
		b.WriteString(Wrap(cmp.Or(step.Text, "Run:")))
		for _, command := range step.Commands {
			b.WriteString("  " + command + "\n")
		}
	}
	return b.String()
}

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

// Fields returns a fault as the fields of a log entry.
func Fields(f *fault.Error) []zap.Field {
	found := strings.TrimPrefix(f.Error(), f.Code+": ")
	return []zap.Field{zap.String("code", f.Code), zap.String("found", found), zap.Stringer("fix", f.Advice)}
}
