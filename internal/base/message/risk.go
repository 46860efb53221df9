package message

import (
	"regexp"

	"github.com/outboxd/outboxd/fault"
)

// The message for a fault tells the operator whether events are at risk. This file supplies that sentence for the
// faults whose own text lacks one.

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
