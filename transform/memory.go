package transform

import (
	"maps"
	"reflect"
	"sync"
	"sync/atomic"
)

// Memory has the Picks of each table of a connector, by source.Table.String. Every Router of the connector shares it,
// so that they all use the same columns.
//
// It is safe for concurrent use. A nil Memory remembers nothing.
type Memory struct {
	patternOf func(table string) string

	version atomic.Uint64 // changes with the choices, so that a Router drops its plans

	mu      sync.Mutex
	tables  map[string]Picks
	unsaved map[string]bool           // the tables whose first event this process has seen, and no checkpoint yet
	shared  map[string]map[Role]*Pick // by pattern: the picks of its tenants, with nil where they differ
	source  string                    // of the last call of Recall
}

// NewMemory returns an empty Memory. patternOf returns the pattern of which a table is a tenant, or "".
func NewMemory(patternOf func(table string) string) *Memory {
	m := &Memory{patternOf: patternOf}
	m.Clear()
	return m
}

// Clear forgets everything, as for a first start.
func (m *Memory) Clear() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.unsaved, m.source = map[string]bool{}, ""
	m.replaceLocked(nil)
}

// Recall replaces the choices with those of a checkpoint. It keeps those that are newer, because an instance that regains
// its lease may continue after the saved position. If source is that of the last call, it neither calls load nor changes
// anything.
func (m *Memory) Recall(source string, load func() map[string]Picks) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if source == m.source {
		return
	}
	m.source = source
	tables := load()
	for table := range m.unsaved {
		if tables[table].hasEvents() {
			delete(m.unsaved, table)
		} else {
			tables[table] = m.tables[table]
		}
	}
	m.replaceLocked(tables)
}

// hasEvents reports whether the choice is that of an event. Every record depends on the payload.
func (c Picks) hasEvents() bool {
	pick, ok := c[RolePayload]
	return ok && !pick.Assumed
}

// Forget removes the tables that are gone.
func (m *Memory) Forget(gone func(table string) bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	kept := maps.Clone(m.tables)
	maps.DeleteFunc(kept, func(table string, _ Picks) bool { return gone(table) })
	maps.DeleteFunc(m.unsaved, func(table string, _ bool) bool { return gone(table) })
	if len(kept) < len(m.tables) {
		m.replaceLocked(kept)
	}
}

// Version returns a number that changes whenever a choice does.
func (m *Memory) Version() uint64 {
	if m == nil {
		return 0
	}
	return m.version.Load()
}

// Choices returns a copy of the choices.
func (m *Memory) Choices() map[string]Picks {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.tables)
}

// choiceOf returns a table's choice. A tenant's open roles have the columns that its siblings share.
func (m *Memory) choiceOf(table string) Picks {
	if m == nil {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	choice := Picks{}
	if len(m.shared) > 0 {
		for role, pick := range m.shared[m.patternOf(table)] {
			if pick != nil {
				choice[role] = Pick{Column: pick.Column, Aliases: pick.Aliases, Assumed: true}
			}
		}
	}
	maps.Copy(choice, m.tables[table])
	return choice
}

// update calls change with a copy of a table's own choice, and stores the result.
func (m *Memory) update(table string, change func(Picks)) {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	earlier, choice := m.tables[table], Picks{}
	maps.Copy(choice, earlier)
	change(choice)
	if len(choice) == 0 || reflect.DeepEqual(choice, earlier) {
		return
	}
	if choice.hasEvents() && !earlier.hasEvents() {
		m.unsaved[table] = true
	}
	m.setLocked(table, choice)
	m.version.Add(1)
}

func (m *Memory) replaceLocked(tables map[string]Picks) {
	m.tables, m.shared = map[string]Picks{}, map[string]map[Role]*Pick{}
	for table, choice := range tables {
		m.setLocked(table, choice)
	}
	m.version.Add(1)
}

func (m *Memory) setLocked(table string, choice Picks) {
	m.tables[table] = choice
	pattern := m.patternOf(table)
	if pattern == "" {
		return
	}
	if m.shared[pattern] == nil {
		m.shared[pattern] = map[Role]*Pick{}
	}
	for role := range choice {
		pick := choice.withoutSetting(role)
		if pick == nil || (pick.Needed && pick.Column == "") {
			continue
		}
		switch common, seen := m.shared[pattern][role]; {
		case !seen, common != nil && pick.hasName(common.Column):
			m.shared[pattern][role] = pick
		case common != nil && !common.hasName(pick.Column):
			m.shared[pattern][role] = nil
		}
	}
}
