package poller

import (
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/sink/kafka/partitioner"
)

// conclusiveOdds are those against an unrelated partitioner placing all keys alike, from which on that is no chance.
const conclusiveOdds = 5000

// comparePartitions compares the partitions of the records that have a key. The pairs of all topics count together, so
// it needs far fewer keys than check's comparison of each topic.
func (c *comparison) comparePartitions() {
	route := c.route()
	moved := func(p partitioner.Partitioner) (n int) {
		for _, e := range c.pairs {
			ours, _ := route(e.row)
			if !ours.Pinned && e.hasChoice() {
				ours.Partition = p.Partition(e.record.Key, e.Partitions)
			}
			if (ours.Pinned || e.hasChoice()) && ours.Partition != e.record.Partition {
				n++
			}
		}
		return n
	}
	odds := c.oddsAgainstChance()
	n := moved(partitioner.Named(c.config.Kafka.Partitioner))
	if n == 0 {
		if odds > 1 && odds < conclusiveOdds {
			c.remarks = append(c.remarks, "too few keys show whether other keys keep their partitions")
		}
		return
	}

	c.differences = append(c.differences, fmt.Sprintf("%d of %d are in another partition than outboxd would choose", n, len(c.pairs)))
	names := partitioner.Names()
	if i := slices.IndexFunc(names, func(name string) bool { return moved(partitioner.Named(name)) == 0 }); i >= 0 && odds >= conclusiveOdds {
		c.partitioner = names[i]
		return
	}
	c.unsolved = append(c.unsolved, fault.Do("check cannot tell how the poller chooses a partition. "+
		"Set OUTBOXD_KAFKA_PARTITIONER to that of its client, or let the consumers catch up before you start outboxd."))
}

// hasChoice reports whether the key of the event's record has chosen one of several partitions.
func (e *event) hasChoice() bool { return e.record.Key != nil && e.Partitions > 1 }

// oddsAgainstChance returns the number of ways to place the pairs' distinct keys. A key counts once, whatever its topics.
func (c *comparison) oddsAgainstChance() float64 {
	odds, seen := 1.0, map[string]bool{}
	for _, e := range c.pairs {
		if key := string(e.record.Key); e.hasChoice() && !seen[key] {
			odds, seen[key] = odds*float64(e.Partitions), true
		}
	}
	return odds
}
