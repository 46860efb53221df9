package recovery

import (
	"slices"
	"time"

	"github.com/outboxd/outboxd/internal/delivery/compare"
	"github.com/outboxd/outboxd/internal/delivery/ledger"
	"github.com/outboxd/outboxd/source"
)

// Rules are the inputs of a Selector.
type Rules struct {
	// Since, if not zero, publishes the absent rows created at or after it, even doubtful ones, and no earlier ones.
	Since time.Time
	// AllMissing also publishes doubtful rows and those that were left out at the start or by an earlier recovery.
	AllMissing bool

	// Filtered means that a snapshot filter is configured, so rows may have been left out anywhere in a table.
	Filtered bool

	Intent Intent
	Ledger *ledger.Ledger
	// Parked holds the events of the parked entries. Lettered holds other events that were once parked, for the tables
	// whose ledger cannot say which of them were dropped.
	Parked, Lettered RowIDs
}

// RowIDs holds event ids by table.
type RowIDs map[string]*source.IDSet

// Add adds an id.
func (r RowIDs) Add(table string, id []byte) {
	if r[table] == nil {
		r[table] = &source.IDSet{}
	}
	r[table].Add(id)
}

// Contains reports whether the id was added.
func (r RowIDs) Contains(table string, id []byte) bool {
	return r[table] != nil && r[table].Contains(id)
}

// Counts says what happens to the compared rows. Each is counted once.
type Counts struct {
	Delivered int64 `json:"delivered"` // in Kafka, or delivered according to the ledger
	FromTable int64 `json:"fromTable"` // to publish from the tables
	FromLog   int64 `json:"fromLog"`   // to publish from the log
	Parked    int64 `json:"parked"`
	Skipped   int64 `json:"skipped"`
	LeftOut   int64 `json:"leftOut"` // at the first start, or by an earlier recovery
	Compacted int64 `json:"compacted"`
	// TooOld rows precede Rules.Since. Abandoned ones do too, and nothing suggests that Kafka ever had them.
	TooOld    int64 `json:"beforeSince"`
	Abandoned int64 `json:"missingBeforeSince"`
	// Expired rows may have been delivered and then removed by Kafka. Unrecorded ones may have been left out on purpose.
	Expired    int64 `json:"maybeExpired"`
	Unrecorded int64 `json:"maybeLeftOut"`

	// Oldest and Newest are the creation times of the rows to publish, as far as they are known.
	Oldest time.Time `json:"oldest,omitzero"`
	Newest time.Time `json:"newest,omitzero"`
}

// Selector decides which rows to publish. Its methods Delivered and Absent are for compare.GapOptions.
type Selector struct {
	Rules
	Counts Counts
	plan   *Plan
	tables map[string]*tableState
}

type tableState struct {
	lastDelivered   int64 // rank
	anyDelivered    bool
	gap, unverified source.RowSet // absent rows that stay unpublished: certainly undelivered, and doubtful
}

// NewSelector returns a Selector that adds its decisions to plan.
func NewSelector(r Rules, plan *Plan) *Selector {
	return &Selector{Rules: r, plan: plan, tables: map[string]*tableState{}}
}

func (s *Selector) table(name string) *tableState {
	if s.tables[name] == nil {
		s.tables[name] = &tableState{}
	}
	return s.tables[name]
}

// Delivered omits a row that Kafka has.
func (s *Selector) Delivered(row compare.Origin) error {
	s.Counts.Delivered++
	if !row.InLog {
		if t := s.table(row.Table); !t.anyDelivered || row.Rank > t.lastDelivered {
			t.anyDelivered, t.lastDelivered = true, row.Rank
		}
	}
	return s.plan.Add(row.Table, row.ID, Omit)
}

// Absent decides about a row that Kafka lacks.
func (s *Selector) Absent(row compare.Absence) (publish bool, err error) {
	count, withheld := s.classify(&row)
	*count++
	if withheld != nil {
		withheld.Add(row.ID, row.Created)
	}
	action := Omit
	switch count {
	case &s.Counts.FromTable:
		action = FromTable
	case &s.Counts.FromLog:
		action = FromLog
	}
	if c := &s.Counts; action != Omit && !row.Created.IsZero() {
		if c.Oldest.IsZero() || row.Created.Before(c.Oldest) {
			c.Oldest = row.Created
		}
		if row.Created.After(c.Newest) {
			c.Newest = row.Created
		}
	}
	return action != Omit, s.plan.Add(row.Table, row.ID, action)
}

// classify returns the counter for a row, and the set in which to record it if the ledger does not already.
func (s *Selector) classify(row *compare.Absence) (count *int64, withheld *source.RowSet) {
	c, m := &s.Counts, s.Ledger.Lookup(row.Table, row.ID, row.Created)
	switch {
	case s.Parked.Contains(row.Table, row.ID):
		return &c.Parked, nil
	case m.Listed && m.Kind == ledger.Skipped:
		return &c.Skipped, nil
	case m.Listed && m.Kind == ledger.LeftOut && !s.AllMissing && !row.InLog: // the set may include rows that run would still publish
		return &c.LeftOut, nil
	case row.InLog && row.Kind == compare.Compacted:
		return &c.Compacted, nil
	case row.InLog:
		return &c.FromLog, nil
	}
	t := s.table(row.Table)
	switch {
	case s.Lettered.Contains(row.Table, row.ID):
		s.Ledger.Skip(row.Table, row.ID)
		return &c.Skipped, nil
	case row.Kind == compare.Compacted && m.Kind == "" && (s.Intent.Complete || s.longBeforeCheckpoint(row)):
		return &c.Compacted, nil
	case row.Kind == compare.Compacted: // its key has a later record, but the row itself may never have been published
		return &c.Compacted, &t.unverified
	}
	doubt := s.doubt(row, m, t)
	if withheld = &t.gap; doubt != nil || m.Accepted && m.Kind == ledger.Unverified || m.Kind == "" && row.PredatesTopic {
		withheld = &t.unverified
	}
	created := row.Created
	if doubt == nil {
		created = row.Latest
	}
	selected, overridden := !created.Before(s.Since) || created.IsZero(), s.AllMissing || !s.Since.IsZero()
	switch {
	case s.Intent.Complete && m.Kind == "" && (!overridden || !selected || doubt != nil):
		return &c.Delivered, nil // it precedes a valid position and is not excluded
	case !selected && doubt == nil && !m.Accepted:
		return &c.Abandoned, withheld
	case !selected:
		return &c.TooOld, withheld
	case overridden:
		return &c.FromTable, nil
	case m.Accepted && m.Listed:
		return &c.LeftOut, withheld
	case doubt != nil:
		return doubt, withheld
	case s.Intent.Complete && m.Kind != ledger.Gap:
		return &c.Unrecorded, &t.unverified
	}
	return &c.FromTable, nil
}

// Margin is how long before the last checkpoint a row of the gap is assumed to be created at most, where a guess is
// needed. It allows for lag, long transactions and a creation time in a local time zone.
const Margin = 24 * time.Hour

func (s *Selector) longBeforeCheckpoint(row *compare.Absence) bool {
	return !row.Created.IsZero() && row.Created.Add(Margin).Before(s.Intent.SavedAt)
}

// doubt returns the counter for the reason that a row may not belong to the gap, or nil if it does.
func (s *Selector) doubt(row *compare.Absence, m ledger.Match, t *tableState) *int64 {
	afterCheckpoint := !s.Intent.SavedAt.IsZero() && row.Earliest.After(s.Intent.SavedAt)
	switch {
	case row.Kind != compare.Missing:
		return &s.Counts.Expired
	case m.Kind == "" || afterCheckpoint && !m.Listed:
		return nil
	case !m.Listed && (m.Accepted || m.Kind == ledger.LeftOut || m.Kind == ledger.Skipped):
		return &s.Counts.Unrecorded
	case !afterCheckpoint && s.predatesLedger(row) && (s.Filtered || !t.anyDelivered || row.Rank <= t.lastDelivered):
		return &s.Counts.Unrecorded // a row that was left out precedes the delivered ones; a row of the gap rarely does
	}
	return nil
}

func (s *Selector) predatesLedger(row *compare.Absence) bool {
	t := s.Ledger.Tables[row.Table]
	return t == nil || !t.Recorded || slices.ContainsFunc(t.Exclusions, func(e ledger.Exclusion) bool {
		return e.Kind == ledger.Unverified && e.Rows.Contains(row.ID, row.Created) != source.NotMember
	})
}

// Record updates the ledger with the rows that stay unpublished. The comparison has accounted for every row, so it
// replaces the exclusions that were only estimates. Gaps stay until CloseGaps, because their rows are not published yet.
func (s *Selector) Record(reason string) {
	now := time.Now().UTC().Truncate(time.Second)
	for name, state := range s.tables {
		t := s.Ledger.Table(name)
		t.Recorded = true
		t.Exclusions = slices.DeleteFunc(t.Exclusions, func(e ledger.Exclusion) bool {
			return e.Kind == ledger.Unverified || e.Kind == ledger.Gap && e.Accepted || e.Kind == ledger.LeftOut && s.AllMissing
		})
		for i := range t.Exclusions {
			e := &t.Exclusions[i]
			e.Accepted = e.Kind == ledger.LeftOut && !e.Rows.Unbounded()
		}
		for _, e := range []ledger.Exclusion{{Kind: ledger.Gap, Rows: state.gap}, {Kind: ledger.Unverified, Rows: state.unverified}} {
			if !e.Rows.Empty() {
				e.At, e.Reason, e.Accepted = now, reason, true
				t.Exclusions = append(t.Exclusions, e)
			}
		}
	}
}

func isOpenGap(e ledger.Exclusion) bool { return e.Kind == ledger.Gap && !e.Accepted }

// HasGaps reports whether the ledger has a gap in one of the tables that no recovery has examined.
func HasGaps(l *ledger.Ledger, tables []string) bool {
	return slices.ContainsFunc(tables, func(name string) bool {
		return l.Tables[name] != nil && slices.ContainsFunc(l.Tables[name].Exclusions, isOpenGap)
	})
}

// CloseGaps updates the ledger for a finished recovery of the tables.
func CloseGaps(l *ledger.Ledger, tables []string) {
	for _, name := range tables {
		t := l.Table(name)
		t.Recorded, t.Exclusions = true, slices.DeleteFunc(t.Exclusions, isOpenGap)
	}
}
