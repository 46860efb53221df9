package amend

import (
	"bytes"
	"cmp"
	"hash/maphash"
	"math/bits"
	"slices"

	"github.com/outboxd/outboxd/source"
)

const (
	// maxSummaries limits the summaries to 16 MiB. The first update adds up to 8 MiB for finding them.
	maxSummaries = 1 << 20
	// pageSummaries is how many are allocated at once.
	pageSummaries = 4096
	// longValue is the size from which Postgres compresses a value or stores it out of line.
	longValue = 2000
)

// departures remembers the rows that have left the buffer, as they were then.
type departures struct {
	tables map[string]*departedTable // nil until a row has left
	pages  []*[pageSummaries]summary
	count  int
	// outdated means that a rollback has undone updates that the summaries include.
	outdated bool

	slots   []uint32 // a hash table of the first indexed summaries, each as one more than its number
	indexed int
}

// departedTable is what the departed rows of one table have in common.
type departedTable struct {
	seed uint64
	key  []string // the columns that identify a row; the id is first if it is among them

	anyEmpty bool // a row had an empty payload

	layout  *layout // the last version of the table that was asked for
	columns []int   // key in that version; nil if it lacks a column

	// These describe the forgotten rows, which have no summary.
	forgotten       bool
	lowest, highest []byte // their values of key[0], in the order of compareIDs
}

// summary is enough of a row to show whether an update changes what was published.
//
// Postgres omits a value from an update if it is stored out of line and unchanged. So the values that may be have a hash
// of their own, which is not needed if the update has none of them.
type summary struct {
	key         uint64
	short, long uint32 // the lowest bit of long says whether the row has a payload
}

// summarize returns the summary of a row's values without its key, and whether it has any of the long ones. It takes
// the absent values from unchanged, which may be nil.
func summarize(l *layout, values, unchanged []source.Value) (s summary, hasLong bool) {
	var short, long uint64
	for i, v := range values {
		if !l.published[i] {
			continue
		}
		if v.State == source.Absent && unchanged != nil && unchanged[i].State == source.Present {
			v = unchanged[i]
		}
		if v.State != source.Absent && (i == l.payload || len(v.Data) >= longValue) {
			long, hasLong = combine(long, hash(v)), true
			v = source.Value{} // so that short is the same whether or not the log has it
		}
		short = combine(short, hash(v))
	}
	s = summary{short: uint32(short), long: uint32(long) << 1}
	if !l.hasEmptyPayload(values) {
		s.long |= 1
	}
	return s, hasLong
}

func (s summary) hasPayload() bool { return s.long&1 != 0 }

// compareIDs puts counters and time-based ids into the order in which they are made.
func compareIDs(a, b []byte) int { return cmp.Or(cmp.Compare(len(a), len(b)), bytes.Compare(a, b)) }

func (d *departures) tableOf(l *layout, identity func(*source.Table) []string) *departedTable {
	if t := d.tables[l.name]; t != nil {
		return t
	}
	t := &departedTable{seed: maphash.String(seed, l.name)}
	if identity != nil {
		t.key = identity(l.table)
	}
	if l.id >= 0 {
		id := l.table.Columns[l.id].Name
		if i := slices.Index(t.key, id); i >= 0 {
			t.key[0], t.key[i] = id, t.key[0]
		} else if len(t.key) == 0 {
			t.key = []string{id}
		}
	}
	if d.tables == nil {
		d.tables = map[string]*departedTable{}
	}
	d.tables[l.name] = t
	return t
}

// keyIn returns the indexes of the key's columns in a version of the table, or nil if that lacks any.
func (t *departedTable) keyIn(l *layout) []int {
	if t.layout != l {
		t.layout, t.columns = l, nil
		for _, name := range t.key {
			t.columns = append(t.columns, l.table.Column(name))
		}
		if slices.Contains(t.columns, -1) {
			t.columns = nil
		}
	}
	return t.columns
}

func (t *departedTable) hashKey(columns []int, values []source.Value) uint64 {
	key := t.seed
	for _, i := range columns {
		key = combine(key, hash(values[i]))
	}
	return key
}

func (d *departures) add(t *departedTable, l *layout, values []source.Value) {
	columns := t.keyIn(l)
	t.anyEmpty = t.anyEmpty || l.hasEmptyPayload(values)
	switch {
	case columns == nil:
		return
	case d.count == maxSummaries:
		t.forget(values[columns[0]].Data)
		return
	case d.count%pageSummaries == 0:
		d.pages = append(d.pages, new([pageSummaries]summary))
	}
	s := d.at(d.count)
	*s, _ = summarize(l, values, nil)
	s.key = t.hashKey(columns, values)
	d.count++
}

func (t *departedTable) forget(id []byte) {
	if !t.forgotten || compareIDs(id, t.lowest) < 0 {
		t.lowest = append(t.lowest[:0], id...)
	}
	if !t.forgotten || compareIDs(id, t.highest) > 0 {
		t.highest = append(t.highest[:0], id...)
	}
	t.forgotten = true
}

func (t *departedTable) mayHaveForgotten(id []byte) bool {
	return t.forgotten && compareIDs(t.lowest, id) <= 0 && compareIDs(id, t.highest) <= 0
}

func (d *departures) at(n int) *summary { return &d.pages[n/pageSummaries][n%pageSummaries] }

// find returns the last summary with a key, or nil.
func (d *departures) find(key uint64) *summary {
	if len(d.slots) < max(2*d.count, 1) {
		d.slots = make([]uint32, 2<<bits.Len(uint(max(d.count, pageSummaries)-1)))
		d.indexed = 0
	}
	for ; d.indexed < d.count; d.indexed++ {
		*d.slotOf(d.at(d.indexed).key) = uint32(d.indexed + 1)
	}
	if n := *d.slotOf(key); n > 0 {
		return d.at(int(n - 1))
	}
	return nil
}

// slotOf returns the slot that has a key, or else the free one for it.
func (d *departures) slotOf(key uint64) *uint32 {
	for i := key; ; i++ {
		slot := &d.slots[i&uint64(len(d.slots)-1)]
		if *slot == 0 || d.at(int(*slot-1)).key == key {
			return slot
		}
	}
}

// examine returns the outcome of an update that concerns no pending row.
func (d *departures) examine(l *layout, u Update) Outcome {
	t := d.tables[l.name]
	if t == nil {
		return Outcome{}
	}
	columns := t.keyIn(l)
	identified := columns != nil && !slices.ContainsFunc(columns, func(i int) bool { return u.Before[i].State != source.Present })

	var past *summary
	hadPayload := !t.anyEmpty
	if identified {
		past = d.find(t.hashKey(columns, u.Before))
		if past != nil {
			hadPayload = past.hasPayload()
		} else if !t.mayHaveForgotten(u.Before[columns[0]].Data) {
			return Outcome{} // a row of an earlier transaction
		}
	}
	if hadPayload && l.hasEmptyPayload(u.After) {
		return Outcome{} // an erasure
	}

	// After a change of its key, a later update would not find the row.
	rekeyed := identified && slices.ContainsFunc(columns, func(i int) bool { return u.compare(i) != same })
	shown := l.comparePublished(u)
	if shown == unknown && past != nil && !d.outdated {
		now, hasLong := summarize(l, u.After, u.Before)
		if now.short == past.short && (!hasLong || now.long == past.long) {
			shown = same
		}
	}
	return Outcome{Own: true, Late: rekeyed || shown != same}
}
