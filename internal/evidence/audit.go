package evidence

import (
	"math"
	"time"

	"github.com/outboxd/outboxd/internal/contract/keyrange"
	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source"
)

// Traits is what an Audit needs to find a row again. It is opaque to the caller, who passes it back in a Row.
type Traits = tally.Traits

// Row identifies a row that was added to an Audit.
type Row struct {
	Table   string
	ID      []byte    // the raw value of its id column
	Created time.Time // as source.Listed.Made
	Traits  Traits
	// Rank orders the rows of a table, as source.Listed.Rank does. If InLog is set, it orders the rows of the log.
	Rank  int64
	InLog bool

	Location Location // set by a comparison with Kafka
}

// Audit finds rows that the connector never read, although its position has passed them. That happens if rows reach a
// table without being logged, or if a part of the log was skipped. A Proof alone assumes that the position accounts for
// each row that the checkpoint does not list as an exception. An Audit tests that by taking a census. If the tally has
// 90 rows with ids from 1 to 100 and the census has 91, one of them was not read.
//
// Add all rows before asking for a verdict. It is not safe for concurrent use.
type Audit struct {
	// ByCommit, if not nil, reports whether a row's Tx.CommitAt is the commit time of its insert.
	ByCommit func(Row) bool

	initialProof *Proof // of the checkpoint that is audited
	census       *tally.Census
	cleanup      Cleanup
	tables       map[string]*auditedTable

	copies copyEnds
	// These have the keys of the periods and incidents that have a row without a record, a missing one, or a parked one.
	keptFor, missingFor, parkedFor map[string]bool

	// These describe the rows that were read, but that Kafka lacks.
	oldestVanished time.Time // by creation time
	lostForCertain bool      // one of them has recorded settings, so no move explains it
}

// auditedTable counts the rows of one table.
type auditedTable struct {
	table      *source.Table // nil if only the log has its rows
	leftOut    int64         // the rows that the ledger takes for left out, less those that were found in Kafka
	notLeftOut int64         // the rows that the ledger does not take for left out
}

func (t *auditedTable) count(match ledger.Match) {
	if match.LeftOutAtStart {
		t.leftOut++
	} else {
		t.notLeftOut++
	}
}

// NewAudit returns an audit without rows, for the checkpoint of p. The methods that return verdicts take a proof again,
// which may be p or a later one.
func NewAudit(p *Proof, cleanup Cleanup) *Audit {
	a := &Audit{
		initialProof: p,
		census:       tally.NewCensus(p.state.tally, p.counted),
		cleanup:      cleanup,
		tables:       map[string]*auditedTable{},
		copies:       copyEnds{},
		keptFor:      map[string]bool{},
		missingFor:   map[string]bool{},
		parkedFor:    map[string]bool{},
	}
	if age := cleanup.PurgeAfter; age != nil && *age > 0 {
		a.census.SetPurgeCutoff(time.Now().Add(-*age))
	}
	a.addSkipped()
	return a
}

func (a *Audit) ensureTable(name string) *auditedTable {
	if a.tables[name] == nil {
		a.tables[name] = &auditedTable{}
	}
	return a.tables[name]
}

// AddTable adds a table, which may have no rows.
func (a *Audit) AddTable(t *source.Table) {
	a.census.Include(t)
	a.ensureTable(t.String()).table = t
}

// AddRow adds a row of a table, and sets its Traits. listed is the same row with its values.
func (a *Audit) AddRow(row *Row, listed *source.Row) {
	match := a.initialProof.lookUp(*row)
	a.ensureTable(row.Table).count(match)
	hasCommitTime := a.ByCommit != nil && a.ByCommit(*row)
	standing := a.initialProof.standing(row.Table, row.ID, match)
	row.Traits = a.census.Add(listed, standing, hasCommitTime)
}

// AddLogRow sets the Traits of a row that comes from the log.
func (a *Audit) AddLogRow(row *Row, logged *source.Row) {
	row.InLog = true
	row.Traits = a.census.Traits(logged)
}

// RecentRows selects about the given number of the newest rows that were read from a table, and all later ones. It
// selects all rows if no more than that were read, or if the table has no keys.
func (a *Audit) RecentRows(t *source.Table, rows int64) keyrange.Selection {
	from := a.census.RecentFrom(t, rows)
	if from == math.MinInt64 {
		return keyrange.Selection{}
	}
	var keys keyrange.Set
	keys.AddRange(from, math.MaxInt64)
	return a.census.Selection(t.String(), &keys)
}

// WasPurged reports whether outboxd has ever purged rows.
func (a *Audit) WasPurged() bool { return !a.cleanup.Purged.At.IsZero() }

// LacksKeys reports whether the checkpoint has only the total of a table's rows, because no integer id, creation time
// or counter divides them into ranges.
func (a *Audit) LacksKeys(table string) bool { return a.census.LacksKeys(table) }

// Detach copies what the audit keeps of a table's rows, so that their memory can be reused.
func (a *Audit) Detach(t *source.Table) { a.census.Detach(t) }

// Found notes that Kafka has a row's record. The row then no longer counts as left out, and may show that its topic is
// a copy; see copyEnds.
func (a *Audit) Found(p *Proof, row Row) {
	t := a.ensureTable(row.Table)
	if t.leftOut > 0 && a.initialProof.lookUp(row).LeftOutAtStart {
		t.leftOut--
	}
	if t.table != nil {
		a.copies.add(p.placesOf(t.table), row)
	}
}

// VerdictFor returns the status of a row without a record. The checkpoint of p is the audit's or a later one.
func (a *Audit) VerdictFor(p *Proof, row Row, record Record) Verdict {
	e := a.evidence(p, row, record)
	v := a.decide(row, e)
	if v.GivenUp && e.Loss.isKnown {
		return Verdict{Status: Excluded, Reason: ReasonMissing}
	}
	return v
}

// IsDelivered reports whether VerdictFor would find a row delivered. Unlike that, it notes nothing for a report.
func (a *Audit) IsDelivered(p *Proof, row Row, record Record) bool {
	return decide(a.evidence(p, row, record)).Status == Delivered
}

// decide returns the verdict on a row, with what its provenance adds.
func (a *Audit) decide(row Row, e rowEvidence) Verdict {
	v := decide(e)
	v.Earlier = v.Status == Delivered && e.Elsewhere
	if v.Earlier && e.Altered {
		v.Reason = ReasonAltered
	}
	v.GivenUp = v.Status == Delivered && e.Loss.isGivenUp
	v.Elsewhere = e.Loss.elsewhere
	if key := e.Loss.keptFor; key != "" && (v.Status == Delivered || v.Status == Missing) {
		a.keptFor[key] = true
		a.missingFor[key] = a.missingFor[key] || v.Status == Missing
	}
	if key := e.Loss.keptFor; key != "" && v.Status == Parked {
		a.parkedFor[key] = true
	}
	if v.Reason == ReasonVanished {
		a.oldestVanished = earliest(a.oldestVanished, row.Created)
		a.lostForCertain = a.lostForCertain || !e.Unrecorded
	}
	return v
}

// evidence adds the record and the tally's finding to the evidence of p.
func (a *Audit) evidence(p *Proof, row Row, record Record) rowEvidence {
	e := p.evidence(row)
	e.Record = record
	finding := a.census.Find(row.Table, row.ID, row.Traits)
	e.Tally = a.recheckNotRead(p, row, finding)
	a.applyProvenance(p, row, &e)
	if e.Ledger.LeftOutAtStart {
		e.LeftOutInDoubt = a.isLeftOutInDoubt(row.Table, e.Ledger)
	}
	return e
}

// isLeftOutInDoubt reports whether a row that the ledger takes for left out may really have been written later. The
// ledger may know only the bounds of the left-out rows. Say that 100 rows were left out, but 105 rows without a record
// are within their bounds. Then 5 were written later, and any of the 105 may be among them.
func (a *Audit) isLeftOutInDoubt(table string, match ledger.Match) bool {
	summary := a.census.Summary(table)
	tooManyRows := summary.LeftOutRows > 0 && a.ensureTable(table).leftOut > summary.LeftOutRows
	mayBeLaterRow := !match.Listed && (tooManyRows || match.Unbounded)
	return summary.LeftOutReplaced || mayBeLaterRow
}

// recheckNotRead rechecks a finding that a row was not read. It returns Inconclusive instead if the row may just be
// newer than the audit's checkpoint. Other findings are returned as they are.
//
// The audit loads its checkpoint, row 7 commits, and the listing includes row 7. The tally then lacks that row, but
// only because the tally predates it. p was made after the listing, so it has row 7 in its tally or in its log.
func (a *Audit) recheckNotRead(p *Proof, row Row, found tally.Finding) tally.Finding {
	var later *tally.Tally
	switch found {
	case tally.NeverRead, tally.Reused:
		if p.Checkpoint.Tally == a.initialProof.Checkpoint.Tally {
			return found
		}
		later = &p.state.tally
	case tally.Surplus: // some row of its span was not read, and that may be one that is still pending in the log
		later = &p.eventualTally
	default:
		return found
	}
	if a.census.Unchanged(later, row.Table, row.ID, row.Traits) {
		return found
	}
	return tally.Inconclusive
}

// WasPassedOver reports whether a row is in a gap and was certainly not read.
func (a *Audit) WasPassedOver(p *Proof, row Row) bool {
	if !p.state.HasGaps([]string{row.Table}) {
		return false
	}
	e := a.evidence(p, row, NotSearched)
	return e.Side == BeforePosition && e.Ledger.InGap && e.Tally == tally.NeverRead
}

// TablesInDoubt returns the covered tables that may have had unpublished rows which no listing can show. Such a table
// has a gap that was recorded at or after since, and rows may have been deleted from it.
//
// If a table still has every row that was read, the application evidently deletes no rows there. Any rows of a gap then
// still exist, and get their own verdicts.
func (a *Audit) TablesInDoubt(p *Proof, since time.Time) (tables []string) {
	for _, table := range p.covered {
		keepsItsRows := a.census.Summary(table).Intact && a.ensureTable(table).notLeftOut > 0
		if !keepsItsRows && p.verdictForDeleted(table, since).Status != Delivered {
			tables = append(tables, table)
		}
	}
	return tables
}
