package routing

import (
	"sync"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/transform"
)

// Recall makes every router of c use the columns that a checkpoint remembers. saved may be the zero value.
//
// A checkpoint has none after an upgrade or a rollback. The ledger then still says what the id, the topic and the key
// were made of.
func Recall(c *config.Config, saved checkpoint.Checkpoint) {
	identity := saved.Columns
	if identity == "" {
		identity = saved.Ledger + saved.Tally
	}
	c.Remembered.Recall(identity, func() map[string]transform.Picks {
		if choices, err := parseChoices(saved.Columns); err == nil {
			return choices
		}
		return choicesInLedger(saved)
	})
}

func choicesInLedger(saved checkpoint.Checkpoint) map[string]transform.Picks {
	state, _ := evidence.Load(saved) // a start discards a ledger that it cannot read
	choices := map[string]transform.Picks{}
	for _, table := range state.Tables() {
		rowID, topicBy, keyBy := state.LastColumns(table)
		choice := transform.PicksOfID(rowID)
		for role, by := range map[transform.Role]string{transform.RoleAggregateType: topicBy, transform.RoleAggregateID: keyBy} {
			if by != "" {
				choice[role] = transform.Pick{Assumed: true, Needed: by == evidence.ByColumn}
			}
		}
		if len(choice) > 0 {
			choices[table] = choice
		}
	}
	return choices
}

// columnMemory implements evidence.ColumnMemory with config.Config.Remembered.
type columnMemory struct {
	cfg    *config.Config
	router func() *transform.Router
	guard  func() *transform.MigrationGuard

	mu            sync.Mutex
	stored        string
	storedVersion uint64
}

func newColumnMemory(c *config.Config) *columnMemory {
	router := sync.OnceValue(func() *transform.Router {
		router, _ := NewRouter(c) // an engine has made one with these settings
		return router
	})
	return &columnMemory{cfg: c, router: router, guard: sync.OnceValue(func() *transform.MigrationGuard { return router().NewMigrationGuard() })}
}

func (m *columnMemory) Recall(saved checkpoint.Checkpoint)  { Recall(m.cfg, saved) }
func (m *columnMemory) Clear()                              { m.cfg.Remembered.Clear() }
func (m *columnMemory) Forget(gone func(table string) bool) { m.cfg.Remembered.Forget(gone) }

func (m *columnMemory) Stored() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	if version := m.cfg.Remembered.Version(); version != m.storedVersion {
		m.stored, m.storedVersion = encodeChoices(m.cfg.Remembered.Choices()), version
	}
	return m.stored
}

func (m *columnMemory) Assume(t *source.Table, published bool) {
	m.router().NoteDefinition(t)
	if published || !m.cfg.IsTenant(t.String()) { // a new tenant's table is often built by running every migration in turn
		m.router().Assume(t, published)
	}
}

func (m *columnMemory) RefuseMigration(t *source.Table) error {
	if refusal := m.router().RefuseMigration(t); refusal != nil {
		return withMigrationAdvice(m.cfg, t, refusal)
	}
	return nil
}

func (m *columnMemory) FirstRefused(rows []source.Row) (int, error) {
	i, refusal := m.guard().FirstRefused(rows)
	if refusal != nil {
		return i, withMigrationAdvice(m.cfg, rows[i].Table, refusal)
	}
	return i, nil
}
