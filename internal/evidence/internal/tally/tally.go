// Package tally answers the question "has the connector read this row?" when neither the log nor Kafka can, because the
// log is lost and Kafka has deleted the records. A list of all ids would not fit in a checkpoint, so it keeps a
// summary, the tally.
//
// Every row has a key: its id if that is an integer, and otherwise its creation time. In a table that has neither,
// which is "without keys", every key is 0. A span is a range of keys, with the number of rows that were read in it and
// the sum of their ids' hashes. A table's tally is a short list of spans. A span is exact if every id in it was read.
// The spans allow two conclusions:
//
//   - A row outside all spans was not read.
//   - If the table's rows in a span have the same count and sum, they are the ones that were read. A [Census] tests it.
//
// Neither assumes that keys follow commit order. They only roughly do, which keeps recent spans narrow.
//
// For example, the ids 1 to 100 and 103 to 110 are read, which makes two spans. Row 101 lies in neither, so it was
// never read. If the spans are merged to save space, the result is "108 rows from 1 to 110". A table that has 109 rows
// in that range then has one that was never read, although the tally may no longer show which.
//
// A [Counter] adds the rows of a stream to a tally. The tally is saved with a position and counts the rows before that
// position. A [Census] counts the rows that a table has now, and its rows within one span are a group.
//
// A table without keys may have an auto-increment column, its sequence column. A second tally then counts the same rows
// with that column as their key.
//
// # Rows that the spans lack
//
// A tally is partial if it began later than the connector, as after a cutover, so that it lacks some rows that
// were read. Those are assumed to have keys up to the floor, which is the highest key of the tally's first
// [SettlingTime]. A [Baseline] counts them too.
//
// # Reused ids
//
// After TRUNCATE, a new row may have an id that was read. There are three signs of that:
//
//   - An id is read again, in a row that may be newer. The tally then discards its spans, which is called a restart.
//   - The row was created after every row that was read.
//   - The table's [Witness] has changed or is gone.
//
// [Counter.Suspects] finds such a row before it is published.
//
// See docs/development/adr/0022-one-status.md.
package tally

import (
	"slices"
	"time"

	"github.com/outboxd/outboxd/source"
)

// Tally holds the tallies of a connector's tables. The zero value is that of a connector that has read nothing.
type Tally struct {
	// Partial means that the connector read rows before the tally began.
	Partial bool
	// Baseline counts those earlier rows, as far as they were still in the tables.
	Baseline Baseline
	// LeftOut describes, by table, the existing rows that were not published when the connector started on it, as with
	// OUTBOXD_START=now. The map is replaced, never modified.
	LeftOut map[string]LeftOut
	// Streak counts the automatic recoveries that have followed each other quickly. It is stored with the tally.
	Streak Streak

	tables []*table
}

// Streak is a series of automatic recoveries. The zero value is none.
type Streak struct {
	Recoveries int64
	Last       time.Time // when the last recovery saved its checkpoint; whole seconds are stored
}

// Copy returns a tally that later additions to t do not change. It is copy-on-write: the tables are only flagged as
// shared here, and writable clones one before it is changed.
func (t *Tally) Copy() Tally {
	for _, table := range t.tables {
		if !table.shared { // a shared table must not be written to, because another goroutine may be reading it
			table.shared = true
		}
	}
	c := *t
	c.tables = slices.Clone(t.tables)
	return c
}

// LastCommit returns the commit time of the last row that was read.
func (t *Tally) LastCommit() time.Time {
	var last int64
	for _, table := range t.tables {
		last = max(last, table.lastCommit)
	}
	return time.UnixMicro(last)
}

// HighestID returns the highest integer id that was read from a table, or 0.
func (t *Tally) HighestID(name string) int64 {
	read := t.tableNamed(name)
	if read == nil || !read.integerIDs {
		return 0
	}
	return read.highestID()
}

// Bounds returns a set without a list that has every row that was read from a table, and their number as its Count. It
// is unbounded if the table has no keys, or if all its rows may be older than the tally.
func (t *Tally) Bounds(name string) source.RowSet {
	read := t.tableNamed(name)
	if read == nil {
		return source.RowSet{Partial: t.Partial}
	}
	rows := source.RowSet{Partial: true, Count: total(read.spans).count}
	if read.integerIDs {
		rows.MaxID = new(t.HighestID(name))
	}
	rows.MaxCreated = (&layout{createdIsNumber: !isTimestamp(read.newestCreated)}).timeOf(read.newestCreated)
	// No zone is more than 14 hours ahead of UTC. A time beyond that is in the future, so it would include later rows.
	if time.Until(rows.MaxCreated) > 15*time.Hour {
		rows.MaxCreated = time.Time{}
	}
	return rows
}

// isTimestamp reports whether a result of parseCreated comes from a timestamp. The tally does not store the column's type,
// but such a number lies between the Unix times of today in microseconds and in nanoseconds.
func isTimestamp(created int64) bool { return 1e16 < created && created < 1e18 }

// Forget removes the tables for which gone returns true.
func (t *Tally) Forget(gone func(table string) bool) {
	isGone := func(table *table) bool { return gone(table.name) }
	t.tables = slices.DeleteFunc(slices.Clone(t.tables), isGone)
	t.Baseline.tables = slices.DeleteFunc(slices.Clone(t.Baseline.tables), isGone)
}

// indexOf returns the index of a table, or -1.
func (t *Tally) indexOf(name string) int {
	return slices.IndexFunc(t.tables, func(table *table) bool { return table.name == name })
}

// tableNamed returns the tally of a table, or nil.
func (t *Tally) tableNamed(name string) *table {
	if i := t.indexOf(name); i >= 0 {
		return t.tables[i]
	}
	return nil
}

// locate reports whether the tally has the table of l, and leaves its index in l.index for the next call.
func (t *Tally) locate(l *layout) bool {
	if l.index < 0 || l.index >= len(t.tables) || t.tables[l.index].name != l.name {
		l.index = t.indexOf(l.name)
	}
	return l.index >= 0
}

// writable returns the tally of a table, ready for rows to be added. l gives the table's name, and the columns that its
// keys come from. writable creates the tally if there is none, and clones it if a Copy shares it.
func (t *Tally) writable(l *layout) *table {
	if !t.locate(l) {
		t.tables = append(t.tables, emptyTable(l.name, l.keying, t.Partial))
		return t.tables[len(t.tables)-1]
	}

	current := t.tables[l.index]
	if current.shared {
		current = current.clone()
	}
	if current.keying != l.keying {
		current = current.rekeyed(l.keying)
	}
	t.tables[l.index] = current
	return current
}

// clone returns a copy of t that can be changed.
func (t *table) clone() *table {
	c := *t
	c.shared = false
	c.spans = append(make([]span, 0, len(t.spans)+1), t.spans...)
	if t.bySequence != nil {
		c.bySequence = t.bySequence.clone()
	}
	return &c
}

// rekeyed returns the tally with which a table goes on after its id column or creation time column has changed. It may
// modify and return t, which must not be shared.
func (t *table) rekeyed(keys keying) *table {
	spansStayValid := t.integerIDs && keys.integerIDs && t.idColumn == keys.idColumn
	if !spansStayValid { // start over; the new tally is partial, because it lacks the rows read so far
		return emptyTable(t.name, keys, true)
	}

	// Only the creation time column has changed, so forget the two times that came from the old one.
	t.keying = keys
	t.newestCreated = 0
	t.witness.Created = 0
	return t
}
