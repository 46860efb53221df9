package evidence

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/outboxd/outboxd/internal/contract/creation"
)

// Offers returns what an operator can give up of the rows that have got a verdict. If those are all rows, it includes the
// missing events whose rows are gone or have a record again, because only giving them up ends their alarm.
func (a *Audit) Offers(p *Proof, allRows bool) (offers []Offer) {
	for _, o := range p.Offers(p.losses()) {
		if o.hasAny(a.keptFor) || (allRows && o.Missing) {
			o.Missing = o.Missing || o.hasAny(a.missingFor)
			o.Parked = o.hasAny(a.parkedFor)
			offers = append(offers, o)
		}
	}
	return offers
}

// MovedAt returns when a release may have moved the connector to today's cluster or topics, or zero. The releases do not
// record that, so it looks like the loss of the oldest records. oldestRecord is the timestamp of the oldest that the
// topics have, or zero. Call it after the last verdict.
func (a *Audit) MovedAt(oldestRecord time.Time) time.Time {
	at := oldestRecord
	if at.IsZero() {
		at = a.initialProof.state.LastCommit().Truncate(time.Millisecond).Add(time.Millisecond)
	}
	if a.lostForCertain || a.oldestVanished.IsZero() || a.oldestVanished.After(at.Add(creation.ZoneMargin)) {
		return time.Time{}
	}
	return at.UTC()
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
