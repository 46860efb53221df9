package evidence

import (
	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/source"
)

// ColumnMemory remembers which columns a connector publishes, so that a migration cannot change its records. A Recorder
// keeps it in step with the checkpoint. Only Stored is called concurrently.
type ColumnMemory interface {
	// Recall takes the columns of a checkpoint, and Stored returns the text for its Columns.
	Recall(checkpoint.Checkpoint)
	Stored() string
	Clear()
	Forget(gone func(table string) bool)
	// Assume takes a table's current columns for those of its next event. published says whether it has had any.
	Assume(t *source.Table, published bool)
	// RefuseMigration returns the fault at which FirstRefused would stop before any row of t, or nil.
	RefuseMigration(t *source.Table) error
	// FirstRefused returns the index of the first row that a migration would change, and the fault. It remembers the
	// columns of the rows before it.
	FirstRefused([]source.Row) (int, error)
}

// noMemory is the ColumnMemory of a connector whose migrations take effect at once.
type noMemory struct{}

func (noMemory) Recall(checkpoint.Checkpoint)                {}
func (noMemory) Stored() string                              { return "" }
func (noMemory) Clear()                                      {}
func (noMemory) Forget(func(string) bool)                    {}
func (noMemory) Assume(*source.Table, bool)                  {}
func (noMemory) RefuseMigration(*source.Table) error         { return nil }
func (noMemory) FirstRefused(rows []source.Row) (int, error) { return len(rows), nil }

// The values of Settings.TopicBy and Settings.KeyBy.
const (
	ByColumn   = ledger.ByColumn
	ByFallback = ledger.ByFallback
)

// DefaultBy returns Settings.TopicBy or Settings.KeyBy for the column that was found, which is "" if there is none.
func DefaultBy(column string) string {
	if column == "" {
		return ByFallback
	}
	return ByColumn
}

// LastColumns returns what the ledger says of a table's columns. Each result is "" if it is unknown. topicBy and keyBy
// are also "" until the table has had events.
func (s *State) LastColumns(table string) (rowID, topicBy, keyBy string) {
	record := s.ledger.Tables[table]
	switch {
	case record == nil:
		return "", "", ""
	case !s.hasEvents(table, s.tally.Bounds(table)):
		return record.RowID, "", ""
	}
	return record.RowID, record.Settings.TopicBy, record.Settings.KeyBy
}

// hasEvents reports whether rows of a table may have been published, if only by another program.
func (s *State) hasEvents(table string, read source.RowSet) bool {
	return !read.Empty() || len(s.Exclusions(table)) > 0
}

// FirstRefused is ColumnMemory.FirstRefused. The refused row must not be counted, or its version of the table would be
// recorded.
func (r *Recorder) FirstRefused(rows []source.Row) (int, error) { return r.columns.FirstRefused(rows) }

// assumeColumns gives each table the columns that it has now, as far as none are remembered.
func (r *Recorder) assumeColumns(tables []*source.Table) {
	for _, t := range tables {
		r.mu.Lock()
		published := r.state.hasEvents(t.String(), r.tally.readSoFar(t.String()))
		r.mu.Unlock()
		r.columns.Assume(t, published)
	}
}
