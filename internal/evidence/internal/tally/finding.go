package tally

// Finding is what a tally shows about a row.
type Finding int

// The findings.
const (
	// Inconclusive means that the tally does not show whether the row was read.
	Inconclusive Finding = iota
	// Read means that the row was read.
	Read
	// NeverRead means that it was not: it follows the tally's position, or it reached the table without being logged.
	NeverRead
	// Settled means that the row's span cannot be checked, because rows were deleted from it, and that nothing has been
	// committed in it for SettlingTime. The row was read, unless it was committed even later than that.
	Settled
	// Earlier is like Settled for a row whose key is at or below the floor, so that it was probably read before the
	// tally began.
	Earlier
	// Surplus means that the row's span has rows that were not read, and that this may be one of them.
	Surplus
	// Reused means that the id was read, but for another row: this one is younger than every row that was read.
	Reused
	// MaybeReused means that the id was read, but that the table may have been emptied since.
	MaybeReused
	// Aged means that the row's span cannot be checked, but that the row is much older than the last ones that were
	// read. It was read unless it was backdated, or its transaction stayed open for that long.
	Aged
)

// Find returns what the tally shows about a row of the named table. traits is what Add or Traits returned for the row.
// The row is called counted if Add has included it in the census.
//
// Suppose that a span has 90 rows from id 1 to 100, and is the only one:
//
//	row 101                                          NeverRead
//	row 50, and the table has the same 90 rows       Read
//	row 50, and the table has 91 rows in the span    Surplus, unless the hashes show which one was not read
//	row 50, and the table has 60 rows in the span    Settled, if the span has had no commit for SettlingTime
func (c *Census) Find(name string, id []byte, traits Traits) Finding {
	t, r, ok := c.locate(name, id, traits)
	if !ok {
		return Inconclusive
	}
	found := t.find(r, traits)
	if found == Inconclusive && traits.counted() {
		return c.findByAge(t, r, traits)
	}
	if found == Surplus && c.committedLater(t, traits) {
		return NeverRead
	}
	return found
}

// find returns what the spans show about a row.
func (t *tableCensus) find(r row, traits Traits) Finding {
	i, inside := t.search(r.key)
	if inside && t.integerIDs {
		// The id is within a span, but it may have been read for another row.
		tooYoungToBeRead := t.isNewerThanAllRead(r)
		idMayBeTaken := t.spans[i].exact || t.mayBeEmptied() // exact: every id of the span was read
		switch {
		case tooYoungToBeRead && idMayBeTaken:
			return Reused
		case tooYoungToBeRead: // the span has ids that were never read, and this is assumed to be one of them
			inside = false
		case t.mayBeEmptied():
			return MaybeReused
		}
	}

	read, known := t.identify(r, traits, i, inside)
	switch {
	case read:
		return Read

	// The spans do not have the row, but its id may have been read before they were restarted.
	case t.mayPredateRestart(r.key) && t.isNewerThanAllRead(r):
		return Reused
	case t.mayPredateRestart(r.key):
		return MaybeReused

	// Or it may have been read before the tally began. That is assumed once no key up to the floor has had a commit for
	// SettlingTime. In a table without keys this never happens, because every row has the key 0.
	case t.mayPredateTally(r.key) && t.settled(t.floorCommit):
		return Earlier
	case t.mayPredateTally(r.key), t.floorMayRise():
		return Inconclusive

	case known: // and not read
		return NeverRead
	case !traits.counted():
		return Inconclusive
	}
	return t.explainMismatch(&t.groups[i])
}

// identify reports whether a row is among those that the tally has counted. known is false if that cannot be
// determined. i and inside are the results of search for its key.
func (t *tableCensus) identify(r row, traits Traits, i int, inside bool) (read, known bool) {
	switch {
	case traits.counted() && t.totalsMatch():
		// The first matchedAt rows of the census have the same count and hashes as the whole tally, so they are exactly
		// those that were read. This holds even if creation times, and with them the keys, were updated.
		return traits.Ordinal <= t.whole.matchedAt, true
	case !inside:
		return false, true
	case t.spans[i].exact && t.groups[i].count <= t.spans[i].count: // every id of the span was read
		return true, true
	case traits.counted() && t.groups[i].matchedAt > 0: // as above, for the rows of its span
		return traits.Ordinal <= t.groups[i].matchedAt, true
	case traits.counted():
		return t.groups[i].findInSubset(r)
	}
	return false, false
}

// mayPredateTally reports whether a row with this key may have been read before the tally began, so that no span with
// its key includes it.
func (t *tableCensus) mayPredateTally(key int64) bool {
	// If t.keysAreSequence is set, the keys are those of an auto-increment column. Counting by that column may have
	// begun late, say at number 500. All rows that were read until then are in the first span, which ends at 499. A row
	// numbered 501 that was read before 500 is thus in the wrong span. There is no such row if the first span matches
	// the table.
	earlierRowsInFirstSpan := t.keysAreSequence && t.beganWithConnector && len(t.groups) > 0
	if earlierRowsInFirstSpan {
		if key <= t.spans[0].high || t.groups[0].matches() {
			return false
		}
	}
	return t.table.mayPredateTally(key)
}

// floorMayRise reports whether the tally began late and is still in its first SettlingTime. Until that ends, a row with
// any key may have been read before the tally began.
func (t *tableCensus) floorMayRise() bool { return !t.beganWithConnector && !t.settled(t.firstCommit) }

// findByAge is for a row whose span cannot be checked, usually because a clean-up has deleted some of its rows.
func (c *Census) findByAge(t *tableCensus, r row, traits Traits) Finding {
	if !t.beganWithConnector { // an old row may then be from before the connector's start
		return Inconclusive
	}
	if c.committedLater(t, traits) {
		return NeverRead
	}
	if c.isAged(t, r, traits) {
		return Aged
	}
	return Inconclusive
}

// isAged reports whether a row is much older than the last rows that were read. It goes by the row's creation time or,
// in a table without keys, by its commit time.
func (c *Census) isAged(t *tableCensus, r row, traits Traits) bool {
	if r.created != 0 {
		// Twice the settling time, because the clocks of a column without a zone go forward by an hour in spring.
		newest := t.layout.timeOf(c.newest[t.createdColumn])
		return newest.Sub(t.layout.timeOf(r.created)) >= 2*SettlingTime
	}
	if t.hasKeys() {
		return false
	}
	if traits.Committed != 0 {
		return c.lastCommit-traits.Committed >= SettlingTime.Microseconds()
	}
	// The row was committed before the server tracked commit times. That is taken as old enough, provided that the
	// tracking began before the last row that was read.
	return t.anyCommitRead
}

// committedLater reports whether a row without a key was committed after every row that was read.
func (c *Census) committedLater(t *tableCensus, traits Traits) bool {
	return !t.hasKeys() && t.beganWithConnector && traits.Committed > c.lastCommit
}

// mayBeEmptied reports whether the rows with ids that were read may be new ones, as after TRUNCATE.
//
// Rows 1 to 100 were read, and 100 is the witness. If the table now has only 1 to 20, those are probably new: a purge
// deletes the oldest rows first, so one that had reached row 100 would not have left them behind. But if row 100 was
// skipped or erased and the table ends at 99, an operator has deleted just that row.
func (t *tableCensus) mayBeEmptied() bool {
	goneBeforeOlderRows := t.witnessPresence == absent && t.rowsUpToWitness > 0
	if goneBeforeOlderRows && t.gone().endIsExcused {
		mayBeRefilled := t.newestIsErased() && t.erased.anyPresent // up to an id among the erased ones
		return t.witness.ID != t.highestKey() || mayBeRefilled
	}
	return t.witnessPresence == replaced || goneBeforeOlderRows
}

// idsMayBeReused is mayBeEmptied for a table whose keys are ids, and false for any other.
func (t *tableCensus) idsMayBeReused() bool { return t.integerIDs && t.mayBeEmptied() }

// explainMismatch returns the finding for the counted rows of a span whose rows differ from those that were read.
func (t *tableCensus) explainMismatch(g *group) Finding {
	// g.read is the span. If the table has fewer rows in it than were read, some were deleted, and the counts prove
	// nothing. Nor do they if the table may have rows there that the tally could not count.
	anyDeleted := g.count-g.committedLater < g.read.count
	mayHaveUncountedRows := g.anyDoubtful || t.mayPredateTally(g.read.low)
	switch {
	case !anyDeleted && !mayHaveUncountedRows:
		return Surplus
	case t.settled(g.read.lastCommit):
		return Settled
	}
	return Inconclusive
}

// Unchanged reports whether a finding for a row also holds for a later tally. It does if the later tally has no span
// with the row's key, or if that span has gained no rows. The result is false if the tallies cannot be compared.
func (c *Census) Unchanged(later *Tally, name string, id []byte, traits Traits) bool {
	t, r, ok := c.locate(name, id, traits)
	laterTable := later.comparableTable(t.layout) // nil if it counts the table by other columns
	if laterTable != nil && t.keysAreSequence {
		laterTable = laterTable.usableSequence(t.idColumn)
	}
	if !ok || laterTable == nil {
		return false
	}
	if laterTable.keying != t.keying || laterTable.partial != t.partial { // the two count rows differently
		return false
	}
	if laterTable.mayPredateRestart(r.key) != t.mayPredateRestart(r.key) {
		return false
	}

	i, inside := laterTable.search(r.key)
	if !inside {
		return true
	}
	// Spans only grow and merge. So if the later span has gained no rows, it has the same total as the census's spans
	// within its range.
	first, _ := t.search(laterTable.spans[i].low)
	end := first
	for end < len(t.spans) && t.spans[end].high <= laterTable.spans[i].high {
		end++
	}
	return total(t.spans[first:end]) == total(laterTable.spans[i:i+1])
}
