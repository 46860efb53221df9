package evidence

import (
	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/source"
)

// A Migration has added, dropped or renamed a column on which a table's default topic or key depends. Its events would
// go elsewhere than the earlier ones, although no setting has changed.
type Migration struct {
	Table      *source.Table // as it is afterwards
	Topic, Key bool          // which of them it changes
	HasEvents  bool          // rows of the table may have been published before
}

// DefaultBy returns Settings.TopicBy or Settings.KeyBy for the column that was found, which is "" if there is none.
func DefaultBy(column string) string {
	if column == "" {
		return ledger.ByFallback
	}
	return ledger.ByColumn
}

// refuseMigration is Today.RefuseMigration if t has other defaults than last. read returns the table's rows so far.
func (s *todaysSettings) refuseMigration(t *source.Table, last Settings, read func(string) source.RowSet) error {
	name, today := s.of(t)
	m := Migration{Table: t, Topic: ledger.Differ(last.TopicBy, today.TopicBy), Key: ledger.Differ(last.KeyBy, today.KeyBy)}
	if s.RefuseMigration == nil || (!m.Topic && !m.Key) {
		return nil
	}
	rows := read(name)
	m.HasEvents = !rows.Empty()
	return s.RefuseMigration(m)
}

// lastSettings returns those with which a table is being published, or the zero value.
func (s *State) lastSettings(t *source.Table) Settings {
	if record := s.ledger.Tables[t.String()]; record != nil {
		return record.Settings
	}
	return Settings{}
}

// RefuseMigration returns the fault for the first of the tables whose next event would stop the connector, or nil.
func (s *State) RefuseMigration(today Today, tables ...*source.Table) error {
	settings := todaysSettings{Today: today}
	for _, t := range tables {
		if err := settings.refuseMigration(t, s.lastSettings(t), s.tally.Bounds); err != nil {
			return err
		}
	}
	return nil
}

// RefuseMigration is State.RefuseMigration for the proof's checkpoint.
func (p *Proof) RefuseMigration(today Today, t *source.Table) error {
	return p.state.RefuseMigration(today, t)
}

// FirstRefused returns the index of the first row that follows a refused Migration, and the fault. The fault is nil if
// there is no such row. That row must not be counted, or its version of the table would be recorded.
func (r *Recorder) FirstRefused(rows []source.Row) (int, error) {
	var previous *source.Table
	for i := range rows {
		t := rows[i].Table
		if t == previous || r.today.version(t).recorded {
			continue
		}
		previous = t
		if err := r.refuseMigration(t); err != nil {
			return i, err
		}
	}
	return len(rows), nil
}

func (r *Recorder) refuseMigration(t *source.Table) error {
	r.mu.Lock()
	last := r.state.lastSettings(t)
	r.mu.Unlock()
	return r.today.refuseMigration(t, last, r.tally.readSoFar)
}
