package compare

import (
	"cmp"
	"slices"

	"github.com/outboxd/outboxd/internal/contract/sortkey"
)

// Sorting identifies the rows of a table that are sorted in one way: by their commit times, or else by the table's key.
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
	// Overtaken are the rows for which Kafka holds a later event of the same key.
	Overtaken Examples
	// Ambiguous are the rows that have the same rank as another of the same key.
	Ambiguous Examples
	// AcrossTables are the rows whose key has such a row in another table too. Tables have no common order.
	AcrossTables Examples
	// Needed has each Sorting on which the order of two of the rows depends, and whether those rows dispute it.
	Needed map[Sorting]bool
}

// maxPlacements limits the records of a shard that are examined for a contradiction.
const maxPlacements = 20_000

// A placement is where Kafka has the last record of a row. Unlike the first records, the last ones are in order even if
// retention has cut into a run of duplicates: of 1 2 3 2 3, it may leave 3 2 3.
type placement struct {
	partition, offset int64
	sortkey.Row
}

// unplaced is the placement of an entry that says nothing about the order.
var unplaced = placement{offset: -1}

func (r *candidate) placeIn(g *group) placement {
	last := unplaced
	for _, x := range g.records {
		if !r.inLog && r.produced(x) && x.offset > last.offset {
			last = placement{partition: x.partition, offset: x.offset, Row: r.sortRow()}
			last.Published = x.at
			if !r.columnTime {
				last.Committed = r.mark.Committed
			}
		}
	}
	return last
}

func (w *expected) sortRow() sortkey.Row {
	return sortkey.Row{Rank: w.rank, Created: w.at, Tx: sortkey.TransactionOf(w.tx)}
}

// placements holds the delivered rows of one shard.
type placements struct {
	bySeries map[series][]placement
	count    int
}

func (o *placements) add(s series, p placement) {
	if p.offset >= 0 && o.count < maxPlacements {
		o.bySeries[s] = append(o.bySeries[s], p)
		o.count++
	}
}

// observe tests each table's key against the order in which Kafka has the rows of a shard.
func (f *gapFinder) observe(o *placements) {
	for s, all := range o.bySeries {
		slices.SortFunc(all, func(a, b placement) int {
			return cmp.Or(cmp.Compare(a.partition, b.partition), cmp.Compare(a.offset, b.offset))
		})
		table := f.names[s.table]
		key := f.SortKey(table)
		for i, second := range all[1:] {
			first := all[i]
			if first.partition != second.partition {
				continue
			}
			sorting := Sorting{table, key.IsByCommit(max(first.Rank, second.Rank))}
			seen := f.gap.Delivered[sorting]
			seen.Tied = seen.Tied || first.Rank == second.Rank
			seen.Contradicted = seen.Contradicted || key.Contradicts(first.Row, second.Row)
			// A snapshot or a recovery gives all its records one timestamp. They are in the key's order anyway.
			if first.Rank < second.Rank && first.Created != second.Created && first.Published != second.Published {
				seen.Agreeing++
			}
			f.gap.Delivered[sorting] = seen
		}
	}
}

// conflictFinder finds the Conflicts among some rows of one shard.
type conflictFinder struct {
	*gapFinder
	found *Conflicts

	tableOf map[series]int64 // of the aggregate's previous row
	ranks   map[rankedRow]bool
	rows    map[series][]sortkey.Row // unless the database numbers them
}

type rankedRow struct {
	series
	rank int64
}

func (f *gapFinder) newConflictFinder(found *Conflicts) *conflictFinder {
	return &conflictFinder{gapFinder: f, found: found, tableOf: map[series]int64{}, ranks: map[rankedRow]bool{}, rows: map[series][]sortkey.Row{}}
}

// add adds a row with a key.
func (c *conflictFinder) add(a *absentEvent, key topicKey, overtaken bool) {
	topic := c.names[a.topic]
	if overtaken {
		c.found.Overtaken.Add(topic, a.id)
	}
	if a.inLog {
		return
	}
	aggregate := series{key, c.ownerOf(a.table)}
	previous, repeated := c.tableOf[aggregate]
	c.tableOf[aggregate] = a.table
	if repeated && previous != a.table {
		c.found.AcrossTables.Add(topic, a.id)
	}

	own := series{key, a.table}
	if table := c.names[a.table]; c.SortKey(table).Basis != sortkey.Counter {
		c.rows[own] = append(c.rows[own], a.sortRow())
	} else if repeated {
		c.found.Needed[Sorting{Table: table}] = false
	}
	if ranked := (rankedRow{own, a.rank}); c.Tied {
		if c.ranks[ranked] {
			c.found.Ambiguous.Add(topic, a.id)
		}
		c.ranks[ranked] = true
	}
}

// finish examines the rows that follow each other in an aggregate.
func (c *conflictFinder) finish() {
	for s, rows := range c.rows {
		slices.SortFunc(rows, func(a, b sortkey.Row) int { return cmp.Compare(a.Rank, b.Rank) })
		table := c.names[s.table]
		key := c.SortKey(table)
		for i, second := range rows[1:] {
			first := rows[i]
			sameTransaction := first.Tx != 0 && first.Tx == second.Tx && first.Created == second.Created
			if first.Rank == second.Rank || (sameTransaction && key.Basis == sortkey.TransactionStart) {
				continue // they are Ambiguous, or something other than the time has ordered them
			}
			sorting := Sorting{table, key.IsByCommit(second.Rank)}
			c.found.Needed[sorting] = c.found.Needed[sorting] || key.Disputes(first, second)
		}
	}
}
