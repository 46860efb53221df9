package tally

import (
	"math"
	"time"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// A Skim adds a table's old rows to a census and to its Rebuilder, given only their ids and keys and in any order. It
// takes them for read, and tells afterwards in which spans the tally does not confirm that.
type Skim struct {
	rebuilder *Rebuilder
	table     *tableCensus

	// These are parallel to the table's spans.
	skimmed []span
	known   []span // the other rows that have a record, or were read and withheld

	newestCreated int64
}

// NewSkim returns nil if the table's rows cannot be compared with its tally.
func NewSkim(b *Rebuilder, of *source.Table) *Skim {
	l := b.census.layouts.of(of)
	t := b.census.ensureTable(l)
	if t.table == nil || (t.keying != l.keying && !t.integerIDs) {
		return nil
	}
	return &Skim{rebuilder: b, table: t, skimmed: make([]span, len(t.spans)), known: make([]span, len(t.spans))}
}

// A Spot is where a row lies in the tally.
type Spot struct {
	ID        []byte
	Traits    Traits
	Key       int64
	Group     int  // as in Census.Group
	LacksID   bool // the tally cannot count the row
	IsWitness bool // the census needs its contents

	row row
}

// Locate returns the spot of a row, of which only the columns of the id and the keys are needed.
func (s *Skim) Locate(listed *source.Row) Spot {
	l := s.rebuilder.census.layouts.of(listed.Table)
	return s.LocateBy(l.idOf(listed), Traits{Created: l.createdOf(listed), Sequence: l.sequenceOf(listed)})
}

// LocateBy is Locate for a row whose traits are known.
func (s *Skim) LocateBy(id []byte, traits Traits) Spot {
	t := s.table
	r, ok := t.rowOf(id, traits)
	if !ok {
		return Spot{ID: id, Traits: traits, Group: outsideSpans, LacksID: true}
	}
	isWitness := t.integerIDs && (t.witness.has(r.key) || (t.layout.integerIDs && t.leftOutWitness.has(r.key)))
	return Spot{ID: id, Traits: traits, Key: r.key, Group: t.groupOf(r), IsWitness: isWitness, row: r}
}

// Count adds a row to the census. at is as for noteSurvivor.
func (s *Skim) Count(spot *Spot, at time.Time, standing Standing) Traits {
	return s.rebuilder.census.addRow(s.table, spot.row, at, spot.Traits, standing)
}

// TakeAsRead notes that a counted row, which lies in a span, is not searched for in Kafka.
func (s *Skim) TakeAsRead(spot *Spot) {
	skimmed := &s.skimmed[spot.Group]
	if skimmed.count == 0 {
		*skimmed = span{low: spot.Key, high: spot.Key, lastCommit: s.table.spans[spot.Group].lastCommit}
	}
	skimmed.low, skimmed.high = min(skimmed.low, spot.Key), max(skimmed.high, spot.Key)
	skimmed.include(spot.row, 0)
	s.newestCreated = max(s.newestCreated, spot.Traits.Created)
}

// Finish makes the skimmed rows the first of the new tally. Their spans keep their commit times.
func (s *Skim) Finish() {
	var spans []span
	for _, skimmed := range s.skimmed {
		if skimmed.count > 0 {
			spans = append(spans, skimmed)
		}
	}
	if spans == nil {
		return
	}
	rebuilt := s.rebuilder.tally.writable(s.table.layout)
	rebuilt.spans, rebuilt.lastCommit, rebuilt.newestCreated = spans, s.rebuilder.now, s.newestCreated
	if s.table.keysAreSequence {
		rebuilt.bySequence = &table{name: rebuilt.name, keying: s.table.keying, spans: spans, lastCommit: rebuilt.lastCommit}
		all := total(spans)
		all.lastCommit = rebuilt.lastCommit
		rebuilt.spans = []span{all}
	}
}

// NoteKnown notes a row that was not skimmed, and that has a record or was withheld. Call it once for each.
func (s *Skim) NoteKnown(spot *Spot) {
	if IsSpan(spot.Group) {
		s.known[spot.Group].include(spot.row, 0)
	}
}

// IsExplained reports whether the skimmed and the known rows of a group are exactly those that were read. Any other row
// of the group was then never read.
func (s *Skim) IsExplained(group int) bool {
	return IsSpan(group) && total([]span{s.skimmed[group], s.known[group]}) == total(s.table.spans[group:][:1])
}

// IsUnconfirmed reports whether a group has skimmed rows, and the tally does not show that they were all read.
func (s *Skim) IsUnconfirmed(group int) bool {
	return IsSpan(group) && s.skimmed[group].count > 0 && !s.table.groups[group].allRead() && !s.IsExplained(group)
}

// Unconfirmed returns the keys and the number of the skimmed rows in such groups. surplus means that one of the groups
// has more rows than were read.
func (s *Skim) Unconfirmed() (keys database.KeyRangeSet, rows int64, surplus bool) {
	for i, skimmed := range s.skimmed {
		if s.IsUnconfirmed(i) {
			keys.AddRange(skimmed.low, skimmed.high)
			rows += skimmed.count
			surplus = surplus || s.table.groups[i].count > s.table.spans[i].count
		}
	}
	return keys, rows, surplus
}

// LastCommit returns a time by which every skimmed row that was read had been committed.
func (s *Skim) LastCommit() time.Time {
	var last int64
	for _, skimmed := range s.skimmed {
		last = max(last, skimmed.lastCommit)
	}
	return time.UnixMicro(last)
}

// Selection returns what selects at least the rows with the given keys, in a table that has a tally.
func (c *Census) Selection(name string, keys *database.KeyRangeSet) database.Selection {
	t := c.tables[name]
	selection := database.Selection{Column: t.idColumn}
	if !t.integerIDs {
		selection = database.Selection{Column: t.createdColumn, Times: !t.layout.createdIsNumber}
	}
	for _, r := range keys.Ranges() {
		if !t.integerIDs && r.First <= 0 { // no range has a row without a creation time
			return database.Selection{}
		}
		if selection.Times {
			r.First = t.layout.timeOf(r.First).UnixMicro()
			if r.Last != math.MaxInt64 {
				r.Last = t.layout.timeOf(r.Last).UnixMicro()
			}
		}
		selection.Ranges = append(selection.Ranges, r)
	}
	return selection
}

// A Share says where some rows lie among all that were committed in a period. Of the rows that were committed after
// Since and no later than Until, they follow the fraction From, and precede To.
type Share struct {
	Since, Until time.Time
	From, To     float64
}

// ShareOf estimates the Share of a table's rows with the keys from low to high. All rows of a snapshot have one commit
// time, so that only the fraction shows where their records are.
func (c *Census) ShareOf(name string, low, high int64) (_ Share, ok bool) {
	t := c.tables[name]
	if t == nil || t.table == nil || !t.hasKeys() || len(t.spans) == 0 {
		return Share{}, false
	}
	first, _ := t.search(low)
	last, _ := t.search(high)
	first, last = min(first, len(t.spans)-1), min(last, len(t.spans)-1)
	for first > 0 && t.spans[first-1].lastCommit == t.spans[first].lastCommit {
		first--
	}
	for last+1 < len(t.spans) && t.spans[last+1].lastCommit == t.spans[last].lastCommit {
		last++
	}
	spans := t.spans[first : last+1]

	var share Share
	if first > 0 {
		share.Since = time.UnixMicro(t.spans[first-1].lastCommit)
	}
	var until int64
	for _, s := range spans {
		until = max(until, s.lastCommit)
		share.From += s.rowsBelow(t.position(s.low), t.position(s.high), t.position(low))
		share.To += s.rowsBelow(t.position(s.low), t.position(s.high), t.position(high)+1)
	}
	rows := float64(total(spans).count)
	share.Until, share.From, share.To = time.UnixMicro(until), share.From/rows, share.To/rows
	return share, true
}

// position returns a key on a scale without the days that the keys' calendar adds to short months.
func (t *tableCensus) position(key int64) float64 {
	if t.integerIDs || key == 0 {
		return float64(key)
	}
	return float64(t.layout.timeOf(key).UnixMicro())
}

// rowsBelow estimates how many of the span's rows, which lie from low to high, precede a position.
func (s *span) rowsBelow(low, high, position float64) float64 {
	return float64(s.count) * min(1, max(0, (position-low)/(high-low+1)))
}
