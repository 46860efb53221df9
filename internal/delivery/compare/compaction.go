package compare

import (
	"slices"

	"github.com/outboxd/outboxd/internal/delivery/spill"
)

// Compaction removes a record when its key has a later one, and eventually removes a
// tombstone too. Records that remain, and tombstones that do not, are therefore written to the
// same files as the absent events of their key, as possible successors.

// Cleanup summarizes a topic's cleanup.policy.
type Cleanup int

// The values of Cleanup.
const (
	NotCompacting Cleanup = iota
	Compacting
	CleanupUnknown // the topic's settings could not be read
)

type topicKey struct {
	topic int64
	key   string
}

// addSuccessor writes a record to its key's file if the topic may be compacted.
func (c *Comparison) addSuccessor(absent *spill.Set, g *group, f *observed) error {
	if all := c.extents[c.names[g.topic]]; len(f.key) == 0 || len(all) == 0 || all[0].Cleanup == NotCompacting {
		return nil
	}
	e := c.newEntry(isSuccessor, c.names[g.topic], g.id)
	e.bytes(f.key)
	return absent.Add(f.key, e.b)
}

// readReplacedKeys returns the keys of one shard that have a record, or a tombstone that has none.
func readReplacedKeys(each spill.Entries) (map[topicKey]bool, error) {
	keys := map[topicKey]bool{}
	err := each(func(b []byte) error {
		r := entry{b}
		switch kind, topic, _ := r.readInt(), r.readInt(), r.readBytes(); kind {
		case isSuccessor:
			keys[topicKey{topic, string(r.readBytes())}] = true
		case isEvent:
			if w := readExpected(&r); w.tombstone && len(w.key) > 0 {
				keys[topicKey{topic, string(w.key)}] = true
			}
		}
		return nil
	})
	return keys, err
}

// mayBeCompacted reports whether the event's topic may be compacted, and its partition has offsets without a record.
func (a *absentEvent) mayBeCompacted(all []extent) bool {
	return slices.ContainsFunc(all, func(e extent) bool {
		return e.Cleanup != NotCompacting && e.records < e.End-e.Start && a.mayBeIn(e.Partition, len(all))
	})
}
