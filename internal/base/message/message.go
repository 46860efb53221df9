// Package message creates faults from advice, and lays them out for a person: what happened, whether events are at
// risk, and what to do.
//
// A fault that is one clause and one sentence of advice needs only the constructors of package fault. One that has
// details, a risk of its own or a command is created here.
package message

import (
	"cmp"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/advice"
)

// New returns a fault. headline is a clause that says what happened. cause may be nil.
func New(code string, exit int, cause error, headline string, parts ...advice.Advice) *fault.Error {
	f := &fault.Error{Code: code, Exit: exit, Err: cause}
	a := advice.Join(parts...)
	a.Headline = headline
	Set(f, a)
	return f
}

// Config returns a fault about a setting of outboxd or of a server.
func Config(code string, cause error, headline string, parts ...advice.Advice) *fault.Error {
	return New(code, fault.ExitConfig, cause, headline, parts...)
}

// Position returns a fault that says the connector cannot continue from its saved position.
func Position(code string, cause error, headline string, parts ...advice.Advice) *fault.Error {
	return New(code, fault.ExitPosition, cause, headline, parts...)
}

// Failure returns the fault of a command that could not do its work.
func Failure(code string, cause error, headline string, parts ...advice.Advice) *fault.Error {
	return New(code, fault.ExitFailure, cause, headline, parts...)
}

// Refused returns a fault that says publishing stopped at a rejected event.
func Refused(cause error, headline string, parts ...advice.Advice) *fault.Error {
	return New(fault.CodeEventRefused, fault.ExitRefused, cause, headline, parts...)
}

// Parts returns what a fault says itself, without its cause and the usual risk of its code.
func Parts(f *fault.Error) advice.Advice {
	if f.Advice != nil && f.Advice.Found() == f.Found && f.Advice.String() == f.Fix {
		return *f.Advice
	}
	// The fault has only the strings, or code outside this module has changed them.
	return advice.Advice{Headline: f.Found, Steps: advice.Of(f.Advice, f.Fix).Steps}
}

// Fix returns the steps of a fault.
func Fix(f *fault.Error) advice.Advice { return Parts(f).Fix() }

// Cause returns the headline and code of the fault in err, with its steps. That is what to say first about a failure
// which the fault explains. It is empty if there is no fault.
func Cause(err error) advice.Advice {
	f := fault.As(err)
	if f == nil {
		return advice.Advice{}
	}
	return advice.Advice{Headline: Parts(f).Headline + " (" + f.Code + ")", Steps: Fix(f).Steps}
}

// After returns a log message about a symptom, which begins with the headline of cause if that has one.
func After(cause advice.Advice, symptom string) string {
	if cause.Headline == "" {
		return symptom
	}
	return cause.Headline + ": " + symptom
}

// Set replaces what a fault says.
func Set(f *fault.Error, a advice.Advice) {
	f.Advice, f.Found, f.Fix = &a, a.Found(), a.String()
}

// SetFix replaces the steps of a fault. Any details of parts are added to the fault's own.
func SetFix(f *fault.Error, parts ...advice.Advice) {
	a := Parts(f)
	a.Steps = nil
	Set(f, advice.Join(a, advice.Join(parts...)))
}

// Add adds parts to a fault, after those that it has.
func Add(f *fault.Error, parts ...advice.Advice) {
	Set(f, advice.Join(Parts(f), advice.Join(parts...)))
}

// Message is a fault's code and advice, ready for display.
type Message struct {
	Code string
	advice.Advice
}

// Of returns the message for a fault that ended a command.
func Of(f *fault.Error) Message {
	m := Message{Code: f.Code, Advice: Parts(f)}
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
	lines := []string{lead + ": " + m.Headline + " (" + m.Code + ")."}
	lines = append(lines, m.Details...)
	if m.Risk != "" {
		lines = append(lines, m.Risk)
	}
	return Wrap(lines...) + Format(m.Steps)
}

// Format returns the steps as lines, with each command indented on a line of its own.
func Format(steps []advice.Step) string {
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

// DeletedTopicFix precedes the advice to create a missing event topic, which would let new events overtake lost ones.
var DeletedTopicFix = advice.Run("If the topic was deleted, its events are missing. In that case run this first, and follow its advice:", "outboxd verify")

// RestartFix follows the advice to change a variable of a running instance.
var RestartFix = advice.Do("Then restart outboxd, and any standby.")
