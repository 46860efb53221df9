package evidence

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// verdictNotes collects what an Audit's verdicts show about the connector as a whole.
type verdictNotes struct {
	// These have the keys of the periods, incidents and breaks for which a row without a record is kept, is missing, or is parked.
	kept, missing, parked map[string]bool

	// These describe the rows that were read, but that Kafka lacks.
	oldestVanished time.Time // by creation time
	lostForCertain bool      // one of them has recorded settings, so no move explains it
}

func (n *verdictNotes) add(row Row, e *rowEvidence, v Verdict) {
	if key := e.Loss.keptFor; key != "" {
		switch v.Status {
		case Delivered:
			n.kept[key] = true
		case Missing:
			n.kept[key], n.missing[key] = true, true
		case Unknown:
			n.kept[key] = n.kept[key] || e.Loss.inBreak
		case Parked:
			n.parked[key] = true
		}
	}
	if v.Reason == ReasonVanished {
		n.oldestVanished = earliest(n.oldestVanished, row.Created)
		n.lostForCertain = n.lostForCertain || !e.Unrecorded
	}
}

// Offers returns what an operator can give up of the rows that have got a verdict. If those are all rows, it includes the
// missing events whose rows are gone or have a record again, because only giving them up ends their alarm.
func (a *Audit) Offers(p *Proof, allRows bool) (offers []Offer) {
	for _, o := range p.Offers(p.losses()) {
		if o.hasAny(a.noted.kept) || (allRows && o.Missing) {
			o.Missing = o.Missing || o.hasAny(a.noted.missing)
			o.Parked = o.hasAny(a.noted.parked)
			offers = append(offers, o)
		}
	}
	return offers
}

// BrokenTopics describes the topics whose open breaks leave events in doubt. withRows are those of which a row without a
// record has got a verdict. If the audit has all rows, withoutRows are the others whose tables may lack a row that was
// read, so that no comparison can vouch for its event.
func (a *Audit) BrokenTopics(p *Proof, l *Losses, allRows bool) (withRows, withoutRows []string) {
	for _, o := range p.state.lossOffers(l) {
		hasTable := func(table string) bool {
			return slices.ContainsFunc(o.breaks, func(b *topicBreak) bool {
				_, ok := b.rowsOf(table)
				return ok
			})
		}
		switch {
		case o.breaks == nil:
		case o.hasAny(a.noted.kept):
			withRows = append(withRows, describeTopic(o.breaks[0].Topic))
		case allRows && a.AnyDeleted(hasTable):
			withoutRows = append(withoutRows, describeTopic(o.breaks[0].Topic))
		}
	}
	return withRows, withoutRows
}

// OtherSettings is Proof.OtherSettings for all listed tables. Found is that of the first by name, and each flag is set
// if it is for any table.
func (a *Audit) OtherSettings(p *Proof) (all Mismatch) {
	for _, name := range slices.Sorted(maps.Keys(a.tables)) {
		if t := a.tables[name].table; t != nil {
			own := p.OtherSettings(t)
			all.Found = cmp.Or(all.Found, own.Found)
			all.OtherPlace = all.OtherPlace || own.OtherPlace
			all.Outdated = all.Outdated || own.Outdated
		}
	}
	return all
}

// TablesInDoubt returns the covered tables that may have had unpublished rows which no listing can show. Such a table
// has a gap that was recorded at or after since, and rows may have been deleted from it.
//
// If a table still has every row that was read, the application evidently deletes no rows there. Any rows of a gap then
// still exist, and get their own verdicts.
func (a *Audit) TablesInDoubt(p *Proof, since time.Time) (tables []string) {
	for _, table := range p.covered {
		keepsItsRows := a.census.Summary(table).Intact && a.ensureTable(table).notLeftOut > 0
		if !keepsItsRows && p.verdictForDeleted(table, since).Status != Delivered {
			tables = append(tables, table)
		}
	}
	return tables
}
