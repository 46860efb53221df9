// Package checker verifies a run of the connector from the outside, by comparing the committed rows with the records in
// the topics. It shares no code with outboxd: it has its own readers, murmur2 and ordering rule.
//
//	events,  _ := checker.ReadPostgres(ctx, conn, table)
//	records, _ := checker.ReadTopics(ctx, brokers, checker.Uncommitted, topics...)
//	report    := checker.Check(events, records)
//	checker.Require(t, report, maxDuplicates)
package checker

import (
	"bytes"
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"time"
)

// Event is a committed outbox row, in the server's text representation.
type Event struct {
	Topic   string
	Key     []byte
	Seq     int64 // commit order among the events of this topic and key
	ID      []byte
	Value   []byte
	Headers []Header // every header that the record must have, including the ID
}

// Header is one record header. A nil Value is a null header.
type Header struct {
	Name  string
	Value []byte
}

// Record is one record of a topic.
type Record struct {
	Topic      string
	Partition  int32
	Partitions int32 // the topic's partition count
	Offset     int64
	Key        []byte
	Value      []byte
	Headers    []Header
	Timestamp  time.Time
}

// Check compares committed events with the records of their topics.
func Check(events []Event, records []Record) *Report {
	r := &Report{Committed: len(events), Records: len(records)}
	byID := index(events, r)
	records = slices.Clone(records)
	slices.SortStableFunc(records, inLogOrder)

	copies := make(map[*Event]int, len(events))
	logs := make(map[topicKey][]*Event)
	for i := range records {
		rec := &records[i]
		r.checkPartition(rec)
		e := byID[eventID{rec.Topic, string(rec.ID())}]
		if e == nil {
			r.Phantom.add("%s: no committed row has this id", rec)
			continue
		}
		r.checkBytes(rec, e)
		copies[e]++
		if copies[e] > 1 {
			r.Duplicates.add("%s: copy %d", rec, copies[e])
		}
		key := topicKey{e.Topic, string(e.Key)}
		logs[key] = append(logs[key], e)
	}
	r.Delivered = len(copies)
	for i := range events {
		if copies[&events[i]] == 0 {
			r.Missing.add("%s", &events[i])
		}
	}
	r.checkOrder(logs)
	return r
}

type eventID struct{ topic, id string }

type topicKey struct{ topic, key string }

// index returns the events by their ids, and reports duplicate ids and sequence numbers to r.
func index(events []Event, r *Report) map[eventID]*Event {
	byID := make(map[eventID]*Event, len(events))
	seqs := make(map[topicKey]map[int64]bool)
	for i := range events {
		e := &events[i]
		id := eventID{e.Topic, string(e.ID)}
		key := topicKey{e.Topic, string(e.Key)}
		if byID[id] != nil {
			r.InvalidInput.add("%s: two rows have this id", e)
		}
		if seqs[key] == nil {
			seqs[key] = make(map[int64]bool)
		}
		if seqs[key][e.Seq] {
			r.InvalidInput.add("%s: two rows have this sequence number", e)
		}
		byID[id] = e
		seqs[key][e.Seq] = true
	}
	return byID
}

func inLogOrder(a, b Record) int {
	return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition), cmp.Compare(a.Offset, b.Offset))
}

// checkOrder applies one rule to each key: the log starts with the key's first event, event n is followed by n+1 or an
// earlier event, and the log ends with the last event. First copies are therefore in commit order, and duplicates form
// a contiguous replay. Events with no record at all count as missing and are ignored here.
func (r *Report) checkOrder(logs map[topicKey][]*Event) {
	for key, log := range logs {
		want := slices.Clone(log)
		slices.SortFunc(want, func(a, b *Event) int { return cmp.Compare(a.Seq, b.Seq) })
		want = slices.Compact(want)
		rank := make(map[*Event]int, len(want))
		for i, e := range want {
			rank[e] = i
		}
		last := -1
		for _, e := range log {
			if rank[e] > last+1 {
				r.Inversions.add("%s: appears before seq %d", e, want[last+1].Seq)
			}
			last = rank[e]
		}
		if last != len(want)-1 {
			r.Inversions.add("topic %s key %q: ends with seq %d, want %d",
				key.topic, key.key, want[last].Seq, want[len(want)-1].Seq)
		}
	}
}

func (r *Report) checkPartition(rec *Record) {
	if rec.Key == nil || rec.Partitions == 0 {
		return
	}
	if want := Partition(rec.Key, rec.Partitions); want != rec.Partition {
		r.WrongPartition.add("%s: belongs on partition %d of %d", rec, want, rec.Partitions)
	}
}

func (r *Report) checkBytes(rec *Record, e *Event) {
	switch {
	case !equalBytes(rec.Key, e.Key):
		r.WrongBytes.add("%s: key is %q, committed %q", rec, rec.Key, e.Key)
	case !equalBytes(rec.Value, e.Value):
		r.WrongBytes.add("%s: value is %.120q, committed %.120q", rec, rec.Value, e.Value)
	case !slices.EqualFunc(sortedHeaders(withoutAddedSource(rec.Headers, e)), sortedHeaders(e.Headers), equalHeader):
		r.WrongBytes.add("%s: headers are %s, committed %s", rec, formatHeaders(rec.Headers), formatHeaders(e.Headers))
	}
}

// equalBytes is like bytes.Equal but distinguishes nil from empty.
func equalBytes(a, b []byte) bool { return (a == nil) == (b == nil) && bytes.Equal(a, b) }

var addedSource = regexp.MustCompile(`^/[^/]+/[^/]+$`)

// withoutAddedSource omits the header /NAME/TABLE of a connector with several tables, unless the event expects one. An
// event does not know its connector, which may also gain a table during a test.
func withoutAddedSource(hs []Header, e *Event) []Header {
	isSource := func(h Header) bool { return h.Name == "source" }
	i := slices.IndexFunc(hs, isSource)
	if i < 0 || !addedSource.Match(hs[i].Value) || slices.ContainsFunc(e.Headers, isSource) {
		return hs
	}
	return slices.Delete(slices.Clone(hs), i, i+1)
}

func equalHeader(a, b Header) bool { return a.Name == b.Name && equalBytes(a.Value, b.Value) }

func sortedHeaders(hs []Header) []Header {
	hs = slices.Clone(hs)
	slices.SortStableFunc(hs, func(a, b Header) int { return cmp.Compare(a.Name, b.Name) })
	return hs
}

func formatHeaders(hs []Header) string {
	s := ""
	for _, h := range hs {
		s += fmt.Sprintf("[%s=%q]", h.Name, h.Value)
	}
	return s
}

// ID returns the event ID from the "id" or "ce_id" header.
func (rec *Record) ID() []byte {
	for _, h := range rec.Headers {
		if h.Name == "id" || h.Name == "ce_id" {
			return h.Value
		}
	}
	return nil
}

func (rec *Record) String() string {
	return fmt.Sprintf("%s/%d@%d key %q id %q", rec.Topic, rec.Partition, rec.Offset, rec.Key, rec.ID())
}

func (e *Event) String() string {
	return fmt.Sprintf("topic %s key %q seq %d id %q", e.Topic, e.Key, e.Seq, e.ID)
}
