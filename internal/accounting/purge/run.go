package purge

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/creation"
	"github.com/outboxd/outboxd/source/database"
)

// commandWindow is the number of rows that one proof serves. It is large because a proof waits for a checkpoint or
// scans the log. It bounds the memory of a run at about 40 MB.
const commandWindow = 100_000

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
	// Offers can give up the rows that are missing, or that went to an earlier place.
	Offers []evidence.Offer `json:"-"`

	hasMissing       bool             // see isMissing
	otherLosses      []evidence.Offer // those of Offers for which no old row was kept
	alteredOnPurpose bool
}

// Fix says what to do about the rows that were kept for a reason, unless Offers does. It may be "".
func (r *TableResult) Fix(reason Reason) string {
	switch {
	case reason == Missing && len(r.Offers) > 0:
		return ""
	case reason == Reason(evidence.ReasonAltered) && r.alteredOnPurpose:
		return "Records have their ids, but other keys, and the rows are purged once those have expired. Unless you have overwritten the keys, the records are another producer's, and the rows may be the only copy of their events."
	}
	return keptFixes[reason]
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
	r := &run{Options: o, connector: c}
	r.keeper = &keeper{connector: c, dryRun: o.DryRun, tables: r.selected}
	if o.OnlyGiveUp {
		return nil, r.onlyGiveUp(ctx)
	}
	session, err := r.open(ctx)
	if err != nil {
		return nil, err
	}
	defer session.Close()
	if len(o.GiveUp) > 0 {
		if err := r.giveUpFirst(ctx); err != nil {
			return nil, err
		}
	}
	if o.LoadClocks != nil {
		r.clocks, err = o.LoadClocks(ctx)
		if err != nil {
			return nil, err
		}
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
	listedAhead *provenWindow // set by listAhead, until it is purged
}

// provenWindow holds rows, and a proof that was made after they were listed. The proof may be nil if there are no rows.
type provenWindow struct {
	database.CandidatePage
	proof Proof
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
	for _, m := range session.Tables() {
		selected, err := r.Select(m.Table())
		if err != nil {
			return err
		}
		if !selected {
			continue
		}
		t := newTable(m)
		if !r.OnlyGiveUp { // that needs no privilege to delete
			if t, err = prepareTable(ctx, m, r.OlderThan, r.ArchiveTo); err != nil {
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
	err = r.forEachWindow(ctx, t, partition, kept, func(rows []database.Candidate) error {
		if r.DryRun || len(rows) == 0 {
			t.result.Deleted += int64(len(rows))
			return nil
		}
		if err := r.announce(ctx); err != nil {
			return err
		}
		return r.deleteAtRate(ctx, t, rows, kept)
	})
	t.result.Kept.add(kept)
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

// forEachWindow passes the deletable rows of each window to take, and counts the others in kept. It lists the old rows
// of a partition, or of the whole table if partition is "".
func (r *run) forEachWindow(ctx context.Context, t *target, partition string, kept Counts, take func([]database.Candidate) error) error {
	query := database.CandidateQuery{OlderThan: r.OlderThan, Partition: partition}
	for {
		window, err := r.nextWindow(ctx, t, query)
		if err != nil {
			return err
		}
		if len(window.Rows) > 0 {
			t.result.Note = cmp.Or(window.proof.Obstacle(t.name), t.result.Note)
			rows, err := r.deletable(ctx, t, window, kept)
			if err != nil {
				return err
			}
			if err := take(rows); err != nil {
				return err
			}
		}
		if window.Done {
			return nil
		}
		query.After = window.Next
	}
}

// nextWindow returns the window that listAhead has left for a table, or else lists and proves one.
func (r *run) nextWindow(ctx context.Context, t *target, query database.CandidateQuery) (*provenWindow, error) {
	if first := t.listedAhead; first != nil {
		t.listedAhead = nil
		return first, nil
	}

	window, err := r.list(ctx, t, query, commandWindow)
	if err != nil {
		return nil, err
	}
	if len(window.Rows) > 0 {
		window.proof, err = r.prove(ctx, evidence.Candidates{Table: t.table, Rows: window.Rows})
		if err != nil {
			return nil, err
		}
	}
	return window, nil
}

// listAhead lets small tables share one proof. Making a proof is slow: it validates every table, and may wait for a
// checkpoint.
//
// tables are those that remain to be purged. listAhead lists the first window of as many as fit into one commandWindow,
// and leaves it in target.listedAhead for nextWindow. A hundred tables of 500 old rows thus need one proof.
func (r *run) listAhead(ctx context.Context, tables []*target) error {
	if r.DropPartitions || tables[0].listedAhead != nil {
		return nil
	}

	var listed []evidence.Candidates
	rows := 0
	for _, t := range tables {
		window, err := r.list(ctx, t, database.CandidateQuery{OlderThan: r.OlderThan}, commandWindow-rows)
		if err != nil {
			return err
		}
		t.listedAhead = window
		listed = append(listed, evidence.Candidates{Table: t.table, Rows: window.Rows})
		rows += len(window.Rows)
		if rows >= commandWindow {
			break
		}
	}
	if rows == 0 {
		return nil
	}

	proof, err := r.prove(ctx, listed...)
	if err != nil {
		return err
	}
	for _, t := range tables[:len(listed)] {
		t.listedAhead.proof = proof
	}
	return nil
}

// list reads a window of about limit rows, which has no proof yet.
func (r *run) list(ctx context.Context, t *target, q database.CandidateQuery, limit int) (*provenWindow, error) {
	q.Limit = pageSize
	page, err := t.readWindow(ctx, &q, func(rowsSoFar int) bool {
		r.Progress("old rows found", r.listed+int64(rowsSoFar))
		return rowsSoFar < limit
	})
	r.listed += int64(len(page.Rows))
	return &provenWindow{CandidatePage: page}, err
}

// prove returns a proof for the rows listed so far. It fails if a selected table has no ledger, unless the operator has
// given a Boundary in its place.
func (r *run) prove(ctx context.Context, listed ...evidence.Candidates) (Proof, error) {
	r.lastProof = nil // so that two are not in memory at once
	proof, err := r.connector.Prove(ctx, listed...)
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
	_, err := r.prove(ctx)
	return err
}

// deletable returns the rows of a window that may be deleted, and counts the others in kept.
func (r *run) deletable(ctx context.Context, t *target, window *provenWindow, kept Counts) ([]database.Candidate, error) {
	var delivered, leftOut []database.Candidate
	for _, row := range window.Rows {
		verdict := window.proof.VerdictFor(t.Table(), &row)
		switch reason := r.reasonWithBoundary(verdict, t, &row); {
		case r.IncludeLeftOut && verdict.AtStart && row.ID != nil: // it has no record to be compared with
			leftOut = append(leftOut, row)
		case reason == "":
			delivered = append(delivered, row)
		default:
			kept[reason]++
		}
	}
	objections, err := r.keeper.objections(ctx, window.proof, t.table, delivered)
	if err != nil {
		return nil, err
	}
	boundary := r.Boundary.inZoneOf(r.clocks[t.name])
	if window.proof.HasOtherSettings(t.Table()) { // the objections may be due to those
		boundary = Boundary{}
	}
	delivered = t.sift(delivered, objections, boundary, kept)
	t.result.alteredOnPurpose = t.alteredOnPurpose
	t.result.hasMissing = t.hasMissing
	t.result.Waiver = r.connector.waiverCommand(t.table, r.OlderThan)
	if len(t.keptFor) > 0 {
		t.result.Offers = evidence.OffersFor(window.proof.Offers(&r.keeper.losses), t.keptFor)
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

// purgePartition implements --drop-partitions. A partition with 1000 rows is dropped if all are old and proven
// delivered. A digest of those rows lets the source check, under its lock, that the partition has no others. If one row
// must be kept, the other 999 are deleted, and whyKept says why the partition stays.
//
// whyKept is "" if the partition was dropped. After an error, it is still worth reporting.
func (r *run) purgePartition(ctx context.Context, t *target, p database.Partition) (whyKept string, err error) {
	// p.Keep is the source's reason never to drop the partition. With an archive, the partition must be emptied before
	// it is dropped, because only a DELETE copies rows to the archive.
	if p.Keep == "" && r.ArchiveTo == "" {
		proven, allProven, err := r.provePartition(ctx, t, p)
		if err != nil {
			return "", err
		}
		if allProven {
			whyKept, err := r.drop(ctx, t, p, proven)
			if err != nil || whyKept == "" || proven.Rows == 0 {
				return whyKept, err
			}
			// The source could not confirm the digest: the partition has other rows, or is too large to check within
			// the time limit of the lock. Delete the proven rows, and try again.
		}
	}

	remaining, err := r.purgeRows(ctx, t, p.Name)
	switch {
	case err != nil, p.Keep != "":
		return p.Keep, err
	case remaining > 0:
		return "it holds rows that must be kept", nil
	}
	return r.drop(ctx, t, p, database.Digest{}) // the digest of no rows
}

// provePartition returns the digest of a partition's old, proven rows, and whether those are all of its old rows.
func (r *run) provePartition(ctx context.Context, t *target, p database.Partition) (_ database.Digest, all bool, _ error) {
	var proven database.Digest
	kept := Counts{}
	err := r.forEachWindow(ctx, t, p.Name, kept, func(rows []database.Candidate) error {
		for _, row := range rows {
			proven.Add(row)
		}
		return nil
	})
	if err != nil {
		return database.Digest{}, false, err
	}
	return proven, len(kept) == 0, nil
}

// drop drops a partition that holds exactly the proven rows, or returns why it did not. A lock timeout ends the run,
// because the application's inserts may wait during every further attempt.
func (r *run) drop(ctx context.Context, t *target, p database.Partition, proven database.Digest) (whyKept string, _ error) {
	var err error
	if !r.DryRun {
		if err := r.announce(ctx); err != nil {
			return "", err
		}
		err = t.DropPartition(ctx, p, proven)
	}
	switch {
	case errors.Is(err, database.ErrLockTimeout):
		return "the table is in use", tableInUse(t, p, err)
	case errors.Is(err, database.ErrPartitionChanged):
		return "it holds rows that are too young, or that changed after they were proven", nil
	case err == nil:
		t.result.Deleted += proven.Rows
	}
	return "", err
}

var noRisk = fault.Risk("No data is at risk.")

// tableInUse explains the lock timeout of a drop. The source's fault, if there is one, names the session.
func tableInUse(t *target, p database.Partition, err error) error {
	holder := fault.Advice{Found: fmt.Sprintf("table %s is in use by another session", t.name)}
	if f := fault.As(err); f != nil {
		holder = f.Advice
	}
	return fault.New(fault.CodeNotReached, fault.ExitFailure, nil, fmt.Sprintf("%s, so partition %s was not dropped", holder.Found, p.Name),
		fault.Do("Run the command again when that session's transaction has ended, or now without --drop-partitions, which does not lock the table."),
		holder, noRisk)
}
