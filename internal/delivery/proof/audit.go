package proof

import (
	"time"

	"github.com/outboxd/outboxd/internal/delivery/ledger"
	"github.com/outboxd/outboxd/internal/delivery/tally"
	"github.com/outboxd/outboxd/source"
)

// Row identifies a row that was added to an Audit.
type Row struct {
	Table   string
	ID      []byte    // the raw value of its id column
	Created time.Time // as source.Listed.Made
	Mark    tally.Mark
}

// Audit compares the rows of the tables with the tally of a checkpoint. Add all rows before asking for evidence.
// It is not safe for concurrent use.
type Audit struct {
	*tally.Census
	base    *Proof
	bounded map[string]int64 // by table: the rows without a record that the start may have left out
	later   map[string]bool  // the tables that have a row which the start has not left out
}

// NewAudit returns an audit without rows, for the checkpoint of p. A later proof may supply the other evidence.
func NewAudit(p *Proof, columns tally.ColumnsFunc) *Audit {
	return &Audit{Census: tally.NewCensus(p.tally, columns), base: p, bounded: map[string]int64{}, later: map[string]bool{}}
}

// AddRow adds a row of a table, and sets its Mark.
func (a *Audit) AddRow(row *Row, listed *source.Row) {
	m := a.base.ledger.Lookup(row.Table, row.ID, row.Created)
	if m.AtStart {
		a.bounded[row.Table]++
	} else {
		a.later[row.Table] = true
	}
	row.Mark = a.Add(listed, a.base.standing(row.Table, row.ID, m))
}

// standing returns whether the tally can have counted a row to which the ledger's m applies.
func (p *Proof) standing(table string, id []byte, m ledger.Match) tally.Standing {
	switch {
	case m.Listed && (m.Accepted || m.Kind == ledger.LeftOut), p.InLog(table, id):
		return tally.Uncounted
	case m.Listed && m.Kind == ledger.Skipped, p.parked.contains(table, id) == source.Member:
		return tally.Withheld
	case m.Kind != "" && m.Kind != ledger.Gap, m.Accepted:
		return tally.Doubtful
	}
	return tally.Ordinary
}

// HasRowsSinceStart reports whether a table has any row besides those that its start left out. If not, nothing shows
// that the application keeps its rows.
func (a *Audit) HasRowsSinceStart(table string) bool { return a.later[table] }

// Found notes that Kafka has a row's record.
func (a *Audit) Found(row Row) {
	if a.bounded[row.Table] > 0 && a.base.ledger.Lookup(row.Table, row.ID, row.Created).AtStart {
		a.bounded[row.Table]--
	}
}

// Evidence adds the audit's findings to those of p, whose checkpoint is the audit's or a later one.
func (a *Audit) Evidence(p *Proof, row Row) Evidence {
	e := p.Evidence(row.Table, row.ID, row.Created)
	advanced := p.Checkpoint.Tally != a.base.Checkpoint.Tally
	found := a.Find(row.Table, row.ID, row.Mark)
	notCounted := found == tally.Unread || found == tally.Reused
	// The finding is about the audit's checkpoint. It is no evidence where later events can explain it.
	switch {
	case notCounted && advanced && p.tally.MayHaveRead(row.Table, row.ID, row.Mark): // it may have been read since
	case found == tally.Surplus && (advanced || p.PendingEvents > 0): // the surplus may be the rows after the audit's checkpoint
	case found == tally.Unread && p.Checkpoint.Tally == "": // an earlier release has saved since
	default:
		e.Tally = found
	}
	if e.Ledger.AtStart {
		s := a.Summary(row.Table)
		surplus := s.LeftOutRows > 0 && a.bounded[row.Table] > s.LeftOutRows
		e.LeftOutInDoubt = s.LeftOutReplaced || (!e.Ledger.Listed && (surplus || e.Ledger.Unbounded))
	}
	return e
}
