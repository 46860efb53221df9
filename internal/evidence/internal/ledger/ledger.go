// Package ledger records which rows a connector has passed without publishing them.
//
// Each set of such rows is an exclusion, and whenever the connector moves past rows without publishing them, it must
// record one. A row has been delivered if it precedes the checkpoint, is not parked in the dead-letter topic, and
// matches no exclusion. That proof does not depend on Kafka's retention.
//
// The ledger is stored with the checkpoint, so it changes atomically with the position.
// Where it is imprecise, it errs towards reporting a delivered row as excluded.
//
// For example, a table has the rows 1 to 100 when the connector starts with OUTBOXD_START=now, and row 150 is skipped
// later. Its record then has two exclusions: LeftOut for 1 to 100, and Skipped for 150. Row 120 matches neither.
//
// An exclusion is a source.RowSet, and describes its rows in one of three ways:
//
//	listed     it has their ids
//	bounded    it has only their highest id or creation time, and applies to every row up to that
//	unbounded  its rows are unknown, so it applies even to future ones, until [Ledger.Seal] gives it a bound
//
// See docs/development/adr/0017-ledger.md.
package ledger

import (
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// Kind is the cause of an exclusion. The values are stored.
type Kind string

// The kinds of exclusions.
const (
	// LeftOut rows were omitted by OUTBOXD_START=now or a snapshot filter. To be safe, the rows that existed when the
	// table's Mapping changed count as left out too.
	LeftOut Kind = "left_out"
	// Skipped rows were skipped, or dropped while parked.
	Skipped Kind = "skipped"
	// Gap rows were in the table when the connector moved past a part of the log without reading it. Some may have been
	// delivered.
	Gap Kind = "gap"
	// Unverified rows are older than the ledger, or than Kafka's retention when recover compared them.
	Unverified Kind = "unverified"
)

// known is false for a kind that a later version has added.
func (k Kind) known() bool {
	switch k {
	case LeftOut, Skipped, Gap, Unverified:
		return true
	}
	return false
}

// Exclusion is a set of rows that were not, or may not have been, published.
type Exclusion struct {
	Kind   Kind          `json:"kind"`
	At     time.Time     `json:"at"`
	Reason string        `json:"reason,omitempty"`
	Rows   source.RowSet `json:"rows"`
	// Accepted is set once recover has shown these rows to an operator, who chose to leave them unpublished.
	Accepted bool `json:"accepted,omitempty"`
}

// isLeftOutAtStart reports whether the rows were left out when the connector began to publish the table. The other
// cause of LeftOut, a change of the Mapping, always sets Reason.
func (e Exclusion) isLeftOutAtStart() bool { return e.Kind == LeftOut && e.Reason == "" }

// isOpenGap reports whether e is a gap that no recovery has examined.
func (e Exclusion) isOpenGap() bool { return e.Kind == Gap && !e.Accepted }

// isIDReusedAt reports whether a row that matches e, and was created at the given time, merely reuses an id of e.
//
// Say that the rows 1 to 100 were left out on Monday. On Tuesday the table is truncated, and a new row gets the id 1.
// Nobody chose to leave that row unpublished, so the exclusion must not apply to it.
func (e *Exclusion) isIDReusedAt(created time.Time) bool {
	newerThanAllRows := !e.Rows.MaxCreated.IsZero() && created.After(e.Rows.MaxCreated)
	chosenByOperator := e.Kind == LeftOut || e.Accepted
	return newerThanAllRows && chosenByOperator
}

// Table is the record of one outbox table.
type Table struct {
	// Recorded is set if Exclusions accounts for all earlier rows. Otherwise every row is Unverified.
	Recorded   bool        `json:"recorded,omitempty"`
	Exclusions []Exclusion `json:"exclusions,omitempty"`
	// Altered has the rows whose published columns were updated; see Ledger.Alter.
	Altered source.RowSet `json:"-"`
	// Settings are those with which the table is being published, and Periods has the earlier ones, oldest first.
	Settings Settings `json:"-"`
	Periods  []Period `json:"-"`
	// BeforeRecovery are the connector's last settings, if a recovery has published with others since; see Current.
	BeforeRecovery Settings `json:"-"`
	Mapping

	legacy legacyTable
}

// Ledger holds the records of a connector's tables. The zero value has none.
type Ledger struct {
	Tables  map[string]*Table `json:"tables"` // by source.Table.String
	Cluster Cluster           `json:"-"`
	// Replaced is when an operator began this ledger in place of a missing one, or zero.
	Replaced time.Time `json:"-"`
}

// EnsureTable returns a table's record, which it creates if necessary.
func (l *Ledger) EnsureTable(name string) *Table {
	if l.Tables == nil {
		l.Tables = map[string]*Table{}
	}
	if l.Tables[name] == nil {
		l.Tables[name] = &Table{}
	}
	return l.Tables[name]
}

// tablesWith returns the sorted names of the tables that have such an exclusion.
func (l *Ledger) tablesWith(matches func(Exclusion) bool) (names []string) {
	for name, t := range l.Tables {
		if slices.ContainsFunc(t.Exclusions, matches) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// Match is what the ledger says about a row. The zero value means that no exclusion applies.
type Match struct {
	// These describe the strongest exclusion that applies; see Match.strength.
	Kind           Kind
	Listed         bool // the row is known to be in the exclusion, rather than only within its bounds
	Unbounded      bool // the exclusion applies to every row, even a future one
	Accepted       bool
	LeftOutAtStart bool // the rows were left out when publishing began, not by a change of the Mapping

	// InGap is set if any exclusion that applies is a gap that no recovery has examined.
	InGap bool
	// ReusesExcludedID is set if the row only shares its id with one that an operator chose to leave unpublished. It
	// was created after all rows of that exclusion, which therefore does not apply.
	ReusesExcludedID bool
}

// HasExclusion reports whether any exclusion applies to the row.
func (m Match) HasExclusion() bool { return m.Kind != "" }

// Lookup summarizes the exclusions that apply to a row. created is its creation time, as for source.RowSet.Add.
func (l *Ledger) Lookup(table string, id []byte, created time.Time) (match Match) {
	t := l.Tables[table]
	if t == nil || !t.Recorded {
		match.Kind = Unverified
		match.Unbounded = true
	}
	if t == nil {
		return match
	}

	inGap := false
	reusesID := false
	for i := range t.Exclusions {
		e := &t.Exclusions[i]
		membership := e.Rows.Contains(id, created)
		if membership == source.NotMember {
			continue
		}
		if e.isIDReusedAt(created) {
			reusesID = true
			continue
		}
		if e.isOpenGap() || !e.Kind.known() { // an unknown kind is treated like a gap, so that its rows are kept
			inGap = true
		}

		found := Match{
			Kind:           e.Kind,
			Listed:         membership == source.Member,
			Unbounded:      e.Rows.Unbounded(),
			Accepted:       e.Accepted,
			LeftOutAtStart: e.isLeftOutAtStart(),
		}
		if match.givesWayTo(found) {
			match = found
		}
	}
	match.InGap = inGap
	match.ReusesExcludedID = reusesID
	return match
}

// givesWayTo reports whether other is a better description than m of a row that both apply to.
func (m Match) givesWayTo(other Match) bool {
	if other.strength() > m.strength() {
		return true
	}
	// An unbounded exclusion says nothing about this particular row.
	bothUnverified := m.Kind == Unverified && other.Kind == Unverified
	return bothUnverified && m.Unbounded
}

// strength orders matches by how firmly they say that a row is meant to stay unpublished.
func (m Match) strength() int {
	const (
		none = iota
		unverified
		openGap
		withinDecision // only within the bounds of rows that an operator chose to leave unpublished
		listedInDecision
		listedAsSkipped
	)
	switch {
	case !m.HasExclusion():
		return none
	case m.Kind == Unverified && !m.Accepted:
		return unverified
	case m.Kind == Gap && !m.Accepted:
		return openGap
	case !m.Listed:
		return withinDecision
	case m.Kind == Skipped:
		return listedAsSkipped
	}
	return listedInDecision
}

// HasGapSince reports whether a table has a gap that was recorded at or after since, and that no recovery has examined.
func (l *Ledger) HasGapSince(table string, since time.Time) bool {
	t := l.Tables[table]
	if t == nil {
		return false
	}
	since = since.Truncate(time.Second) // as Exclusion.At is
	return slices.ContainsFunc(t.Exclusions, func(e Exclusion) bool { return e.isOpenGap() && !e.At.Before(since) })
}

// HighestLeftOut returns the highest id that each table's start has left out, if the ids are integers.
func (l *Ledger) HighestLeftOut() map[string]int64 {
	highest := map[string]int64{}
	for name, t := range l.Tables {
		for _, e := range t.Exclusions {
			if e.isLeftOutAtStart() && e.Rows.MaxID != nil {
				highest[name] = *e.Rows.MaxID // the latest start counts
			}
		}
	}
	return highest
}

// CloseGaps removes the open gaps of the tables after a finished recovery.
//
// The ledger also notes child tables that have unpublished rows (see Unpublished). CloseGaps removes all those notes,
// so call it only when no child has such rows any more.
func (l *Ledger) CloseGaps(tables []string) {
	for _, name := range tables {
		t := l.EnsureTable(name)
		t.Recorded = true
		t.Exclusions = slices.DeleteFunc(t.Exclusions, Exclusion.isOpenGap)
	}
	for _, t := range l.Tables {
		t.Exclusions = slices.DeleteFunc(t.Exclusions, Exclusion.isChild)
	}
}

const maxReasonBytes = 200

// unknownRows returns a set that may contain any row, for an exclusion whose rows are not known yet.
func unknownRows() source.RowSet { return source.RowSet{Partial: true} }

// Exclude adds an exclusion, unless the table has an equal one. The ledger takes ownership of rows.
func (l *Ledger) Exclude(table string, kind Kind, reason string, rows source.RowSet) {
	t := l.EnsureTable(table)
	rows.Count = 0 // it is not stored

	// A reason is usually just text for people, and is not compared. But these three each mark a special kind of Gap,
	// which an ordinary one cannot stand in for; see suspectedReason.
	suspected := reason == suspectedReason
	confirmed := reason == confirmedReason
	child := reason == childReason
	equal := func(e Exclusion) bool {
		if e.Kind != kind || e.Accepted { // an operator who accepted an earlier exclusion has not accepted this one
			return false
		}
		sameCause := e.isSuspected() == suspected && e.isChild() == child && (e.isConfirmedBypass() || !confirmed)
		return sameCause && reflect.DeepEqual(e.Rows, rows)
	}
	if slices.ContainsFunc(t.Exclusions, equal) {
		return
	}

	reason = strings.ToValidUTF8(reason[:min(len(reason), maxReasonBytes)], "") // the cut may split a character
	now := time.Now().UTC().Truncate(time.Second)
	t.Exclusions = append(t.Exclusions, Exclusion{Kind: kind, At: now, Reason: reason, Rows: rows})
}

// Start records a source's report of the rows that it will not publish. The first report comes when the connector
// starts on a table, as with OUTBOXD_START=now. Later ones are called supplements. A table that is removed and added
// again keeps its earlier exclusions.
func (l *Ledger) Start(start database.TableStart) {
	if !start.Supplement {
		t := l.EnsureTable(start.Table)
		t.Recorded = true // with this report, the exclusions account for all the table's earlier rows
		// The table may have been reported as a child of an outbox table, whose rows are not published. That is over,
		// because it is now configured as an outbox table.
		t.Exclusions = slices.DeleteFunc(t.Exclusions, Exclusion.isChild)
	}
	switch {
	case IsChildReport(start): // a child table or foreign partition has unpublished rows, which cannot be listed
		l.Exclude(start.Table, Gap, childReason, source.RowSet{})
	case start.Unknown && start.Supplement: // rows may have bypassed the log, as in a table swap
		l.Exclude(start.Table, Gap, suspectedReason, unknownRows())
	case start.Unknown: // it is not known whether the earlier rows were published, as when a slot is adopted
		l.Exclude(start.Table, Unverified, "", unknownRows())
	case !start.LeftOut.Empty():
		l.Exclude(start.Table, LeftOut, "", start.LeftOut)
	}
}

// AddGap records that the connector has moved past a part of the log without reading it. That part may have had rows of
// any table, so the gap applies to RecordedTables as well as to the given ones. Nobody knows yet which rows those are,
// so the gap is unbounded until it is sealed.
func (l *Ledger) AddGap(reason string, tables ...string) {
	for _, name := range slices.Concat(tables, l.RecordedTables()) {
		l.Exclude(name, Gap, reason, unknownRows())
	}
}

// RecordedTables returns the sorted names of the tables whose exclusions account for all their earlier rows.
func (l *Ledger) RecordedTables() []string {
	names := slices.Sorted(maps.Keys(l.Tables))
	return slices.DeleteFunc(names, func(name string) bool { return !l.Tables[name].Recorded })
}

// Skip records that an event will not be published.
// If id is empty, the event may be that of any row, so it is recorded as a Gap.
func (l *Ledger) Skip(table string, id []byte) {
	t := l.EnsureTable(table)
	if len(id) == 0 {
		l.Exclude(table, Gap, "skipped an event whose id is unknown", unknownRows())
		return
	}

	var withRoom *source.RowSet // the last list of skipped ids that can take another
	for i := range t.Exclusions {
		if t.Exclusions[i].Kind != Skipped {
			continue
		}
		skipped := &t.Exclusions[i].Rows
		if skipped.IDs.Contains(id) {
			return
		}
		// A set that has no bounds applies to every row but its exceptions, without listing them.
		alreadyCovered := skipped.Unbounded() && !skipped.Except.Contains(id)
		if alreadyCovered {
			return
		}
		listsAllItsRows := !skipped.Partial
		if listsAllItsRows && skipped.IDs.Size() < source.MaxRowSetSize {
			withRoom = skipped
		}
	}
	var unknownCreationTime time.Time
	if withRoom != nil {
		withRoom.Add(id, unknownCreationTime)
		return
	}

	var rows source.RowSet
	rows.Add(id, unknownCreationTime)
	l.Exclude(table, Skipped, "", rows)
	// Encoding shrinks a ledger that is too large. The next save may be far off, so do that now to bound the memory.
	l.shrinkAndEncode(MaxBytes)
}

// Merge adds the exclusions of other, which must not be used afterwards.
func (l *Ledger) Merge(other *Ledger) {
	for name, t := range other.Tables {
		for _, e := range t.Exclusions {
			l.Exclude(name, e.Kind, e.Reason, e.Rows)
		}
	}
}
