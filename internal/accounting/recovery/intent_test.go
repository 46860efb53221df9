package recovery

import (
	"testing"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source"
)

func TestIntentFormatIsStable(t *testing.T) {
	t.Parallel()
	const stored = "recovery1?complete=1&done=1&holes=1&last=x&lost=pg1%3Flsn%3D0%2F1&reused=1&rows=7&saved=2026-01-02T12%3A00%3A00Z&start=pg1%3Flsn%3D0%2F2"
	want := Intent{Lost: "pg1?lsn=0/1", SavedAt: time.Date(2026, 1, 2, 12, 0, 0, 0, time.UTC), Start: "pg1?lsn=0/2",
		Complete: true, Holes: true, ReusedIDs: true, rows: 7, last: "x", tablesDone: true}
	got, err := ParseIntent(stored)
	must(t, err)
	expect.Equal(t, "parsed intent", got, want)
	expect.Equal(t, "encoded intent", want.Position(), stored)
	if err := (Intent{}).Position().Unfinished(); !fault.Is(err, fault.CodeUnfinished) {
		t.Errorf("an empty intent is not unfinished: %v", err)
	}
	for _, bad := range []source.Position{"recovery2?", "recovery1?rows=x", "recovery1?saved=noon", "recovery1?%"} {
		if _, err := ParseIntent(bad); err == nil {
			t.Errorf("%s was accepted", bad)
		}
	}
}
