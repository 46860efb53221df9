package deadletter

import (
	"bytes"
	"context"
	"errors"
	"math"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/internal/delivery/ledger"
)

// An aggregate identifies the letters that are ordered among themselves.
type aggregate struct{ entry, key string }

// A parkedEvent identifies the event of a letter.
type parkedEvent struct{ table, id string }

// Superseded calls visit, perhaps more than once, for the events that an unfinished resend has superseded. If an
// aggregate's letters are 1 2 3 1, a release would end with an old event. run would continue with 2 and 3, so a recovery
// must park them again too.
func (l *Log) Superseded(ctx context.Context, entries []checkpoint.Parked, visit func(table string, id []byte)) error {
	seen, resentUpTo := ledger.RowIDs{}, map[aggregate]parkedEvent{} // only the aggregates that end with a copy
	err := l.eachOrderedLetter(ctx, entries, func(a aggregate, e parkedEvent) {
		if seen.Contains(e.table, []byte(e.id)) {
			resentUpTo[a] = e
			return
		}
		seen.Add(e.table, []byte(e.id))
		delete(resentUpTo, a)
	})
	if err != nil || len(resentUpTo) == 0 {
		return err
	}
	earlier, reached := ledger.RowIDs{}, map[aggregate]bool{}
	return l.eachOrderedLetter(ctx, entries, func(a aggregate, e parkedEvent) {
		switch last, resent := resentUpTo[a]; {
		case !resent:
		case !reached[a]:
			earlier.Add(e.table, []byte(e.id))
			reached[a] = e == last
		case !earlier.Contains(e.table, []byte(e.id)):
			visit(e.table, []byte(e.id))
		}
	})
}

// eachOrderedLetter visits the entries' complete letters that have a key and an id.
func (l *Log) eachOrderedLetter(ctx context.Context, entries []checkpoint.Parked, visit func(aggregate, parkedEvent)) error {
	if len(entries) == 0 {
		return nil
	}
	byID, from := map[string]*checkpoint.Parked{}, int64(math.MaxInt64)
	for i := range entries {
		byID[entries[i].ID] = &entries[i]
		from = min(from, entries[i].Next)
	}
	extent, err := l.waitStable(ctx, 0)
	if errors.Is(err, errNoTopic) {
		return nil
	}
	if err != nil {
		return err
	}
	return l.cfg.Conn.Read(ctx, []kafkaconn.Extent{extent.From(from)}, func(r *kafkaconn.Record) error {
		header := func(name string) string {
			value, _ := metadataValue(r.Headers, name)
			return string(value)
		}
		e := byID[header(headerEntry)]
		if e == nil || header(headerName) != l.cfg.Name || r.Offset < e.Next || !endsLetter(r) {
			return nil
		}
		key := e.Key
		if e.Whole {
			key = r.Key
		}
		if id := header(headerID); key != nil && id != "" {
			visit(aggregate{e.ID, string(key)}, parkedEvent{header(headerTable), id})
		}
		return nil
	})
}

// endsLetter reports whether r is a letter's only or last part. A crash may have left a letter without its last parts.
func endsLetter(r *kafkaconn.Record) bool {
	part, _ := metadataValue(r.Headers, headerPart)
	number, count, _ := bytes.Cut(part, []byte("/"))
	return bytes.Equal(number, count)
}
