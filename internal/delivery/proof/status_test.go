package proof

import (
	"testing"

	"github.com/outboxd/outboxd/internal/delivery/ledger"
	"github.com/outboxd/outboxd/internal/delivery/tally"
	"github.com/outboxd/outboxd/source"
)

var (
	skipped    = ledger.Match{Kind: ledger.Skipped, Listed: true}
	atStart    = ledger.Match{Kind: ledger.LeftOut, Listed: true, AtStart: true}
	bounded    = ledger.Match{Kind: ledger.LeftOut, AtStart: true}
	remapped   = ledger.Match{Kind: ledger.LeftOut}
	gap        = ledger.Match{Kind: ledger.Gap, Listed: true, InGap: true}
	givenUp    = ledger.Match{Kind: ledger.Gap, Listed: true, Accepted: true}
	unverified = ledger.Match{Kind: ledger.Unverified}
	namesake   = ledger.Match{Namesake: true}
)

func TestDecide(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		Evidence
		want Verdict
	}{
		"nothing is known":                    {Evidence{}, Verdict{Reason: ReasonNoPosition}},
		"a record":                            {Evidence{Record: Present, Ledger: gap}, Verdict{Status: Delivered}},
		"before the position":                 {Evidence{Place: Behind}, Verdict{Status: Delivered}},
		"expired":                             {Evidence{Place: Behind, Record: MayBeGone}, Verdict{Status: Delivered}},
		"expired, position lost":              {Evidence{Place: Lost, Record: MayBeGone, Tally: tally.Read}, Verdict{Status: Delivered}},
		"expired, in a purged span":           {Evidence{Place: Lost, Record: MayBeGone, Tally: tally.Settled}, Verdict{Status: Delivered, Assumed: true}},
		"expired or lost":                     {Evidence{Place: Lost, Record: MayBeGone}, Verdict{Reason: ReasonNoPosition}},
		"backdated row of a lost log":         {Evidence{Place: Lost, Record: MayBeGone, Tally: tally.Unread}, Verdict{Status: Missing, Reason: ReasonUnread}},
		"young row of a lost log":             {Evidence{Place: Lost, Record: Overdue}, Verdict{Status: Missing, Reason: ReasonUnread}},
		"looks young in another time zone":    {Evidence{Place: Behind, Record: Overdue}, Verdict{Status: Delivered}},
		"updated after delivery":              {Evidence{Place: Lost, Record: Differs, Tally: tally.Read}, Verdict{Status: Delivered}},
		"another connector's record":          {Evidence{Place: Lost, Record: Differs, Tally: tally.Unread}, Verdict{Status: Missing, Reason: ReasonUnread}},
		"lost by Kafka":                       {Evidence{Place: Behind, Record: Absent, Tally: tally.Read}, Verdict{Status: Missing, Reason: ReasonVanished}},
		"never logged":                        {Evidence{Place: Behind, Tally: tally.Unread}, Verdict{Status: Missing, Reason: ReasonUnread}},
		"perhaps never logged":                {Evidence{Place: Behind, Record: MayBeGone, Tally: tally.Surplus}, Verdict{Reason: ReasonUnread}},
		"attached":                            {Evidence{Place: Behind, Doubt: source.DoubtAttached}, Verdict{Reason: source.DoubtAttached}},
		"no checkpoint":                       {Evidence{Record: Absent, Ledger: unverified}, Verdict{Reason: ReasonNoPosition}},
		"in the log":                          {Evidence{Place: Ahead, Record: Absent, Ledger: atStart}, Verdict{Status: Pending, Reason: ReasonPending}},
		"in the log, and compacted":           {Evidence{Place: Ahead, Record: Superseded}, Verdict{Status: Delivered}},
		"behind an open transaction":          {Evidence{Place: Behind, Record: Hidden}, Verdict{Status: Pending, Reason: ReasonPending}},
		"parked":                              {Evidence{Place: Behind, Parked: source.Member, Tally: tally.Read}, Verdict{Status: Parked, Reason: ReasonParked}},
		"its letter is gone":                  {Evidence{Place: Behind, Record: MayBeGone, Parked: source.MaybeMember, Tally: tally.Read}, Verdict{Reason: ReasonParked}},
		"skipped":                             {Evidence{Place: Lost, Ledger: skipped, Tally: tally.Read}, Verdict{Status: Excluded, Reason: ReasonSkipped}},
		"has a skipped row's id":              {Evidence{Place: Lost, Ledger: skipped, Tally: tally.Reused}, Verdict{Status: Missing, Reason: ReasonUnread}},
		"may have a skipped row's id":         {Evidence{Place: Lost, Ledger: skipped, Tally: tally.MaybeReused}, Verdict{Reason: ReasonSkipped}},
		"left out":                            {Evidence{Place: Lost, Ledger: atStart, Tally: tally.Unread}, Verdict{Status: Excluded, Reason: ReasonLeftOut, AtStart: true}},
		"left out, and attached":              {Evidence{Place: Behind, Ledger: atStart, Doubt: source.DoubtAttached}, Verdict{Status: Excluded, Reason: ReasonLeftOut}},
		"has a left-out row's id":             {Evidence{Place: Lost, Ledger: namesake, Tally: tally.Unread}, Verdict{Status: Missing, Reason: ReasonUnread}},
		"may have a left-out row's id":        {Evidence{Place: Lost, Ledger: atStart, LeftOutInDoubt: true}, Verdict{Reason: ReasonLeftOut}},
		"within the bounds of left-out rows":  {Evidence{Place: Lost, Ledger: bounded, Tally: tally.Unread}, Verdict{Status: Excluded, Reason: ReasonLeftOut, AtStart: true}},
		"within those bounds, and read":       {Evidence{Place: Lost, Ledger: bounded, Record: MayBeGone, Tally: tally.Read}, Verdict{Status: Delivered}},
		"older than the row id":               {Evidence{Place: Behind, Ledger: remapped}, Verdict{Status: Excluded, Reason: ReasonLeftOut}},
		"older than the row id, log lost":     {Evidence{Place: Lost, Ledger: remapped}, Verdict{Reason: ReasonLeftOut}},
		"given up":                            {Evidence{Place: Lost, Ledger: givenUp}, Verdict{Status: Excluded, Reason: ReasonGap}},
		"in a gap":                            {Evidence{Place: Behind, Ledger: gap}, Verdict{Reason: ReasonGap}},
		"passed over":                         {Evidence{Place: Behind, Ledger: gap, Tally: tally.Unread}, Verdict{Status: Missing, Reason: ReasonGap}},
		"in a gap of a purged span":           {Evidence{Place: Behind, Ledger: gap, Record: MayBeGone, Tally: tally.Settled}, Verdict{Reason: ReasonGap}},
		"read before the gap":                 {Evidence{Place: Behind, Ledger: gap, Record: MayBeGone, Tally: tally.Read}, Verdict{Status: Delivered}},
		"older than the ledger":               {Evidence{Place: Behind, Ledger: unverified, Record: MayBeGone, Tally: tally.Earlier}, Verdict{Reason: ReasonUnverified}},
		"older than the ledger, maybe chosen": {Evidence{Place: Lost, Ledger: unverified, Record: Absent, MayPredateStart: true}, Verdict{Reason: ReasonLeftOut}},
	} {
		if got := Decide(tc.Evidence); got != tc.want {
			t.Errorf("%s: %+v, want %+v", name, got, tc.want)
		}
	}
}

// Whatever else is known, each status needs the evidence that the ADR lists for it.
func TestEveryStatusHasItsEvidence(t *testing.T) {
	t.Parallel()
	for record := range Hidden + 1 {
		for place := range Ahead + 1 {
			for found := range tally.MaybeReused + 1 {
				for parked := range source.Member + 1 {
					for _, m := range []ledger.Match{{}, skipped, atStart, bounded, remapped, gap, givenUp, unverified, namesake} {
						requireEvidence(t, Evidence{Record: record, Place: place, Tally: found, Parked: parked, Ledger: m})
					}
				}
			}
		}
	}
}

func requireEvidence(t *testing.T, e Evidence) {
	t.Helper()
	v, justified := Decide(e), true
	switch v.Status {
	case Delivered:
		inKafka := e.Record == Present || (e.Record == Superseded && e.Place == Ahead)
		passed := (e.Place == Behind && e.Ledger == ledger.Match{}) || e.Tally == tally.Read || (v.Assumed && !e.Ledger.InGap)
		withheld := e.Parked != source.NotMember || (e.Ledger.Listed && e.Ledger != gap)
		contradicted := e.Record == Absent || e.Tally == tally.Unread || e.Tally == tally.Reused
		justified = inKafka || (passed && !withheld && !contradicted)
	case Excluded:
		justified = e.Ledger != ledger.Match{} && e.Ledger != gap && e.Ledger != unverified
	case Parked:
		justified = e.Parked == source.Member
	case Pending:
		justified = e.Place == Ahead || e.Record == Hidden
	case Missing, Unknown:
		justified = v.Explain() != ""
	}
	if !justified || (v.Reason == "") != (v.Status == Delivered) {
		t.Errorf("%+v yields %+v", e, v)
	}
}
