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
