package recovery

import (
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/compare"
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
	Statements   []string         `json:"-"`                    // for the operator to run first; they raise id counters

	Published int64           `json:"published"`
	Vanished  int64           `json:"vanished"` // rows that were deleted between the comparison and their turn
	Parked    int             `json:"parkedEntries"`
	Position  source.Position `json:"position,omitempty"` // where `outboxd run` continues

	// Pause is how long the plan took, if carrying it out would keep an instance from publishing for that long again.
	Pause time.Duration `json:"-"`
	// TopicCommands create the topics that the recovery will wait for.
	TopicCommands []string `json:"-"`

	// Afterwards is what is left for the operator to do once the plan is carried out.
	Afterwards fault.Advice `json:"-"`

	ParkedEvents int `json:"-"` // in those entries
	// TopicsCompared means that the result of no recovery being needed rests on a comparison with Kafka.
	TopicsCompared bool `json:"-"`
}

// Advice that several of the recovery's faults share.
var (
	nothingChanged = fault.Detail("Nothing was changed.")
	rowsAreSafe    = fault.Risk("Nothing is lost while the table keeps its rows.")
)
