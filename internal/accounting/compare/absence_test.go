package compare

import (
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/evidence"
)

// recordSpy keeps what Kafka shows about the last absent row.
type recordSpy struct{ record evidence.Record }

func (*recordSpy) Found(evidence.Row)              {}
func (*recordSpy) WasPassedOver(evidence.Row) bool { return false }

func (s *recordSpy) Absent(_ evidence.Row, r evidence.Record) evidence.Verdict {
	s.record = r
	return evidence.Verdict{}
}

// Each case has an event without a record. Partition 0 is the event's, and may have another record from noon.
func TestWhatKafkaShowsAboutAnAbsentEvent(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	trimmed, compacted := []Extent{{Start: 5, End: 6}}, []Extent{{Cleanup: Compacting, End: 2}}
	for _, tc := range []struct {
		name                  string
		extents               []Extent
		age                   time.Duration // after noon; 0: unknown
		columnTime, tombstone bool
		recordID, recordKey   string
		want                  evidence.Record
	}{
		{name: "no topic", want: evidence.Absent},
		{name: "nothing was deleted", extents: []Extent{{}}, want: evidence.Absent},
		{name: "empty partition", extents: trimmed, age: 3 * day, want: evidence.MayBeGone},
		{name: "older than the first record", extents: trimmed, age: -time.Hour, recordID: "2", want: evidence.MayBeGone},
		{name: "of unknown age", extents: trimmed, recordID: "2", want: evidence.MayBeGone},
		{name: "younger, unless its time zone is wrong", extents: trimmed, age: 9 * time.Hour, recordID: "2", want: evidence.Overdue},
		{name: "younger in every time zone", extents: trimmed, age: 3 * day, recordID: "2", want: evidence.Absent},
		{name: "younger by a timestamp column", extents: trimmed, age: 3 * day, columnTime: true, recordID: "2", want: evidence.Overdue},
		{name: "a partition that may be new", extents: []Extent{{}, {Partition: 1, Start: 5}}, want: evidence.Overdue},
		{name: "open transaction", extents: []Extent{{Open: true}}, want: evidence.Hidden},
		{name: "its key has a record", extents: compacted, recordID: "2", recordKey: "k", want: evidence.MayBeGone},
		{name: "its key has none", extents: compacted, recordID: "2", want: evidence.Absent},
		{name: "it is a tombstone", extents: compacted, tombstone: true, want: evidence.MayBeGone},
		{name: "nothing was compacted yet", extents: []Extent{{Cleanup: Compacting, End: 1}}, recordID: "2", recordKey: "k", want: evidence.Absent},
		{name: "not a compacted topic", extents: []Extent{{End: 2}}, recordID: "2", recordKey: "k", want: evidence.Absent},
		{name: "unknown policy", extents: []Extent{{Cleanup: CleanupUnknown, End: 2}}, recordID: "2", recordKey: "k", want: evidence.MayBeGone},
		{name: "same id and key", extents: []Extent{{End: 1}}, recordID: "1", recordKey: "k", want: evidence.Differs},
		{name: "same id, other key", extents: []Extent{{End: 1}}, recordID: "1", want: evidence.Absent},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			c, err := New(Options{Dir: t.TempDir()})
			must(t, err)
			defer c.Close()
			for i := range tc.extents {
				tc.extents[i].Topic = "t"
			}
			c.SetExtents(tc.extents, nil)
			e := Event{Topic: "t", ID: []byte("1"), Key: []byte("k"), Value: []byte("v"), ColumnTime: tc.columnTime}
			if tc.age != 0 {
				e.Timestamp = noon.Add(tc.age)
			}
			if tc.tombstone {
				e.Value = nil
			}
			must(t, c.AddEvent(&e))
			if tc.recordID != "" {
				must(t, c.AddRecord(&Record{Topic: "t", ID: []byte(tc.recordID), Key: []byte(tc.recordKey), Value: []byte("other"), At: noon}))
			}
			var spy recordSpy
			_, err = c.Compare(&spy)
			must(t, err)
			if spy.record != tc.want {
				t.Errorf("the record is %d, want %d", spy.record, tc.want)
			}
		})
	}
}
