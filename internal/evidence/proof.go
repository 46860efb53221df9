package evidence

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/tenant"
)

// Proof tells commands such as purge, which must never delete an undelivered row, which rows were delivered. It holds
// the evidence about every row that was visible before Prove was called, and says nothing about a later row.
//
// Each of those rows was committed before the log end that Prove noted. A row is therefore either before the saved
// position, or in the log between the position and the log end. In the first case it was delivered, with three
// exceptions:
//
//   - It is parked.
//   - The ledger has it.
//   - The tally shows that it bypassed the log.
//
// For example, the table has the rows 1 to 100, and the log after the position has 91 to 100. Those are pending. Row 7
// is parked, and the ledger lists row 8 as skipped. All other rows were delivered.
//
// A Proof must not be used during a later call of Prove, which may add parked events to it. It is not safe for
// concurrent use. Tables are named as by source.Table.String.
type Proof struct {
	// Checkpoint is the checkpoint that the proof rests on.
	Checkpoint checkpoint.Checkpoint
	// PendingEvents is the number of events in the log after Checkpoint, logical messages included. It counts all rows
	// of a partly delivered transaction, and no snapshot rows; see Covers.
	PendingEvents int64
	// Interruption, if not nil, is the fault which says that the log may lack rows of some tenants. The position is
	// valid for the other tables; see tenant.Interruption.
	Interruption error

	today todaysSettings

	state         *State
	eventualTally tally.Tally // what the state's tally will be once the connector has read the pending events
	counted       ColumnsFunc // names the columns by which the tally counts rows
	columns       func(*source.Table) (id, created string, err error)

	// Only a scan of the log can tell on which side of the position a row was committed.
	validated   bool       // the position is usable, and the log after it has been scanned
	assumedSide CommitSide // of every row, if validated is false

	covered        []string // the tables whose rows the checkpoint accounts for, sorted; see Covers
	tenantsListed  bool     // there are patterns, and a command has listed their tables
	uncovered      []string // those of them that are not covered
	bypassSuspects []string // tables that may have received rows after Checkpoint which the log does not contain
	children       []string // child tables and foreign partitions that have rows now
	pending        eventSet // the events in the log after Checkpoint
	parked         eventSet

	// These are for VerdictFor.
	keyCensus *tally.Census        // checks a row's id or creation time against the tally; no rows are added to it
	counts    map[string]*rowCount // by table: its current rows, counted for comparison with the tally
	countTime time.Duration
}

// newProof returns a proof that knows nothing yet of the log or of parked events. It changes state; see addRecentSkips.
func newProof(saved checkpoint.Checkpoint, state *State, counted ColumnsFunc) *Proof {
	if counted == nil {
		counted = func(*source.Table) Columns { return Columns{} }
	}
	state.addRecentSkips(saved.Skipped)
	return &Proof{
		Checkpoint:    saved,
		state:         state,
		eventualTally: state.tally,
		counted:       counted,
		keyCensus:     tally.NewCensus(state.tally, counted),
	}
}

// WithoutLog returns a proof for a checkpoint, which may be zero, without scanning the log. It therefore cannot tell
// whether a row is before or after the position. Every row gets the given side, PositionUnvalidated or PositionLost.
// state was loaded from the checkpoint, and may have been changed since.
func WithoutLog(
	ctx context.Context,
	saved checkpoint.Checkpoint,
	state *State,
	counted ColumnsFunc,
	deadLetters DeadLetters,
	side CommitSide,
) (p *Proof, err error) {
	p = newProof(saved, state, counted)
	p.assumedSide = side
	p.parked, err = new(parkedCache).update(ctx, deadLetters, saved.Parked)
	return p, err
}

// Consult is State.Consult.
func (p *Proof) Consult(losses func() *Losses, report bool) { p.state.Consult(losses, report) }

func (p *Proof) losses() *Losses {
	if p.state.losses == nil {
		return &Losses{}
	}
	return p.state.losses()
}

// Offers is State.Offers.
func (p *Proof) Offers(l *Losses) []Offer { return p.state.Offers(l, p.today.Today) }

// lookUp returns what the ledger says about a row.
func (p *Proof) lookUp(row Row) ledger.Match {
	return p.state.ledger.Lookup(row.Table, row.ID, row.Created)
}

// standing tells the census whether the tally can have counted a row, so that both count the same rows:
//
//	Uncounted   no: it is known to be left unpublished, or it still waits in the log
//	Withheld    probably: it was read, and then skipped or parked in the dead-letter topic
//	Doubtful    perhaps not: an exclusion may apply to it
//	Ordinary    yes, unless it is one of the rows that the audit is looking for
func (p *Proof) standing(table string, id []byte, match ledger.Match) tally.Standing {
	listedAsUnpublished := match.Listed && (match.Accepted || match.Kind == ledger.LeftOut)
	listedAsSkipped := match.Listed && match.Kind == ledger.Skipped
	// A gap alone does not make a row Doubtful: the comparison with the tally is meant to find the rows of a gap.
	otherExclusion := match.HasExclusion() && match.Kind != ledger.Gap
	switch {
	case listedAsUnpublished, p.InLog(table, id):
		return tally.Uncounted
	case listedAsSkipped, p.parked.contains(table, id) == source.Member:
		return tally.Withheld
	case otherExclusion, match.Accepted:
		return tally.Doubtful
	}
	return tally.Ordinary
}

// evidence returns what the ledger, the parked events and the log show about a row.
func (p *Proof) evidence(row Row) rowEvidence {
	e := rowEvidence{
		Side:   p.sideOf(row.Table, p.InLog(row.Table, row.ID)),
		Parked: p.parked.contains(row.Table, row.ID),
		Ledger: p.lookUp(row),
	}
	if slices.Contains(p.bypassSuspects, row.Table) {
		e.Ledger.InGap = true // the row is in the same doubt as if a part of the log had been skipped
	}
	return e
}

// sideOf returns on which side of the position an event was committed. inLog is the result of InLog.
func (p *Proof) sideOf(table string, inLog bool) CommitSide {
	switch {
	case !p.validated:
		return p.assumedSide
	case inLog, !p.Covers(table):
		return AfterPosition
	}
	return BeforePosition
}

// verdictForDeleted returns one status for all events of a table whose rows have been deleted, and so cannot be
// examined. It concerns the events up to the checkpoint. They are in doubt if the ledger has recorded, at or after
// since, that a part of the log was skipped.
func (p *Proof) verdictForDeleted(table string, since time.Time) Verdict {
	inGap := p.state.ledger.HasGapSince(table, since)
	return decide(rowEvidence{Side: p.sideOf(table, false), Ledger: ledger.Match{InGap: inGap}})
}

// VerdictForID returns the status of an event whose row is not in the table. Nothing shows that such an event ever
// existed, so it is Unknown unless the log, the dead-letter topic or the ledger lists its id.
func (p *Proof) VerdictForID(table string, id []byte) Verdict {
	match := p.lookUp(Row{Table: table, ID: id})
	switch {
	case p.pending.contains(table, id) == source.Member:
		return Verdict{Status: Pending, Reason: ReasonPending}
	case p.parked.contains(table, id) == source.Member:
		return Verdict{Status: Parked, Reason: ReasonParked}
	case match.Listed && match.Kind == ledger.Skipped:
		return Verdict{Status: Excluded, Reason: ReasonSkipped}
	}
	return Verdict{}
}

// HasUnexaminedGap reports whether a covered table has a gap, of any age, that no recovery has examined yet.
func (p *Proof) HasUnexaminedGap() bool {
	return slices.ContainsFunc(p.covered, func(table string) bool { return p.verdictForDeleted(table, time.Time{}).Reason == ReasonGap })
}

// InLog reports whether a row is, or may be, one of the PendingEvents.
func (p *Proof) InLog(table string, id []byte) bool {
	return p.pending.contains(table, id) != source.NotMember
}

// LastCommit returns the commit time of the last row before the checkpoint.
func (p *Proof) LastCommit() time.Time { return p.state.LastCommit() }

// MayHaveBypassedLog reports whether some table may have received rows after the checkpoint that are not in the log.
func (p *Proof) MayHaveBypassedLog() bool { return len(p.bypassSuspects) > 0 }

// AwaitsCensus reports whether a table is only suspected of rows that bypassed the log, as just after an online schema
// change, and a running connector will find out.
func (p *Proof) AwaitsCensus() bool {
	suspected := p.MayHaveBypassedLog() || p.state.ledger.AwaitsComparison()
	return suspected && p.validated && !isHalted(p.Checkpoint)
}

// UnpublishedChildren returns the child tables and foreign partitions that have unpublished rows, or had them since the
// last recovery.
func (p *Proof) UnpublishedChildren() []string {
	names := slices.Concat(p.children, p.state.ledger.Unpublished().Children)
	slices.Sort(names)
	return slices.Compact(names)
}

// Covers reports whether the checkpoint accounts for the table's rows. It does not while the table is being added or
// its snapshot is unfinished, and every row is then Pending.
func (p *Proof) Covers(table string) bool {
	_, found := slices.BinarySearch(p.covered, table)
	return found
}

// CoversAll reports whether every table is covered, given the number of entries in OUTBOXD_TABLES.
func (p *Proof) CoversAll(configured int) bool {
	if p.tenantsListed {
		return len(p.uncovered) == 0
	}
	return len(p.covered) >= configured
}

// Uncovered returns the tables for which Covers is false. They are known only if OUTBOXD_TABLES has a pattern.
func (p *Proof) Uncovered() []string { return p.uncovered }

// Recorded reports whether the ledger accounts for the table's earlier rows. If not, no row is Delivered.
func (p *Proof) Recorded(table string) bool { return p.state.Recorded(table) }

// CheckMapping returns a fault if VerdictFor could report an unpublished row of t as Delivered, because the connector
// has run with other settings. A caller must call it before it purges or marks rows.
//
// A table's mapping is the column that identifies its rows, and whether a row filter is in use. If the ledger lists
// row 7 as skipped by the column id, for example, a lookup by the column uuid would not find that row.
func (p *Proof) CheckMapping(t *source.Table) error {
	unchanged := fault.Detail("The table was not changed.")
	restart := fault.Do("If the setting has changed for good, restart the connector first. It then keeps the existing rows and proves later ones.")
	record := p.state.ledger.Tables[t.String()]
	switch {
	case record == nil || record.Mapping == ledger.Mapping{}: // no mapping was recorded, so none can be compared
		return nil
	case record.Filtered:
		return fault.New(fault.CodeConfig, fault.ExitConfig, nil,
			fmt.Sprintf("the connector last ran with OUTBOXD_FILTER_BY or a preset that sets it, so any row of %s may be unpublished", t),
			unchanged, fault.Do("Let the application remove its own rows."), restart)
	}

	id, _, err := p.columns(t)
	if err != nil {
		return err
	}
	if id == record.RowID || (id != "" && p.counted(t).FirstID == record.RowID) {
		return nil
	}
	return fault.New(fault.CodeConfig, fault.ExitConfig, nil,
		fmt.Sprintf("the checkpoint identifies the unpublished rows of %s by %q, but the row id is now %q", t, record.RowID, id),
		unchanged, fault.Do("Use the connector's OUTBOXD_COLUMN_ROW_ID, OUTBOXD_COLUMN_ID and OUTBOXD_PRESET."), restart)
}

// Obstacle explains why every row of the table counts as pending or parked. It returns "" if that is not the case.
func (p *Proof) Obstacle(table string) string {
	switch {
	case !p.Covers(table):
		return "the connector has not finished the table's snapshot, or has not started on the table"
	case p.pending.isIncomplete(table):
		return "any row may be pending, because " + p.pending.whyIncomplete(table)
	case p.parked.isIncomplete(table):
		return "any row may be parked, because " + p.parked.whyIncomplete(table)
	}
	return ""
}

// validate fails if the checkpoint's position is unusable. Nothing would then follow for the rows before it. The
// exception is a problem that concerns only some tenants. validate then succeeds, and adds those tables to
// p.bypassSuspects, so that none of their rows counts as delivered.
func (p *Proof) validate(ctx context.Context, log database.Positions) error {
	err := log.ValidatePosition(ctx, p.Checkpoint.Position)
	interruption := tenant.InterruptionIn(err)
	if interruption == nil {
		return err
	}
	p.Interruption = err
	for _, problem := range interruption.Problems {
		p.bypassSuspects = append(p.bypassSuspects, problem.Table)
	}
	return nil
}

// scanPending adds the events between the proof's checkpoint and logEnd. A row does not show on which side of the
// checkpoint it was committed, but the log does: if the checkpoint is after row 90, and the log ends after row 100, the
// scan finds 91 to 100 pending.
//
// A scan would not find a row that has bypassed the log, although it was never published. So if that part of the log
// shows that a table may have such rows, as after a table swap, the table is added to p.bypassSuspects.
func (p *Proof) scanPending(ctx context.Context, log Log, logEnd string) error {
	// These describe the table of the previous row, and are looked up again only when the table changes.
	var (
		table    *source.Table
		name     string
		idColumn int // -1 if it is unknown
	)
	// The tables also hold the pending rows, so a count of their rows is comparable only with a tally that includes
	// those.
	eventual := tally.NewCounter(p.state.tally, p.counted)
	err := log.ScanLog(ctx, p.Checkpoint.Position, logEnd, func(rows []source.Row) error {
		eventual.Add(rows)
		p.PendingEvents += int64(len(rows))
		for i := range rows {
			row := &rows[i]
			if row.Table != table {
				table = row.Table
				name = table.String()
				idColumn = -1
				if id, _, err := p.columns(table); err == nil {
					idColumn = table.Column(id)
				}
			}
			if idColumn < 0 || row.Values[idColumn].State == source.Absent {
				p.pending.noteIncomplete(name, "the log holds an event whose id cannot be determined")
			} else {
				p.pending.add(name, row.Values[idColumn].Data)
			}
		}
		return nil
	})
	p.eventualTally = eventual.Tally

	p.noteBypassReports(log)
	return err
}

// noteBypassReports records what a scan has found out about rows that are not in the log. A source queues these
// findings with its reports of table starts, and TakeStarts empties that queue.
func (p *Proof) noteBypassReports(log database.Positions) {
	for _, report := range log.TakeStarts() {
		switch {
		case ledger.IsChildReport(report): // a child table or foreign partition has rows that are not published
			p.children = append(p.children, report.Table)
		case Started(report).MayHaveBypassedLog():
			p.bypassSuspects = append(p.bypassSuspects, report.Table)
		}
	}
}
