package evidence

import (
	"bytes"
	"cmp"
	"math"
	"slices"

	"github.com/outboxd/outboxd/internal/contract/capability"
	"github.com/outboxd/outboxd/internal/contract/keyrange"
	"github.com/outboxd/outboxd/internal/contract/summary"
	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source"
)

// RecentRows is how many of a table's newest read rows are compared with Kafka anyway. A row that committed late
// usually lies among them, and their records show whether the table's sort key agrees with the order in Kafka.
const RecentRows = 20_000

// tableSkim is the skimming of one table.
type tableSkim struct {
	*tally.Skim
	census *tally.Census
	proof  *Proof
	name   string
	id     int // the index of the id column

	// These decide which rows are skimmed.
	scanned    bool  // otherwise none is
	recentFrom int64 // the key at which the recent rows begin
	limit      skimLimit

	skimmed int64
	ids     *summary.Builder // of the skimmed rows; nil unless they are integers
	order   skimmedOrder
	// leftOutExamples has up to two skimmed left-out rows, which SkimHolds checks on behalf of the others. The key is
	// ledger.Match.Listed: true for a row that the ledger is known to include, false for one only within its bounds.
	leftOutExamples map[bool]Row

	unlisted  int64  // the other rows of the scan, less those that were listed since
	toPublish keySet // see RowsToPublish
}

// keySet has the keys of some rows.
type keySet struct {
	keyrange.Set
	anyWithoutKey bool
}

func (k *keySet) add(spot *tally.Spot) {
	k.anyWithoutKey = k.anyWithoutKey || spot.LacksID
	k.Add(spot.Key)
}

func (s *tableSkim) selection(keys *keySet) keyrange.Selection {
	if keys.anyWithoutKey {
		return keyrange.Selection{}
	}
	return s.census.Selection(s.name, &keys.Set)
}

// Skim spares a recovery the search for most of a table's records in Kafka. It reads the ids and keys of all rows through
// scan, counts those that the tally or the ledger accounts for, and selects at least the others. filter names the
// columns that selects needs, to tell whether a row is an event.
//
// Suppose that the tally covers the rows 1 to 1,000,000. Skim assumes that the first 980,000 were read, and only the
// rest are compared with Kafka. Left-out rows are skimmed too. The caller then has three duties:
//
//  1. It passes each listed row to WasSkimmed or else to NoteListed, and afterwards asks SkimHolds.
//  2. It compares the rows in Unconfirmed with their records. They lie in spans that differ from the tally, such as the
//     one that purging is working through.
//  3. It begins again if SkimLimits were lowered. A missing row then precedes skimmed ones, which decide whether
//     publishing it reorders.
func (r *Recovery) Skim(table *source.Table, scan capability.Scan, filter []string, selects func(*source.Row) bool) (keyrange.Selection, error) {
	proof, name := r.Audit.initialProof, table.String()
	counted := proof.counted(table)
	s := &tableSkim{Skim: tally.NewSkim(r.newTally, table), census: r.Audit.census, proof: proof, name: name, id: table.Column(counted.ID)}
	if s.Skim == nil {
		return keyrange.Selection{}, nil
	}
	r.skimming[name] = s
	s.recentFrom = r.Audit.census.RecentFrom(table, cmp.Or(r.Rules.RecentRows, RecentRows))
	anyToSkim := s.recentFrom != math.MinInt64 || slices.ContainsFunc(proof.state.Exclusions(name), func(e Exclusion) bool { return e.Kind == ledger.LeftOut })
	if !anyToSkim || !r.Rules.canSkim(table) || r.endsPeriod(name) { // the period needs every row
		return keyrange.Selection{}, nil
	}

	s.scanned, s.limit, s.leftOutExamples = true, r.Rules.SkimLimits.of(name), map[bool]Row{}
	s.order = newSkimmedOrder(table, counted, r.Rules.OrderBy)
	if table.Columns[s.id].Kind == source.Number {
		s.ids = &summary.Builder{}
	}
	var columns []int
	for i, column := range table.Columns {
		if i == s.id || s.order.has(i) || slices.Contains(filter, column.Name) {
			columns = append(columns, i)
		}
	}

	var rest keySet
	if s.recentFrom != math.MinInt64 {
		rest.AddRange(min(s.recentFrom, s.limit.key), math.MaxInt64)
		rest.Ranges() // it then finds the recent rows' keys without adding them
	}
	audited := r.Audit.ensureTable(name)
	err := scan(columns, func(listed *source.Listed) error {
		if filter != nil && !selects(&listed.Row) {
			return nil
		}
		spot, row := s.Locate(&listed.Row), s.rowOf(listed)
		match := proof.lookUp(row)
		wasRead, leftOut := s.classify(&spot, match)
		if !wasRead && !leftOut {
			s.unlisted++
			rest.add(&spot)
			return nil
		}

		audited.count(match)
		row.Traits = s.Count(&spot, listed.Tx.CommitAt, proof.standing(name, row.ID, match))
		if wasRead {
			s.TakeAsRead(&spot)
		} else {
			r.noteLeftOut(s, row, match)
		}
		s.skimmed++
		s.order.add(listed)
		if s.ids != nil {
			s.ids.Add(spot.Key)
		}
		return nil
	})
	s.Finish()
	return s.selection(&rest), err
}

func (s *tableSkim) rowOf(listed *source.Listed) Row {
	return Row{Table: s.name, ID: listed.Values[s.id].Data, Created: listed.Made, Rank: listed.Rank}
}

// classify says whether a row is skimmed, either as one that was read or as one that was left out.
//
// The ledger may know only a bound of the left-out rows, such as "ids up to 100". Row 99 may then have been committed
// after the start, and read. So a row that the ledger does not list by id counts as left out only if it is in no span.
func (s *tableSkim) classify(spot *tally.Spot, match ledger.Match) (wasRead, leftOut bool) {
	if !s.scanned || spot.LacksID || spot.IsWitness || s.limit.excludes(spot) {
		return false, false
	}
	inSpan := tally.IsSpan(spot.Group)
	notInLedger := match == ledger.Match{}
	wasSkipped := match.Kind == ledger.Skipped && match.Listed // a row is read before it is skipped
	return inSpan && spot.Key < s.recentFrom && (notInLedger || wasSkipped), match.LeftOutAtStart && (match.Listed || !inSpan)
}

// noteLeftOut notes a skimmed row that was left out. Only the first of its kind tells anything new.
func (r *Recovery) noteLeftOut(s *tableSkim, row Row, match ledger.Match) {
	if _, known := s.leftOutExamples[match.Listed]; !known {
		r.ensureTable(row.Table).anyLeftOut = true
		row.ID = bytes.Clone(row.ID)
		s.leftOutExamples[match.Listed] = row
	}
}

// locate returns the skimming of a row's table, which may be nil, and how that treats the row.
func (r *Recovery) locate(table string, listed *source.Listed) (_ *tableSkim, spot tally.Spot, wasRead, leftOut bool) {
	s := r.skimming[table]
	if s == nil {
		return nil, spot, false, false
	}
	spot = s.Locate(&listed.Row)
	wasRead, leftOut = s.classify(&spot, s.proof.lookUp(Row{Table: table, ID: spot.ID, Created: listed.Made}))
	return s, spot, wasRead, leftOut
}

// WasSkimmed reports whether Skim has counted a row that its scan has seen.
func (r *Recovery) WasSkimmed(table string, listed *source.Listed) bool {
	_, _, wasRead, leftOut := r.locate(table, listed)
	return wasRead || leftOut
}

// SkimmedRows returns the number of skimmed rows in all tables.
func (r *Recovery) SkimmedRows() (rows int64) {
	for _, s := range r.skimming {
		rows += s.skimmed
	}
	return rows
}

// NoteListed must be called for each listed row that was not skimmed, in order.
func (r *Recovery) NoteListed(row Row, listed *source.Listed) {
	s := r.skimming[row.Table]
	if s == nil {
		return
	}
	s.unlisted--
	if s.isWithheld(row) {
		s.noteKnown(row)
	}
	if s.skimmed > 0 && r.mayPrecedeSkimmed(s, row, listed) {
		s.order.unsafeUpTo = row.Rank
	}
}
