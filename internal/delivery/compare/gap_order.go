package compare

import (
	"cmp"
	"slices"
)

// TableOrder is what FindGap learns about the order of one table's rows.
type TableOrder struct {
	// Contradicted means that two delivered events of a key are in Kafka in the reverse order of their ranks.
	Contradicted bool
	// Needed means that a key has several rows to publish.
	Needed bool
}

// maxPlacements limits the records of a shard that are examined for a contradiction.
const maxPlacements = 20_000

// A placement is where Kafka has the first record of a row.
type placement struct{ partition, offset, rank int64 }

// unplaced is the placement of an entry that says nothing about the order.
var unplaced = placement{offset: -1}

func (r *candidate) placeIn(g *group) placement {
	first := unplaced
	for _, x := range g.records {
		earliest := first == unplaced || x.offset < first.offset
		if !r.inLog && r.produced(x) && earliest {
			first = placement{partition: x.partition, offset: x.offset}
		}
	}
	return first
}

// shardOrder collects the evidence of one shard for Gap.Orders and Gap.AcrossTables.
type shardOrder struct {
	placed  map[series][]placement
	count   int
	tableOf map[series]int64 // of the aggregate's last row to publish
}

func (o *shardOrder) addRecord(s series, p placement) {
	if p.offset >= 0 && o.count < maxPlacements {
		o.placed[s] = append(o.placed[s], p)
		o.count++
	}
}

// noteContradictions examines the records that were added to o.
func (f *gapFinder) noteContradictions(o *shardOrder) {
	for s, all := range o.placed {
		slices.SortFunc(all, func(a, b placement) int {
			return cmp.Or(cmp.Compare(a.partition, b.partition), cmp.Compare(a.offset, b.offset))
		})
		for i, p := range all[1:] {
			if p.partition == all[i].partition && p.rank < all[i].rank {
				f.orderOf(s.table).Contradicted = true
			}
		}
	}
}

// noteFromTable notes a row that is going to be published from its table.
func (f *gapFinder) noteFromTable(o *shardOrder, a *absentEvent, key topicKey) {
	aggregate := series{key, f.ownerOf(a.table)}
	switch table, repeated := o.tableOf[aggregate]; {
	case !repeated:
	case table == a.table:
		f.orderOf(table).Needed = true
	default:
		f.gap.AcrossTables.Add(f.names[a.topic], a.id)
	}
	o.tableOf[aggregate] = a.table
}

func (f *gapFinder) orderOf(table int64) *TableOrder {
	if f.gap.Orders == nil {
		f.gap.Orders = map[string]*TableOrder{}
	}
	name := f.names[table]
	if f.gap.Orders[name] == nil {
		f.gap.Orders[name] = &TableOrder{}
	}
	return f.gap.Orders[name]
}
