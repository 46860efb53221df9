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
//
// The number trades time only. Each of these rows delays every recovery, whereas a missing row that is older than them
// makes that one recovery compare a second time.
const RecentRows = 20_000

// Skim spares a recovery the search for most of a table's records in Kafka. To skim a row is to count it in the census,
// and to take the checkpoint's word for what became of it.
//
// Say that the tally has the rows 1 to 1,000,000, and the table has ten more. Skim reads all ids through scan, skims
// the first 980,000 rows, and returns a selection of the other 20,010. The caller lists and compares only those. The
// selection is made of ranges, so it may have skimmed rows too, which WasSkimmed recognizes.
//
// That the skimmed rows were read is an assumption until ConfirmSkim has passed.
//
// If only some rows are events, selects tells them apart by the columns in filter.
func (r *Recovery) Skim(table *source.Table, scan capability.Scan, filter []string, selects func(*source.Row) bool) (keyrange.Selection, error) {
	s := r.newTableSkim(table)
	if s == nil || !s.scanned {
		return keyrange.Selection{}, nil // all rows
	}
	var columns []int
	for i, column := range table.Columns {
		if i == s.idColumn || s.order.has(i) || slices.Contains(filter, column.Name) {
			columns = append(columns, i)
		}
	}

	var toList keySet
	if s.recentFrom != math.MinInt64 {
		toList.AddRange(min(s.recentFrom, s.limit.key), math.MaxInt64)
		toList.Ranges() // sorts the set, which then stores no further key within that range
	}
	err := scan(columns, func(listed *source.Listed) error {
		if filter != nil && !selects(&listed.Row) {
			return nil
		}
		spot := s.Locate(&listed.Row)
		row := Row{Table: s.name, ID: listed.Values[s.idColumn].Data, Created: listed.Made, Rank: listed.Rank}
		match := s.proof.lookUp(row)
		if how := s.treatmentOf(&spot, match); how != compared {
			s.skim(listed, row, &spot, match, how)
			return nil
		}
		s.awaited++
		toList.add(&spot)
		return nil
	})
	s.Finish()
	if len(s.leftOutExamples) > 0 {
		r.ensureTable(s.name).anyLeftOut = true
	}
	return s.selection(&toList), err
}

// tableSkim is the skimming of one table.
type tableSkim struct {
	*tally.Skim
	audit    *Audit
	proof    *Proof
	name     string
	idColumn int

	// These decide which rows are skimmed.
	scanned    bool      // otherwise none is
	recentFrom int64     // the key at which the RecentRows begin, or math.MinInt64 if the table has no older ones
	limit      skimLimit // from an earlier attempt

	// These describe the skimmed rows.
	rows  int64
	ids   *summary.Builder // nil unless they are integers
	order skimmedOrder
	// leftOutExamples has up to two of the left-out ones, which stand for the others in holds. The key is
	// ledger.Match.Listed: true for a row that the ledger is known to include, false for one only within its bounds.
	leftOutExamples map[bool]Row

	// These are about the other rows.
	awaited   int64  // those that the scan has seen, and AddRow has not
	toPublish keySet // see RowsToPublish
}

// newTableSkim registers a table, and decides whether to scan it. It returns nil if the tally does not apply to it.
func (r *Recovery) newTableSkim(table *source.Table) *tableSkim {
	proof, name := r.Audit.initialProof, table.String()
	counted := proof.counted(table)
	s := &tableSkim{Skim: tally.NewSkim(r.newTally, table), audit: r.Audit, proof: proof, name: name, idColumn: table.Column(counted.ID)}
	if s.Skim == nil {
		return nil
	}
	r.skimming[name] = s

	s.recentFrom = r.Audit.census.RecentFrom(table, cmp.Or(r.Rules.RecentRows, RecentRows))
	hasOldRows := s.recentFrom != math.MinInt64
	hasLeftOutRows := slices.ContainsFunc(proof.state.Exclusions(name), func(e Exclusion) bool { return e.Kind == ledger.LeftOut })
	// A period that ends must record every row that it has had.
	s.scanned = (hasOldRows || hasLeftOutRows) && r.Rules.canSkim(table) && !r.endsPeriod(name)
	if !s.scanned {
		return s
	}
	s.limit = r.Rules.SkimLimits.of(name)
	s.leftOutExamples = map[bool]Row{}
	s.order = newSkimmedOrder(table, counted, r.Rules.OrderBy)
	if table.Columns[s.idColumn].Kind == source.Number {
		s.ids = &summary.Builder{}
	}
	return s
}

// A treatment is how a recovery learns what became of a row.
type treatment int

const (
	compared       treatment = iota // it looks for the record
	skimmedAsRead                   // the row is old, and lies in a span of the tally
	skimmedLeftOut                  // the ledger says that the row was left out at the start
)

// treatmentOf returns the treatment of the row at a spot of the tally. match is what the ledger has about it.
func (s *tableSkim) treatmentOf(spot *tally.Spot, match ledger.Match) treatment {
	if !s.scanned || spot.LacksID || spot.IsWitness || s.limit.excludes(spot) {
		return compared
	}
	inSpan := tally.IsSpan(spot.Group)
	notInLedger := match == ledger.Match{}
	wasSkipped := match.Kind == ledger.Skipped && match.Listed // a row is read before it is skipped
	switch {
	case inSpan && spot.Key < s.recentFrom && (notInLedger || wasSkipped):
		return skimmedAsRead
	// The ledger may know only a bound of the left-out rows, such as "ids up to 100". Row 99 may then have been committed
	// after the start, and read. So a row that it does not list by id counts as left out only if it is in no span.
	case match.LeftOutAtStart && (match.Listed || !inSpan):
		return skimmedLeftOut
	}
	return compared
}

// skim counts a row of the scan.
func (s *tableSkim) skim(listed *source.Listed, row Row, spot *tally.Spot, match ledger.Match, how treatment) {
	s.audit.ensureTable(s.name).count(match)
	row.Traits = s.Count(spot, listed.Tx.CommitAt, s.proof.standing(s.name, row.ID, match))
	if how == skimmedAsRead {
		s.TakeAsRead(spot)
	} else if _, known := s.leftOutExamples[match.Listed]; !known {
		row.ID = bytes.Clone(row.ID)
		s.leftOutExamples[match.Listed] = row
	}
	s.rows++
	s.order.add(listed)
	if s.ids != nil {
		s.ids.Add(spot.Key)
	}
}

// locate returns where a listed row lies in the tally, and its treatment.
func (s *tableSkim) locate(listed *source.Listed) (tally.Spot, treatment) {
	spot := s.Locate(&listed.Row)
	return spot, s.treatmentOf(&spot, s.proof.lookUp(Row{Table: s.name, ID: spot.ID, Created: listed.Made}))
}

// WasSkimmed reports whether Skim has counted a row that its scan has seen.
func (r *Recovery) WasSkimmed(table string, listed *source.Listed) bool {
	s := r.skimming[table]
	if s == nil {
		return false
	}
	_, how := s.locate(listed)
	return how != compared
}

// SkimmedRows returns the number of skimmed rows in all tables.
func (r *Recovery) SkimmedRows() (rows int64) {
	for _, s := range r.skimming {
		rows += s.rows
	}
	return rows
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

// selection selects at least the rows with the keys. That takes all rows if one has no key.
func (s *tableSkim) selection(keys *keySet) keyrange.Selection {
	if keys.anyWithoutKey {
		return keyrange.Selection{}
	}
	return s.audit.census.Selection(s.name, &keys.Set)
}
