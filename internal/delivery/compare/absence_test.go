package compare

import (
	"strings"
	"testing"
	"time"
)

// Each case has two events of one key, written ten seconds apart.
func TestAbsenceIsExplained(t *testing.T) {
	t.Parallel()
	caughtUp, compacted := Progress{CaughtUp: true}, Extent{Cleanup: Compacting, End: 2}
	before, after := noon.Add(-time.Hour), noon.Add(time.Hour)
	for _, tc := range []struct {
		name, ids, present string
		untimed, tombstone bool
		extent             Extent
		progress           Progress
		want               Kind
	}{
		{name: "written after the save", ids: "12", progress: Progress{SavedAt: before}, want: Pending},
		{name: "unread for longer than the retention", ids: "12", extent: Extent{Start: 5, RetainedSince: after}, progress: Progress{SavedAt: before}, want: Pending},
		{name: "written before the save", ids: "12", progress: Progress{SavedAt: after}, want: Undecided},
		{name: "a higher id is delivered", ids: "12", present: "2", untimed: true, progress: Progress{SavedAt: after}, want: Undecided},
		{name: "in a backlog", ids: "12", progress: Progress{SavedAt: after, Backlog: true}, want: Pending},
		{name: "position lost", ids: "ab", untimed: true, progress: Progress{Lost: true, Unusable: "lost"}, want: Missing},
		{name: "position of another server", ids: "12", progress: Progress{Unusable: "foreign"}, want: Undecided},
		{name: "no checkpoint", ids: "12", progress: Progress{Unknown: "none"}, want: Undecided},

		{name: "superseded by id", ids: "12", present: "2", untimed: true, extent: compacted, want: Compacted},
		{name: "superseded by time", ids: "ba", present: "a", extent: compacted, want: Compacted},
		{name: "latest event of its key", ids: "12", present: "1", extent: compacted, progress: caughtUp, want: Missing},
		{name: "every event of a key", ids: "12", extent: compacted, progress: caughtUp, want: Missing},
		{name: "nothing was compacted yet", ids: "12", present: "2", extent: Extent{Cleanup: Compacting, End: 1}, progress: caughtUp, want: Missing},
		{name: "not a compacted topic", ids: "12", present: "2", extent: Extent{End: 2}, progress: caughtUp, want: Missing},
		{name: "unknown policy", ids: "12", present: "2", extent: Extent{Cleanup: CleanupUnknown, End: 2}, progress: caughtUp, want: Undecided},
		{name: "unknown order", ids: "ab", present: "b", untimed: true, extent: compacted, progress: caughtUp, want: Undecided},
		{name: "removed with its tombstone", ids: "12", tombstone: true, extent: compacted, progress: caughtUp, want: Compacted},
		{name: "tombstone of a key whose older records were not read", ids: "12", tombstone: true, extent: Extent{Cleanup: Compacting, End: 2, Partial: true}, progress: caughtUp, want: Undecided},
		{name: "lost tombstone", ids: "12", present: "1", tombstone: true, extent: compacted, progress: caughtUp, want: Missing},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			c, err := New(Options{Dir: t.TempDir()})
			must(t, err)
			defer c.Close()
			tc.extent.Topic = "t"
			c.SetExtents([]Extent{tc.extent}, nil)
			c.SetProgress(tc.progress)
			for i, id := range strings.Split(tc.ids, "") {
				e := Event{Topic: "t", ID: []byte(id), Key: []byte("k"), Value: []byte("v")}
				if !tc.untimed {
					e.At = noon.Add(time.Duration(i) * 10 * time.Second)
					e.Timestamp = e.At
				}
				if tc.tombstone && i == 1 {
					e.Value = nil
				}
				must(t, c.AddEvent(&e))
				if id == tc.present {
					must(t, c.AddRecord(&Record{Topic: "t", Offset: tc.extent.End - 1, ID: e.ID, Key: e.Key, Value: e.Value, At: noon}))
				}
			}
			report, err := c.Compare()
			must(t, err)
			if n := int64(2 - len(tc.present)); len(report.Counts) != 1 || report.Counts[tc.want] != n {
				t.Errorf("found %v, want %d %s", report.Counts, n, tc.want)
			}
		})
	}
}
