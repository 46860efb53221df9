package compare

import "slices"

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

// newest tracks the highest ID and the latest time among events of one key.
type newest struct {
	any, numeric bool
	id, at       int64
}

func (n *newest) add(id []byte, at int64) {
	if v, ok := numericID(id); ok && (!n.numeric || v > n.id) {
		n.numeric, n.id = true, v
	}
	n.any, n.at = true, max(n.at, at)
}

// covers reports whether a is no later than the newest event.
func (n newest) covers(a *absentEvent) tristate {
	id, numeric := numericID(a.id)
	switch {
	case !n.any:
		return no
	case numeric && n.numeric:
		return tristateOf(id <= n.id)
	case a.at != 0 && n.at != 0:
		return tristateOf(a.at <= n.at)
	}
	return unknown
}

// successors are the events of one key that could have superseded an absent one.
type successors struct{ records, absentTombstones newest }

type topicKey struct {
	topic int64
	key   string
}

// addSuccessor writes a record to its key's file if the topic may be compacted.
func (c *Comparison) addSuccessor(absent *spill, g *group, f *observed) error {
	if all := c.extents[c.names[g.topic]]; len(f.key) == 0 || len(all) == 0 || all[0].Cleanup == NotCompacting {
		return nil
	}
	at := f.at
	if len(g.events) > 0 { // compare row times with row times where possible
		at = g.events[0].at
	}
	e := c.newEntry(isSuccessor, c.names[g.topic], g.id)
	e.bytes(f.key)
	e.int(at)
	return absent.add(f.key, e.b)
}

// readSuccessors collects the successors of each key in one shard.
func readSuccessors(each entries) (map[topicKey]successors, error) {
	all := map[topicKey]successors{}
	err := each(func(b []byte) error {
		r := entry{b}
		switch kind, topic, id := r.readInt(), r.readInt(), r.readBytes(); kind {
		case isSuccessor:
			k := topicKey{topic, string(r.readBytes())}
			s := all[k]
			s.records.add(id, r.readInt())
			all[k] = s
		case isEvent:
			if w := readExpected(&r); w.tombstone && len(w.key) > 0 {
				k := topicKey{topic, string(w.key)}
				s := all[k]
				s.absentTombstones.add(id, w.at)
				all[k] = s
			}
		}
		return nil
	})
	return all, err
}

// mayBeRemoved reports whether the event's partition has offsets without a record.
func (a *absentEvent) mayBeRemoved(all []extent) bool {
	return slices.ContainsFunc(all, func(e extent) bool { return e.records < e.End && a.mayBeIn(e.Partition, len(all)) })
}

// compacted reports whether compaction explains the event's absence. The string is the detail for an unknown result.
func (c *Comparison) compacted(a *absentEvent, s successors) (tristate, string) {
	all := c.extents[c.names[a.topic]]
	partial := slices.ContainsFunc(all, func(e extent) bool { return e.Partial && a.mayBeIn(e.Partition, len(all)) })
	if !a.mayBeRemoved(all) || all[0].Cleanup == NotCompacting {
		return no, ""
	}
	superseded := s.records.covers(a)
	if !s.records.any && all[0].Cleanup == Compacting && !c.progress.Lost && c.pending(a) != yes {
		if superseded = s.absentTombstones.covers(a); superseded != no && partial {
			return unknown, "compacted or lost: its key ends in a tombstone; run verify without --since to read the older records"
		}
	}
	switch {
	case superseded == no:
		return no, ""
	case all[0].Cleanup == CleanupUnknown:
		return unknown, "compacted or lost: its key has another record, and the topic's cleanup.policy is unreadable without DescribeConfigs"
	}
	return superseded, "compacted or lost: without a time or a numeric id, the latest event of its key is unknown"
}
