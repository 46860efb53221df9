package tally

import (
	"iter"
	"slices"
	"time"

	"github.com/outboxd/outboxd/source"
)

// An IDUse says how a row with an integer id compares with the rows that were read from its table.
type IDUse struct {
	ID, Highest int64 // the row's id, and the highest that was read
	// Next is the nearest id from ID on that was certainly read. One stray high id makes Highest meaningless for a counter.
	Next    int64
	Overlap Overlap
	Age     Age
	// AfterDDL means that the row is among the first since DDL that may have set its table's counter back.
	AfterDDL bool
	// Settled means that the id lies in a span whose last commit is at least SettlingTime before the row's.
	Settled bool
}

// Overlap says whether an id was read.
type Overlap int

// The overlaps. With the spans "90 rows from 11 to 110" and "121 to 130, exact":
//
//	131           Above
//	115           InHole
//	5, 50         Among
//	11, 110, 125  Taken
const (
	Above  Overlap = iota
	InHole         // it lies between two spans
	Among          // it may have been read: it lies inside a span that is not exact, or below all spans
	// Rewound means that it follows all spans, but that higher ids were read before the spans began again.
	Rewound
	Taken // it was read
)

// Age compares a row's creation time with the latest of any row that was read.
type Age int

// The ages.
const (
	Undated Age = iota // there is no creation time, or it is the same whole second
	Old
	New
)

func (t *table) ageOf(r row) Age {
	switch {
	case r.created == 0 || t.newestCreated == 0:
		return Undated
	case r.created > t.newestCreated, r.created < t.newestCreated && t.followsLastCommit(r):
		return New
	case r.created == t.newestCreated && r.created%microsPerSecond == 0:
		return Undated
	}
	return Old
}

// followsLastCommit reports whether a row was created after the last commit that was read. That shows it to be new even
// if an earlier row is dated in the future. The witness tells whether the column's clock is ahead of the commit times.
func (t *table) followsLastCommit(r row) bool {
	if t.witness.Created == t.newestCreated || !isTimestamp(t.witness.Created) {
		return false
	}
	last := createdOfTime(time.UnixMicro(t.lastCommit).Add(time.Second)) // MariaDB's commit times are whole seconds
	return t.witness.Created <= last && last < r.created
}

// highestID returns the highest integer id that was read, or 0.
func (t *table) highestID() int64 {
	if len(t.spans) == 0 {
		return t.highBeforeRestart
	}
	return max(t.highestKey(), t.highBeforeRestart)
}

func (t *table) useOf(r row) IDUse {
	use := IDUse{ID: r.key, Highest: t.highestID(), Age: t.ageOf(r)}
	i, inside := t.search(r.key)
	switch use.Next = use.Highest; {
	case inside:
		use.Next = t.spans[i].high
	case i < len(t.spans):
		use.Next = t.spans[i].low
	}
	switch {
	case r.key > use.Highest || (len(t.spans) == 0 && !t.restarted):
		use.Overlap = Above
	case inside && (t.spans[i].exact || r.key == t.spans[i].low || r.key == t.spans[i].high):
		use.Overlap = Taken // a span begins and ends with an id that was read
	case i == len(t.spans):
		use.Overlap = Rewound
	case inside, i == 0, t.mayPredateRestart(r.key):
		use.Overlap = Among
	default:
		use.Overlap = InHole
	}
	return use
}

// IDUse compares a row of the named table with the tally. ok is false unless the table is counted by integer ids.
func (c *Census) IDUse(name string, id []byte, traits Traits) (use IDUse, ok bool) {
	t, r, ok := c.locate(name, id, traits)
	if !ok || !t.layout.integerIDs {
		return use, false
	}
	return t.useOf(r), true
}

// MayBeRedated reports whether the named table still has the contents of its witness. A row that looks new may then be
// an old one whose creation time was updated.
func (c *Census) MayBeRedated(name string) bool {
	t := c.tables[name]
	return t != nil && t.sameContent
}

// Suspects yields the index and the IDUse of each row that is a new event, although its id is not above those that were
// read. The rows are the next ones of the stream, and have not been added. Each is compared with the transactions before
// its own. The first may have begun in an earlier batch, so committed is the tally at the last position.
//
// A row is a new event if it comes from a later transaction, and is New. After DDL that may have set the counter back,
// it suffices that it is not Old. A row that is read again, or that was copied back into the table, is neither.
func (c *Counter) Suspects(committed *Tally, rows []source.Row) iter.Seq2[int, IDUse] {
	return func(yield func(int, IDUse) bool) {
		if c.idsAreUnused(rows) {
			return
		}
		ahead, before := c.Copy(), committed
		first := 0 // of the current transaction
		for i := range rows {
			if rows[i].Tx != rows[first].Tx {
				c.addAhead(&ahead, rows[first:i])
				first, before = i, &ahead
			}
			if use, isSuspect := c.suspect(before, &rows[i]); isSuspect && !yield(i, use) {
				return
			}
		}
	}
}

// addAhead counts rows in a copy of the tally, which needs no witness.
func (c *Counter) addAhead(ahead *Tally, rows []source.Row) {
	for i := range rows {
		l := c.layouts.of(rows[i].Table)
		if r, hasID := l.rowOf(l.idOf(&rows[i]), l.createdOf(&rows[i])); hasID && l.integerIDs {
			ahead.writable(l).add(r, rows[i].Tx.CommitAt.UnixMicro(), ahead.spanLimit())
		}
	}
}

func (c *Counter) suspect(before *Tally, logged *source.Row) (use IDUse, isSuspect bool) {
	l := c.layouts.of(logged.Table)
	if !l.integerIDs || logged.Tx.Loose || !before.locate(l) {
		return use, false
	}
	t, commit := before.tables[l.index], logged.Tx.CommitAt.UnixMicro()
	r, hasID := l.rowOf(l.idOf(logged), l.createdOf(logged))
	if t.createdColumn != l.createdColumn { // times from different columns cannot be compared
		r.created = 0
	}
	if !hasID || t.idColumn != l.idColumn || r.key > t.highestID() || !t.mayBeNew(r, commit) {
		return use, false
	}

	use = t.useOf(r)
	if i, inside := t.search(r.key); inside {
		use.Settled = commit-t.spans[i].lastCommit >= SettlingTime.Microseconds()
	}
	setTo, listed := logged.Tx.CounterResets[logged.Table.TableName]
	use.AfterDDL = listed && r.key >= setTo // the lower ids are those of a dump
	if use.AfterDDL && setTo > 0 && use.Overlap != InHole {
		use.Overlap = Taken // the DDL has set the counter, so a low id is no late commit
	}
	if use.AfterDDL {
		return use, use.Age != Old
	}
	if len(t.spans) > 0 && r.key < t.spans[0].low && !before.mayLackEarlyIDs(t, commit) { // as after a backfill with high ids
		return use, false
	}
	return use, use.Age == New && use.Overlap != InHole
}

// mayLackEarlyIDs reports whether ids below a table's spans may have been published: before the tally began, by another
// relay, or before the spans began again. A recovery does that without a trace, so it is assumed once the first span has
// settled by the time of a commit.
func (t *Tally) mayLackEarlyIDs(read *table, commit int64) bool {
	_, anyLeftOut := t.LeftOut[read.name]
	return read.partial || read.restarted || anyLeftOut || commit-read.spans[0].lastCommit >= SettlingTime.Microseconds()
}

// batchIDs is what idsAreUnused remembers of the rows that it has passed.
type batchIDs struct {
	highest []int64 // by the table's index in the tally, plus 1. The tables that have had no row yet share the first.
	// seen has a bit for each id, modulo its size. A collision only makes the batch take longer.
	seen [256]uint64
}

// idsAreUnused reports whether each row has an id that neither the tally nor an earlier row has. That is nearly always
// so, and takes a fraction of the time that counting them does.
func (c *Counter) idsAreUnused(rows []source.Row) bool {
	b := &c.batch
	b.highest = slices.Grow(b.highest[:0], len(c.tables)+1)[:len(c.tables)+1]
	clear(b.highest)
	clear(b.seen[:])

	var l *layout
	var read *table
	for i := range rows {
		if i == 0 || rows[i].Table != rows[i-1].Table {
			l, read = c.layouts.of(rows[i].Table), nil
			if l.integerIDs && c.locate(l) {
				read = c.tables[l.index]
				b.highest[l.index+1] = max(b.highest[l.index+1], read.highestID())
			}
		}
		if !l.integerIDs {
			continue
		}
		id, _ := parseInteger(l.idOf(&rows[i]))
		word, bit := &b.seen[(uint64(id)/64+uint64(l.index))%uint64(len(b.seen))], uint64(1)<<(uint64(id)%64)
		if highest := &b.highest[l.index+1]; id > *highest {
			*highest = id
		} else if *word&bit != 0 || len(rows[i].Tx.CounterResets) > 0 || read.mayHave(id) {
			return false
		}
		*word |= bit
	}
	return true
}

// mayHave reports whether an id may have been read. t may be nil.
func (t *table) mayHave(id int64) bool {
	if t == nil {
		return false
	}
	overlap := t.useOf(row{key: id}).Overlap
	return overlap != Above && overlap != InHole
}
