package evidence

import (
	"slices"
	"time"

	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/sortkey"
)

// RecoveryRules are the evidence that only a recovery has.
type RecoveryRules struct {
	// Complete means that the position is valid and that the log has every row after it.
	Complete bool
	// Filtered means that a snapshot filter is configured, so rows may have been left out anywhere in a table.
	Filtered bool
	// PublishLeftOut means that the LeftOut rows are published after all, as --all-missing requests.
	PublishLeftOut bool
	// OldDeadLetters holds events in the dead-letter topic that an operator may have dropped before the ledger began to
	// record drops (see State.RecordsDrops). They count as Skipped.
	OldDeadLetters RowIDs
	// Superseded holds the parked events that must be parked again. Say that a key's events 1, 2 and 3 were parked, and
	// that a resend after a crash got only as far as 1. The dead-letter topic then has 1, 2, 3, 1, and releasing those
	// would leave consumers with an old state. Superseded holds 2 and 3.
	Superseded RowIDs

	// These are needed only for Skim.
	SkimLimits SkimLimits
	SortKey    func(table string) sortkey.Key
	OrderBy    string // OUTBOXD_SNAPSHOT_ORDER_BY
	RecentRows int64  // replaces the constant, unless it is 0
}

// Recovery tells the rows that Kafka is missing from the others that have no record: retention may have deleted the
// record, or the row was never meant to be published. It then rebuilds the ledger and the tally. An accepted gap has
// only the rows that the recovery found missing.
//
// It gives verdicts on rows that were listed in order, and collects the state that follows once the missing ones are
// published. Call Found for every row that has a record, and then Examine and Settle for each of the others.
//
// The table has the rows 1 to 100, and Kafka has 1 to 90. Examine finds 91 to 100 Missing, and the caller settles them
// as Published. The Result then has a tally of 1 to 90, to which the engine adds the others as it publishes them.
//
// It is not safe for concurrent use.
type Recovery struct {
	Audit *Audit // compares the listed rows with the old tally and ledger
	Rules RecoveryRules

	newTally *tally.Rebuilder // the rows that count as read without being published again
	skipped  Dropped          // the events to record as Skipped
	tables   map[string]*recoveredTable

	skimming      map[string]*tableSkim // by table: the old rows that need no search in Kafka; see Skim
	skimmedTooFar bool                  // see ErrSkimmedTooFar
}

// recoveredTable is what a Recovery has learned about one table.
type recoveredTable struct {
	anyDelivered  bool  // a row that was listed from the table has a record
	lastDelivered int64 // the highest Row.Rank, or place in the table's order, of such a row

	// These rows have no record and stay unpublished. Each set becomes an accepted exclusion of that kind.
	gap        source.RowSet
	unverified source.RowSet

	// These rows are delivered, and get a period.
	foreign source.RowSet // those of another program, whose exclusion the recovery removes
	earlier source.RowSet // all, if the recovery ends a period

	// filled says of earlier places and incidents, by their keys, whether all their rows will have a record here.
	filled map[string]bool
	moved  bool // the recovery has recorded other settings than the connector's

	anyLeftOut  bool // the table still has a LeftOut row
	anyIDReused bool // a newer row has the id of a row that was LeftOut, or in an accepted exclusion
}

// NewRecovery returns a Recovery of the audit's rows. The audit's Proof must come from WithoutLog with PositionLost.
func NewRecovery(a *Audit, rules RecoveryRules) *Recovery {
	a.initialProof.today.Adopted = true
	return &Recovery{
		Audit:    a,
		Rules:    rules,
		newTally: a.census.Rebuild(),
		tables:   map[string]*recoveredTable{},
		skimming: map[string]*tableSkim{},
	}
}

// followsDelivered reports whether some rows of the table have a record, and row sorts after them all.
func (t *recoveredTable) followsDelivered(row Row) bool {
	return t.anyDelivered && row.Rank > t.lastDelivered
}

func (r *Recovery) ensureTable(name string) *recoveredTable {
	if r.tables[name] == nil {
		r.tables[name] = &recoveredTable{filled: map[string]bool{}}
	}
	return r.tables[name]
}

// AddRow is Audit.AddRow, for a listing that is in order.
func (r *Recovery) AddRow(row *Row, listed *database.Listed) {
	r.Audit.AddRow(row, &listed.Row)
	s := r.skimming[row.Table]
	if s == nil {
		return
	}
	s.notYetAdded--
	if s.isWithheld(*row) {
		s.noteKnown(*row)
	}
	if s.rows > 0 && r.mayPrecedeSkimmed(s, *row, listed) {
		s.order.unsafeUpTo = row.Rank
	}
}

// AddLogRow is Audit.AddLogRow. A row of the log was not read, so it is a mistake to have skimmed it.
func (r *Recovery) AddLogRow(row *Row, logged *source.Row) {
	r.Audit.AddLogRow(row, logged)
	s := r.skimming[row.Table]
	if s == nil || s.rows == 0 {
		return
	}
	if spot := s.LocateBy(row.ID, row.Traits); s.treatmentOf(&spot, s.proof.lookUp(*row)) != compared {
		r.skimOnlyBefore(*row)
	}
}

// Found notes that Kafka has a row's record.
func (r *Recovery) Found(row Row) {
	r.Audit.Found(r.Audit.initialProof, row)
	r.notePlace(row, true)
	r.noteDelivered(row)
	if s := r.skimming[row.Table]; s != nil && !row.InLog && !s.isWithheld(row) { // AddRow has noted a withheld one
		s.noteKnown(row)
	}
	t := r.ensureTable(row.Table)
	isLast := !t.anyDelivered || row.Rank > t.lastDelivered
	if !row.InLog && isLast { // the ranks of rows from the log are not comparable with those from the table
		t.anyDelivered = true
		t.lastDelivered = row.Rank
	}

	// A row that the ledger lists as left out can have a record, if another relay has published it. Later counts of the
	// table omit such a row, so the new tally must omit it too. With PublishLeftOut, no row stays left out.
	match := r.Audit.initialProof.lookUp(row)
	listedAsLeftOut := match.Kind == ledger.LeftOut && match.Listed
	if r.Rules.PublishLeftOut || !listedAsLeftOut {
		r.newTally.Add(row.Table, row.ID, row.Traits)
	}
}

// ChangesSettings reports whether the recovery publishes a table with other settings than the connector has last used.
func (r *Recovery) ChangesSettings(table string) bool {
	t := r.Audit.ensureTable(table).table
	return t != nil && r.Audit.initialProof.HasOtherSettings(t)
}

// OtherSettings explains ChangesSettings for the first table for which it is true, or returns "".
func (r *Recovery) OtherSettings() string { return r.Audit.OtherSettings(r.Audit.initialProof).Found }

// endsPeriod is ChangesSettings, but is also true if the payload's type has changed.
func (r *Recovery) endsPeriod(table string) bool {
	p, t := r.Audit.initialProof, r.Audit.ensureTable(table).table
	record := p.state.ledger.Tables[table]
	if t == nil || record == nil {
		return false
	}
	_, today := p.today.of(t)
	return record.Settings.Differ(today)
}

// noteDelivered remembers a row that is not published again, if another program or other settings have published it.
func (r *Recovery) noteDelivered(row Row) {
	if r.endsPeriod(row.Table) {
		r.ensureTable(row.Table).earlier.Add(row.ID, row.Created)
	}
	p := r.Audit.initialProof
	// Only the provenance shows an unverified row that is also in a gap.
	unverified := p.lookUp(row).Kind == ledger.Unverified || p.provenanceOf(r.Audit.ensureTable(row.Table).table, row.ID, row.Created, time.Time{}).foreign
	if unverified && r.Audit.census.Find(row.Table, row.ID, row.Traits) != tally.Read {
		r.ensureTable(row.Table).foreign.Add(row.ID, row.Created)
	}
}

// Accepts is Audit.Accepts.
func (r *Recovery) Accepts(row Row, recordAt time.Time, hasEqual bool) (accepted, earlier bool) {
	return r.Audit.Accepts(r.Audit.initialProof, row, recordAt, hasEqual)
}

// PrecedesTakeover reports whether a row that is in doubt only as unverified is certainly older than the lost position:
// it was in the table when the ledger began, and the connector has read rows since.
func (r *Recovery) PrecedesTakeover(row Row, f Finding) bool {
	state := r.Audit.initialProof.state
	if f.Reason != ReasonUnverified || f.evidence.Ledger.Unbounded {
		return false
	}
	return !slices.ContainsFunc(state.Exclusions(row.Table), func(e Exclusion) bool {
		return e.Kind == ledger.Unverified && !state.LastCommit().After(e.At)
	})
}

// FollowsCheckpoint reports whether the tally shows that the connector had not read a row at its last checkpoint.
func (r *Recovery) FollowsCheckpoint(row Row) bool {
	return r.Audit.census.Find(row.Table, row.ID, row.Traits) == tally.NeverRead
}

// Finding is the verdict on a row without a record, with the evidence that a recovery reports.
type Finding struct {
	Verdict
	evidence rowEvidence
}

// InGap reports whether the row is in a Gap that is not accepted.
func (f Finding) InGap() bool { return f.evidence.Ledger.InGap }

// NeverRead reports whether the connector has certainly read no row with this id.
func (f Finding) NeverRead() bool { return f.evidence.Tally == tally.NeverRead }

// IDReused reports whether the connector has, or may have, read another row with this id.
func (f Finding) IDReused() bool {
	return f.evidence.Tally == tally.Reused || f.evidence.Tally == tally.MaybeReused
}

// Examine returns the status of a row without a record. It records nothing about the row, so it may be called
// repeatedly, but it may add the row's table to those whose exclusions Result rewrites.
func (r *Recovery) Examine(row Row, record Record) Finding {
	facts := r.Audit.evidence(r.Audit.initialProof, row, record)
	if s := r.skimming[row.Table]; s != nil && facts.Tally == tally.Surplus && record == NotSearched && s.isUnread(row) {
		facts.Tally = tally.NeverRead
	}
	followsCheckpoint := row.InLog || facts.Tally == tally.NeverRead
	if followsCheckpoint && r.Rules.Superseded.Contains(row.Table, row.ID) {
		facts.Parked = source.NotMember // it must be sent, and so parked, again
	}

	if row.InLog {
		facts.Side = AfterPosition
		return Finding{Verdict: r.Audit.decide(row, facts), evidence: facts}
	}
	if r.Rules.Complete { // the log has every row after the position, and lacks this one
		facts.Side = BeforePosition
	}

	if r.Rules.OldDeadLetters.Contains(row.Table, row.ID) {
		facts.Ledger.Kind = ledger.Skipped
		facts.Ledger.Listed = true
	}

	if facts.Tally == tally.MaybeReused && r.keptItsID(row, &facts) {
		facts.Tally = tally.Read
	}

	facts.MayPredateStart = r.mayBeLeftOut(row, &facts)
	return Finding{Verdict: r.Audit.decide(row, facts), evidence: facts}
}

// keptItsID reports whether a row with a parked or skipped id is the one that was withheld, although the table has gone back.
// Say that row 7 was skipped, and that a restore has undone the rows from 90 on. Row 7 is no younger than the rows that
// were read, or the tally would call it Reused, and row 8 still has its record. So the ids have not gone back that far.
func (r *Recovery) keptItsID(row Row, facts *rowEvidence) bool {
	t := r.ensureTable(row.Table)
	isWithheld := facts.Parked == source.Member || (facts.Ledger.Kind == ledger.Skipped && facts.Ledger.Listed)
	return isWithheld && !row.Created.IsZero() && t.anyDelivered && !t.followsDelivered(row)
}

// mayBeLeftOut reports whether a row without a record could have been left out when the connector began to publish the
// table, even if the ledger does not say so.
func (r *Recovery) mayBeLeftOut(row Row, facts *rowEvidence) bool {
	t := r.ensureTable(row.Table)
	switch {
	case r.Rules.Filtered: // a snapshot filter omits rows anywhere
		return true
	case facts.passedWithoutGap(): // the whole log up to the row was read, so nothing else explains its absence
		return true
	}
	// Only the oldest rows are left out. If row 50 was delivered, row 60 cannot be one of them.
	return !t.followsDelivered(row)
}

// Fate is what a recovery does with a row without a record.
type Fate int

// The fates.
const (
	Published            Fate = iota // it is published now, and the engine then adds it to the tally
	PublishedAhead                   // it is published again, ahead of the parked events, and stays in the tally
	Unchanged                        // it stays delivered, parked or excluded
	ExcludedAsGap                    // it was never published, and the operator leaves it so
	ExcludedAsUnverified             // it may have been published, and the operator does not want it sent now
)

// Settle notes the fate of a row for Result.
func (r *Recovery) Settle(row Row, f Finding, fate Fate) {
	t := r.ensureTable(row.Table)
	if f.evidence.Ledger.Kind == ledger.LeftOut || f.Reason == ReasonLeftOut {
		t.anyLeftOut = true
	}
	if f.evidence.Ledger.ReusesExcludedID {
		t.anyIDReused = true
	}

	// Purging may delete a delivered row, and an unverified one too if it is given a boundary.
	if fate == Published || fate == PublishedAhead {
		r.notePlace(row, true)
	} else if fate != Unchanged || f.Status == Delivered || f.Reason == ReasonUnverified {
		r.notePlace(row, false)
		if key := f.evidence.Loss.keptFor; key != "" {
			t.filled[key] = false
		}
	}

	switch fate {
	case Published: // the engine adds it to the tally
		r.notePublishedAfterSkim(row)
	case PublishedAhead: // so the next attempt, if this one is interrupted, still knows that it was acknowledged
		r.notePublishedAfterSkim(row)
		r.newTally.Add(row.Table, row.ID, row.Traits)
	case ExcludedAsGap:
		t.gap.Add(row.ID, row.Created)
	case ExcludedAsUnverified:
		t.unverified.Add(row.ID, row.Created)
	default: // Unchanged
		r.noteUnchanged(t, row, f)
	}
}

// noteUnchanged carries a row's status over into the new tally or the new exclusions, which replace the old ones.
func (r *Recovery) noteUnchanged(t *recoveredTable, row Row, f Finding) {
	switch {
	case f.Status != Excluded: // it is delivered or parked
		r.noteDelivered(row)
		r.newTally.Add(row.Table, row.ID, row.Traits)
	case f.Reason == ReasonSkipped:
		r.skipped.Add(row.Table, row.ID) // it may be known only from its dead letter
		r.newTally.Add(row.Table, row.ID, row.Traits)
	case f.Reason == ReasonGap: // an earlier recovery settled it as ExcludedAsGap
		t.gap.Add(row.ID, row.Created)
	case f.Reason == ReasonUnverified:
		t.unverified.Add(row.ID, row.Created)
	case f.evidence.Tally == tally.Read: // it is excluded, but the old tally counted it, so the new one does too
		r.newTally.Add(row.Table, row.ID, row.Traits)
	}
}

// Result returns the change to apply to the State when the recovery begins to publish. Every row has been accounted
// for, so the change replaces the tally, and the exclusions that were only estimates. A gap that is not accepted stays
// until the caller applies GapsClosed, because its rows are not published yet. reason is recorded with the rows that
// stay unpublished.
func (r *Recovery) Result(reason string) Fact { return recovered{recovery: r, reason: reason} }

// recovered is the Fact that Result returns.
type recovered struct {
	recovery *Recovery
	reason   string
}

func (f recovered) applyTo(s *State) {
	now := time.Now().UTC().Truncate(time.Second)
	for name, found := range f.recovery.tables {
		f.rewriteExclusions(s.ledger.EnsureTable(name), found, now)
	}
	for name, t := range f.recovery.Audit.tables {
		if record := s.ledger.Tables[name]; record != nil && record.Settings.Known() && t.table != nil {
			f.recordSettings(record, t.table, now)
		}
	}
	if today := &f.recovery.Audit.initialProof.today; today.cluster.ID != "" {
		s.setCluster(today)
	}
	s.Apply(&f.recovery.skipped)
	s.tally = f.recovery.newTally.Tally()
}

// recordSettings records with which settings the recovery publishes a table.
func (f recovered) recordSettings(record *ledger.Table, t *source.Table, now time.Time) {
	name, today := f.recovery.Audit.initialProof.today.of(t)
	if !record.Settings.Differ(today) {
		return
	}
	switch before := record.BeforeRecovery; {
	case !before.Known() && record.Settings.Disagree(today):
		record.BeforeRecovery = record.Settings
	case before.Known() && !before.Disagree(today):
		record.BeforeRecovery = Settings{}
	}
	rows, until := f.recovery.ensureTable(name).earlier, f.recovery.Audit.initialProof.state.LastCommit().UTC()
	if rows.Unbounded() { // it must include the records that were sent after the last save
		until = now
	}
	found, periods := f.recovery.ensureTable(name), len(record.Periods)
	found.moved = record.Settings.Disagree(today)
	record.Change(today, rows, until)
	if len(record.Periods) > periods { // it had no key so far
		found.filled[record.Periods[periods].Key(name)] = found.filled[""]
	}
}

// rewriteExclusions replaces a table's exclusions with what the recovery has found.
func (f recovered) rewriteExclusions(table *ledger.Table, found *recoveredTable, now time.Time) {
	table.Recorded = true // the exclusions now account for all earlier rows

	// Remove the exclusions that the findings replace.
	leftOutReplaced := found.anyIDReused && !found.anyLeftOut // the left-out rows are gone, and others have their ids
	noneLeftOut := f.recovery.Rules.PublishLeftOut || leftOutReplaced
	table.Exclusions = slices.DeleteFunc(table.Exclusions, func(e Exclusion) bool {
		switch e.Kind {
		case ledger.Unverified:
			return true
		case ledger.Gap:
			return e.Accepted // its remaining rows are in found.gap
		case ledger.LeftOut:
			return noneLeftOut
		default:
			return false
		}
	})

	// The operator has now accepted the rows that stay LeftOut, unless their set has no bound and so would cover future
	// rows too. The others that remain, Skipped rows and gaps, were not accepted before and are not now.
	for i := range table.Exclusions {
		e := &table.Exclusions[i]
		e.Accepted = e.Kind == ledger.LeftOut && !e.Rows.Unbounded()
	}

	accept := func(kind ledger.Kind, rows source.RowSet) {
		if !rows.Empty() {
			accepted := Exclusion{Kind: kind, At: now, Reason: f.reason, Rows: rows, Accepted: true}
			table.Exclusions = append(table.Exclusions, accepted)
		}
	}
	accept(ledger.Gap, found.gap)
	accept(ledger.Unverified, found.unverified)

	if !found.foreign.Empty() {
		foreign := ledger.Period{Settings: table.Settings, Rows: found.foreign, Until: now}
		foreign.Settings.Format = ledger.Other
		table.EndPeriod(foreign)
	}
}
