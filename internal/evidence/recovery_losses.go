package evidence

import (
	"slices"
	"time"

	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source"
)

// WasPublished reports whether the connector has published a row before, here or elsewhere. Unless by is zero, a record
// with a later timestamp follows that row.
func (r *Recovery) WasPublished(row Row) (published bool, by time.Time) {
	p := r.Audit.initialProof
	found := r.Audit.census.Find(row.Table, row.ID, row.Traits)
	if found == tally.NeverRead || found == tally.Reused {
		return false, by
	}
	if t := r.Audit.ensureTable(row.Table).table; t != nil {
		// The current settings have an earlier place if the recovery changes them, and that has no bounds.
		if place, _ := p.placesOf(t).find(row.ID, row.Created); place != nil && !place.Rows.Unbounded() {
			return true, place.Until
		}
	}
	return found == tally.Read || (p.state.reportsLosses && p.losses().incidentOf(row) != nil), by
}

// WasAcknowledgedHere reports whether the topic in which a row belongs today has acknowledged its event. That is so if
// the row was published with today's settings, and would count as delivered if its record had only expired.
func (r *Recovery) WasAcknowledgedHere(row Row, f Finding) bool {
	if row.InLog || f.evidence.wasNeverRead() {
		return false
	}
	v := r.Audit.initialProof.provenanceOf(r.Audit.ensureTable(row.Table).table, row.ID, row.Created, time.Time{})
	if v.elsewhere || v.foreign || v.unrecorded || v.altered != source.NotMember { // an update may have changed its topic
		return false
	}
	expired := f.evidence
	expired.Record, expired.Loss = MayBeGone, loss{}
	verdict := decide(expired)
	return verdict.Status == Delivered && !verdict.Assumed
}

// LacksLaterRows reports whether the table may have lost rows that were read after this one.
func (r *Recovery) LacksLaterRows(row Row) bool {
	return r.Audit.census.LacksLaterRows(row.Table, row.ID, row.Traits)
}

// notePlace notes whether a row that went to an earlier place has a record here once the recovery has finished.
func (r *Recovery) notePlace(row Row, hasRecord bool) {
	table := r.Audit.ensureTable(row.Table).table
	if table == nil {
		return
	}
	places, filled := r.Audit.initialProof.placesOf(table), r.ensureTable(row.Table).filled
	own, later := places.find(row.ID, row.Created)
	if own != nil {
		soFar, anyBefore := filled[own.key]
		filled[own.key] = hasRecord && (soFar || !anyBefore)
	}
	if hasRecord || len(later) == 0 {
		return
	}

	// It may have gone to a later place instead, unless Assumption rules that out. Summer time adds an hour.
	bounds := &places.record.Periods[len(places.record.Periods)-len(later)].Rows
	if !row.Created.IsZero() && bounds.MaxCreated.Sub(row.Created) > 2*tally.SettlingTime {
		return
	}
	for _, place := range later {
		if place != nil {
			filled[place.key] = false
		}
	}
}

// Settle forgets the incidents whose rows a recovery has published, and the breaks that it has ended. It reports whether
// there were any.
func (l *Losses) Settle(r *Recovery) bool {
	examined := r.Audit.initialProof.losses()
	before := len(l.stored.Incidents) + len(l.stored.Breaks)
	l.stored.Breaks = slices.DeleteFunc(l.stored.Breaks, func(b *topicBreak) bool { return !b.GivenUp && r.ends(b) })
	l.stored.Incidents = slices.DeleteFunc(l.stored.Incidents, func(i *incident) bool {
		wasExamined := slices.ContainsFunc(examined.stored.Incidents, func(e *incident) bool { return e.Table == i.Table && e.key() == i.key() })
		if i.GivenUp || !wasExamined || !r.settles(i.Table) {
			return false
		}
		t := r.ensureTable(i.Table)
		isFilled, isKnown := t.filled[i.key()]
		return (isFilled || !isKnown) && !t.moved // those settings may be wrong
	})
	return len(l.stored.Incidents)+len(l.stored.Breaks) < before
}

// ends reports whether the recovery, once it has finished, ends a break. It has given each row of those that it knew a
// record, or an exclusion that an operator has decided on. A break that its own events have revealed stays open.
func (r *Recovery) ends(b *topicBreak) bool {
	p := r.Audit.initialProof
	for _, t := range r.tables {
		if t.moved { // those settings may be wrong
			return false
		}
	}
	return p.state.reportsLosses && slices.ContainsFunc(slices.Concat(p.state.offsets.breaks, p.losses().stored.Breaks), b.isSame)
}

// LostWithoutRows describes the topics that have broken, if their events may have no rows any more.
func (r *Recovery) LostWithoutRows() []string {
	p := r.Audit.initialProof
	if !p.state.reportsLosses || !r.Audit.AnyDeleted(func(string) bool { return true }) {
		return nil
	}
	return slices.Concat(r.Audit.BrokenTopics(p, p.losses(), true))
}

// IgnoresLosses reports whether a topic is known to have lost records, and the recovery takes their rows for delivered.
func (r *Recovery) IgnoresLosses() bool {
	p := r.Audit.initialProof
	return !p.state.reportsLosses && len(p.state.lossOffers(p.losses())) > 0
}

// settles reports whether the recovery has examined every missing row of a table.
func (r *Recovery) settles(table string) bool {
	t := r.Audit.tables[table]
	return r.Audit.initialProof.state.reportsLosses && t != nil && t.table != nil
}

// Finished returns the change to apply to the State once the missing rows are published. An earlier place whose rows all
// have a record here then counts as today's, so that retention may remove those records like any others.
func (r *Recovery) Finished() Fact { return finished{r} }

type finished struct{ recovery *Recovery }

func (f finished) applyTo(s *State) {
	s.offsets.breaks = slices.DeleteFunc(s.offsets.breaks, f.recovery.ends)
	s.offsets.order.closeStretches()
	for name, t := range f.recovery.tables {
		record := s.ledger.Tables[name]
		if record == nil || !f.recovery.settles(name) {
			continue
		}
		for i := range record.Periods {
			if period, now := &record.Periods[i], record.Settings; t.filled[period.Key(name)] {
				period.Settings.Cluster, period.Settings.Place, period.Settings.IDAt = now.Cluster, now.Place, now.IDAt
			}
		}
	}
}
