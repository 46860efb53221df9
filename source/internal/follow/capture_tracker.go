package follow

import (
	"slices"
	"sync"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/snapshot"
	"github.com/outboxd/outboxd/source/tenant"
)

// Contents are the tables that a position lists, and the patterns that it follows.
type Contents struct {
	Tables   []source.TableName
	Patterns string // see tenant.Selector.Encode
	// AnyTables is set for a position without a list, which applies to whatever is configured.
	AnyTables bool
}

// CaptureTracker tells the readiness check which tables are awaited: they are to be published, but not captured yet. It
// is the part of database.Capture that both databases share, and is safe for concurrent use.
//
// Only the rows of the tables that a saved position lists are certain to be read from the log after a restart. Say that
// it lists table A, and B is added to OUTBOXD_TABLES. The stream calls AwaitEntries with B. Awaited then returns B,
// which keeps the instance from being ready, until a position that lists B has been saved.
type CaptureTracker struct {
	decode func(source.Position) Contents

	mu      sync.Mutex
	entries []string // the awaited tables and patterns of OUTBOXD_TABLES
	tenants []string // the awaited tenants
	// cached is the last result of Awaited, or nil after a change. Decoding a thousand tenants for each status would be
	// slow.
	cached *cachedAwaited
}

type cachedAwaited struct {
	saved   source.Position
	awaited []string
}

// NewCaptureTracker returns a CaptureTracker that awaits nothing. decode never gets a snapshot.Pair.
func NewCaptureTracker(decode func(source.Position) Contents) *CaptureTracker {
	return &CaptureTracker{decode: decode}
}

// capturedBy returns the tables and patterns that a position captures.
//
// While a connector is adding tables, its position is a snapshot.Pair: one position for the tables that it had (Known),
// and one for the added ones (New). The tables of both are captured, but only the patterns of Known. If a table
// appeared now under a pattern that only New has, the stream of the known tables would ignore its rows.
func (t *CaptureTracker) capturedBy(at source.Position) Contents {
	pair, adding := snapshot.ParsePair(at)
	if !adding {
		return t.decode(at)
	}
	c := t.decode(pair.Known)
	c.Tables = append(c.Tables, t.decode(pair.New).Tables...)
	return c
}

// lacking returns those of the names that c does not capture.
func (c Contents) lacking(names []string) []string {
	if c.AnyTables {
		return nil
	}
	return without(names, slices.Concat(Names(c.Tables), tenant.FormatPatterns(c.Patterns)))
}

// Changes implements Capture.CompareTables: it returns the tables and patterns that the configuration has added to
// or removed from a position. named are the tables that are configured by name, and tenants has the patterns.
func (t *CaptureTracker) Changes(at source.Position, named []string, tenants *tenant.Selector) database.TableChanges {
	configured := slices.Concat(named, tenant.FormatPatterns(tenants.Encode()))

	captured := t.capturedBy(at)

	// Removed are the position's patterns and tables that are no longer configured. A pattern counts here even if it
	// is still being added. A table that a configured pattern matches is configured, although not by name.
	storedPatterns := captured.Patterns
	if pair, adding := snapshot.ParsePair(at); adding {
		storedPatterns = t.decode(pair.New).Patterns
	}
	nonTenants := slices.DeleteFunc(slices.Clone(captured.Tables), tenants.Has)
	stored := slices.Concat(tenant.FormatPatterns(storedPatterns), Names(nonTenants))

	return database.TableChanges{Added: captured.lacking(configured), Removed: without(stored, configured)}
}

// AwaitEntries replaces the awaited entries of OUTBOXD_TABLES.
func (t *CaptureTracker) AwaitEntries(names []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.entries = names
	t.cached = nil
}

// AwaitTenants replaces the awaited tenants.
func (t *CaptureTracker) AwaitTenants(names []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.tenants = names
	t.cached = nil
}

// UncapturedTables implements database.Capture. It returns the awaited tables and patterns that saved does not capture.
func (t *CaptureTracker) UncapturedTables(saved source.Position) []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.entries)+len(t.tenants) == 0 {
		return nil
	}
	if t.cached == nil || t.cached.saved != saved {
		awaited := t.capturedBy(saved).lacking(slices.Concat(t.entries, t.tenants))
		t.cached = &cachedAwaited{saved: saved, awaited: awaited}
	}
	return t.cached.awaited
}

// Names formats tables with tenant.Format, which is the notation of the names in database.Capture.
func Names[T ~source.TableName](tables []T) []string {
	names := make([]string, len(tables))
	for i, t := range tables {
		names[i] = tenant.Format(source.TableName(t))
	}
	return names
}

func without(names, others []string) (rest []string) {
	excluded := make(map[string]bool, len(others))
	for _, name := range others {
		excluded[name] = true
	}
	for _, name := range names {
		if !excluded[name] {
			rest = append(rest, name)
		}
	}
	return rest
}
