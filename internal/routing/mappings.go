package routing

import (
	"maps"
	"slices"
	"sync"

	"github.com/outboxd/outboxd/checkpoint"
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
// It is safe for concurrent use. Its methods, apart from Add, also accept a nil receiver, which collects nothing.
type Mappings struct {
	mu          sync.Mutex
	tables      map[string]evidence.Mapping
	definitions map[string]*source.Table // of the tables that suit the configuration
	all         map[string]*source.Table
	version     uint64 // of the remembered columns, at the last Recall
}

// Add collects a table, if it suits the configuration.
func (s *Mappings) Add(c *config.Config, t *source.Table) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if router, err := NewRouter(c); err == nil {
		s.addLocked(router, t)
	}
}

func (s *Mappings) addLocked(router *transform.Router, t *source.Table) {
	if s.all == nil {
		s.tables, s.definitions, s.all = map[string]evidence.Mapping{}, map[string]*source.Table{}, map[string]*source.Table{}
	}
	s.all[t.String()] = t
	router.NoteDefinition(t)
	m, err := router.Describe(t)
	if err != nil {
		return
	}
	s.definitions[m.Table] = t
	if router.RefuseMigration(t) != nil { // the ledger keeps its mapping, because the log may still have earlier rows
		delete(s.tables, m.Table)
		return
	}
	s.tables[m.Table] = evidence.Mapping{RowID: rowIDOf(&m), Filtered: m.Filter != ""}
}

// rowIDOf returns what the ledger calls the field that identifies a row.
func rowIDOf(m *transform.Mapping) string {
	if m.RowID == "" {
		return m.Original[transform.RoleID]
	}
	return m.Original[transform.RoleRowID]
}

// Recall is the function Recall, after which it collects the tables again.
func (s *Mappings) Recall(c *config.Config, saved checkpoint.Checkpoint) {
	Recall(c, saved)
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if router, err := NewRouter(c); err == nil && s.version != c.Remembered.Version() {
		for _, t := range s.all {
			s.addLocked(router, t)
		}
		s.version = c.Remembered.Version()
	}
}

// Collector returns a validate function for a source that only collects. It adds each table that suits the
// configuration, and passes over any other without an error.
func (s *Mappings) Collector(c *config.Config) func(*source.Table) error {
	if s == nil {
		return nil
	}
	return func(t *source.Table) error {
		s.Add(c, t)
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
