package evidence

import (
	"cmp"
	"slices"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// A Fact is something that has happened to a connector's rows. After Skipped{Table: "outbox", ID: []byte("7")}, for
// example, the State no longer counts row 7 as delivered, although the position passes it.
type Fact interface{ applyTo(*State) }

// Started is one of a source's reports about a table: that publishing has started, that some rows were left out of it,
// or that rows may have arrived without being logged. database.TableStart says which flags mean which.
type Started database.TableStart

func (f Started) applyTo(s *State) {
	s.ledger.Start(database.TableStart(f))
	// The ledger records which rows were left out, and the tally how many.
	if !f.LeftOut.Empty() && !f.Unknown {
		rows := s.tally.LeftOut[f.Table]
		rows.Add(f.LeftOut)
		s.tally.LeftOut = tally.SetLeftOut(s.tally.LeftOut, f.Table, rows)
	}
}

// MayHaveBypassedLog reports whether rows may have reached the table, or a child of it, without being logged.
func (f Started) MayHaveBypassedLog() bool { return f.Unknown && f.Supplement }

// TakenOver means that another program has published up to the position. Whether it delivered the existing rows of
// these tables, and of those that the ledger has recorded, is unknown.
type TakenOver struct{ Tables []string }

func (f TakenOver) applyTo(s *State) {
	for _, name := range slices.Concat(f.Tables, s.ledger.RecordedTables()) {
		s.ledger.Start(database.TableStart{Table: name, Unknown: true})
	}
}

// Replaced means that an operator has made a checkpoint where there was none. If one was lost, so is the knowledge of
// which events were parked or dropped until then.
type Replaced struct{ At time.Time }

func (f Replaced) applyTo(s *State) { s.ledger.Replaced = f.At.UTC() }

// Skipped means that an event will not be published. If ID is empty, any row of the table may be that event.
type Skipped struct {
	Table string
	ID    []byte
}

func (f Skipped) applyTo(s *State) { s.ledger.Skip(f.Table, f.ID) }

// Dropped is Skipped for any number of events. It must not be used after it was applied. The zero value has no events.
type Dropped struct{ skips ledger.Ledger }

// Add adds an event.
func (f *Dropped) Add(table string, id []byte) { f.skips.Skip(table, id) }

func (f *Dropped) applyTo(s *State) { s.ledger.Merge(&f.skips) }

// Gap means that a part of the log was passed over, so any existing row may be unpublished. It applies to these tables
// and to all that the ledger has recorded.
type Gap struct {
	Reason string
	Tables []string
}

func (f Gap) applyTo(s *State) { s.ledger.AddGap(f.Reason, f.Tables...) }

// SkippedLogEntry is the Gap that an operator makes by skipping a database.SkippableError. Its transaction may have
// rows of any table.
type SkippedLogEntry struct {
	Entry *checkpoint.Refused
	Why   string
}

func (f SkippedLogEntry) applyTo(s *State) {
	gap := Gap{Reason: "skipped log entry " + f.Entry.ID + ": " + cmp.Or(f.Why, f.Entry.Reason)}
	if f.Entry.Table != "" {
		gap.Tables = []string{f.Entry.Table}
	}
	gap.applyTo(s)
}

// Remapped gives each table's current Mapping: the column that identifies its rows, and whether a row filter is in use.
// After a change, the unpublished rows may no longer be identifiable, as when row 7 was skipped and the ids now come
// from another column. All existing rows of that table are then excluded.
type Remapped struct {
	Tables    map[string]Mapping
	AnyParked bool
}

func (f Remapped) applyTo(s *State) { s.ledger.Remap(f.Tables, f.AnyParked) }

// Sealed gives the rows that each table has now, as database.Positions.CurrentRows returns them.
//
// An exclusion such as a Gap does not know its rows, so at first it applies to every row, even a future one. Sealed
// limits it to the rows that exist now, so that later ones can count as delivered. The call of CurrentRows must
// therefore have begun after the fact that caused the exclusion.
type Sealed map[string]source.RowSet

func (f Sealed) applyTo(s *State) { s.ledger.Seal(f) }

// GapsClosed means that a recovery has published the missing rows of these tables.
type GapsClosed struct{ Tables []string }

func (f GapsClosed) applyTo(s *State) { s.ledger.CloseGaps(f.Tables) }

// StreakUpdated replaces the count of the automatic recoveries that have followed each other closely.
type StreakUpdated Streak

func (f StreakUpdated) applyTo(s *State) { s.tally.Streak = Streak(f) }
