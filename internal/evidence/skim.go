package evidence

import (
	"bytes"
	"cmp"
	"math"
	"slices"

	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// Skim spares a recovery the search for most of a table's records in Kafka. To skim a row is to count it in the census,
// and to take the checkpoint's word for what became of it.
//
// Say that the tally has the rows 1 to 1,000,000, and the table has ten more. Skim reads all ids through scan, skims
// the first 980,000 rows, and returns a selection of the other 20,010. The caller lists and compares only those. The
// selection is made of ranges, so it may have skimmed rows too, which WasSkimmed recognizes.
//
// Rows that were left out at the start are skimmed too. Either kind is only an assumption until ConfirmSkim has passed.
//
// If only some rows are events, selects reports which, and filter names the columns that it needs.
func (r *Recovery) Skim(table *source.Table, scan database.Scan, filter []string, selects func(*source.Row) bool) (database.Selection, error) {
	s := r.newTableSkim(table)
	if s == nil || !s.maySkim {
		return database.Selection{}, nil // all rows
	}
	var columns []int
	for i, column := range table.Columns {
		if i == s.idColumn || s.order.has(i) || slices.Contains(filter, column.Name) {
			columns = append(columns, i)
		}
	}

	var toList keySet
	if s.recentFrom != math.MinInt64 {
		// Without a limit, s.limit.key is math.MaxInt64.
		toList.AddRange(min(s.recentFrom, s.limit.key), math.MaxInt64)
		toList.Ranges() // saves memory: it sorts the set, after which adding a key in that range stores nothing
	}
	err := scan(columns, func(listed *database.Listed) error {
		if filter != nil && !selects(&listed.Row) {
			return nil
		}
		spot := s.Locate(&listed.Row)
		row := Row{Table: s.name, ID: listed.Values[s.idColumn].Data, Created: listed.Made, Rank: listed.Rank}
		match := s.proof.lookUp(row)
		if how := s.treatmentOf(&spot, match); how != compared {
			s.countSkimmed(listed, row, &spot, match, how)
			return nil
		}
		s.notYetAdded++
		toList.add(&spot)
		return nil
	})
	s.Finish()
	if len(s.leftOutExamples) > 0 { // left-out rows still exist, so the ledger must keep their exclusion
		r.ensureTable(s.name).anyLeftOut = true
	}
	return s.selection(&toList), err
}

// RecentRows is how many of the newest rows in a table's tally are compared with Kafka; older ones are skimmed. A row
// that committed late usually lies among them, and their records show whether the sort key agrees with Kafka's order.
//
// The number is a judgement, and affects only time. A higher one slows every recovery. With a lower one, a missing row
// more often lies among the skimmed ones, and the recovery must then make a second attempt that skims fewer.
const RecentRows = 20_000

// tableSkim decides which rows of one table are skimmed. The embedded tally.Skim counts them by span.
type tableSkim struct {
	*tally.Skim
	audit    *Audit
	proof    *Proof
	name     string
	idColumn int

	// These decide which rows are skimmed.
	maySkim    bool      // if false, the table is not scanned, and all rows are compared
	recentFrom int64     // the key at which the RecentRows begin, or math.MinInt64 if the table has no older ones
	limit      skimLimit // where an earlier attempt found a row missing, if it did; no row from there on is skimmed

	// These describe the skimmed rows.
	rows  int64
	ids   *source.IDBitmapBuilder // nil unless they are integers
	order skimmedOrder
	// leftOutExamples has up to two left-out rows, whose verdicts CheckSkim tests in place of all the others'. Under
	// true is one that the ledger is known to include, and under false one that is only within its bounds.
	leftOutExamples map[bool]Row

	// These describe the rows that are compared.
	notYetAdded int64  // how many the scan has seen, and AddRow has not; CheckSkim requires 0
	toPublish   keySet // see RowsToPublish
}

// newTableSkim registers a table, even if none of its rows may be skimmed. It returns nil if it has no usable tally.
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
	// If the settings have changed, the ledger must record the rows of the period that ends, so all are compared.
	s.maySkim = (hasOldRows || hasLeftOutRows) && r.Rules.canSkim(table) && !r.endsPeriod(name)
	if !s.maySkim {
		return s
	}
	s.limit = r.Rules.SkimLimits.of(name)
	s.leftOutExamples = map[bool]Row{}
	s.order = newSkimmedOrder(table, counted, r.Rules.OrderBy)
	if table.Columns[s.idColumn].Kind == source.Number {
		s.ids = &source.IDBitmapBuilder{}
	}
	return s
}

// A treatment is how a recovery learns what became of a row.
type treatment int

const (
	compared       treatment = iota // the recovery looks for its record in Kafka
	skimmedAsRead                   // the row is old, and lies in a span of the tally
	skimmedLeftOut                  // the ledger says that the row was left out at the start
)

// treatmentOf decides about a row, given where it lies in the tally (spot) and what the ledger has about it (match).
// The tally cannot count a row without an id, and needs a witness's contents, which the scan does not read.
func (s *tableSkim) treatmentOf(spot *tally.Spot, match ledger.Match) treatment {
	if !s.maySkim || spot.LacksID || spot.IsWitness || s.limit.excludes(spot) {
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

// countSkimmed adds a row to the audit's totals and to the census, as comparing it would. It then notes what CheckSkim needs.
func (s *tableSkim) countSkimmed(listed *database.Listed, row Row, spot *tally.Spot, match ledger.Match, how treatment) {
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

func (s *tableSkim) classify(listed *database.Listed) (tally.Spot, treatment) {
	spot := s.Locate(&listed.Row)
	return spot, s.treatmentOf(&spot, s.proof.lookUp(Row{Table: s.name, ID: spot.ID, Created: listed.Made}))
}

// WasSkimmed reports whether Skim has counted a row that its scan has seen.
func (r *Recovery) WasSkimmed(table string, listed *database.Listed) bool {
	s := r.skimming[table]
	if s == nil {
		return false
	}
	_, how := s.classify(listed)
	return how != compared
}

// SkimmedRows returns the number of skimmed rows in all tables.
func (r *Recovery) SkimmedRows() (rows int64) {
	for _, s := range r.skimming {
		rows += s.rows
	}
	return rows
}

// keySet has the tally's keys of some rows: their integer ids, or else their creation times.
type keySet struct {
	database.KeyRangeSet
	anyWithoutKey bool
}

func (k *keySet) add(spot *tally.Spot) {
	k.anyWithoutKey = k.anyWithoutKey || spot.LacksID
	k.Add(spot.Key)
}

// selection selects at least the rows in the set. No range can select a row without a key, so it then selects all.
func (s *tableSkim) selection(keys *keySet) database.Selection {
	if keys.anyWithoutKey {
		return database.Selection{}
	}
	return s.audit.census.Selection(s.name, &keys.KeyRangeSet)
}
