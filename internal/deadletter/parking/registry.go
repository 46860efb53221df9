package parking

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

// Entry is a queue of letters, which lie between the offsets Next and Last. There are four kinds:
//
//	topic      Whole is set   blocks every event for Topic
//	table      ByTable        blocks the events of Table that have this key, whatever their topic
//	aggregate  Key is set     blocks the events for Topic that have this key
//	keyless    no key         blocks nothing, because an event without a key has no order
//
// A new event joins the first kind that blocks it. So if an aggregate has letters in several entries, those in the later
// kind are the older ones.
type Entry struct {
	checkpoint.Parked
	durable bool         // its first letter is acknowledged; until then it stays out of checkpoints
	removed bool         // from the registry
	fix     fault.Advice // of its latest rejection; the checkpoint does not store it
	due     time.Time    // of its first event, if that is delayed; zero until this process has routed that event

	missingTopic string // for which its first event waits, now that it is due
}

// WaitsFor returns the id of the rejected event that a new member of e waits for. It returns "" if the new member is
// that rejected event, which happens when the log is read again after a crash.
func (e *Entry) WaitsFor(memberID string) string {
	if memberID == e.Event {
		return ""
	}
	return e.Event
}

// LetterError turns the rejection of one of e's letters into a fault, because the event has nowhere else to go. It
// returns other errors unchanged. Like any error that the status can show, it omits the entry's id, which has the key.
func (e *Entry) LetterError(err error) error {
	refusal := asRefusal(err)
	if refusal == nil {
		return err
	}
	return fault.New(fault.CodeEventRefused, fault.ExitRefused, err,
		fmt.Sprintf("the dead-letter topic rejected a write for event %q in %s", e.Event, e.Table),
		fixOf(refusal))
}

// isKeyless reports whether e is a single event without a key, which blocks no other event.
func (e *Entry) isKeyless() bool { return !e.Whole && e.Key == nil }

// add counts an acknowledged letter. end is the offset after it, or 0 if that is unknown.
func (e *Entry) add(end int64) {
	if end > 0 {
		// Last must not move back, which would hide letters. end can be lower if OUTBOXD_DEAD_LETTER_TOPIC was changed.
		end = max(end, e.Last)
	}
	e.durable = true
	e.Last = end
	e.Events++
}

// consume removes the first letter, which ends at offset next.
func (e *Entry) consume(next int64) {
	e.Next = next
	e.Events = max(0, e.Events-1)
}

// Registry indexes the parked entries, to decide for each new event whether it must be parked behind an earlier one.
// The zero value is empty.
//
// Only one goroutine at a time adds and removes entries: the engine's publishing goroutine while it runs, and otherwise
// the engine's supervisor. That goroutine locks mu to write, but reads the maps without it. Entries and Find always
// lock, and may be called from any goroutine.
type Registry struct {
	mu          sync.Mutex
	byTopic     map[string]*topicEntries // the entries that block other events by topic
	byTableKey  map[string][]*Entry      // those that do so by table, by their key
	byID        map[string]*Entry
	order       []*Entry            // sorted by ID, with some removed ones
	added       []*Entry            // not yet in order
	sorted      []checkpoint.Parked // cached result of Entries; nil if stale
	lastRemoval time.Time           // kept because a new entry must not include the letters of a removed one

	// A recovery has an engine of its own for the events that go ahead of the parked ones. The entries that this engine
	// finds at its start block nothing, and passed has their IDs. In any other engine it is nil.
	passed         map[string]bool
	passedKeys     map[string]bool // of those entries
	publishesAhead func() bool     // may be nil
}

// topicEntries are the entries of one destination topic.
type topicEntries struct {
	whole *Entry            // nil unless the whole topic is parked
	byKey map[string]*Entry // its parked aggregates
}

// Entries returns the durable entries, sorted by ID. The result is shared and must not be modified.
func (r *Registry) Entries() []checkpoint.Parked {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.sorted == nil && len(r.byID) > 0 {
		r.mergeAddedLocked()
		r.order = slices.DeleteFunc(r.order, func(e *Entry) bool { return e.removed })
		r.sorted = make([]checkpoint.Parked, 0, len(r.order))
		for _, e := range r.order {
			if e.durable {
				r.sorted = append(r.sorted, e.Parked)
			}
		}
	}
	return r.sorted
}

// mergeAddedLocked moves the added entries into order. Sorting all entries for each save would cost far more.
func (r *Registry) mergeAddedLocked() {
	if len(r.added) == 0 {
		return
	}
	compare := func(a, b *Entry) int { return strings.Compare(a.ID, b.ID) }
	slices.SortFunc(r.added, compare)
	merged, rest := make([]*Entry, 0, len(r.order)+len(r.added)), r.order
	for _, e := range r.added {
		i, _ := slices.BinarySearchFunc(rest, e, compare)
		merged = append(append(merged, rest[:i]...), e)
		rest = rest[i:]
	}
	merged = append(merged, rest...)
	r.order, r.added = merged, nil
}

// Find returns the durable entry with this ID. It may be called from any goroutine.
func (r *Registry) Find(id string) (_ checkpoint.Parked, found bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if e := r.byID[id]; e != nil && e.durable {
		return e.Parked, true
	}
	return checkpoint.Parked{}, false
}

// Reset replaces all entries with those of a checkpoint.
func (r *Registry) Reset(entries []checkpoint.Parked) {
	if r.passed == nil && r.publishesAhead != nil && r.publishesAhead() {
		r.passed, r.passedKeys = map[string]bool{}, map[string]bool{}
		for i := range entries {
			r.passed[entries[i].ID] = true
			r.passedKeys[string(entries[i].Key)] = true
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	previous := r.byID
	r.byTopic, r.byTableKey, r.byID = nil, nil, nil
	r.order, r.added = nil, nil
	r.sorted = nil
	for i := range entries {
		e := &Entry{Parked: entries[i], durable: true}
		if old := previous[e.ID]; old != nil && old.Next == e.Next { // it has the same first event
			e.due = old.due
		}
		r.insertLocked(e)
	}
}

// DiscardUnacknowledged removes the entries whose first letter was never acknowledged.
func (r *Registry) DiscardUnacknowledged() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, e := range r.byID {
		if !e.durable {
			r.removeLocked(e)
		}
	}
}

// Blocking returns the entry that a new message from a table must join, or nil if it can be published.
// It is called for every event, and allocates only if a table entry has the message's key.
func (r *Registry) Blocking(table *source.Table, m *sink.Message) *Entry {
	if len(r.byID) == 0 {
		return nil
	}
	if topic := r.byTopic[m.Topic]; topic != nil && topic.whole != nil {
		return topic.whole
	}
	return cmp.Or(r.tableEntry(table, m), r.aggregateEntry(m))
}

// olderEntry returns the entry that has earlier events of the aggregate of m, which is a letter of e. It returns nil if
// there is none. m may be nil.
func (r *Registry) olderEntry(e *Entry, table *source.Table, m *sink.Message) *Entry {
	switch {
	case m == nil:
		return nil
	case e.Whole:
		return cmp.Or(r.tableEntry(table, m), r.aggregateEntry(m))
	case e.ByTable():
		return r.aggregateEntry(m)
	}
	return nil
}

func (r *Registry) tableEntry(table *source.Table, m *sink.Message) *Entry {
	if m.Key == nil {
		return nil
	}
	for _, e := range r.byTableKey[string(m.Key)] {
		if e.Table == table.String() {
			return e
		}
	}
	return nil
}

func (r *Registry) aggregateEntry(m *sink.Message) *Entry {
	if topic := r.byTopic[m.Topic]; topic != nil && m.Key != nil {
		return topic.byKey[string(m.Key)]
	}
	return nil
}

// fixOf returns Entry.fix, which is empty if there is no such entry. It may be called from any goroutine.
func (r *Registry) fixOf(id string) fault.Advice {
	r.mu.Lock()
	defer r.mu.Unlock()
	if e := r.byID[id]; e != nil {
		return e.fix
	}
	return fault.Advice{}
}

// update runs change, which modifies entries, under the lock.
func (r *Registry) update(change func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change()
	r.sorted = nil
}

func (r *Registry) insert(e *Entry) { r.update(func() { r.insertLocked(e) }) }

func (r *Registry) remove(e *Entry) {
	r.update(func() {
		r.removeLocked(e)
		r.lastRemoval = time.Now()
	})
}

// blocks reports whether later events must join e.
func (r *Registry) blocks(e *Entry) bool { return !e.isKeyless() && !r.passed[e.ID] }

// wouldFollowPassed reports whether the letters of a new entry may be released after those of a passed one. Only an
// aggregate's entry precedes the other kinds; see Entry.
func (r *Registry) wouldFollowPassed(e *Entry) bool {
	switch {
	case r.passed == nil, e.isKeyless():
		return false
	case e.ByTable():
		return r.passedKeys[string(e.Key)]
	}
	return e.Whole || r.passed[e.ID]
}

func (r *Registry) insertLocked(e *Entry) {
	if r.byID == nil {
		r.byTopic = map[string]*topicEntries{}
		r.byTableKey = map[string][]*Entry{}
		r.byID = map[string]*Entry{}
	}
	r.byID[e.ID] = e
	r.added = append(r.added, e)
	if !r.blocks(e) {
		return
	}
	if e.ByTable() {
		r.byTableKey[string(e.Key)] = append(r.byTableKey[string(e.Key)], e)
		return
	}
	topic := r.byTopic[e.Topic]
	if topic == nil {
		topic = &topicEntries{byKey: map[string]*Entry{}}
		r.byTopic[e.Topic] = topic
	}
	if e.Whole {
		topic.whole = e
	} else {
		topic.byKey[string(e.Key)] = e
	}
}

func (r *Registry) removeLocked(e *Entry) {
	delete(r.byID, e.ID)
	e.removed = true
	if len(r.byID) == 0 {
		r.order, r.added = nil, nil
	}
	r.sorted = nil
	if !r.blocks(e) {
		return
	}
	if e.ByTable() {
		key := string(e.Key)
		r.byTableKey[key] = slices.DeleteFunc(r.byTableKey[key], func(other *Entry) bool { return other == e })
		if len(r.byTableKey[key]) == 0 {
			delete(r.byTableKey, key)
		}
		return
	}
	topic := r.byTopic[e.Topic]
	if e.Whole {
		topic.whole = nil
	} else {
		delete(topic.byKey, string(e.Key))
	}
	if topic.whole == nil && len(topic.byKey) == 0 {
		delete(r.byTopic, e.Topic)
	}
}
