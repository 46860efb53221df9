package recovery

import (
	"os"
	"strconv"
	"testing"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newPlan(t *testing.T) *Plan {
	t.Helper()
	p, err := NewPlan(t.TempDir())
	must(t, err)
	t.Cleanup(p.Close)
	return p
}

func TestPlanReturnsGreatestAction(t *testing.T) {
	t.Parallel()
	const rows = 30000 // several pages in each bucket
	p := newPlan(t)
	p.cacheLimit = rows * entryBytes / 2 // so that some buckets stay in their files
	for i := range rows {
		for action := Ahead; action <= Action(i%4); action++ {
			must(t, p.Add("a", []byte(strconv.Itoa(i)), action))
		}
	}
	must(t, p.Seal())
	for i := range rows {
		for table, want := range map[string]Action{"a": Action(i % 4), "b": Unknown} {
			got, err := p.Lookup(table, []byte(strconv.Itoa(i)))
			must(t, err)
			if got != want {
				t.Fatalf("row %d of %s has action %d, want %d", i, table, got, want)
			}
		}
	}
	p.Close()
	if _, err := os.Stat(p.dir); !os.IsNotExist(err) {
		t.Errorf("the directory remains after Close: %v", err)
	}
}
