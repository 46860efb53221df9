package deadletter

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
)

// This file has the passes over the topic that need only the metadata headers of the letters, and not their values.
// A letter is a parked event as the topic stores it; see doc.go.

// scan visits the connector's records from offset from, and up to offset upTo if that is not 0. It first waits until
// no open transaction hides any of them, and returns the range of offsets that the topic had then, cut off at upTo.
// A topic that does not exist has no records.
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

// metadataOf returns a metadata header, or nil. Record.Header would prefer an event's own header of the same name.
func metadataOf(r *kafkaconn.Record, name string) []byte {
	value, _ := metadataValue(r.Headers, name)
	return value
}

// AllEvents calls visit for each of the connector's events that the topic still holds, whether it is parked, released
// or dropped. An event may be visited more than once, and id is valid only during the call.
func (l *Log) AllEvents(ctx context.Context, visit func(table string, id []byte)) error {
	const from, upTo = 0, 0 // the whole topic
	_, err := l.scan(ctx, from, upTo, func(r *kafkaconn.Record) {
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

// ReadableEvents is EventsSinceDeletion, but it is no error if the topic may not be read.
func (l *Log) ReadableEvents(ctx context.Context, visit func(table string, id []byte)) error {
	err := l.EventsSinceDeletion(ctx, visit)
	if kafkaconn.Denied(err) {
		return nil
	}
	return err
}

// Extend brings a checkpoint's parked entries up to date. An entry's Last is the offset after its last letter. In the
// result, it also covers the letters that were written after the checkpoint was saved.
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
	const upTo = 0 // the end of the topic
	_, err := l.scan(ctx, from, upTo, func(r *kafkaconn.Record) {
		if e := byID[string(metadataOf(r, headerEntry))]; e != nil && endsLetter(r) {
			e.Last = max(e.Last, r.Offset+1)
		}
	})
	return entries, err
}
