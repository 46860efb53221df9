package tally

import (
	"math"
	"time"

	"github.com/outboxd/outboxd/source"
)

// An IDCounter adds rows of one table to a census and to its Rebuilder, given only their integer ids and bounds of
// their creation times. It does for them what Census.Add and Rebuilder.Add do.
//
// The bounds suffice, because a census compares the creation time of a row with an integer id with only two values:
// the newest that was read (see SetTimes), and the one that divides young rows from old ones (see OldUntil).
// The witnesses need their contents, and so must be added with Census.Add.
type IDCounter struct {
	census    *Census
	table     *tableCensus
	rebuilder *Rebuilder
	rebuilt   *table // the table's new tally, once it has a row

	oldestAt               time.Time
	oldCreated, newCreated int64 // stand in for the creation times of old and of young rows
}

// NewIDCounter returns nil unless the table is tallied by integer ids, and its creation times, if any, are timestamps.
func NewIDCounter(b *Rebuilder, of *source.Table) *IDCounter {
	l := b.census.layouts.of(of)
	t := b.census.ensureTable(l)
	if t.table == nil || t.keying != l.keying || !l.integerIDs || l.createdIsNumber {
		return nil
	}
	return &IDCounter{census: b.census, table: t, rebuilder: b}
}

// HighestRead returns the highest id that was read, or math.MaxInt64 if none was. It reports false if that row is not
// the witness.
func (c *IDCounter) HighestRead() (id int64, ok bool) {
	t := c.table
	if len(t.spans) == 0 {
		return math.MaxInt64, true
	}
	id = t.spans[len(t.spans)-1].high
	return id, t.witness.isSet() && t.witness.ID == id
}

// LeftOutWitness returns the id of the witness of the table's left-out rows.
func (c *IDCounter) LeftOutWitness() (id int64, ok bool) {
	w := c.census.tally.LeftOut[c.table.layout.name].Witness
	return w.ID, w.isSet()
}

// OldUntil returns the latest creation time of a row that is old, or zero if no row is young; see ages.
func (c *IDCounter) OldUntil() time.Time {
	limit, ok := c.table.youngAfter(c.census.cutoff)
	if c.census.cutoff.IsZero() || !ok || c.table.newestCreated == 0 {
		return time.Time{}
	}
	until := c.table.layout.timeOf(limit)
	if createdOfTime(until) != limit { // the limit is a day such as February 30, which has become March 2
		return time.Date(until.Year(), until.Month(), 1, 0, 0, 0, 0, time.UTC).Add(-time.Microsecond)
	}
	return until
}

// SetTimes gives the bounds of the creation times of the next rows. It reports false if one of those rows is younger
// than every row that was read, in which case they must not be added.
func (c *IDCounter) SetTimes(oldest, newest time.Time) bool {
	c.oldestAt = oldest
	if c.table.layout.created < 0 {
		return true
	}
	c.newCreated = createdOfTime(newest)
	c.oldCreated = c.newCreated
	if until := c.OldUntil(); !until.IsZero() && newest.After(until) {
		c.oldCreated = createdOfTime(oldest)
	}
	return !newest.IsZero() && !c.table.isNewerThanAllRead(row{created: c.newCreated})
}

// Group is Census.Group, except that it returns outsideSpans for every id that is in no span.
func (c *IDCounter) Group(id int64) int {
	if i, inside := c.table.search(id); inside {
		return i
	}
	return outsideSpans
}

// Add adds a row to the census. old says that it was created no later than OldUntil.
func (c *IDCounter) Add(id int64, old bool, standing Standing) Traits {
	traits := Traits{Created: c.newCreated}
	if old {
		traits.Created = c.oldCreated
	}
	return c.census.addRow(c.table, integerRow(id, traits.Created), c.oldestAt, traits, standing)
}

// AddAsRead adds a row to the new tally. traits is the result of Add.
func (c *IDCounter) AddAsRead(id int64, traits Traits) {
	if c.rebuilt == nil {
		c.rebuilt = c.rebuilder.tally.writable(c.table.layout)
	}
	c.rebuilt.add(integerRow(id, traits.Created), c.rebuilder.now, rebuildSpans)
}
