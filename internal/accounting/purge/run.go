package purge

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/creation"
	"github.com/outboxd/outboxd/source/database"
)

// Options holds the options of Run.
type Options struct {
	OlderThan      time.Duration
	ArchiveTo      string // table that receives the deleted rows, or ""
	DropPartitions bool
	BatchSize      int
	Rate           int // rows to delete per second; 0 means unlimited
	DryRun         bool
	Boundary       Boundary
	IncludeLeftOut bool // also delete the rows that are kept only as evidence.ReasonLeftOut
	// GiveUp has the names of some evidence.Offer. With OnlyGiveUp, nothing is deleted.
	GiveUp     []string
	OnlyGiveUp bool
	OnGiveUp   func(evidence.Offer) // if not nil, receives each offer that was not given up before

	// LoadClocks, if not nil, looks up the time zone of each table's creation time.
	LoadClocks func(context.Context) (map[string]creation.Clock, error)
	// Select reports whether to purge a table. An error ends the run before anything is changed.
	Select func(*source.Table) (bool, error)
	// OnceParked holds, by table, the events in the dead-letter topic. Boundary does not apply to their rows: an
	// operator may have dropped such an event before the ledger began, and that left no other trace.
	OnceParked evidence.RowIDs
	// Progress is called with the number of rows that have been handled in some step.
	Progress func(step string, rows int64)
}

// TableResult is the outcome for one table. In a dry run it says what would happen.
type TableResult struct {
	Table      string            `json:"table"`
	Deleted    int64             `json:"deleted"` // includes the rows of dropped partitions
	Kept       Counts            `json:"kept"`    // only rows that are old enough
	Note       string            `json:"note,omitempty"`
	Partitions []PartitionResult `json:"partitions,omitempty"`
	// Undated is nil unless the table has rows that never become old. UndatedCommand deletes them.
	Undated        *database.Undated `json:"undated,omitempty"`
	UndatedCommand string            `json:"-"`
	// Waiver, unless it is "", is a command that deletes some of the altered, missing or unverified rows.
	Waiver string `json:"-"`
	// Selected is nil unless the purge is an erasure.
	Selected *Selected `json:"-"`
	// Offers can give up the rows that are missing, or that went to an earlier place.
	Offers []evidence.Offer `json:"-"`

	hasMissing       bool             // see isMissing
	hasUnlogged      bool             // the log certainly lacks some rows
	otherLosses      []evidence.Offer // those of Offers for which no old row was kept
	alteredOnPurpose bool
}

// Fix says what to do about the kept rows, apart from those of Offers and the skipped ones.
func (r *TableResult) Fix() (steps fault.Advice) {
	if r.hasUnlogged {
		steps = cmdline.UnloggedFix()
	}
	for _, reason := range mostUrgentFirst {
		switch {
		case r.Kept[reason] == 0, reason == Missing && len(r.Offers) > 0, reason == database.DoubtUnlogged && r.hasUnlogged:
		case reason == Reason(evidence.ReasonAltered) && r.alteredOnPurpose:
			steps = fault.Join(steps, overwrittenKeysFix)
		default:
			steps = fault.Join(steps, keptFixes[reason])
		}
	}
	return steps
}

// PartitionResult says whether a partition was dropped, and if not, why.
type PartitionResult struct {
	Name    string `json:"name"`
	Dropped bool   `json:"dropped"`
	Reason  string `json:"reason,omitempty"`
}

// DroppedPartitions returns the names of the partitions that were dropped.
func (r *TableResult) DroppedPartitions() (names []string) {
	for _, p := range r.Partitions {
		if p.Dropped {
			names = append(names, p.Name)
		}
	}
	return names
}

// Changed reports whether the results include a deleted row or a dropped partition.
func Changed(results []*TableResult) bool {
	return slices.ContainsFunc(results, func(r *TableResult) bool { return r.Deleted > 0 || len(r.DroppedPartitions()) > 0 })
}

// Run purges the selected tables once. After an error, the results say what was done until then.
func Run(ctx context.Context, c Connector, o Options) ([]*TableResult, error) {
	r := newRun(c, o)
	if o.OnlyGiveUp {
		return nil, r.onlyGiveUp(ctx)
	}
	session, err := r.open(ctx)
	if err != nil {
		return nil, err
	}
	defer session.Close()
	if err := r.begin(ctx); err != nil {
		return nil, err
	}
	var results []*TableResult
	for i, t := range r.tables {
		results = append(results, &t.result)
		if err := r.listAhead(ctx, r.tables[i:]); err != nil {
			return results, err
		}
		if err := r.purgeTable(ctx, t); err != nil {
			return results, err
		}
		if err := r.reportUndated(ctx, t); err != nil {
			return results, err
		}
	}
	if err := r.ensureValidated(ctx); err != nil {
		return results, err
	}
	r.reportUnlogged(ctx)
	return results, r.reportOtherLosses(ctx)
}

// run is one call of Run.
type run struct {
	Options
	connector Connector
	keeper    *keeper
	tables    []*target
	clocks    map[string]creation.Clock

	lastProof Proof // if there is one, the checkpoint is usable
	announced bool  // Connector.Announce has been called since the last proof

	listed, deleted int64     // in all tables
	nextBatchAt     time.Time // when Rate allows the next batch
}

type target struct {
	*table
	result      TableResult
	suspects    suspectedIDs
	listedAhead *listedWindow // set by listAhead, until it is purged
}

func newRun(c Connector, o Options) *run {
	r := &run{Options: o, connector: c}
	r.keeper = &keeper{connector: c, dryRun: o.DryRun, tables: r.selected}
	return r
}

// begin does what must precede the first verdict on a row of the open tables.
func (r *run) begin(ctx context.Context) (err error) {
	if len(r.GiveUp) > 0 {
		err = r.giveUpFirst(ctx)
	}
	if err == nil && r.LoadClocks != nil {
		r.clocks, err = r.LoadClocks(ctx)
	}
	return err
}

// open opens the session, and prepares its tables.
func (r *run) open(ctx context.Context) (database.Maintenance, error) {
	session, err := r.connector.Open(ctx)
	if err != nil {
		return nil, err
	}
	if warning := database.ReplicaDoubtOf(session).Warning; warning != nil {
		r.connector.Warn(*warning)
	}
	if err := r.prepare(ctx, session); err != nil {
		session.Close()
		return nil, err
	}
	return session, nil
}

// prepare selects the tables and checks the privileges for all of them.
func (r *run) prepare(ctx context.Context, session database.Maintenance) error {
	inTurn := inTurns(session)
	for _, m := range session.Tables() {
		selected, err := r.Select(m.Table())
		if err != nil {
			return err
		}
		if !selected {
			continue
		}
		t := newTable(m, inTurn)
		if !r.OnlyGiveUp { // that needs no privilege to delete
			if err := t.prepare(ctx, r.OlderThan, r.ArchiveTo); err != nil {
				return err
			}
		}
		r.tables = append(r.tables, &target{table: t, result: TableResult{Table: t.name, Kept: Counts{}}})
	}
	return nil
}

func (r *run) selected() (tables []*table) {
	for _, t := range r.tables {
		tables = append(tables, t.table)
	}
	return tables
}

// purgeTable purges a table, either as a whole or partition by partition.
func (r *run) purgeTable(ctx context.Context, t *target) error {
	var partitions []database.Partition
	if r.DropPartitions {
		err := t.retryLocks(ctx, func() (err error) {
			partitions, err = t.Partitions(ctx, r.OlderThan)
			return err
		})
		if err != nil {
			return err
		}
		if len(partitions) == 0 {
			t.result.Note = "the table is not partitioned, so --drop-partitions has no effect"
		}
	}
	if len(partitions) == 0 {
		_, err := r.purgeRows(ctx, t, "")
		return err
	}
	for _, p := range partitions {
		whyKept, err := r.purgePartition(ctx, t, p)
		if err == nil || whyKept != "" {
			result := PartitionResult{Name: p.Name, Dropped: whyKept == "", Reason: whyKept}
			t.result.Partitions = append(t.result.Partitions, result)
		}
		if err != nil {
			return fmt.Errorf("partition %s: %w", p.Name, err)
		}
	}
	return nil
}

// purgeRows deletes the proven rows of a partition, or of the table if that is "". It returns how many old rows remain.
func (r *run) purgeRows(ctx context.Context, t *target, partition string) (remaining int64, err error) {
	kept := Counts{}
	err = r.forEachPart(ctx, t, partition, kept, func(rows []database.Candidate) error {
		if r.DryRun || len(rows) == 0 {
			t.result.Deleted += int64(len(rows))
			return nil
		}
		if err := r.announce(ctx); err != nil {
			return err
		}
		return r.deleteAtRate(ctx, t, rows, kept)
	})
	t.result.Kept.Add(kept)
	return kept.Total(), err
}

// deleteAtRate deletes rows in batches, and counts those that stay in kept. With a rate, a batch has the rows of at
// most a tenth of a second.
func (r *run) deleteAtRate(ctx context.Context, t *target, rows []database.Candidate, kept Counts) error {
	size := r.BatchSize
	if r.Rate > 0 {
		size = min(size, max(1, r.Rate/10))
	}
	for batch := range slices.Chunk(rows, size) {
		if r.Rate > 0 {
			if err := retry.Sleep(ctx, time.Until(r.nextBatchAt)); err != nil {
				return err
			}
			// Counted from now, so that a stall is not followed by a burst.
			r.nextBatchAt = time.Now().Add(time.Duration(len(batch)) * time.Second / time.Duration(r.Rate))
		}
		deleted, err := t.deleteRows(ctx, batch, kept)
		if err != nil {
			return err
		}
		t.result.Deleted += int64(deleted)
		r.deleted += int64(deleted)
		r.Progress("rows deleted", r.deleted)
	}
	return nil
}

// announce records, with Connector.Announce, that rows are being purged now. It must precede every change, but acts
// only once for each proof. The recorded time is then later than the delivery of every event whose row is deleted.
func (r *run) announce(ctx context.Context) error {
	if r.announced {
		return nil
	}
	if err := r.ensureValidated(ctx); err != nil {
		return err
	}
	var cutoff time.Time
	if r.OlderThan > 0 {
		cutoff = time.Now().Add(-r.OlderThan)
	}
	if err := r.connector.Announce(ctx, cutoff); err != nil {
		return err
	}
	r.announced = true
	return nil
}

// prove finishes a proof. It fails if a selected table has no ledger, unless the operator has given a Boundary in its
// place.
func (r *run) prove(ctx context.Context, finish ProveFunc, listed ...evidence.Candidates) (Proof, error) {
	r.lastProof = nil // so that two are not in memory at once
	proof, err := finish(ctx, listed...)
	if err != nil {
		return nil, err
	}
	for _, t := range r.tables {
		if err := proof.CheckMapping(t.Table()); err != nil {
			return nil, err
		}
		lacksLedger := proof.Covers(t.name) && !proof.Recorded(t.name)
		if lacksLedger && r.Boundary.IsZero() {
			return nil, fault.New(fault.CodeDecisionNeeded, fault.ExitConfig, nil,
				fmt.Sprintf("the checkpoint does not record which rows of %s were left unpublished, so none is proven delivered", t.name),
				fault.Detail("Nothing was deleted."), noRisk,
				fault.Do("Choose a TIME after this connector's first start and after any gap, and check the later rows with `outboxd verify --wait --allow-repeats --since TIME` while Kafka still has their records."),
				fault.Do("If that passes, run the purge again with the same --since TIME. Older rows are kept."),
				fault.Do("Both commands accept --from-id ID instead."))
		}
	}
	r.lastProof = proof
	r.announced = false
	return proof, nil
}

// ensureValidated reports an unusable checkpoint even if no row has needed a proof.
func (r *run) ensureValidated(ctx context.Context) error {
	if r.lastProof != nil {
		return nil
	}
	_, err := r.prove(ctx, r.connector.prove)
	return err
}

// deletable returns those of some rows that may be deleted, and counts the others in kept. It overwrites rows.
func (r *run) deletable(ctx context.Context, t *target, proof Proof, rows []database.Candidate, kept Counts) ([]database.Candidate, error) {
	delivered := rows[:0]
	var leftOut []database.Candidate
	for i := range rows {
		row := &rows[i]
		verdict := proof.VerdictFor(t.Table(), row)
		switch reason := r.reasonWithBoundary(verdict, t, row); {
		case r.IncludeLeftOut && verdict.AtStart && row.ID != nil: // it has no record to be compared with
			leftOut = append(leftOut, *row)
		case reason == "":
			delivered = append(delivered, *row)
		default:
			kept[reason]++
			t.suspects.note(reason, row)
		}
	}
	objections, err := r.keeper.objections(ctx, proof, t.table, delivered)
	if err != nil {
		return nil, err
	}
	boundary := r.Boundary.inZoneOf(r.clocks[t.name])
	if proof.HasOtherSettings(t.Table()) { // the objections may be due to those
		boundary = Boundary{}
	}
	delivered = t.sift(delivered, objections, boundary, kept)
	t.result.alteredOnPurpose = t.alteredOnPurpose
	t.result.hasMissing = t.hasMissing
	t.result.Waiver = r.connector.waiverCommand(t.table, r.OlderThan)
	if len(t.keptFor) > 0 {
		t.result.Offers = evidence.OffersFor(proof.Offers(&r.keeper.losses), t.keptFor)
	}
	return append(delivered, leftOut...), nil
}

// reasonWithBoundary is reasonToKeep, unless the operator's Boundary overrides that.
func (r *run) reasonWithBoundary(verdict evidence.Verdict, t *target, row *database.Candidate) Reason {
	reason := reasonToKeep(verdict, row)
	if reason != Unverified {
		return reason
	}

	// The ledger does not reach back to this row, so only the operator's Boundary can vouch for it.
	boundary := r.Boundary.inZoneOf(r.clocks[t.name])
	switch {
	case !boundary.includes(row):
		return Unverified
	case r.OnceParked.Contains(t.name, row.ID):
		return Reason(evidence.ReasonSkipped)
	}
	return ""
}
