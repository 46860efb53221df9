package routing

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/transform"
)

// Mappings collects two facts about each table: which column identifies a row, and whether rows are filtered. They are
// stored in the ledger.
//
// A table is added when the source validates it. The source validates all its tables when it acquires the lease, so the
// mappings are complete from then on.
//
// It is safe for concurrent use. Its methods also accept a nil receiver, which collects nothing.
type Mappings struct {
	mu          sync.Mutex
	tables      map[string]evidence.Mapping
	definitions map[string]*source.Table
}

func (s *Mappings) add(t *source.Table, m transform.Mapping) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.tables == nil {
		s.tables, s.definitions = map[string]evidence.Mapping{}, map[string]*source.Table{}
	}
	s.definitions[m.Table] = t
	s.tables[m.Table] = evidence.Mapping{RowID: cmp.Or(m.RowID, m.ID), Filtered: m.Filter != ""}
}

// Collector returns a validate function for a source that only collects. It adds each table that suits the
// configuration, and passes over any other without an error.
func (s *Mappings) Collector(c *config.Config) func(*source.Table) error {
	if s == nil {
		return nil
	}
	return func(t *source.Table) error {
		if m, err := Describe(c, t); err == nil {
			s.add(t, m)
		}
		return nil
	}
}

// Current returns the mappings by table.
func (s *Mappings) Current() map[string]evidence.Mapping {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.tables)
}

// Tables returns the tables that have a mapping.
func (s *Mappings) Tables() []*source.Table {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.definitions))
}
