package evidence

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"strconv"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// TableLog is the part of a source that Tables uses.
type TableLog interface {
	Log
	database.TableReader
}

// Tables reads the outbox tables for a Recorder, to compare them with the tally. It needs a source of its own.
type Tables struct {
	DB      TableLog
	Columns func(*source.Table) (id, created string, err error) // as in database.Listing
	Counted ColumnsFunc                                         // the columns by which the tally counts rows
	Selects func(*source.Row) bool                              // reports whether a row is an event
	// Only returns a source that has just some of the tables. If it is nil, DB is used.
	Only func(tables []string) (database.TableReader, error)
}

// witnesses returns, for each table in ids, the row with that id as a witness. It omits a table that lacks the row.
func (ts Tables) witnesses(ctx context.Context, ids map[string]int64) (_ map[string]tally.Witness, err error) {
	var db database.TableReader = ts.DB
	if ts.Only != nil {
		db, err = ts.Only(slices.Collect(maps.Keys(ids)))
		if err != nil {
			return nil, err
		}
	}

	// The listing looks for every id in every table.
	listing := database.Listing{Columns: ts.Columns}
	for _, id := range ids {
		listing.IDs = append(listing.IDs, strconv.FormatInt(id, 10))
	}
	found := map[string]tally.Witness{}
	err = db.List(ctx, listing, func(rows []database.Listed) error {
		table := rows[0].Table.String()
		id, wanted := ids[table]
		if !wanted {
			return nil
		}
		for i := range rows {
			if witness := tally.WitnessOf(&rows[i].Row, ts.Counted); witness.ID == id {
				found[table] = witness
			}
		}
		return nil
	})
	return found, err
}

// unaccounted returns the rows that precede a checkpoint's position, but that its tally does not account for. They may
// have bypassed the log, as with sql_log_bin=0. There is a set for each table that the position covers. It may include
// other rows: if 90 rows of a span were read and the table has 91, the set has all 91.
//
// It lists each table, and looks for one of three explanations for every row: it was read, it is pending in the log, or
// it has an exclusion. If rows 1 to 100 were read, and the table also has a row 101 that is neither pending nor
// excluded, that row has bypassed the log.
func (ts Tables) unaccounted(ctx context.Context, at checkpoint.Checkpoint) (map[string]ledger.Unaccounted, error) {
	state, err := Load(at)
	if err != nil {
		return nil, err
	}
	// The ledger may already suspect a table of a bypass. That is the question here, so it must not explain any row.
	state.ledger.ForgetSuspicions()
	// The baseline counts the rows from before the tally began. They are taken as read.
	state.tally = state.tally.WithBaseline()

	proof := ts.proofOf(at, state)
	audit := NewAudit(proof, Cleanup{})
	groups := rowGroups{}
	err = ts.scanLogAndList(ctx, proof, math.MaxInt, func(row Row, listed *source.Row) {
		audit.AddRow(&row, listed)
		groups.add(audit, row)
	})
	if err != nil {
		return nil, err
	}

	tables, coveredErr := ts.DB.CoveredTables(ctx, at.Position)
	unaccounted := map[string]ledger.Unaccounted{}
	for _, name := range tables {
		if !proof.pending.isIncomplete(name) { // otherwise any of the table's rows may follow the position
			unaccounted[name] = unaccountedIn(audit, name, groups[name])
		}
	}
	return unaccounted, coveredErr
}

// Bypassed returns the sorted names of the tables that certainly have a row which bypassed the log. Such a row precedes
// the checkpoint's position, was not read, and has no exclusion. This also finds rows that left no trace in the log, as
// with sql_log_bin=0.
//
// It returns neither tables nor an error after a fault, such as a missing privilege, or if a running instance has
// meanwhile advanced past the position.
func (ts Tables) Bypassed(ctx context.Context, at checkpoint.Checkpoint) (tables []string, _ error) {
	unaccounted, err := ts.unaccounted(ctx, at)
	if fault.As(err) != nil || errors.Is(err, database.ErrAdvanced) {
		return nil, nil //nolint:nilerr // as documented
	}
	for _, name := range slices.Sorted(maps.Keys(unaccounted)) {
		if unaccounted[name].Certain {
			tables = append(tables, name)
		}
	}
	return tables, err
}

// baseline counts the rows that precede at.Position. If a table has the rows 1 to 1000, and the log after the position
// has 991 to 1000, it counts 1 to 990.
//
// The checkpoint must not hold an unsealed gap.
func (ts Tables) baseline(ctx context.Context, at checkpoint.Checkpoint) (tally.Baseline, error) {
	state, err := Load(at)
	if err != nil {
		return tally.Baseline{}, err
	}
	// The tables to count are those that the connector has started on, and whose snapshot is complete.
	started, err := ts.DB.CoveredTables(ctx, at.Position)
	if err != nil {
		return tally.Baseline{}, err
	}
	if len(started) == 0 {
		return tally.Baseline{}, nil
	}

	proof := ts.proofOf(at, state)
	counter := tally.NewBaselineCounter(ts.Counted)
	err = ts.scanLogAndList(ctx, proof, math.MaxInt, func(row Row, listed *source.Row) {
		// If the log shows a table swap or the like, counting the table would accept the very rows that bypassed the log.
		if !slices.Contains(started, row.Table) || slices.Contains(proof.bypassSuspects, row.Table) {
			return
		}
		// The baseline has the rows that the tally could have counted, had it existed from the connector's start.
		if proof.standing(row.Table, row.ID, proof.lookUp(row)) != tally.Uncounted {
			counter.Add(listed)
		}
	})
	if err != nil {
		return tally.Baseline{}, err
	}
	return counter.Baseline(), nil
}

// proofOf returns a Proof that does not know the pending rows yet. scanLogAndList adds them.
func (ts Tables) proofOf(at checkpoint.Checkpoint, state *State) *Proof {
	p := newProof(at, state, ts.Counted)
	p.columns = ts.Columns
	return p
}

// scanLogAndList passes each row of the tables that is an event to take. Before the first call of take, it reads the
// pending events into p. It fails if a batch of rows could take the number of events beyond limit.
func (ts Tables) scanLogAndList(ctx context.Context, p *Proof, limit int, take func(Row, *source.Row)) error {
	scanned, events := false, 0
	return ts.DB.List(ctx, database.Listing{Columns: ts.Columns}, func(rows []database.Listed) error {
		// The listing's snapshot of the tables is fixed by now. So if the log is read up to its current end, every
		// listed row that follows the position is found there.
		if !scanned {
			logEnd, err := ts.DB.LogEnd(ctx)
			if err != nil {
				return err
			}
			if err := p.scanPending(ctx, ts.DB, logEnd); err != nil {
				return err
			}
			scanned = true
		}

		table, name := rows[0].Table, rows[0].Table.String()
		idName, _, err := ts.Columns(table)
		if err != nil {
			return err
		}
		idColumn := table.Column(idName)
		if idColumn < 0 { // any of the rows may then be pending
			p.pending.noteIncomplete(name, "no column identifies its rows")
			return nil
		}
		if events+len(rows) > limit {
			return errTooManyRows
		}
		for i := range rows {
			if row := &rows[i]; ts.Selects(&row.Row) {
				events++
				take(Row{Table: name, ID: row.Values[idColumn].Data, Created: row.Made}, &row.Row)
			}
		}
		return nil
	})
}

// onPurposeGroup is the number of the rowGroup for the rows that were deliberately left unpublished; see
// isUnpublishedOnPurpose. It differs from every result of tally.Census.Group.
const onPurposeGroup = -100

// rowGroup holds rows of one table that the tally accounts for either all together or not at all. Groups are numbered
// by tally.Census.Group: the index of a span for the rows in it, and negative numbers for the other rows.
type rowGroup struct {
	rows           source.RowSet
	lastUnexcluded *Row // the last row to which no exclusion applies, or nil
	anyExcluded    bool // an exclusion other than a skip applies to some row
}

// rowGroups has the groups by table and number.
type rowGroups map[string]map[int]*rowGroup

// add adds a row of the audit to its group, unless it follows the position.
func (groups rowGroups) add(audit *Audit, row Row) {
	if audit.initialProof.InLog(row.Table, row.ID) {
		return
	}
	group := audit.census.Group(row.Table, row.ID, row.Traits)
	match := audit.initialProof.lookUp(row)
	if isUnpublishedOnPurpose(match) {
		group = onPurposeGroup
	}
	if groups[row.Table] == nil {
		groups[row.Table] = map[int]*rowGroup{}
	}
	g := groups[row.Table][group]
	if g == nil {
		g = &rowGroup{}
		groups[row.Table][group] = g
	}
	g.rows.Add(row.ID, row.Created)
	switch {
	case !match.HasExclusion():
		g.lastUnexcluded = &row
	case match.Kind != ledger.Skipped: // a skipped row was read
		g.anyExcluded = true
	}
}

// isUnpublishedOnPurpose reports whether a row was deliberately left unpublished: by the table's start, as with
// OUTBOXD_START=now, or by an operator in a recovery.
func isUnpublishedOnPurpose(match ledger.Match) bool {
	if match.Listed { // the row is known to be in the exclusion, not merely within its bounds
		return match.LeftOutAtStart || match.Accepted
	}
	// An unbounded exclusion matches every row, including one that bypassed the log after the start.
	return match.LeftOutAtStart && !match.Unbounded
}

// unaccountedIn joins the groups of a table that the tally does not account for.
func unaccountedIn(audit *Audit, table string, groups map[int]*rowGroup) ledger.Unaccounted {
	all := ledger.Unaccounted{Replaced: audit.census.IDsMayBeReused(table)}
	for group, g := range groups {
		if !isAccountedFor(audit, table, group) {
			all.Rows = all.Rows.Union(g.rows)
			all.Certain = all.Certain || g.hasBypassedRow(audit, group)
		}
	}
	return all
}

// isAccountedFor reports whether the rows of a group were all read, or can be assumed to have been, or were left
// unpublished on purpose.
func isAccountedFor(audit *Audit, table string, group int) bool {
	if group != onPurposeGroup {
		return audit.census.Accounted(table, group)
	}
	// If other rows have taken the ids of those that were left out, nobody chose to leave the new ones unpublished.
	return !audit.census.Summary(table).LeftOutReplaced
}

// hasBypassedRow reports whether the group certainly has a row that was neither read nor excluded. Outside the spans,
// the tally can tell that for a single row. For a span it can only tell that the table has more rows than were read,
// which proves nothing if the surplus may be an excluded row.
func (g *rowGroup) hasBypassedRow(audit *Audit, group int) bool {
	row := g.lastUnexcluded
	if row == nil {
		return false
	}
	if tally.IsSpan(group) && g.anyExcluded {
		return false
	}
	return audit.census.HasNeverReadRow(row.Table, row.ID, row.Traits)
}

// published lists, for each table that a checkpoint covers, the rows that it shows to have been published. It fails if
// the tables have more than maxListedRows.
func (ts Tables) published(ctx context.Context, at checkpoint.Checkpoint) (map[string]source.RowSet, error) {
	state, err := Load(at)
	if err != nil {
		return nil, err
	}
	if err := ts.refuseTooManyRows(ctx); err != nil {
		return nil, err
	}
	proof := ts.proofOf(at, state)
	audit := NewAudit(proof, Cleanup{})
	var all []Row
	err = ts.scanLogAndList(ctx, proof, maxListedRows, func(row Row, listed *source.Row) {
		row.ID = bytes.Clone(row.ID)
		audit.AddRow(&row, listed)
		all = append(all, row)
	})
	if err != nil {
		return nil, err
	}
	covered, err := ts.DB.CoveredTables(ctx, at.Position)
	if err != nil {
		return nil, err
	}
	slices.Sort(covered)
	proof.covered, proof.validated = covered, true // the engine has opened a stream at the position

	published := map[string]source.RowSet{}
	for _, name := range covered {
		published[name] = source.RowSet{}
	}
	for _, row := range all {
		if rows := published[row.Table]; audit.VerdictFor(proof, row, NotSearched).Status == Delivered {
			rows.Add(row.ID, row.Created)
			published[row.Table] = rows
		}
	}
	maps.DeleteFunc(published, func(name string, _ source.RowSet) bool { return proof.pending.isIncomplete(name) })
	return published, nil
}

// refuseTooManyRows fails if the tables begin with more than maxListedRows events. It is cheap, whereas a listing first
// reads the whole backlog from the log.
func (ts Tables) refuseTooManyRows(ctx context.Context) error {
	events := 0
	err := ts.DB.ListFirst(ctx, ts.Columns, maxListedRows+1, func(rows []database.Listed) error {
		for i := range rows {
			if ts.Selects(&rows[i].Row) {
				events++
			}
		}
		return nil
	})
	if events > maxListedRows {
		return errTooManyRows
	}
	return err
}
