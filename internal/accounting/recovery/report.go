package recovery

import (
	"fmt"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/base/display"
	"github.com/outboxd/outboxd/source"
)

// Report describes a recovery: first its plan, and then its result too.
type Report struct {
	Name   string `json:"name"`
	DryRun bool   `json:"dryRun"`
	Needed bool   `json:"needed"` // false if the connector can continue without a gap
	Cause  string `json:"cause,omitempty"`

	CheckpointAt time.Time        `json:"checkpointSavedAt,omitzero"`
	Rows         Counts           `json:"rows"`
	Overtaken    compare.Examples `json:"overtaken"`            // rows whose key already has a later event in Kafka
	Doubts       []string         `json:"doubts,omitempty"`     // why the gap may not be filled completely
	Changes      []string         `json:"changes,omitempty"`    // to objects on the server
	Assumption   string           `json:"assumption,omitempty"` // what the plan takes for granted
	Columns      []string         `json:"columns,omitempty"`    // of the topics and keys, if no checkpoint remembers them

	Published int64           `json:"published"`
	Vanished  int64           `json:"vanished"` // rows that were deleted between the comparison and their turn
	Parked    int             `json:"parkedEntries"`
	Position  source.Position `json:"position,omitempty"` // where `outboxd run` continues

	Story `json:"-"`
}

// Story is what only a person is told about a recovery.
type Story struct {
	Problem string   // a clause that names the situation
	Actions []Deed   // on the servers, besides publishing
	Risks   []string // sentences about the events that may be lost, or stay unpublished
	Repeats int64    // the events to publish that consumers may have seen before
	InOrder bool     // nothing suggests that the events of an aggregate get out of order

	// Pause is how long the plan took, if carrying it out would keep an instance from publishing for that long again.
	Pause time.Duration
	// TopicCommands create the topics that the recovery will wait for.
	TopicCommands []string
	// First raises the id counters. That cannot wait for the recovery.
	First fault.Advice
	// Command carries out the plan.
	Command string
	// Afterwards is what is left for the operator to do once the plan is carried out, in order.
	Afterwards fault.Advice

	// Begun means that the checkpoint was changed, so that nothing is published until a recovery has finished.
	Begun bool
	// TopicsCompared means that the result of no recovery being needed rests on a comparison with Kafka.
	TopicsCompared bool
}

// A Deed is a sentence about what a recovery does, in two tenses.
type Deed struct{ Planned, Done string }

// deed returns the Deed of a verb, given in its plain form and its past tense, and the rest of the sentence.
func deed(verb, past, format string, args ...any) Deed {
	rest := fmt.Sprintf(format, args...)
	return Deed{Planned: "It will " + verb + " " + rest + ".", Done: "It " + past + " " + rest + "."}
}

// addDoubt adds a clause that a person is told too.
func (r *Report) addDoubt(clause string) {
	r.Doubts = append(r.Doubts, clause)
	r.Risks = append(r.Risks, display.Sentence(clause))
}

// Advice that several of the recovery's faults share.
var (
	nothingChanged = fault.Detail("Nothing was changed.")
	rowsAreSafe    = fault.Risk("Nothing is lost while the table keeps its rows.")
)
