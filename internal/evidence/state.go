package evidence

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source"
)

// These are plain values that callers supply or display.
type (
	// Columns names the columns by which a table's rows are counted.
	Columns = tally.Columns
	// ColumnsFunc returns a table's Columns, or the zero value if it has none.
	ColumnsFunc = tally.ColumnsFunc
	// Mapping holds the settings that the evidence about a table depends on.
	Mapping = ledger.Mapping
	// Exclusion is a set of rows that were not, or may not have been, published.
	Exclusion = ledger.Exclusion
	// Unpublished names the tables with rows that are not being published, although no operator chose to omit them.
	Unpublished = ledger.Unpublished
	// Streak is a series of automatic recoveries.
	Streak = tally.Streak
)

// State is the evidence in a checkpoint. A position alone does not show that every earlier row was delivered: an
// operator may have skipped one, and some never were in the log.
//
// The zero value is that of a connector that has read nothing. It is not safe for concurrent use.
type State struct {
	ledger ledger.Ledger // the rows that were not published, such as "1 to 100 were left out, and 150 was skipped"
	tally  tally.Tally   // the rows that were read, such as "every id from 101 to 200"

	offsets offsets // how far each partition has acknowledged events, and the topics that have gone back

	// See Consult.
	losses        func() *Losses
	reportsLosses bool
}

// Load returns the state of a checkpoint. An error means that a later version of outboxd has saved it, so that the
// ledger cannot be parsed. Load then returns a usable state that proves nothing. It drops the tally too, because
// without the ledger a row that was read and skipped would look delivered.
func Load(c checkpoint.Checkpoint) (*State, error) {
	l, err := ledger.Parse(c.Ledger)
	o, offsetsErr := parseOffsets(c.Offsets) // without the breaks, the row of a lost record would look delivered too
	if err := cmp.Or(err, offsetsErr); err != nil {
		return &State{tally: tally.Tally{Partial: true}, offsets: o}, err
	}
	return &State{ledger: *l, tally: tally.Of(c), offsets: o}, nil
}

// Consult makes an Audit's verdicts follow the loss note, which losses returns when a row lacks its record.
//
// With report, a row is Missing if the note has it, if the connector has come back from where it went, or if it follows
// the end of a copy. Otherwise it is Delivered, so that it does not concern an automatic recovery.
func (s *State) Consult(losses func() *Losses, report bool) {
	s.losses, s.reportsLosses = losses, report
}

// Apply changes the state.
func (s *State) Apply(facts ...Fact) {
	for _, f := range facts {
		f.applyTo(s)
	}
}

// SaveTo writes the state to a checkpoint that already has its position. store, which may be nil, limits the size.
func (s *State) SaveTo(c *checkpoint.Checkpoint, store checkpoint.Store) {
	c.Ledger = s.ledger.EncodeFor(store)
	c.Offsets = s.offsets.encode(store)
	c.Tally = encodeTally(s.tally, c, store)
}

// encodeTally returns as much of t as fits beside the other parts of c, which must be saved in any case. If
// t is too long, it omits the baseline. If that is not enough, the result is "".
func encodeTally(t tally.Tally, c *checkpoint.Checkpoint, store checkpoint.Store) string {
	limit := tallySizeLimit(c, store)
	if text := t.Encode(c.Ledger); len(text) <= limit {
		return text
	}
	t.Baseline = tally.Baseline{}
	if text := t.Encode(c.Ledger); len(text) <= limit {
		return text
	}
	return ""
}

// tallySizeLimit returns how many bytes the tally of c may take. A store saves the checkpoint as one record, which is
// assumed to hold at most 1 MiB. At that size, the position, the ledger, the offsets, the columns and the tally may
// take 768 KiB together. The last quarter is left for escaping and for the list of parked events. The tally is allowed
// 128 KiB in any case.
func tallySizeLimit(c *checkpoint.Checkpoint, store checkpoint.Store) int {
	halfRecord := halfRecordSize(store)
	threeQuarters := halfRecord * 3 / 2
	remaining := threeQuarters - len(c.Position) - len(c.Ledger) - len(c.Offsets) - len(c.Columns)
	alwaysAllowed := min(halfRecord, ledger.MaxBytes) / 2
	return max(alwaysAllowed, remaining)
}

// halfRecordSize returns half the size of the largest checkpoint that a store, which may be nil, is given.
func halfRecordSize(store checkpoint.Store) int {
	half := 2 * ledger.MaxBytes // 512 KiB
	if store != nil {
		// LedgerLimit is half of the store's largest record, or 0 if the store does not know that size.
		half = min(half, cmp.Or(store.LedgerLimit(), half))
	}
	return half
}

// Tables returns the sorted names of the tables that the ledger mentions.
func (s *State) Tables() []string { return slices.Sorted(maps.Keys(s.ledger.Tables)) }

// Recorded reports whether the ledger knows a table's whole history, so that a row without an exclusion is not an
// unrecorded loss. If not, no row of the table is proven delivered.
func (s *State) Recorded(table string) bool {
	t := s.ledger.Tables[table]
	return t != nil && t.Recorded
}

// RecordsDrops reports whether the ledger lists every event of a table that an operator has dropped from the
// dead-letter topic. It may not if the table was published before the checkpoint had a ledger. The rows of that time
// have an Unverified exclusion, which counts against the table until it is accepted.
func (s *State) RecordsDrops(table string) bool {
	precedesLedger := func(e Exclusion) bool { return e.Kind == ledger.Unverified && !e.Accepted }
	return s.Recorded(table) && !slices.ContainsFunc(s.Exclusions(table), precedesLedger)
}

// MayBeUnpublished reports whether an event that was read, and is not parked, may have stayed unpublished, as a dropped
// one has. Its row need not exist.
func (s *State) MayBeUnpublished(table string, id []byte, commitAt time.Time) bool {
	if !s.Recorded(table) || len(id) == 0 {
		return true
	}
	return slices.ContainsFunc(s.Exclusions(table), func(e Exclusion) bool {
		membership := e.Rows.Contains(id, commitAt)
		// That the event was read outweighs a mere bound of the rows that were left out.
		return membership == source.Member || (membership == source.MaybeMember && e.Kind != ledger.LeftOut)
	})
}

// ReplacedAt returns the time of the fact Replaced, or zero.
func (s *State) ReplacedAt() time.Time { return s.ledger.Replaced }

// Exclusions returns the exclusions of a table. They must not be modified.
func (s *State) Exclusions(table string) []Exclusion {
	if t := s.ledger.Tables[table]; t != nil {
		return t.Exclusions
	}
	return nil
}

// ExcludedAs returns the kind of the strongest exclusion that applies to an id, or "".
// It lets the tests of other packages see what the ledger has recorded. Commands ask for a Verdict instead.
func (s *State) ExcludedAs(table string, id []byte) Reason {
	return Reason(s.ledger.Lookup(table, id, time.Time{}).Kind)
}

// HasGaps reports whether the log may have lacked rows of one of the tables, and no recovery has examined that yet.
func (s *State) HasGaps(tables []string) bool {
	return slices.ContainsFunc(tables, func(name string) bool { return s.ledger.HasGapSince(name, time.Time{}) })
}

// Unpublished returns the known losses: the outbox tables with rows that bypassed the log, and their child tables and
// foreign partitions that have rows.
func (s *State) Unpublished() Unpublished { return s.ledger.Unpublished() }

// LeftOutRows returns, by table, how many rows were not published because they already existed when the connector began
// to read it. The numbers are text for a message.
func (s *State) LeftOutRows() map[string]string {
	counts := map[string]string{}
	for table, rows := range s.tally.LeftOut {
		counts[table] = rows.CountText()
	}
	return counts
}

// CountsAllRows reports whether the tally began with the connector.
func (s *State) CountsAllRows() bool { return !s.tally.Partial }

// LastCommit returns the commit time of the last row that was read.
func (s *State) LastCommit() time.Time { return s.tally.LastCommit() }

// RowsRead returns how many rows of a table the tally has counted.
func (s *State) RowsRead(table string) int64 { return s.tally.Bounds(table).Count }

// WidestSpan is tally.Tally.WidestSpan.
func (s *State) WidestSpan(table string, rows int64) (widest int64, uneven bool) {
	return s.tally.WidestSpan(table, rows)
}

// HighestID returns the highest integer id that was read from a table, or 0.
func (s *State) HighestID(table string) int64 { return s.tally.HighestID(table) }

// Streak returns the automatic recoveries that have followed each other closely.
func (s *State) Streak() Streak { return s.tally.Streak }
