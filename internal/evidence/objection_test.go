package evidence

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/source/database"
)

// everyRecord has the columns of objectionTable.
var everyRecord = []Record{Present, Differs, Absent, NoTopic, OnlyReference, Overdue, MayBeGone, Superseded, Hidden, NotSearched}

// objectionTable has the objections to marking and to purging a row, for each of everyRecord. An objection is "-" for
// none, or the initial of its reason and those of Waivable, Updated, Lost and KeptFor. situationOf explains the facts.
//
//nolint:dupword // neighboring columns often agree
var objectionTable = []struct{ facts, marking, purging string }{
	{"", "- Au Ml Ml M - - - - -", "- Au Ml Ml M - - - P -"},
	{"altered", "- A Ml Ml M A A A A A", "- A Ml Ml M A A A A A"},
	{"maybe-altered", "- Au Ml Ml M Uw Uw Uw Uw Uw", "- Au Ml Ml M Uw Uw Uw P Uw"},
	{"altered updates-intended", "- - Ml Ml M - - - - -", "- - Ml Ml M - - - P -"},

	{"lost", "- Au Ml Ml M - - - - -", "- Au Mk Mk M Mk Mk Mk Mk Mk"},
	{"lost altered", "- A Ml Ml M A A A A A", "- A A A M A A A A A"},
	{"lost maybe-altered", "- Au Ml Ml M Uw Uw Uw Uw Uw", "- Au Mk Mk M Mk Mk Mk Mk Mk"},
	{"lost altered updates-intended", "- - Ml Ml M - - - - -", "- - Mk Mk M Mk Mk Mk Mk Mk"},

	{"lost given-up", "- Au Ml Ml M - - - - -", "- Au - - M - - - - -"},
	{"lost given-up altered", "- A Ml Ml M A A A A A", "- A A A M A A A A A"},
	{"lost given-up maybe-altered", "- Au Ml Ml M Uw Uw Uw Uw Uw", "- Au Uw Uw M Uw Uw Uw Uw Uw"},
	{"lost given-up altered updates-intended", "- - Ml Ml M - - - - -", "- - - - M - - - - -"},

	{"moved", "- Au - - M - - - - -", "- Au Ek Ek M Ek Ek Ek Ek Ek"},
	{"moved altered", "- A A A M A A A A A", "- A A A M A A A A A"},
	{"moved maybe-altered", "- Au Uw Uw M Uw Uw Uw Uw Uw", "- Au Ek Ek M Ek Ek Ek Ek Ek"},
	{"moved altered updates-intended", "- - - - M - - - - -", "- - Ek Ek M Ek Ek Ek Ek Ek"},

	{"moved given-up", "- Au - - M - - - - -", "- Au - - M - - - - -"},
	{"moved given-up altered", "- A A A M A A A A A", "- A A A M A A A A A"},
	{"moved given-up maybe-altered", "- Au Uw Uw M Uw Uw Uw Uw Uw", "- Au Uw Uw M Uw Uw Uw Uw Uw"},
	{"moved given-up altered updates-intended", "- - - - M - - - - -", "- - - - M - - - - -"},

	{"rolled-back", "- Au - - M - - - - -", "- Au Mk Mk M Mk Mk Mk Mk Mk"},
	{"rolled-back altered", "- A A A M A A A A A", "- A A A M A A A A A"},
	{"rolled-back maybe-altered", "- Au Uw Uw M Uw Uw Uw Uw Uw", "- Au Mk Mk M Mk Mk Mk Mk Mk"},
	{"rolled-back altered updates-intended", "- - - - M - - - - -", "- - Mk Mk M Mk Mk Mk Mk Mk"},

	{"rolled-back given-up", "- Au - - M - - - - -", "- Au - - M - - - - -"},
	{"rolled-back given-up altered", "- A A A M A A A A A", "- A A A M A A A A A"},
	{"rolled-back given-up maybe-altered", "- Au Uw Uw M Uw Uw Uw Uw Uw", "- Au Uw Uw M Uw Uw Uw Uw Uw"},
	{"rolled-back given-up altered updates-intended", "- - - - M - - - - -", "- - - - M - - - - -"},

	{"maybe-rolled-back", "- Au Ml Ml M - - - - -", "- Au Ml Ml M Ek Ek Ek Ek Ek"},
	{"maybe-rolled-back altered", "- A Ml Ml M A A A A A", "- A Ml Ml M A A A A A"},
	{"maybe-rolled-back maybe-altered", "- Au Ml Ml M Uw Uw Uw Uw Uw", "- Au Ml Ml M Ek Ek Ek Ek Ek"},
	{"maybe-rolled-back altered updates-intended", "- - Ml Ml M - - - - -", "- - Ml Ml M Ek Ek Ek Ek Ek"},

	{"other-format", "- - Ml Ml M - - - - -", "- - Ml Ml M - - - P -"},
	{"other-format altered", "- A Ml Ml M A A A A A", "- A Ml Ml M A A A A A"},
	{"other-format maybe-altered", "- Uw Ml Ml M Uw Uw Uw Uw Uw", "- Uw Ml Ml M Uw Uw Uw P Uw"},
	{"other-format altered updates-intended", "- - Ml Ml M - - - - -", "- - Ml Ml M - - - P -"},

	{"unrecorded", "- Au Ml Ml M - - - - -", "- Au Ml Ml M - - - P -"},
	{"unrecorded altered", "- A Ml Ml M A A A A A", "- A Ml Ml M A A A A A"},
	{"unrecorded maybe-altered", "- Au Ml Ml M Uw Uw Uw Uw Uw", "- Au Ml Ml M Uw Uw Uw P Uw"},
	{"unrecorded altered updates-intended", "- - Ml Ml M - - - - -", "- - Ml Ml M - - - P -"},

	{"unrecorded lost", "- Au Ml Ml M - - - - -", "- Au Mk Mk M Mk Mk Mk Mk Mk"},
	{"unrecorded lost altered", "- A Ml Ml M A A A A A", "- A A A M A A A A A"},
	{"unrecorded lost maybe-altered", "- Au Ml Ml M Uw Uw Uw Uw Uw", "- Au Mk Mk M Mk Mk Mk Mk Mk"},
	{"unrecorded lost altered updates-intended", "- - Ml Ml M - - - - -", "- - Mk Mk M Mk Mk Mk Mk Mk"},

	{"imported", "- - Ml Ml M - - - - -", "- - Ml Ml M - - - P -"},
	{"imported altered", "- A Ml Ml M A A A A A", "- A Ml Ml M A A A A A"},
	{"imported maybe-altered", "- Uw Ml Ml M Uw Uw Uw Uw Uw", "- Uw Ml Ml M Uw Uw Uw P Uw"},
	{"imported altered updates-intended", "- - Ml Ml M - - - - -", "- - Ml Ml M - - - P -"},

	{"left-by-recovery", "- Au Mw Mw M - - - - -", "- Au Mw Mw M - - - P -"},
	{"left-by-recovery altered", "- A Mw Mw M A A A A A", "- A Mw Mw M A A A A A"},
	{"left-by-recovery maybe-altered", "- Au Mw Mw M Uw Uw Uw Uw Uw", "- Au Mw Mw M Uw Uw Uw P Uw"},
	{"left-by-recovery altered updates-intended", "- - Mw Mw M - - - - -", "- - Mw Mw M - - - P -"},

	{"wrong-command", "- A Ml Ml M - - - - -", "- A Ml Ml M - - - P -"},
	{"wrong-command altered", "- A Ml Ml M A A A A A", "- A Ml Ml M A A A A A"},
	{"wrong-command maybe-altered", "- A Ml Ml M Uw Uw Uw Uw Uw", "- A Ml Ml M Uw Uw Uw P Uw"},
	{"wrong-command altered updates-intended", "- - Ml Ml M - - - - -", "- - Ml Ml M - - - P -"},
}

func abbreviate(o Objection) string {
	text := map[Reason]string{"": "-", ReasonMissing: "M", ReasonAltered: "A", ReasonUnverified: "U", ReasonEarlier: "E", ReasonPending: "P"}[o.Reason]
	for i, isSet := range []bool{o.Waivable, o.Updated, o.Lost, o.KeptFor != ""} {
		if isSet {
			text += "wulk"[i : i+1]
		}
	}
	return text
}

var fifthRow = &database.Candidate{ID: []byte("5")}

// situationOf returns a proof and a loss note in which some facts hold for fifthRow.
func situationOf(t *testing.T, facts string) (*Proof, *Losses) {
	t.Helper()
	unused := strings.Fields(facts)
	has := func(fact string) bool {
		unused = slices.DeleteFunc(unused, func(other string) bool { return other == fact })
		return slices.Contains(strings.Fields(facts), fact)
	}
	today := topicA
	if has("wrong-command") { // the connector has other settings
		today = enveloped
	}
	p := proofUnder(t, today, func(record *ledger.Table) {
		record.Settings = topicA
		switch {
		case has("moved"):
			record.EndPeriod(ledger.Period{Settings: topicB, Rows: idsUpTo(9)})
		case has("rolled-back"):
			record.Change(topicB, idsUpTo(4), firstMove)
			record.Change(topicA, idsUpTo(9), firstMove.Add(time.Hour))
		case has("maybe-rolled-back"):
			record.Change(topicB, boundedBy(6), firstMove)
			record.Change(topicA, boundedBy(9), firstMove.Add(time.Hour))
		case has("other-format"):
			record.EndPeriod(ledger.Period{Settings: enveloped, Rows: idsUpTo(9)})
		case has("unrecorded"):
			record.EndPeriod(ledger.Period{Rows: idsUpTo(9)})
		case has("imported"):
			record.Exclusions = []Exclusion{{Kind: ledger.Unverified, Rows: idsUpTo(9)}}
		case has("left-by-recovery"):
			record.Exclusions = []Exclusion{{Kind: ledger.Gap, Rows: idsUpTo(9), Accepted: true}}
		}
		switch {
		case has("altered"):
			record.Altered = idsUpTo(9)
		case has("maybe-altered"):
			record.Altered = boundedBy(9)
		}
	})
	p.today.UpdatesIntended = has("updates-intended")

	var l Losses
	if has("lost") {
		var found Incidents
		found.Add(publishedTable.String(), "a", fifthRow)
		l.Add(&found)
	}
	if has("given-up") {
		for _, offer := range p.Offers(&l) {
			l.GiveUp(p.Offers(&l), offer.Name)
		}
	}
	expect.Equal(t, "unknown facts", strings.Join(unused, " "), "")
	return p, &l
}

func TestObjectionToEachRecord(t *testing.T) {
	t.Parallel()
	for _, c := range objectionTable {
		p, l := situationOf(t, c.facts)
		var marking, purging []string
		for _, record := range everyRecord {
			seen := Sighting{Record: record, Location: Location{Topic: "a"}}
			marking = append(marking, abbreviate(p.ObjectionTo(publishedTable, fifthRow, seen)))
			purging = append(purging, abbreviate(p.ObjectionToPurging(l, publishedTable, fifthRow, seen)))
		}
		expect.Equal(t, "marking, given: "+c.facts, strings.Join(marking, " "), c.marking)
		expect.Equal(t, "purging, given: "+c.facts, strings.Join(purging, " "), c.purging)
	}
}

func TestUnknownFindingKeepsItsRow(t *testing.T) {
	t.Parallel()
	seen := Sighting{Record: slices.Max(everyRecord) + 1, Location: Location{Topic: "a"}}
	for _, c := range objectionTable {
		p, l := situationOf(t, c.facts)
		expect.Equal(t, "marking, given: "+c.facts, abbreviate(p.ObjectionTo(publishedTable, fifthRow, seen)), "M")
		expect.Equal(t, "purging, given: "+c.facts, abbreviate(p.ObjectionToPurging(l, publishedTable, fifthRow, seen)), "M")
	}
}
