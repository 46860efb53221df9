package evidence

import (
	"bytes"

	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source"
)

// recentRows is how many of a table's newest read rows are compared with Kafka anyway. A row that committed late
// usually lies among them, and their records show whether the table's sort key agrees with the order in Kafka.
const recentRows = 20_000

// skimProgress is the progress of skimming in one table.
type skimProgress struct {
	recentFrom int64        // the id or creation time at which the recent rows begin
	ended      bool         // a row did not qualify
	spans      map[int]bool // the spans with a skimmed row, numbered as by tally.Census.Group
	// leftOutExamples has up to two skimmed left-out rows, which SkimHolds checks on behalf of the others. The key is
	// ledger.Match.Listed: true for a row that the ledger is known to include, false for one only within its bounds.
	leftOutExamples map[bool]Row
	mayBeInLog      bool // the log may have a row that was skimmed
}

// Skim reports whether a row needs no search for its record in Kafka, which is slow for a large table, because the
// tally or the ledger already accounts for it. If so, Skim has counted it in r.Audit. row identifies the row, and
// listed has its values.
//
// Suppose that the tally covers the rows 1 to 1,000,000. Skim assumes that the first 980,000 were read, and only the
// rest are compared with Kafka. Left-out rows are skimmed too. After the last row, SkimHolds checks the assumption
// against the tally and the ledger. If it was wrong, the recovery must compare more rows.
//
// Skimming ends at a table's first row that does not qualify. No later row is skimmed, so the order of the missing rows
// is checked against all that follow them.
func (r *Recovery) Skim(row Row, listed *source.Row) bool {
	t := r.ensureSkimProgress(row.Table, listed.Table)
	if t.ended || r.endsPeriod(row.Table) { // the period needs every row
		return false
	}

	row.Traits = r.Audit.census.Traits(listed)
	span, inOldSpan := r.oldSpanOf(t, row)
	match := r.Audit.initialProof.lookUp(row)
	switch {
	case inOldSpan && mayHaveBeenRead(match):
		r.Audit.AddRow(&row, listed)
		r.newTally.Add(row.Table, row.ID, row.Traits)
		t.spans[span] = true
		return true
	case isLeftOutAtStart(match, span):
		r.Audit.AddRow(&row, listed)
		r.noteLeftOut(t, row, match)
		return true
	}
	t.ended = true
	return false
}

func (r *Recovery) ensureSkimProgress(name string, table *source.Table) *skimProgress {
	t := r.skimming[name]
	if t == nil {
		t = &skimProgress{
			recentFrom:      r.Audit.census.RecentFrom(table, r.recentRows),
			spans:           map[int]bool{},
			leftOutExamples: map[bool]Row{},
		}
		r.skimming[name] = t
	}
	return t
}

// mayHaveBeenRead reports whether the ledger gives no reason to doubt that the connector has read a row.
func mayHaveBeenRead(match ledger.Match) bool {
	notInLedger := match == ledger.Match{}
	wasSkipped := match.Kind == ledger.Skipped && match.Listed // a row is read before it is skipped
	return notInLedger || wasSkipped
}

// isLeftOutAtStart reports whether a row was left out when the connector started on its table.
//
// The ledger may know only a bound of the left-out rows, such as "ids up to 100". Row 99 may then have been committed
// after the start, and read. So a row that the ledger does not list by id counts only if it is in no span.
func isLeftOutAtStart(match ledger.Match, span int) bool {
	return match.LeftOutAtStart && (match.Listed || !tally.IsSpan(span))
}

// noteLeftOut notes a skimmed row that was left out. Only the first of its kind tells anything new.
func (r *Recovery) noteLeftOut(t *skimProgress, row Row, match ledger.Match) {
	if _, known := t.leftOutExamples[match.Listed]; !known {
		r.ensureTable(row.Table).anyLeftOut = true
		row.ID = bytes.Clone(row.ID)
		t.leftOutExamples[match.Listed] = row
	}
}

// oldSpanOf returns the number of a row's span, which is negative if it is in none. old is true if the row is in a span
// and precedes the recent rows.
func (r *Recovery) oldSpanOf(t *skimProgress, row Row) (span int, old bool) {
	span = r.Audit.census.Group(row.Table, row.ID, row.Traits)
	key, _ := r.Audit.census.Key(row.Table, row.ID, row.Traits)
	return span, t.isOld(span, key)
}

func (t *skimProgress) isOld(span int, key int64) bool {
	return tally.IsSpan(span) && key < t.recentFrom
}

// NoteLogRow must be called for each row of the log, after Audit.AddLogRow. If such a row may have been skimmed, the
// recovery would wrongly omit it, so SkimHolds then reports false.
func (r *Recovery) NoteLogRow(row Row) {
	t := r.skimming[row.Table]
	if t == nil {
		return
	}
	span, inOldSpan := r.oldSpanOf(t, row)
	mayBeLeftOut := len(t.leftOutExamples) > 0 && r.Audit.initialProof.lookUp(row).LeftOutAtStart
	inSkimmedSpan := inOldSpan && t.spans[span]
	if mayBeLeftOut || inSkimmedSpan {
		t.mayBeInLog = true
	}
}

// SkimHolds reports, after the last row, whether the checkpoint accounts for every row that was skimmed.
func (r *Recovery) SkimHolds() bool {
	audit := r.Audit
	for name, t := range r.skimming {
		if t.mayBeInLog || audit.initialProof.parked.isIncomplete(name) {
			return false
		}
		for span := range t.spans { // the census must agree with the tally
			if !audit.census.AllRead(name, span) {
				return false
			}
		}
		for _, row := range t.leftOutExamples { // the final verdict must be that they stay unpublished
			if audit.VerdictFor(audit.initialProof, row, NotSearched).Status != Excluded {
				return false
			}
		}
	}
	return true
}
