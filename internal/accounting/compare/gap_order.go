package compare

import (
	"cmp"
	"slices"
	"time"

	"github.com/outboxd/outboxd/source/sortkey"
)

// Sorting identifies the rows of a table that are sorted in one way: by commit time, or else by the table's sort key.
// One table can have both, because the server may know the commit times of only its newer rows.
type Sorting struct {
	Table    string
	ByCommit bool
}

// DeliveredOrder is what the delivered rows show about a Sorting.
type DeliveredOrder struct {
	sortkey.Observed
	Tied bool // two rows of an aggregate have the same rank
}

// Conflicts are the obstacles to publishing a set of rows in order.
type Conflicts struct {
	// Overtaken are the rows for which a later event of the same key is in Kafka, or is parked and stays ahead.
	Overtaken Examples
	// OvertakenInLog means that one of those is published from the log.
	OvertakenInLog bool
	// Ambiguous are the rows that have the same rank as another of the same key.
	Ambiguous Examples
	// AcrossTables are the rows whose key also has a row to publish in another table. Tables have no common order.
	AcrossTables Examples
	// Needed has an entry for each Sorting that decides the order of two rows of one aggregate. The value says whether
	// the rows' times, their transaction ids or the log dispute that order.
	Needed map[Sorting]sortkey.Dispute
	// Unproven counts the pairs of consecutive rows of one aggregate that are not ordered by their commit times.
	Unproven int64
}

// maxRecordLocations limits the records of a shard that are examined for a contradiction.
const maxRecordLocations = 20_000

// A recordLocation is where Kafka has the last record of a row. The last record is used because of resends: if the
// records of a key were 1 2 3 2 3, retention may leave 3 2 3. The first records, 3 2, then look reordered, but the last
// do not.
type recordLocation struct {
	partition, offset int64
	firstOffset       int64 // of the row's first record
	sortkey.Row
}

// noLocation stands in for the location of a row that says nothing about the order.
var noLocation = recordLocation{offset: -1}

// recordLocations holds the delivered rows of one shard.
type recordLocations struct {
	bySeries map[series][]recordLocation
	count    int
}

func (p *recordLocations) add(s series, location recordLocation) {
	if location.offset >= 0 && p.count < maxRecordLocations {
		p.bySeries[s] = append(p.bySeries[s], location)
		p.count++
	}
}

// testSortKeys tests each table's sort key against the order in which Kafka has the rows of a shard.
//
// Once the log is lost, a recovery has only the sort key to put an aggregate's events in commit order. If Kafka has an
// aggregate's rows in the order of the ranks 1, 3, 2, that key may be wrong. Package sortkey weighs the evidence.
func (f *gapFinder) testSortKeys(delivered *recordLocations) {
	for s, rows := range delivered.bySeries {
		slices.SortFunc(rows, func(a, b recordLocation) int {
			return cmp.Or(cmp.Compare(a.partition, b.partition), cmp.Compare(a.offset, b.offset))
		})
		rows = f.withoutReordered(f.names[s.topic], rows)
		table := f.names[s.table]
		sortKey := f.SortKey(table)
		for i, next := range rows[1:] {
			previous := rows[i]
			if previous.partition != next.partition { // Kafka keeps no order between partitions
				continue
			}
			// In 1 2 3 2, the last record is a stale duplicate, as from an instance that was replaced.
			if next.firstOffset < previous.firstOffset && next.Rank < previous.Rank {
				continue
			}
			if !sortKey.IsTestedBy(previous.Row) || !sortKey.IsTestedBy(next.Row) {
				continue
			}
			sorting := Sorting{Table: table, ByCommit: sortKey.OrdersByCommit(previous.Row, next.Row)}
			f.gap.Delivered[sorting] = f.gap.Delivered[sorting].withPair(sortKey, withWall(sortKey, previous.Row), withWall(sortKey, next.Row))
		}
	}
}

// withoutReordered removes, from the sorted records of a series, those that a recovery has put behind a higher rank.
//
// Say that the ranks are 1 5 2 3 4, and that a recovery has written 2 and 3. That leaves 1 5 4, so that 4 still
// contradicts the key. A recovery's other records stay, because whatever follows them was committed after them.
func (f *gapFinder) withoutReordered(topic string, rows []recordLocation) []recordLocation {
	if f.WasWrittenByRecovery == nil {
		return rows
	}
	kept := rows[:1]
	for _, next := range rows[1:] {
		previous := &kept[len(kept)-1]
		isBehind := previous.partition == next.partition && next.Rank < previous.Rank
		if !isBehind || !f.WasWrittenByRecovery(topic, int32(next.partition), next.offset) {
			kept = append(kept, next)
		}
	}
	return kept
}

// withWall sets a row's Wall. A row without a commit time has its creation time as an instant; see expected.createdAt.
func withWall(sortKey sortkey.Key, row sortkey.Row) sortkey.Row {
	row.Wall = row.Created
	if row.Committed == 0 && row.Created != 0 {
		row.Wall = sortKey.Clock.Value(time.UnixMicro(row.Created)).UnixMicro()
	}
	return row
}

// withPair returns seen, extended by two rows of one aggregate that Kafka has in the order previous, next.
func (seen DeliveredOrder) withPair(sortKey sortkey.Key, previous, next sortkey.Row) DeliveredOrder {
	seen.Tied = seen.Tied || previous.Rank == next.Rank
	seen.LocalTime = seen.LocalTime || previous.ShowsLocalTime() || next.ShowsLocalTime()
	seen.Contradicted = seen.Contradicted || sortKey.Contradicts(previous, next)

	// Two rows with the same creation time do not test the sort key. Nor do two records with one timestamp: they may
	// come from a snapshot or a recovery, which published them in sort order to begin with.
	testsSortKey := previous.Created != next.Created && previous.Published != next.Published
	if testsSortKey && previous.Rank < next.Rank {
		seen.Agreeing++
	}
	return seen
}

// conflictFinder finds the Conflicts among absent rows of one shard, which show whether the sort key matters. An
// aggregate with one absent row needs no sorting. With two, the sort key decides which is published first.
//
// Call add for each row, and then finish.
type conflictFinder struct {
	*gapFinder
	found *Conflicts

	tableOf map[series]int64         // for each aggregate, the table of its previous row
	ranks   map[rankedRow]bool       // the ranks so far, if ranks can repeat (GapOptions.RanksCanRepeat)
	rows    map[series][]sortkey.Row // the rows that finish compares in pairs
	logged  map[series][]loggedRow   // the rows that are taken from the table although the log has them
}

type loggedRow struct {
	sortkey.Row
	logRank int64
}

type rankedRow struct {
	series
	rank int64
}

func (f *gapFinder) newConflictFinder(found *Conflicts) *conflictFinder {
	return &conflictFinder{
		gapFinder: f,
		found:     found,
		tableOf:   map[series]int64{},
		ranks:     map[rankedRow]bool{},
		rows:      map[series][]sortkey.Row{},
		logged:    map[series][]loggedRow{},
	}
}

// add adds an absent row that has a key. overtaken says that Kafka holds a later event of that key.
func (c *conflictFinder) add(row *absentEvent, key topicKey, overtaken bool) {
	topic := c.names[row.topic]
	if overtaken {
		c.found.Overtaken.Add(topic, row.id)
		c.found.OvertakenInLog = c.found.OvertakenInLog || row.inLog
	}
	if row.inLog { // the log has the true order
		return
	}

	// One key in two tables is normally one aggregate. The exception is tenants: each has aggregates of its own, which
	// ownerOf keeps apart.
	aggregate := series{key, c.ownerOf(row.table)}
	previousTable, hasPreviousRow := c.tableOf[aggregate]
	c.tableOf[aggregate] = row.table
	if hasPreviousRow && previousTable != row.table {
		c.found.AcrossTables.Add(topic, row.id)
	}

	// finish looks for rows that dispute their sort key. None can if the database numbers the inserts, as in a serial
	// column. Such rows are kept only if commit times may order or dispute some of them.
	inTable := series{key, row.table}
	table := c.names[row.table]
	switch sortKey := c.SortKey(table); {
	case sortKey.Basis != sortkey.Counter || sortKey.HasCommitTimes || sortKey.CommitsInDoubt:
		c.rows[inTable] = append(c.rows[inTable], withWall(sortKey, row.sortRow()))
	case hasPreviousRow:
		c.found.Needed[Sorting{Table: table}] = sortkey.Undisputed
		c.found.Unproven++
	}

	if row.logRank > 0 {
		c.logged[inTable] = append(c.logged[inTable], loggedRow{row.sortRow(), row.logRank})
	}
	if c.RanksCanRepeat {
		ranked := rankedRow{inTable, row.rank}
		if c.ranks[ranked] {
			c.found.Ambiguous.Add(topic, row.id)
		}
		c.ranks[ranked] = true
	}
}

// finish fills Conflicts.Needed from each pair of rows that follow each other in an aggregate.
func (c *conflictFinder) finish() {
	c.compareWithLog()
	for s, rows := range c.rows {
		slices.SortFunc(rows, func(a, b sortkey.Row) int { return cmp.Compare(a.Rank, b.Rank) })
		table := c.names[s.table]
		sortKey := c.SortKey(table)
		for i, next := range rows[1:] {
			previous := rows[i]
			if previous.Rank == next.Rank {
				continue // add has reported them as Ambiguous
			}
			sameStart := sortKey.Basis == sortkey.TransactionStart && previous.Created == next.Created
			if sameStart && sortkey.SameTransaction(previous, next) {
				continue // the time is equal, so their ranks come from what breaks its ties
			}
			sorting := Sorting{Table: table, ByCommit: sortKey.OrdersByCommit(previous, next)}
			c.found.Needed[sorting] |= sortKey.Disputes(previous, next)
			if !sorting.ByCommit {
				c.found.Unproven++
			}
		}
	}
}

// compareWithLog disputes a sort key that puts two rows of an aggregate in another order than the log has them.
func (c *conflictFinder) compareWithLog() {
	for s, rows := range c.logged {
		slices.SortFunc(rows, func(a, b loggedRow) int { return cmp.Compare(a.logRank, b.logRank) })
		table := c.names[s.table]
		for i, next := range rows[1:] {
			if previous := rows[i]; next.Rank < previous.Rank {
				sorting := Sorting{Table: table, ByCommit: c.SortKey(table).OrdersByCommit(previous.Row, next.Row)}
				c.found.Needed[sorting] |= sortkey.AgainstLog
			}
		}
	}
}
