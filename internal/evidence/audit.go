package evidence

import (
	"math"
	"time"

	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// An Audit gives verdicts on rows that have been compared with Kafka. A Proof assumes that every row before the position
// was read, unless the checkpoint lists it as an exception. An Audit tests that with a census, and so finds the rows
// that bypassed the log, or were in a part of it that was skipped.
//
// Say that the tally has the span "ids 1 to 100: 100 rows", and that the table has the rows 1 to 102:
//
//  1. NewAudit takes a proof of that checkpoint, and AddRow adds the 102 rows to the census.
//  2. The caller makes a second proof, because rows may have committed during the listing. Its log has row 102.
//  3. Kafka has the records of 51 to 100, which the caller passes to Found.
//  4. VerdictFor gives the others their status. The rows 1 to 50 were read and have expired, so they are Delivered. Row
//     102 is Pending. Row 101 is in neither the tally nor the log, so it is Missing.
//
// The methods that take a proof expect that second one, or the first if the connector is not running. A census is
// complete only with all rows, so add them before asking for a verdict. An Audit is not safe for concurrent use.
type Audit struct {
	// ByCommit, if not nil, reports whether a row's Tx.CommitAt is the commit time of its insert.
	ByCommit func(Row) bool

	initialProof *Proof // of the checkpoint whose tally the census is compared with
	census       *tally.Census
	tables       map[string]*auditedTable
	cleanup      Cleanup
	erasures     []*Erasure

	copies copyEnds     // where the records end that a mirror has copied from an earlier place
	noted  verdictNotes // what the verdicts so far show about the connector as a whole
}

// auditedTable counts a table's rows by whether the ledger calls them left out. If it says that of more rows than the
// start left out, some of them must be newer.
type auditedTable struct {
	table      *source.Table // nil if only the log has its rows
	leftOut    int64         // less those that were found in Kafka
	notLeftOut int64
}

// Row identifies a row to an Audit.
type Row struct {
	Table   string
	ID      []byte    // the raw value of its id column
	Created time.Time // as database.Listed.Made
	Traits  Traits    // set by AddRow or AddLogRow
	// Rank orders the rows of a table, as database.Listed.Rank does. If InLog is set, it orders the rows of the log.
	Rank  int64
	InLog bool

	// These are set by a comparison with Kafka.
	Location Location
	// HasSameIDRecord means that the topic has a record with the row's id, but with contents that no row has. It may be
	// this row's record, if the row was updated after it was published.
	HasSameIDRecord bool
}

// Traits is what an Audit needs to find a row in its census again. It is opaque to the caller.
type Traits = tally.Traits

// NewAudit returns an audit without rows, for the checkpoint of p. cleanup says which rows purging may have deleted.
// It knows the erased rows if p consults the loss note.
func NewAudit(p *Proof, cleanup Cleanup) *Audit {
	a := &Audit{
		initialProof: p,
		census:       tally.NewCensus(p.state.tally, p.counted),
		tables:       map[string]*auditedTable{},
		cleanup:      cleanup,
		copies:       copyEnds{},
		noted:        verdictNotes{kept: map[string]bool{}, missing: map[string]bool{}, parked: map[string]bool{}},
	}
	if age := cleanup.PurgeAfter; age != nil && *age > 0 {
		a.census.SetPurgeCutoff(time.Now().Add(-*age))
	}
	a.addSkipped()
	a.addErasures()
	return a
}

// AddTable adds a table, which may have no rows.
func (a *Audit) AddTable(t *source.Table) {
	a.census.Include(t)
	a.ensureTable(t.String()).table = t
}

// AddRow adds a row of a table to the census, and sets its Traits. listed is the same row with its values. The census
// may keep a reference to those values, so call Detach before reusing their memory.
func (a *Audit) AddRow(row *Row, listed *source.Row) {
	match := a.initialProof.lookUp(*row)
	a.ensureTable(row.Table).count(match)
	hasCommitTime := a.ByCommit != nil && a.ByCommit(*row)
	standing := a.initialProof.standing(row.Table, row.ID, match)
	row.Traits = a.census.Add(listed, standing, hasCommitTime)
}

// AddLogRow is AddRow for a row from the log. Such a row lies after the position, so the census does not count it.
func (a *Audit) AddLogRow(row *Row, logged *source.Row) {
	row.InLog = true
	row.Traits = a.census.Traits(logged)
}

// Detach copies what the audit keeps of a table's rows, so that their memory can be reused.
func (a *Audit) Detach(t *source.Table) { a.census.Detach(t) }

// Found notes that Kafka has a row's record. The row then no longer counts as left out. If it was published to an
// earlier place, the record may be a mirror's copy, and show how far the mirror got.
func (a *Audit) Found(p *Proof, row Row) {
	t := a.ensureTable(row.Table)
	if t.leftOut > 0 && a.initialProof.lookUp(row).LeftOutAtStart {
		t.leftOut--
	}
	if t.table != nil {
		a.copies.add(p.placesOf(t.table), row)
	}
}

// RecentRows selects about the given number of the newest rows that were read from a table, and all later ones. It
// selects all rows, as the zero Selection does, if no more than that were read, or if the table LacksKeys.
func (a *Audit) RecentRows(t *source.Table, rows int64) database.Selection {
	from := a.census.RecentFrom(t, rows)
	if from == math.MinInt64 {
		return database.Selection{}
	}
	var keys database.KeyRangeSet
	keys.AddRange(from, math.MaxInt64)
	return a.census.Selection(t.String(), &keys)
}

// LacksKeys reports whether the checkpoint has only the total of a table's rows, because no integer id, creation time
// or auto-increment column divides them into spans.
func (a *Audit) LacksKeys(table string) bool { return a.census.LacksKeys(table) }

func (a *Audit) ensureTable(name string) *auditedTable {
	if a.tables[name] == nil {
		a.tables[name] = &auditedTable{}
	}
	return a.tables[name]
}

func (t *auditedTable) count(match ledger.Match) {
	if match.LeftOutAtStart {
		t.leftOut++
	} else {
		t.notLeftOut++
	}
}
