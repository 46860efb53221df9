package evidence

import (
	"context"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source/tenant"
)

// DeadLetters reads the dead-letter topic, as deadletter.Log does.
type DeadLetters interface {
	// ParkedEvents passes each event of the entries to visit. It returns the IDs of the entries whose events are not
	// all known.
	ParkedEvents(ctx context.Context, entries []checkpoint.Parked, visit func(table string, id []byte)) (incomplete []string, err error)
}

// parkedCache finds the ids of the parked events, which are not delivered although the checkpoint has passed them. A
// parked entry has only the number of its events, and their offsets in the dead-letter topic, from Next up to Last. The
// ids are in the letters, which are cached so that they need not be read for every checkpoint.
//
// The zero value is that of no entries.
type parkedCache struct {
	entries    map[string]checkpoint.Parked // by ID
	events     eventSet
	incomplete []string // IDs of the entries whose events are not all known
}

// update returns the events of entries. Unless an event has been released or dropped since the previous call, it reads
// only the letters that were added.
func (c *parkedCache) update(ctx context.Context, deadLetters DeadLetters, entries []checkpoint.Parked) (eventSet, error) {
	toRead, onlyAdded := c.additions(entries)
	if !onlyAdded {
		*c = parkedCache{}
		toRead = entries
	}

	if deadLetters == nil { // there is no dead-letter topic to read
		for _, e := range toRead {
			c.incomplete = append(c.incomplete, e.ID)
		}
	} else if len(toRead) > 0 {
		incomplete, err := deadLetters.ParkedEvents(ctx, toRead, c.events.add)
		if err != nil {
			return eventSet{}, err
		}
		c.incomplete = append(c.incomplete, incomplete...)
	}

	c.entries = make(map[string]checkpoint.Parked, len(entries))
	for _, e := range entries {
		c.entries[e.ID] = e
	}

	c.excludeIncomplete()
	return c.events, nil
}

// excludeIncomplete handles the entries whose events are not all known. Such an entry may hold any row, so all rows of
// the tables that it may concern count as parked.
func (c *parkedCache) excludeIncomplete() {
	slices.Sort(c.incomplete)
	c.incomplete = slices.Compact(c.incomplete)
	for _, id := range c.incomplete {
		table := anyTable // an aggregate or a topic can have events of several tables
		entry := c.entries[id]
		if !entry.Whole && entry.Key == nil { // neither a topic nor an aggregate, but a single event
			table = entry.Table
		}
		why := fmt.Sprintf("the dead-letter topic does not identify all events of the entry %s; check OUTBOXD_DEAD_LETTER_TOPIC, then release or drop the entry", cmdline.ShellQuote(id))
		c.events.noteIncomplete(table, why)
	}
}

// additions returns the entries cut down to the letters that the cache lacks. It reports false if the cache must be
// rebuilt instead, as when it may have events that are no longer parked.
//
// Say that an entry had 3 events between the offsets 10 (Next) and 13 (Last), and now has 5 between 10 and 20. The
// result has an entry with 2 events between 13 and 20.
func (c *parkedCache) additions(entries []checkpoint.Parked) (added []checkpoint.Parked, ok bool) {
	if len(c.entries) == 0 {
		return entries, true
	}
	stillParked := 0
	for _, e := range entries {
		old, known := c.entries[e.ID]
		if !known {
			added = append(added, e)
			continue
		}
		stillParked++

		grew := e.Last > old.Last && e.Events > old.Events
		switch {
		case e.Next != old.Next || !e.Since.Equal(old.Since): // events were released, or it was parked again
			return nil, false
		case e.Last == old.Last && e.Events == old.Events: // unchanged
		case old.Last == 0 || !grew: // it is not known which letters are new
			return nil, false
		default:
			e.Next = old.Last
			e.Events -= old.Events
			added = append(added, e)
		}
	}
	return added, stillParked == len(c.entries)
}

// ParkedBeforeMove returns the advice for the entries that a move would reorder, which is empty if there are none.
//
// An entry holds back the later events of its topic and key, so it holds back none once those have changed. The
// exception is an entry for a bad topic name, whose fix is a move.
func ParkedBeforeMove(entries []checkpoint.Parked) fault.Advice {
	var ids []string
	for i := range entries {
		if e := &entries[i]; !e.ByTable() && e.Reason != sink.ReasonBadTopic {
			ids = append(ids, e.ID)
		}
	}
	if len(ids) == 0 {
		return fault.Advice{}
	}
	return fault.Join(
		fault.Do("Events are parked as %.300q. After the move, later events overtake them, and some may be released to the earlier topic.", tenant.Some(ids)),
		fault.Run("Unless the change is their printed fix, first release them with the earlier settings, or wait until the delayed ones are due. To see them, run:", "outboxd parked list"))
}
