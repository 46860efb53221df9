// Package purge deletes outbox rows that are old and proven delivered. [Run] is `outboxd purge`, and [Worker] is
// OUTBOXD_PURGE_AFTER. Both repeat these steps:
//
//  1. List some candidates that are old enough. These are a window.
//  2. Obtain a proof from package evidence, which tells which of them were delivered.
//  3. A part at a time, compare the delivered rows with their records, and delete them by key in small transactions
//     unless Kafka has something else. Count the other rows as kept.
//
// The listing must precede the proof, which is only about the rows that had committed when it began. A row that was
// listed afterwards could follow both the checkpoint and the part of the log that the proof has read, and would look
// delivered.
//
// [Erase] takes the same steps for the rows of a selection.
//
// A purge can be killed and repeated, and several can run at once. Its only state is the loss note; see keeper.
package purge

import (
	"context"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/maintenance"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

const (
	// DefaultBatchSize is the number of rows that one transaction deletes.
	DefaultBatchSize = 500
	// MaxBatchSize keeps a statement within the servers' limits and its locks brief.
	MaxBatchSize = 10_000

	pageSize = 5000
	// lockAttempts is how often a statement is tried before its lock timeout is reported.
	lockAttempts = 3
	lockPause    = 250 * time.Millisecond
)

// Connector gives access to the connector whose rows are purged.
type Connector struct {
	// Open opens a maintenance session.
	Open func(ctx context.Context) (database.Maintenance, error)
	// BeginProof is evidence.Prover.Begin; see ProofsOf.
	BeginProof func(ctx context.Context) (ProveFunc, error)
	// Stored is evidence.Prover.Stored. A Worker does not use it.
	Stored func(ctx context.Context) (Proof, error)
	// FindsUnlogged is evidence.Prover.FindsUnlogged, and false in doubt. A Worker does not use it.
	FindsUnlogged func(ctx context.Context, t *source.Table, ids []int64) bool
	// Compare compares delivered rows with their records.
	Compare maintenance.CompareFunc
	Offsets Offsets
	Losses  LossStore
	// Warn receives the warning of a server that may be a replica.
	Warn func(preflight.Result)
	// TableFlag returns the value of --table for a table. It is nil if the connector has only one.
	TableFlag func(*source.Table) string
	// Announce durably records that rows are being purged, so that recover does not blame the application for their
	// absence. It is called before the first deletion. cutoff is the latest creation time of those rows, or zero.
	Announce func(ctx context.Context, cutoff time.Time) error
	// LastPurge returns what was last announced. Only Erase uses it.
	LastPurge func(ctx context.Context) (checkpoint.PurgeNote, error)
}

// A ProveFunc is an evidence.ProveFunc.
type ProveFunc func(ctx context.Context, listed ...evidence.Candidates) (Proof, error)

// ProofsOf returns the Connector.BeginProof of a prover.
func ProofsOf(prover *evidence.Prover) func(context.Context) (ProveFunc, error) {
	return func(ctx context.Context) (ProveFunc, error) {
		finish, err := prover.Begin(ctx)
		return func(ctx context.Context, listed ...evidence.Candidates) (Proof, error) { return finish(ctx, listed...) }, err
	}
}

// prove is evidence.Prover.Prove.
func (c *Connector) prove(ctx context.Context, listed ...evidence.Candidates) (Proof, error) {
	finish, err := c.BeginProof(ctx)
	if err != nil {
		return nil, err
	}
	return finish(ctx, listed...)
}

// Offsets finds the topics that are short of their ends.
type Offsets interface {
	// ShortTopics and Forget are those of the lookup.RowComparer behind Connector.Compare.
	ShortTopics(context.Context, database.MaintainedTable, []database.Candidate, evidence.Ends) ([]sink.Shortfall, error)
	Forget()
	// AllShortTopics looks at every topic, including those that were deleted.
	AllShortTopics(context.Context, evidence.Ends) ([]sink.Shortfall, error)
}

// Proof is the part of an *evidence.Proof that purging uses.
type Proof interface {
	VerdictFor(table *source.Table, row *database.Candidate) evidence.Verdict
	PurgingIgnoresAbsence(_ *evidence.Losses, _ *source.Table, _ *database.Candidate, topic string) bool
	ObjectionToPurging(*evidence.Losses, *source.Table, *database.Candidate, evidence.Sighting) evidence.Objection
	WentElsewhere(*source.Table, *database.Candidate) bool
	NoteCopy(*evidence.Losses, *source.Table, *database.Candidate, evidence.Sighting) bool
	Offers(*evidence.Losses) []evidence.Offer
	Ends(*evidence.Losses) evidence.Ends
	NoteShort(*evidence.Losses, []sink.Shortfall) bool
	LastBreak() string
	HasOtherSettings(*source.Table) bool
	OtherSettings(*source.Table) evidence.Mismatch
	Covers(table string) bool
	HasUnlogged(table string) bool
	Recorded(table string) bool
	Obstacle(table string) string
	CheckMapping(*source.Table) error
	CountTime() time.Duration
}

// Reason says why an old row was kept. It is an evidence.Reason or one of the constants.
type Reason string

// The reasons that do not come from the proof or the source.
const (
	NoID   Reason = "no_id"  // the id is NULL, so the event cannot be identified
	Locked Reason = "locked" // delivered, but another session had locked, changed or deleted the row
)

// Unverified is the reason for a row that is older than the ledger. An operator can
// override it with a Boundary.
const Unverified = Reason(evidence.ReasonUnverified)

// The reasons for the rows that wait until they are published here or given up.
const (
	Missing = Reason(evidence.ReasonMissing)
	Earlier = Reason(evidence.ReasonEarlier)
)

// reasonToKeep returns why a row must stay, or "" if it may be deleted.
func reasonToKeep(v evidence.Verdict, row *database.Candidate) Reason {
	switch {
	case row.ID == nil:
		return NoID
	case v.Status == evidence.Delivered:
		return ""
	}
	return Reason(v.Reason)
}

// Counts holds numbers of kept rows.
type Counts map[Reason]int64

// Total returns the sum of the counts.
func (c Counts) Total() (n int64) {
	for _, count := range c {
		n += count
	}
	return n
}

// Add adds other counts.
func (c Counts) Add(other Counts) {
	for reason, n := range other {
		c[reason] += n
	}
}

// mostUrgentFirst orders the reasons in keptFixes.
var mostUrgentFirst = []Reason{
	Reason(evidence.ReasonGap), Missing, database.DoubtUnlogged, Reason(evidence.ReasonParked), Reason(evidence.ReasonPending),
	Reason(evidence.ReasonAltered), Unverified, Reason(evidence.ReasonLeftOut), Locked,
}

// keptFixes says what to do about kept rows.
var keptFixes = map[Reason]fault.Advice{
	Reason(evidence.ReasonGap):     fault.Run("This command finds the events that Kafka lacks, and asks before it publishes them:", "outboxd recover"),
	Missing:                        fault.Run("The rows may be the only copy of their events. This command lists the missing events, and says what to do:", "outboxd verify"),
	database.DoubtUnlogged:         checkUnknown,
	Reason(evidence.ReasonParked):  fault.Run("This command says why the events are parked, and how to release or drop them:", "outboxd parked list"),
	Reason(evidence.ReasonPending): fault.Run("A later purge deletes a pending row once it is published. This command shows whether the connector is publishing:", "outboxd status"),
	Reason(evidence.ReasonAltered): fault.Join(
		fault.Run("This command lists the altered rows whose records Kafka still has:", "outboxd verify"),
		fault.Do("`outboxd replay --id ID` publishes one as it is now. If the updates are intended, set OUTBOXD_ON_UPDATE=ignore.")),
	Unverified: fault.Join(checkUnknown,
		fault.Do("If you know that every row from some time or id on was published, add --since TIME or --from-id ID to `outboxd purge`. If intended updates are the cause, set OUTBOXD_ON_UPDATE=ignore.")),
	Reason(evidence.ReasonLeftOut): fault.Do("If something else has published the rows from before the first start, such as a poller, add --include-left-out to delete them."),
	Locked:                         fault.Do("The next purge deletes the locked rows."),
}

var (
	checkUnknown       = fault.Run("This command looks for the unknown rows in Kafka:", "outboxd verify")
	overwrittenKeysFix = fault.Do("Kafka has records with the ids of the altered rows, but with other keys, and the rows are purged once those have expired. Unless you have overwritten the keys, the records are another producer's, and the rows may be the only copy of their events.")
)

// WaiverText introduces TableResult.Waiver.
const WaiverText = "Some rows stay only because a recovery did not publish them, or because too many rows were updated to list them. They may be the only copy of an event. If no consumer needs those events, this command deletes the rows:"
