package tally

import (
	"math/bits"
	"slices"
	"time"

	"github.com/outboxd/outboxd/source"
)

// Finding is what a tally shows about a row.
type Finding int

// The findings.
const (
	// Inconclusive means that the tally does not show whether the row was read.
	Inconclusive Finding = iota
	// Read means that the row was read.
	Read
	// Unread means that it was not.
	Unread
	// Settled means that the row's span cannot be checked, because rows were deleted from it, and that nothing has been
	// committed in it for SettlingTime. The row was read unless it is such a late exception.
	Settled
	// Earlier is like Settled for a row whose key is lower than the keys of the tally's first SettlingTime.
	Earlier
	// Surplus means that the row's span has rows that were not read, and that this may be one of them.
	Surplus
	// Reused means that the id was read, but for another row: this one is younger than every row that was read.
	Reused
	// MaybeReused means that the id was read, but that the table may have been emptied since.
	MaybeReused
)

// Standing says whether a row can be among those that a tally has counted.
type Standing int

// The standings.
const (
	Ordinary  Standing = iota
	Withheld           // it was probably read, and then skipped or parked, so purging leaves it behind
	Doubtful           // it may precede the connector's start
	Uncounted          // it precedes the connector's start, or is known to follow the position
)

// Mark is what Census.Find needs to know about a row, besides its id.
type Mark struct {
	Created int64 // not a Unix time; see parseCreated
	Ordinal int64 // among the counted rows of its table, from 1; 0 if the row was not counted
}

// Census compares the rows of the tables with a tally. Add every row before the first call of another method.
// It is not safe for concurrent use.
type Census struct {
	tally   Tally
	layouts layouts
	tables  map[string]*tableCensus
	cutoff  time.Time // see SetPurgeCutoff
}

type tableCensus struct {
	*table         // nil if the tally has nothing that fits the table
	layout *layout // of the first row

	highest   source.Row // with the highest integer id, which is highestID
	highestID int64
	whole     group
	groups    []group // parallel to spans

	newestPresent bool  // a row has the highest key that was read
	belowWitness  int64 // ordinary rows in a span
	witness       presence
	sameContent   bool     // the row with the witness's id has its content, whatever its creation time
	leftOut       presence // of the witness in Tally.LeftOut
}

// presence is the state of a witness.
type presence int

const (
	absent presence = iota
	present
	replaced
)

func presenceOf(w, now Witness) presence {
	if w.isRow(now) {
		return present
	}
	return replaced
}

// maxSubset is the number of rows up to which a span is searched for those that were read.
const maxSubset = 16

// A group accumulates the rows of a span.
type group struct {
	ages
	want     span
	count    int64
	sum      uint64
	doubtful bool
	// through is the ordinal of the row at which the count and the sum were those of the span, or 0.
	// The rows up to it are then exactly those that were read.
	through int64
	hashes  []uint64 // of the first maxSubset rows

	searched bool
	subset   []uint64 // the hashes of the rows that were read, if a search has found them
}

func (g *group) add(r row, ordinal int64, s Standing) {
	g.count++
	g.sum += r.hash
	g.doubtful = g.doubtful || s == Doubtful
	if g.count == g.want.count && g.sum == g.want.sum {
		g.through = ordinal
	}
	if len(g.hashes) < maxSubset {
		g.hashes = append(g.hashes, r.hash)
	}
}

// identify reports whether a row of the group was read. known is false if no choice of its rows matches the span.
func (g *group) identify(r row, ordinal int64) (read, known bool) {
	if g.through > 0 {
		return ordinal <= g.through, true
	}
	if !g.searched && g.count > g.want.count && g.count <= maxSubset {
		g.subset = findSubset(g.hashes, int(g.want.count), g.want.sum)
	}
	g.searched = true
	return slices.Contains(g.subset, r.hash), g.subset != nil
}

// findSubset returns count of the hashes that have the sum, or nil.
func findSubset(hashes []uint64, count int, sum uint64) []uint64 {
	var chosen []uint64
	for set := range uint(1) << len(hashes) {
		if bits.OnesCount(set) != count {
			continue
		}
		total := uint64(0)
		chosen = chosen[:0]
		for i, h := range hashes {
			if set&(1<<i) != 0 {
				chosen, total = append(chosen, h), total+h
			}
		}
		if total == sum {
			return chosen
		}
	}
	return nil
}

// NewCensus returns a census without rows.
func NewCensus(t Tally, columns ColumnsFunc) *Census {
	return &Census{tally: t, layouts: layouts{columns: columns}, tables: map[string]*tableCensus{}}
}

func (c *Census) tableOf(l *layout) *tableCensus {
	if t := c.tables[l.name]; t != nil {
		return t
	}
	t := &tableCensus{layout: l}
	c.tables[l.name] = t
	i := c.tally.find(l.name)
	switch {
	case l.id < 0:
		return t
	case i < 0:
		t.table = &table{keying: l.keying, partial: c.tally.Partial}
	default:
		t.table = c.tally.tables[i]
	}
	sameKeys := t.idColumn == l.idColumn && t.integer == l.integer && (t.integer || t.createdColumn == "" || t.createdColumn == l.createdColumn)
	if !sameKeys {
		t.table = nil
		return t
	}
	for _, s := range t.spans {
		t.groups = append(t.groups, group{want: s})
		t.whole.want.count += s.count
		t.whole.want.sum += s.sum
	}
	return t
}

// rowOf returns a row as the tally would have counted it.
func (t *tableCensus) rowOf(id []byte, m Mark) (row, bool) {
	if t.table == nil {
		return row{}, false
	}
	if t.createdColumn != t.layout.createdColumn {
		m.Created = 0
	}
	return t.table.rowOf(id, m.Created)
}

// Add adds a row of a table. Rows that were read are most easily identified if they come first.
func (c *Census) Add(listed *source.Row, s Standing) Mark {
	l := c.layouts.of(listed.Table)
	t, id := c.tableOf(l), l.idOf(listed)
	m := Mark{Created: l.createdOf(listed)}
	if key, ok := parseInteger(id); ok && l.integer {
		t.observeWitnesses(l, listed, key, c.tally.LeftOut[l.name].Witness)
	}
	r, ok := t.rowOf(id, m)
	if !ok || s == Uncounted {
		return m
	}
	m.Ordinal = t.whole.count + 1
	t.whole.add(r, m.Ordinal, s)
	if i, inside := t.search(r.key); inside {
		t.groups[i].add(r, m.Ordinal, s)
		if !c.cutoff.IsZero() {
			t.noteAge(&t.groups[i], r, s, c.cutoff)
		}
		t.newestPresent = t.newestPresent || r.key == t.spans[len(t.spans)-1].high
		if s == Ordinary {
			t.belowWitness++
		}
	}
	return m
}

func (t *tableCensus) observeWitnesses(l *layout, listed *source.Row, id int64, leftOut Witness) {
	if t.table != nil && t.table.witness.Content != 0 && id == t.table.witness.ID {
		now := l.witnessOf(listed, id)
		t.witness = presenceOf(t.table.witness, now)
		t.sameContent = now.Content == t.table.witness.Content
	}
	if leftOut.Content != 0 && id == leftOut.ID {
		t.leftOut = presenceOf(leftOut, l.witnessOf(listed, id))
	}
	if t.highest.Table == nil || id > t.highestID {
		t.highest, t.highestID = *listed, id
	}
}

// Detach copies what the census keeps of a table's rows, so that their memory can be reused.
func (c *Census) Detach(table *source.Table) {
	t := c.tables[c.layouts.of(table).name]
	if t == nil {
		return
	}
	values := slices.Clone(t.highest.Values)
	for i := range values {
		values[i].Data = slices.Clone(values[i].Data)
	}
	t.highest.Values = values
}

// Mark returns the mark of a row that is not counted, such as a row of the log.
func (c *Census) Mark(r *source.Row) Mark {
	l := c.layouts.of(r.Table)
	c.tableOf(l)
	return Mark{Created: l.createdOf(r)}
}

// Find returns what the tally shows about a row.
func (c *Census) Find(name string, id []byte, m Mark) Finding {
	t := c.tables[name]
	if t == nil {
		return Inconclusive
	}
	r, ok := t.rowOf(id, m)
	if !ok {
		return Inconclusive
	}
	i, inside := t.search(r.key)
	switch {
	case !inside || !t.integer:
	case t.isYoungest(r) && (t.spans[i].exact || t.mayBeEmptied()):
		return Reused
	case t.isYoungest(r):
		inside = false
	case t.mayBeEmptied():
		return MaybeReused
	}
	read, known := false, !inside
	switch {
	case m.Ordinal > 0 && t.whole.through > 0: // this holds even if creation times were updated
		read, known = m.Ordinal <= t.whole.through, true
	case !inside:
	case t.spans[i].exact && t.groups[i].count <= t.spans[i].count:
		read, known = true, true
	case m.Ordinal > 0:
		read, known = t.groups[i].identify(r, m.Ordinal)
	}
	switch {
	case read:
		return Read
	case t.mayBeEarlier(r.key) && t.isYoungest(r):
		return Reused
	case t.mayBeEarlier(r.key):
		return MaybeReused
	case t.mayPrecede(r.key) && t.settled(t.floorCommit): // never so without creation times, when all keys are equal
		return Earlier
	case t.mayPrecede(r.key), t.partial && !t.settled(t.since):
		return Inconclusive
	case known:
		return Unread
	}
	return t.unidentified(&t.groups[i], m)
}

// isYoungest reports whether a row was created after every row that was read.
func (t *tableCensus) isYoungest(r row) bool { return t.newest != 0 && r.created > t.newest }

// mayBeEmptied reports whether the rows with ids that were read may be new ones. A purge that has reached the
// witness usually leaves no ordinary row behind.
func (t *tableCensus) mayBeEmptied() bool {
	return t.witness == replaced || (t.witness == absent && t.belowWitness > 0)
}

// unidentified returns the finding for a row of a span whose rows differ from those that were read.
func (t *tableCensus) unidentified(g *group, m Mark) Finding {
	explained := g.count < g.want.count || g.doubtful || t.mayPrecede(g.want.low)
	switch {
	case m.Ordinal == 0:
		return Inconclusive
	case !explained:
		return Surplus
	case t.settled(g.want.lastCommit):
		return Settled
	}
	return Inconclusive
}

// The results of Group, besides the indexes of spans.
const (
	outsideSpans = -1
	beforeTally  = -2
	tooYoung     = -3 // within a span, but created after every row that was read
)

// Group returns a number that the rows of a table share if Accounted has the same answer for them.
func (c *Census) Group(name string, id []byte, m Mark) int {
	t := c.tables[name]
	r, ok := t.rowOf(id, m)
	if !ok {
		return outsideSpans
	}
	switch i, inside := t.search(r.key); {
	case t.integer && t.isYoungest(r) && inside:
		return tooYoung
	case t.integer && t.isYoungest(r):
		return outsideSpans
	case inside:
		return i
	case t.mayPrecede(r.key) && !t.mayBeEarlier(r.key):
		return beforeTally
	}
	return outsideSpans
}

// Accounted reports whether every row of a group would be found Read, Settled or Earlier.
func (c *Census) Accounted(name string, group int) bool {
	t := c.tables[name]
	switch {
	case group == outsideSpans, group == tooYoung, t.integer && t.mayBeEmptied():
		return false
	case group == beforeTally:
		return t.settled(t.floorCommit)
	}
	return c.AllRead(name, group) || t.unidentified(&t.groups[group], Mark{Ordinal: 1}) == Settled
}

// AllRead reports whether every row of a span's group would be found Read.
func (c *Census) AllRead(name string, group int) bool {
	t := c.tables[name]
	if t.integer && t.mayBeEmptied() {
		return false
	}
	g := &t.groups[group]
	matches := g.count == g.want.count && g.sum == g.want.sum
	return matches || (g.want.exact && g.count <= g.want.count)
}

// Steady reports for each span of a table whether it is unlikely to have gained a row: its ids are consecutive, or it
// does not lie within the given number of rows with the highest keys. It may be called before any row is added.
func (c *Census) Steady(table *source.Table, recent int64) []bool {
	groups := c.tableOf(c.layouts.of(table)).groups
	steady := make([]bool, len(groups))
	for i, g := range slices.Backward(groups) {
		recent -= g.want.count
		steady[i] = g.want.exact || recent < 0
	}
	return steady
}

// HasUnread reports whether a row's group certainly has a row that was not read. It need not be that row.
func (c *Census) HasUnread(name string, id []byte, m Mark) bool {
	t, group := c.tables[name], c.Group(name, id, m)
	if group < 0 {
		found := c.Find(name, id, m)
		mayBeRedated := group == tooYoung && t.sameContent // by an update, or by a migration of the column
		return found == Unread || (found == Reused && !mayBeRedated)
	}
	g := &t.groups[group]
	sameRows := t.whole.through == t.whole.count // creation times were updated, which moves rows between spans
	mayHaveOlderRows := g.doubtful || t.mayPrecede(g.want.low) || t.mayBeEarlier(g.want.low) || (t.partial && !t.settled(t.since))
	return g.count > g.want.count && !sameRows && !mayHaveOlderRows
}

// Summary describes a table as a whole.
type Summary struct {
	// Intact means that the table still has every row that the connector is known to have read.
	Intact bool
	// NewestDeleted is the commit time of the last row that was read, if the row with the highest key is gone.
	NewestDeleted time.Time
	// LeftOutRows is LeftOut.Rows, and LeftOutReplaced means that the witness of those rows is gone.
	LeftOutRows     int64
	LeftOutReplaced bool
}

// Summary returns the summary of a table.
func (c *Census) Summary(name string) Summary {
	leftOut, t := c.tally.LeftOut[name], c.tables[name]
	if t == nil { // it is empty
		t = &tableCensus{}
		if i := c.tally.find(name); i >= 0 {
			t.table = c.tally.tables[i]
		}
	}
	s := Summary{LeftOutRows: leftOut.Rows, LeftOutReplaced: leftOut.Witness.Content != 0 && t.leftOut != present}
	if t.table == nil {
		return s
	}
	deficit := len(t.groups) < len(t.spans) || slices.ContainsFunc(t.groups, func(g group) bool { return g.count < g.want.count })
	provesNothing := t.partial && len(t.spans) == 0
	s.Intact = !provesNothing && !t.restarted && t.witness != replaced && (t.whole.through > 0 || !deficit)
	newestGone := !t.newestPresent || t.witness == replaced
	if len(t.spans) > 0 && !s.Intact && newestGone {
		s.NewestDeleted = time.UnixMicro(t.lastCommit)
	}
	return s
}
