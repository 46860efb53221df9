package recovery

import (
	"cmp"
	"slices"
	"time"

	"github.com/outboxd/outboxd/internal/contract/creation"
	"github.com/outboxd/outboxd/internal/delivery/compare"
	"github.com/outboxd/outboxd/internal/delivery/ledger"
	"github.com/outboxd/outboxd/internal/delivery/proof"
	"github.com/outboxd/outboxd/internal/delivery/tally"
	"github.com/outboxd/outboxd/source"
)

// Choices are an operator's answers to the questions that a recovery may raise.
type Choices struct {
	// Since, if not zero, states that the gap began after it. The doubtful rows created from then on are published.
	Since time.Time
	// AllMissing publishes all doubtful rows, and those that were left out at the start or by an earlier recovery.
	AllMissing bool
	// AcceptGap is the operator's reason for proceeding although events may be lost, or "".
	AcceptGap    string
	AllowReorder bool
	NewServer    bool // the checkpoint is another server's because the database was moved
}

// Rules are the inputs of a Selector.
type Rules struct {
	Choices
	IsTenant func(table string) bool // may be nil
	// Complete means that the position is valid and that the log has every row after it.
	Complete bool
	// Filtered means that a snapshot filter is configured, so rows may have been left out anywhere in a table.
	Filtered bool

	Clocks map[string]creation.Clock // by table; needed only for Since
	Ledger *ledger.Ledger
	Proof  *proof.Proof // of that ledger
	Audit  *proof.Audit
	// Lettered holds events that were once parked, for the tables whose ledger cannot say which of them were dropped.
	Lettered ledger.RowIDs
	// Superseded holds the parked events that an unfinished resend of earlier letters has superseded.
	Superseded ledger.RowIDs

	forgotten forgottenLetters
}

// Counts says what happens to the compared rows. Each is counted once.
type Counts struct {
	Delivered int64 `json:"delivered"` // in Kafka, or delivered according to the checkpoint
	FromTable int64 `json:"fromTable"` // to publish from the tables
	FromLog   int64 `json:"fromLog"`   // to publish from the log
	Parked    int64 `json:"parked"`
	Skipped   int64 `json:"skipped"`
	LeftOut   int64 `json:"leftOut"` // at the first start, or by an earlier recovery
	Compacted int64 `json:"compacted"`
	// TooOld rows precede Choices.Since. Abandoned ones do too, and were never published.
	TooOld    int64 `json:"beforeSince"`
	Abandoned int64 `json:"missingBeforeSince"`
	// Expired rows may have been delivered and then removed by Kafka. Unrecorded ones may have been left out on purpose.
	Expired    int64 `json:"maybeExpired"`
	Unrecorded int64 `json:"maybeLeftOut"`

	// Oldest and Newest are the creation times of the rows to publish, as far as they are known.
	Oldest time.Time `json:"oldest,omitzero"`
	Newest time.Time `json:"newest,omitzero"`
}

// An outcome is what a recovery does with a row that has no record. Each has a field in Counts.
type outcome int

const (
	delivered outcome = iota
	compacted
	fromTable
	fromLog
	parked
	skipped
	leftOut
	tooOld
	abandoned
	maybeExpired
	maybeLeftOut
)

func (c *Counts) add(o outcome) {
	*[...]*int64{
		delivered: &c.Delivered, compacted: &c.Compacted, fromTable: &c.FromTable, fromLog: &c.FromLog, parked: &c.Parked, skipped: &c.Skipped,
		leftOut: &c.LeftOut, tooOld: &c.TooOld, abandoned: &c.Abandoned, maybeExpired: &c.Expired, maybeLeftOut: &c.Unrecorded,
	}[o]++
}

// Doubtful returns the number of rows whose status is unknown, and on which the operator has not decided with --since.
func (c *Counts) Doubtful() int64 { return c.Expired + c.Unrecorded }

// Selector applies the operator's choices to the status of each row. It implements compare.Selector.
type Selector struct {
	Rules
	Counts Counts
	// Assumed counts the delivered rows that rest on proof.Assumption.
	Assumed int64
	// ReusedIDs are the rows to publish whose id an earlier event in Kafka has too. Namesakes are all that have the id of
	// some other record, which may be another connector's.
	ReusedIDs, Namesakes compare.Examples
	// Earlier are the rows to publish that the connector has read or passed over.
	Earlier compare.Examples
	// Earliest is the earliest creation time of a row that is missing or doubtful, or the epoch if one has none.
	Earliest time.Time

	plan   *Plan
	tally  *tally.Rebuilder // the rows that will precede the new position without being published again
	tables map[string]*tableState
}

type tableState struct {
	lastDelivered   int64 // rank
	anyDelivered    bool
	gap, unverified source.RowSet // absent rows that stay unpublished: certainly undelivered, and doubtful
	// Whether some row is among those that the start left out, or has only the id of one.
	anyLeftOut, anyNamesake bool
}

// NewSelector returns a Selector that adds its decisions to plan.
func NewSelector(r Rules, plan *Plan) *Selector {
	return &Selector{Rules: r, plan: plan, tally: r.Audit.Rebuild(), tables: map[string]*tableState{}}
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
	s.forgotten.rowFound(row.Table, row.ID)
	s.Audit.Found(row.Row)
	t := s.table(row.Table)
	if !row.InLog && (!t.anyDelivered || row.Rank > t.lastDelivered) {
		t.anyDelivered, t.lastDelivered = true, row.Rank
	}
	// A census does not count a row that the ledger lists as left out, although another relay may have published it.
	if m := s.Ledger.Lookup(row.Table, row.ID, row.Created); s.AllMissing || m.Kind != ledger.LeftOut || !m.Listed {
		s.tally.Add(row.Table, row.ID, row.Mark)
	}
	return s.plan.Add(row.Table, row.ID, Omit)
}

// omitUncompared omits a row that the connector has read, or else one that its start left out. It is not in Counts.
func (s *Selector) omitUncompared(row proof.Row, read bool) error {
	if read {
		s.tally.Add(row.Table, row.ID, row.Mark)
	} else {
		s.table(row.Table).anyLeftOut = true
	}
	return s.plan.Add(row.Table, row.ID, Omit)
}

// evidence returns what is known about a row without a record.
func (s *Selector) evidence(row *compare.Absence) proof.Evidence {
	e := s.Audit.Evidence(s.Proof, row.Row)
	e.Record = row.Record
	followsCheckpoint := row.InLog || e.Tally == tally.Unread
	if followsCheckpoint && s.Superseded.Contains(row.Table, row.ID) { // so that it is parked again
		e.Parked = source.NotMember
	}
	if row.InLog {
		e.Place = proof.Ahead
		return e
	}
	if s.Complete {
		e.Place = proof.Behind
	}
	if s.Lettered.Contains(row.Table, row.ID) {
		e.Ledger.Kind, e.Ledger.Listed = ledger.Skipped, true
	}
	// The rows that a start leaves out precede those that were delivered. Before a valid position there are no others.
	t := s.table(row.Table)
	followsDelivered := t.anyDelivered && row.Rank > t.lastDelivered
	e.MayPredateStart = s.Filtered || !followsDelivered || (e.Place == proof.Behind && !e.Ledger.InGap)
	return e
}

// WasDelivered implements compare.Selector.
func (s *Selector) WasDelivered(row compare.Absence) bool {
	return proof.Decide(s.evidence(&row)).Status == proof.Delivered
}

// Absent decides about a row that Kafka lacks.
func (s *Selector) Absent(row compare.Absence) (publish bool, err error) {
	s.forgotten.rowFound(row.Table, row.ID)
	e := s.evidence(&row)
	v := proof.Decide(e)
	o := s.choose(&row, v)
	s.Counts.add(o)
	s.remember(&row, e, v, o)
	switch o {
	case fromTable:
		return true, s.plan.Add(row.Table, row.ID, FromTable)
	case fromLog:
		return true, s.plan.Add(row.Table, row.ID, FromLog)
	}
	return false, s.plan.Add(row.Table, row.ID, Omit)
}

// choose applies the operator's choices to a row's status.
func (s *Selector) choose(row *compare.Absence, v proof.Verdict) outcome {
	beforeSince := s.Since.After(everyRow) && !row.Created.IsZero() && row.Created.Before(s.Clocks[row.Table].Lower(s.Since))
	requested := (s.AllMissing || !s.Since.IsZero()) && !beforeSince
	switch v.Status {
	case proof.Delivered:
		if row.Record == proof.Superseded {
			return compacted
		}
		return delivered
	case proof.Parked:
		return parked
	case proof.Pending:
		return fromLog
	case proof.Excluded:
		switch {
		case v.Reason == proof.ReasonSkipped:
			return skipped
		case requested && (s.AllMissing || v.Reason != proof.ReasonLeftOut):
			return fromTable
		case s.AllMissing && v.Reason == proof.ReasonLeftOut: // its exclusion is replaced
			return tooOld
		}
		return leftOut
	case proof.Missing:
		switch {
		case !beforeSince:
			return fromTable
		case v.Reason == proof.ReasonVanished: // as after a move to another cluster
			return tooOld
		}
		return abandoned // review permits this only with --accept-gap
	}
	switch {
	case requested:
		return fromTable
	case beforeSince:
		return tooOld
	case v.Reason == proof.ReasonLeftOut, v.Reason == proof.ReasonSkipped, v.Reason == proof.ReasonParked:
		return maybeLeftOut
	}
	return maybeExpired
}

// remember notes a row for the new ledger and tally, and for the review.
func (s *Selector) remember(row *compare.Absence, e proof.Evidence, v proof.Verdict, o outcome) {
	t := s.table(row.Table)
	t.anyLeftOut = t.anyLeftOut || e.Ledger.Kind == ledger.LeftOut || v.Reason == proof.ReasonLeftOut
	t.anyNamesake = t.anyNamesake || e.Ledger.Namesake
	if v.Assumed {
		s.Assumed++
	}
	if v.Status == proof.Missing || v.Status == proof.Unknown {
		if at := cmp.Or(row.At, time.Unix(0, 0).UTC()); s.Earliest.IsZero() || at.Before(s.Earliest) {
			s.Earliest = at
		}
	}
	switch o {
	case fromTable, fromLog: // the engine adds these to the tally
		s.notePublished(row, e)
		if o == fromTable && (v.Reason == proof.ReasonVanished || e.Ledger.InGap) {
			s.Earlier.Add(row.Topic, row.ID)
		}
	case skipped:
		s.Ledger.Skip(row.Table, row.ID) // it may be known only from its dead letter
		s.tally.Add(row.Table, row.ID, row.Mark)
	case delivered, compacted, parked:
		s.tally.Add(row.Table, row.ID, row.Mark)
	case abandoned:
		t.gap.Add(row.ID, row.Created)
	case leftOut:
		switch {
		case v.Reason == proof.ReasonGap:
			t.gap.Add(row.ID, row.Created)
		case v.Reason == proof.ReasonUnverified:
			t.unverified.Add(row.ID, row.Created)
		case e.Tally == tally.Read:
			s.tally.Add(row.Table, row.ID, row.Mark)
		}
	case tooOld, maybeExpired, maybeLeftOut:
		t.unverified.Add(row.ID, row.Created)
	}
}

func (s *Selector) notePublished(row *compare.Absence, e proof.Evidence) {
	ofOtherTenant := e.Tally == tally.Unread && s.IsTenant != nil && s.IsTenant(row.Table) // they all use the same ids
	if row.Namesake && !ofOtherTenant {
		s.Namesakes.Add(row.Topic, row.ID)
	}
	if row.Namesake && (e.Tally == tally.Reused || e.Tally == tally.MaybeReused) {
		s.ReusedIDs.Add(row.Topic, row.ID)
	}
	c := &s.Counts
	if !row.At.IsZero() && (c.Oldest.IsZero() || row.At.Before(c.Oldest)) {
		c.Oldest = row.At
	}
	if row.At.After(c.Newest) {
		c.Newest = row.At
	}
}

// Record updates the ledger with the rows that stay unpublished, and returns the tally that belongs to it. The
// comparison has accounted for every row, so it replaces the exclusions that were only estimates. Gaps stay until
// ledger.Ledger.CloseGaps, because their rows are not published yet.
func (s *Selector) Record(reason string) tally.Tally {
	now := time.Now().UTC().Truncate(time.Second)
	for name, state := range s.tables {
		t := s.Ledger.Table(name)
		t.Recorded = true
		noneLeftOut := s.AllMissing || (state.anyNamesake && !state.anyLeftOut)
		t.Exclusions = slices.DeleteFunc(t.Exclusions, func(e ledger.Exclusion) bool {
			return e.Kind == ledger.Unverified || (e.Kind == ledger.Gap && e.Accepted) || (e.Kind == ledger.LeftOut && noneLeftOut)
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
	return s.tally.Tally()
}
