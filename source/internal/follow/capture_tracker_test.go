package follow

import (
	"slices"
	"testing"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/snapshot"
	"github.com/outboxd/outboxd/source/tenant"
)

var (
	_, tenants = tenant.Select([]source.TableName{{Schema: "t" + tenant.Wildcard, Name: "outbox"}})

	positions = map[source.Position]Contents{
		"pg1?old":     {Tables: []source.TableName{tenant.Split("shop.old")}},
		"pg1?new":     {Tables: []source.TableName{tenant.Split("shop.new")}},
		"pg1?any":     {AnyTables: true},
		"pg4?tenants": {Tables: []source.TableName{tenant.Split("t1.outbox")}, Patterns: tenants.Encode()},
	}
	addingTable   = snapshot.Pair{Known: "pg1?old", New: "pg1?new"}.Position()
	addingPattern = snapshot.Pair{Known: "pg1?old", New: "pg4?tenants"}.Position()
)

func newCaptureTracker() *CaptureTracker {
	return NewCaptureTracker(func(at source.Position) Contents { return positions[at] })
}

func TestChanges(t *testing.T) {
	t.Parallel()
	old, both := []string{"shop.old"}, []string{"shop.old", "shop.new"}
	for name, tt := range map[string]struct {
		at             source.Position
		named          []string
		tenants        *tenant.Selector
		added, removed []string
	}{
		"unchanged":                       {at: "pg1?old", named: old},
		"no list":                         {at: "pg1?any", named: both},
		"new table":                       {at: "pg1?old", named: both, added: []string{"shop.new"}},
		"table with a start":              {at: addingTable, named: both},
		"table that another is adding":    {at: addingTable, named: old, removed: []string{"shop.new"}},
		"followed pattern":                {at: "pg4?tenants", tenants: tenants},
		"pattern whose tenants are added": {at: addingPattern, named: old, tenants: tenants, added: []string{"t*.outbox"}},
		"pattern that another is adding":  {at: addingPattern, named: old, removed: []string{"t*.outbox", "t1.outbox"}},
	} {
		got := newCaptureTracker().Changes(tt.at, tt.named, tt.tenants)
		if !slices.Equal(got.Added, tt.added) {
			t.Errorf("%s: added %v, want %v", name, got.Added, tt.added)
		}
		if !slices.Equal(got.Removed, tt.removed) {
			t.Errorf("%s: removed %v, want %v", name, got.Removed, tt.removed)
		}
	}
}

func TestTableIsAwaitedUntilItsStartIsSaved(t *testing.T) {
	t.Parallel()
	tracker := newCaptureTracker()
	expect := func(saved source.Position, want ...string) {
		t.Helper()
		if got := tracker.UncapturedTables(saved); !slices.Equal(got, want) {
			t.Errorf("at %s: awaits %v, want %v", saved, got, want)
		}
	}
	tracker.AwaitEntries([]string{"shop.new"})
	expect("pg1?old", "shop.new")
	expect(addingTable)
	tracker.AwaitTenants([]string{"t1.outbox"})
	expect(addingTable, "t1.outbox")
}
