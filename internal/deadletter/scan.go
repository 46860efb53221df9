package deadletter

import (
	"bytes"
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

// AllEvents calls visit for each of the connector's events that the topic still holds, whether it is parked, released
// or dropped. An event may be visited more than once, and id is valid only during the call.
func (l *Log) AllEvents(ctx context.Context, visit func(table string, id []byte)) error {
	_, err := l.scan(ctx, 0, toEnd, func(r *kafkaconn.Record) {
		visit(string(metadataOf(r, headerTable)), metadataOf(r, headerID))
	})
	return err
}

// EventsUntil is AllEvents for the letters that were written no later than until. It does not wait for open
// transactions. A connector that is denied access to the topic has not parked anything, so that is no error.
func (l *Log) EventsUntil(ctx context.Context, until time.Time, visit func(table string, id []byte)) error {
	extent, err := l.extent(ctx)
	if errors.Is(err, errNoTopic) || kafkaconn.Denied(err) {
		return nil
	}
	if err != nil {
		return err
	}
	visitEarlier := func(r *kafkaconn.Record) {
		if !r.Timestamp.After(until) {
			visit(string(metadataOf(r, headerTable)), metadataOf(r, headerID))
		}
	}
	return l.cfg.Conn.ReadRetained(ctx, []kafkaconn.Extent{extent}, l.onlyOwn(visitEarlier), func(kafkaconn.Extent) {})
}

// DeletionNote returns the record which says that an operator has deleted the connector's checkpoint, and so has given
// up the letters before it. It is no letter, and lacks the header by which the releases find a connector's letters.
func (l *Log) DeletionNote() sink.Message {
	return sink.Message{Topic: l.cfg.Topic, Pinned: true, Headers: []sink.Header{textHeader(headerDeleted, l.cfg.Name)}}
}

// EventsSinceDeletion is AllEvents for the letters after the connector's last DeletionNote. If the checkpoint is gone,
// any of them may still have been parked. It does not wait for open transactions.
func (l *Log) EventsSinceDeletion(ctx context.Context, visit func(table string, id []byte)) error {
	extent, err := l.extent(ctx)
	if errors.Is(err, errNoTopic) {
		return nil
	}
	if err != nil {
		return err
	}

	ignoreExpired := func(kafkaconn.Extent) {}
	const none = -1
	first := int64(none) // the offset of the first such letter
	err = l.cfg.Conn.ReadRetained(ctx, []kafkaconn.Extent{extent}, func(r *kafkaconn.Record) error {
		switch {
		case string(metadataOf(r, headerDeleted)) == l.cfg.Name:
			first = none
		case first == none && string(metadataOf(r, headerConnector)) == l.cfg.Name:
			first = r.Offset
		}
		return nil
	}, ignoreExpired)
	if err != nil || first == none {
		return err
	}
	visitEvent := func(r *kafkaconn.Record) { visit(string(metadataOf(r, headerTable)), metadataOf(r, headerID)) }
	return l.cfg.Conn.ReadRetained(ctx, []kafkaconn.Extent{extent.From(first)}, l.onlyOwn(visitEvent), ignoreExpired)
}

// ReadableEvents is EventsSinceDeletion, but it is no error if the topic may not be read.
func (l *Log) ReadableEvents(ctx context.Context, visit func(table string, id []byte)) error {
	err := l.EventsSinceDeletion(ctx, visit)
	if kafkaconn.Denied(err) {
		return nil
	}
	return err
}

// Extend brings a checkpoint's entries up to date, so that the Last of each also covers the letters that were written
// after the checkpoint was saved.
//
// Suppose that the checkpoint covers the letters of events 1 and 2, the letter of 3 is written, and the position is
// lost before the next save. A recovery that did not know of that letter would park 3 again, and the release would
// publish it twice.
func (l *Log) Extend(ctx context.Context, entries []checkpoint.Parked) ([]checkpoint.Parked, error) {
	entries = slices.Clone(entries)
	byID := map[string]*checkpoint.Parked{}
	from := int64(math.MaxInt64)
	for i := range entries {
		if e := &entries[i]; e.Last > 0 { // 0 means unknown, and such an entry is read to the end of the topic anyway
			byID[e.ID] = e
			from = min(from, e.Last)
		}
	}
	if len(byID) == 0 {
		return entries, nil
	}
	_, err := l.scan(ctx, from, toEnd, func(r *kafkaconn.Record) {
		if e := byID[string(metadataOf(r, headerEntry))]; e != nil && endsLetter(r) {
			e.Last = max(e.Last, r.Offset+1)
		}
	})
	return entries, err
}

// ParkedEvents calls visit for every event of the entries, in one pass over the topic. An event may be visited more
// than once, and id is valid only during the call. The result lists the IDs of the entries whose events were not all
// identified, because letters are missing from the topic or the id of an unroutable row is unknown.
// It may be called from any goroutine.
func (l *Log) ParkedEvents(ctx context.Context, entries []checkpoint.Parked, visit func(table string, id []byte)) (incomplete []string, err error) {
	if len(entries) == 0 {
		return nil, nil
	}

	ranges, from, upTo := rangesOf(entries)
	counter := eventCounter{entries: map[string]*countedEntry{}, visit: visit}
	for id, offsets := range ranges {
		counter.entries[id] = &countedEntry{letterRange: offsets}
	}
	extent, err := l.scan(ctx, from, upTo, counter.add)
	if err != nil {
		return nil, err
	}

	for _, e := range entries {
		found := counter.entries[e.ID]
		// The count alone is not proof. Say that event 1 was written once and event 2 twice. If retention has deleted
		// event 1, there are still two letters for two events. So the topic must also have the entry's whole range.
		truncated := extent.Start > e.Next || extent.End < e.Last
		if truncated || found.letters < e.Events || found.unidentified {
			incomplete = append(incomplete, e.ID)
		}
	}
	return incomplete, nil
}

// eventCounter identifies events by the metadata headers of their letters, without assembling the values.
type eventCounter struct {
	entries map[string]*countedEntry // by ID
	visit   func(table string, id []byte)
}

type countedEntry struct {
	letterRange
	letters      int  // found so far
	unidentified bool // one of them is an unroutable row without an id
}

// add counts and visits the letter that r begins, if it belongs to one of the entries.
func (c *eventCounter) add(r *kafkaconn.Record) {
	e := c.entries[string(metadataOf(r, headerEntry))]
	if e == nil || !e.contains(r.Offset) {
		return
	}
	// A large letter is split into the records 1/M to M/M, of which only the first counts.
	if part := metadataOf(r, headerPart); part != nil && !bytes.HasPrefix(part, []byte("1/")) {
		return
	}

	e.letters++
	id := metadataOf(r, headerID)
	if len(id) == 0 && string(metadataOf(r, headerForm)) == formRow {
		e.unidentified = true
	} else {
		c.visit(string(metadataOf(r, headerTable)), id)
	}
}

// An aggregate identifies the letters that must be published in order: those with the same key in one parked entry.
type aggregate struct{ entry, key string }

type parkedEvent struct{ table, id string }

// Superseded calls visit, perhaps more than once, for the events that a recovery must park again although they have
// letters. The need arises like this:
//
//  1. Events 1, 2 and 3 of an aggregate are parked, and outboxd crashes before it saves its position.
//  2. After the restart it reads them again, and writes a second letter for 1. The letters are now 1 2 3 1.
//  3. The position is lost before it writes 2 and 3 again.
//
// A release would end with event 1, and so leave consumers with an old state. Superseded visits 2 and 3, so that the
// recovery completes the resend: 1 2 3 1 2 3.
func (l *Log) Superseded(ctx context.Context, entries []checkpoint.Parked, visit func(table string, id []byte)) error {
	resentUpTo, err := l.trailingDuplicates(ctx, entries)
	if err != nil {
		return err
	}
	if len(resentUpTo) == 0 {
		return nil
	}

	// In each of those aggregates, find the first letter of the event at which the resend ended. Visit the events
	// after it, except for the duplicates of that event and of earlier ones.
	reached := map[aggregate]bool{}
	earlier := evidence.RowIDs{}
	return l.eachOrderedLetter(ctx, entries, func(a aggregate, event parkedEvent) {
		last, resent := resentUpTo[a]
		if !resent {
			return
		}
		id := []byte(event.id)
		switch {
		case !reached[a]:
			earlier.Add(event.table, id)
			reached[a] = event == last
		case !earlier.Contains(event.table, id):
			visit(event.table, id)
		}
	})
}

// trailingDuplicates returns the aggregates whose last letter repeats an earlier one, each with that letter's event.
func (l *Log) trailingDuplicates(ctx context.Context, entries []checkpoint.Parked) (map[aggregate]parkedEvent, error) {
	seen := evidence.RowIDs{}
	duplicates := map[aggregate]parkedEvent{}
	err := l.eachOrderedLetter(ctx, entries, func(a aggregate, event parkedEvent) {
		if seen.Contains(event.table, []byte(event.id)) {
			duplicates[a] = event
			return
		}
		seen.Add(event.table, []byte(event.id))
		delete(duplicates, a)
	})
	if err != nil {
		return nil, err
	}
	return duplicates, nil
}

// eachOrderedLetter visits the entries' complete letters that have a key and an id, in the order of the topic.
func (l *Log) eachOrderedLetter(ctx context.Context, entries []checkpoint.Parked, visit func(aggregate, parkedEvent)) error {
	if len(entries) == 0 {
		return nil
	}
	byID := map[string]*checkpoint.Parked{}
	from := int64(math.MaxInt64)
	for i := range entries {
		byID[entries[i].ID] = &entries[i]
		from = min(from, entries[i].Next)
	}

	_, err := l.scan(ctx, from, toEnd, func(r *kafkaconn.Record) {
		entry := byID[string(metadataOf(r, headerEntry))]
		waiting := entry != nil && r.Offset >= entry.Next // the letters before Next are no longer parked
		if !waiting || !endsLetter(r) {
			return
		}
		key := entry.Key
		if entry.Whole { // a parked topic has the letters of many aggregates
			key = r.Key
		}
		id := metadataOf(r, headerID)
		if key == nil || len(id) == 0 {
			return
		}
		event := parkedEvent{table: string(metadataOf(r, headerTable)), id: string(id)}
		visit(aggregate{entry: entry.ID, key: string(key)}, event)
	})
	return err
}

// toEnd is the upTo of a scan that reads to the end of the topic.
const toEnd = 0

// scan visits the connector's records from offset from up to offset upTo. It first waits until no open transaction
// hides any of them, and returns the range of offsets that the topic had then, cut off at upTo. A topic that does not
// exist has no records.
func (l *Log) scan(ctx context.Context, from, upTo int64, visit func(*kafkaconn.Record)) (kafkaconn.Extent, error) {
	extent, err := l.waitStable(ctx, upTo)
	if errors.Is(err, errNoTopic) {
		return extent, nil
	}
	if err != nil {
		return extent, err
	}
	expired := func(rest kafkaconn.Extent) { extent.Start = rest.Start }
	err = l.cfg.Conn.ReadRetained(ctx, []kafkaconn.Extent{extent.From(from)}, l.onlyOwn(visit), expired)
	return extent, err
}

// onlyOwn returns a visitor that calls visit for this connector's records only. Other connectors may share the topic.
func (l *Log) onlyOwn(visit func(*kafkaconn.Record)) func(*kafkaconn.Record) error {
	return func(r *kafkaconn.Record) error {
		if string(metadataOf(r, headerConnector)) == l.cfg.Name {
			visit(r)
		}
		return nil
	}
}
