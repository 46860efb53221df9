package compare

import (
	"bytes"

	"github.com/outboxd/outboxd/internal/accounting/spill"
)

// topicID identifies a group.
type topicID struct {
	topic int64 // an index into Comparison.names
	id    string
}

// partitionKey identifies the records of one key in one partition.
type partitionKey struct {
	topicKey
	partition int64
}

// eventOffsets holds the offsets of the first and the last record of one event.
type eventOffsets struct {
	topicID
	key         partitionKey
	first, last int64
}

// findNotResent returns the events that an unfinished resend has yet to repeat.
//
// After a crash the connector resends recent events. Suppose that it had published 1 2 3 for a key, and has resent only
// 1 when its log is lost. The key's records are 1 2 3 1, so its last record is an old event. The connector would have
// continued with 2 and 3. A recovery must therefore publish those again, although Kafka has them. The same records
// result if the request of an instance that was cut off arrives late, and the remedy is the same.
//
// It writes the offsets of each event's first and last record to temporary files that are partitioned by key, and then
// examines each key:
//
//	event   first   last
//	1       10      13     has the key's last record, so the resend got this far
//	2       11      11     was first published after event 1, so it was not resent
//	3       12      12     likewise
func (f *gapFinder) findNotResent() (map[topicID]bool, error) {
	byKey := spill.NewSet(f.dir, "copies")
	defer byKey.Close()

	anyDuplicate := false
	addEvent := func(g *group, record *observed, first, last int64) error {
		if len(record.key) == 0 { // records without a key have no order
			return nil
		}
		anyDuplicate = anyDuplicate || first != last
		e := f.newEntry(isRecord, f.names[g.topic], g.id)
		e.bytes(record.key)
		e.int(record.partition)
		e.int(first)
		e.int(last)
		return byKey.Add(record.key, e.b)
	}
	err := f.join(stepResends, func(g *group) error {
		if f.isOneEvent(g) {
			first, last := offsetRange(g.records)
			return addEvent(g, &g.records[0], first, last)
		}
		// The records may only share an id, so each counts as an event of its own.
		for i, record := range g.records {
			if err := addEvent(g, &g.records[i], record.offset, record.offset); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}

	notResent := map[topicID]bool{}
	if !anyDuplicate { // a resend would have left a second record of some event
		return notResent, nil
	}
	err = byKey.EachShard(nil, func(each spill.Entries) error { return addNotResent(each, notResent) })
	return notResent, err
}

// offsetRange returns the lowest and the highest offset of records, which must not be empty.
func offsetRange(records []observed) (first, last int64) {
	first = records[0].offset
	last = records[0].offset
	for _, record := range records {
		first = min(first, record.offset)
		last = max(last, record.offset)
	}
	return first, last
}

// isOneEvent reports whether the group has records, and they are all copies of one event in one partition.
func (f *gapFinder) isOneEvent(g *group) bool {
	if len(g.records) <= 1 {
		return len(g.records) == 1
	}
	if len(f.candidatesOf(g)) > 1 { // several outbox rows have this id
		return false
	}
	first := &g.records[0]
	for _, record := range g.records {
		sameContents := bytes.Equal(record.key, first.key) && record.digest == first.digest
		if !sameContents || record.partition != first.partition {
			return false
		}
	}
	return true
}

// addNotResent adds to notResent the events of one shard that the resend has not reached.
func addNotResent(eachEntry spill.Entries, notResent map[topicID]bool) error {
	lastSent, err := lastRecordEvents(eachEntry)
	if err != nil {
		return err
	}
	return eachEntry(func(b []byte) error {
		event := readEventOffsets(b)
		if event.first > lastSent[event.key].first {
			notResent[event.topicID] = true
		}
		return nil
	})
}

// lastRecordEvents returns, for each key of a shard, the event that the key's last record belongs to.
func lastRecordEvents(eachEntry spill.Entries) (map[partitionKey]eventOffsets, error) {
	lastSent := map[partitionKey]eventOffsets{}
	err := eachEntry(func(b []byte) error {
		event := readEventOffsets(b)
		if known, ok := lastSent[event.key]; !ok || event.last > known.last {
			lastSent[event.key] = event
		}
		return nil
	})
	return lastSent, err
}

// readEventOffsets decodes an entry that findNotResent has written.
func readEventOffsets(b []byte) eventOffsets {
	e := entry{b}
	e.readInt() // the entry's type, which is always isRecord
	topic := e.readInt()
	id := e.readBytes()
	key := e.readBytes()
	return eventOffsets{
		topicID: topicID{topic, string(id)},
		key:     partitionKey{topicKey: topicKey{topic, string(key)}, partition: e.readInt()},
		first:   e.readInt(),
		last:    e.readInt(),
	}
}
