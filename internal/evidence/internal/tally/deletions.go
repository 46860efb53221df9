package tally

import (
	"slices"
	"time"
)

// survivors describes the rows of a table that were read and are still there.
type survivors struct {
	newestPresent bool      // the row with the highest key or the latest creation time is one of them
	anyKept       bool      // there certainly is one
	oldestKept    time.Time // as database.Listed gives their times; zero if it has none

	// These are for a table without keys, of which every row lies in the one span.
	anyCommitRead    bool // a row was committed no later than the last one that was read
	anyCommitUnknown bool // the server does not know some row's commit time
}

// noteSurvivor notes a row that lies in a span. at is the time that the listing gave it, or zero. lastCommit is the
// commit time of the last row that was read from any table.
func (t *tableCensus) noteSurvivor(at time.Time, traits Traits, lastCommit int64) {
	if !t.hasKeys() { // only its commit time can show that the row was read
		if traits.Committed == 0 {
			t.anyCommitUnknown = true
			return
		}
		if traits.Committed > lastCommit {
			return
		}
		t.anyCommitRead = true
	}

	t.anyKept = true
	if !at.IsZero() && (t.oldestKept.IsZero() || at.Before(t.oldestKept)) {
		t.oldestKept = at
	}
}

// Summary says which of a table's rows that were read are gone. A recovery publishes missing events from the table, so
// it must know whether unpublished rows may have been deleted, and those leave no trace.
//
// Suppose that rows 1 to 100 were read. If 41 to 100 are left, a clean-up by age explains it, and has not reached row
// 101. If row 100 is gone, row 101 may be gone as well.
type Summary struct {
	// Intact means that the table still has every row that the connector is known to have read, apart from skipped and
	// erased ones. AnyErased means that it lacks an erased one.
	Intact, AnyErased bool
	Gone              Gone
	// Kept means that it has at least one of them. OldestKept is the time of the oldest, or zero if that is unknown.
	Kept       bool
	OldestKept time.Time
	// If the newest row that was read is gone, NewestDeleted is its commit time. NewestCreated is its creation time, if
	// it had one. A value without a zone is read as UTC.
	NewestDeleted, NewestCreated time.Time
	// LeftOutRows is the number of rows that the table's start left unpublished; see LeftOut.
	// LeftOutReplaced means that the witness of those rows is gone.
	LeftOutRows     int64
	LeftOutReplaced bool
}

// LacksNewestRow reports whether the newest row that was read is gone.
func (s Summary) LacksNewestRow() bool { return !s.NewestDeleted.IsZero() }

// Summary returns the summary of a table.
func (c *Census) Summary(name string) Summary {
	leftOut := c.tally.LeftOut[name]
	t := c.tables[name]
	if t == nil { // it was not listed
		t = &tableCensus{layout: &layout{}, table: c.tally.tableNamed(name)}
	}
	s := Summary{LeftOutRows: leftOut.Rows, LeftOutReplaced: leftOut.Witness.isSet() && t.leftOutPresence != present}
	if t.table == nil { // the tally has nothing to compare the table with
		return s
	}

	s.Intact = t.isIntact()
	s.AnyErased = len(t.erased.absent) > 0
	s.Gone = t.gone()
	s.Kept = (t.anyKept || t.totalsMatch()) && t.witnessPresence != replaced
	s.OldestKept = t.oldestKept

	// If the newest row was erased, the newest of the others takes its place. That was still there during the erasure.
	switch erasure := &t.erased.last; {
	case len(t.spans) == 0, s.Intact, !t.newestIsGone(), t.newestIsErased() && erasure.Sole:
	case t.newestIsErased() && !erasure.Others.IsZero():
		s.NewestDeleted, s.NewestCreated = erasure.At, erasure.Others
	default:
		s.NewestDeleted, s.NewestCreated = time.UnixMicro(t.lastCommit), t.layout.timeOf(t.newestCreated)
	}
	return s
}

// totalsMatch reports whether the first rows of the listing have the same count and sum of id hashes as all the spans
// together. They are then exactly the rows that were read.
func (t *tableCensus) totalsMatch() bool { return t.whole.matchedAt > 0 }

// isIntact returns Summary.Intact.
func (t *tableCensus) isIntact() bool {
	provesNothing := t.partial && len(t.spans) == 0              // rows were read only before the tally began
	replacedRows := t.restarted || t.witnessPresence == replaced // ids were used again
	if provesNothing || replacedRows {
		return false
	}
	if allErased := t.whole.erased.count > 0 && t.whole.erased.count == t.whole.read.count; allErased || t.totalsMatch() {
		return true
	}

	// Without keys, rows that were not read fall into the one span too, and can make up for deleted ones. Its count
	// therefore proves nothing.
	if !t.hasKeys() && len(t.spans) > 0 {
		return false
	}
	notListed := len(t.groups) < len(t.spans)
	return !notListed && t.gone().All == 0
}

// newestIsGone reports whether the table lacks the newest row that was read, and neither skipped nor erased.
func (t *tableCensus) newestIsGone() bool {
	if t.gone().endIsExcused {
		return false
	}
	if !t.newestPresent || t.witnessPresence == replaced {
		return true
	}
	// Without keys, any row at all sets newestPresent. But if every row was committed after the last one that was read,
	// none of them is that row.
	mayHaveRowThatWasRead := t.anyCommitRead || t.anyCommitUnknown
	return !t.hasKeys() && !mayHaveRowThatWasRead
}

// minYouth is the shortest period in which rows are taken to be young.
const minYouth = time.Minute

// ages divides the rows of a group into young and old ones, to tell outboxd's purging from other deletions. Purging has
// deleted only rows that were created before the cutoff. A row is young if it was created well after that. A missing
// row's creation time is unknown, but if ids grow with time, a row with a higher id than a young one was young too.
//
// Without a cutoff every row is young, because a job that deletes by age has not passed the oldest row that is left.
type ages struct {
	young                   int64 // the number of young rows
	lowestYoung, highestOld int64 // keys
}

// SetPurgeCutoff states that purging has deleted no row that was created after cutoff. Call it before adding rows.
func (c *Census) SetPurgeCutoff(cutoff time.Time) { c.cutoff = cutoff }

// youngAfter returns the creation time after which a row is young, or false if none is.
//
// Say that the cutoff is 2 hours before the last commit. Ids and times agree only roughly, so only the later half of
// that time counts: a row is young if it was created less than an hour before the newest row that was read. Comparing
// two creation times, instead of one with the cutoff, needs no time zone.
func (t *tableCensus) youngAfter(cutoff time.Time) (created int64, ok bool) {
	youth := (t.lastCommit - cutoff.UnixMicro()) / 2
	return t.newestCreated - youth, !t.layout.createdIsNumber && youth >= minYouth.Microseconds()
}

// noteAge counts a row of a group as young or old.
func (t *tableCensus) noteAge(g *group, r row, standing Standing, cutoff time.Time) {
	isYoung := true
	if !cutoff.IsZero() {
		limit, anyYoung := t.youngAfter(cutoff)
		isYoung = anyYoung && r.created != 0 && r.created > limit
	}
	if !isYoung || standing == Doubtful {
		g.highestOld = max(g.highestOld, r.key)
		return
	}
	if g.young == 0 || r.key < g.lowestYoung {
		g.lowestYoung = r.key
	}
	g.young++
}

// DeletedEarly reports whether a row that was read is gone although it was created after the purge cutoff, so that
// something other than purging has deleted it. It can tell that of the newest row, and of a row with a higher id than
// a young row. The latter needs idsInOrder: an application that takes ids from a pool gives old rows high ids too.
func (c *Census) DeletedEarly(name string, idsInOrder bool) bool {
	summary := c.Summary(name)
	if c.cutoff.IsZero() || summary.Intact {
		return false
	}

	if c.newestDeletedEarly(name, summary) {
		return true
	}
	return idsInOrder && summary.Gone.Young > 0
}

// newestDeletedEarly reports whether the newest row that was read is gone, although it was both committed and created
// after the cutoff. The commit time alone would not do, because a backdated row can be purged at once.
func (c *Census) newestDeletedEarly(name string, summary Summary) bool {
	if !summary.NewestDeleted.After(c.cutoff.Add(minYouth)) { // also if the row is not gone
		return false
	}
	read := c.tally.tableNamed(name)
	created := read.newestCreated
	if read.integerIDs { // the newest row is then the one with the highest id, which is the witness
		created = read.witness.Created
	}
	if t := c.tables[name]; t != nil && t.newestIsErased() {
		return summary.NewestCreated.After(c.cutoff)
	}
	return created > createdOfTime(c.cutoff)
}

// LacksLaterRows reports whether rows were deleted that may have been read after a row. Its arguments are those of Find.
func (c *Census) LacksLaterRows(name string, id []byte, traits Traits) bool {
	t, r, ok := c.locate(name, id, traits)
	if !ok || (t.totalsMatch() && len(t.erased.absent) == 0) {
		return false
	}
	own, _ := t.search(r.key)
	return slices.ContainsFunc(t.groups[min(own, len(t.groups)):], func(g group) bool { return g.count < g.read.count })
}

// LacksRowsAfter reports whether a table lacks a row that was read, and that may have been committed after t.
func (c *Census) LacksRowsAfter(name string, t time.Time) bool {
	table := c.tables[name]
	if table == nil || table.table == nil || !table.hasKeys() || table.partial || table.restarted {
		return true
	}
	return slices.ContainsFunc(table.groups, func(g group) bool {
		return !g.matches() && g.count <= g.read.count && g.read.lastCommit > t.UnixMicro()
	})
}
