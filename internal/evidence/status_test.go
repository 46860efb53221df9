package evidence

import (
	"testing"

	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

var (
	skipped    = ledger.Match{Kind: ledger.Skipped, Listed: true}
	atStart    = ledger.Match{Kind: ledger.LeftOut, Listed: true, LeftOutAtStart: true}
	bounded    = ledger.Match{Kind: ledger.LeftOut, LeftOutAtStart: true}
	remapped   = ledger.Match{Kind: ledger.LeftOut}
	gap        = ledger.Match{Kind: ledger.Gap, Listed: true, InGap: true}
	givenUp    = ledger.Match{Kind: ledger.Gap, Listed: true, Accepted: true}
	unverified = ledger.Match{Kind: ledger.Unverified}
	reusedID   = ledger.Match{ReusesExcludedID: true}
)

func TestDecide(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		rowEvidence
		want Verdict
	}{
		"nothing is known":          {rowEvidence{}, Verdict{Reason: ReasonNoPosition}},
		"a record":                  {rowEvidence{Record: Present, Ledger: gap}, Verdict{Status: Delivered}},
		"before the position":       {rowEvidence{Side: BeforePosition}, Verdict{Status: Delivered}},
		"expired":                   {rowEvidence{Side: BeforePosition, Record: MayBeGone}, Verdict{Status: Delivered}},
		"expired, position lost":    {rowEvidence{Side: PositionLost, Record: MayBeGone, Tally: tally.Read}, Verdict{Status: Delivered}},
		"expired, in a purged span": {rowEvidence{Side: PositionLost, Record: MayBeGone, Tally: tally.Settled}, Verdict{Status: Delivered, Assumed: true}},
		"expired, and much older than the last rows": {rowEvidence{Side: PositionLost, Record: MayBeGone, Tally: tally.Aged}, Verdict{Status: Delivered, Assumed: true}},
		"looks old, but Kafka has older records":     {rowEvidence{Side: PositionLost, Record: Overdue, Tally: tally.Aged}, Verdict{Status: Missing, Reason: ReasonNeverRead}},
		"expired or lost":                            {rowEvidence{Side: PositionLost, Record: MayBeGone}, Verdict{Reason: ReasonNoPosition}},
		"backdated row of a lost log":                {rowEvidence{Side: PositionLost, Record: MayBeGone, Tally: tally.NeverRead}, Verdict{Status: Missing, Reason: ReasonNeverRead}},
		"young row of a lost log":                    {rowEvidence{Side: PositionLost, Record: Overdue}, Verdict{Status: Missing, Reason: ReasonNeverRead}},
		"looks young in another time zone":           {rowEvidence{Side: BeforePosition, Record: Overdue}, Verdict{Status: Delivered}},
		"updated after delivery":                     {rowEvidence{Side: PositionLost, Record: Differs, Tally: tally.Read}, Verdict{Status: Delivered}},
		"another connector's record":                 {rowEvidence{Side: PositionLost, Record: Differs, Tally: tally.NeverRead}, Verdict{Status: Missing, Reason: ReasonNeverRead}},
		"lost by Kafka":                              {rowEvidence{Side: BeforePosition, Record: Absent, Tally: tally.Read}, Verdict{Status: Missing, Reason: ReasonVanished}},
		"never logged":                               {rowEvidence{Side: BeforePosition, Tally: tally.NeverRead}, Verdict{Status: Missing, Reason: ReasonNeverRead}},
		"perhaps never logged":                       {rowEvidence{Side: BeforePosition, Record: MayBeGone, Tally: tally.Surplus}, Verdict{Reason: ReasonNeverRead}},
		"attached":                                   {rowEvidence{Side: BeforePosition, Doubt: database.DoubtAttached}, Verdict{Reason: database.DoubtAttached}},
		"no checkpoint":                              {rowEvidence{Record: Absent, Ledger: unverified}, Verdict{Reason: ReasonNoPosition}},
		"in the log":                                 {rowEvidence{Side: AfterPosition, Record: Absent, Ledger: atStart}, Verdict{Status: Pending, Reason: ReasonPending}},
		"in the log, and compacted":                  {rowEvidence{Side: AfterPosition, Record: Superseded}, Verdict{Status: Delivered}},
		"behind an open transaction":                 {rowEvidence{Side: BeforePosition, Record: Hidden}, Verdict{Status: Pending, Reason: ReasonPending}},
		"parked":                                     {rowEvidence{Side: BeforePosition, Parked: source.Member, Tally: tally.Read}, Verdict{Status: Parked, Reason: ReasonParked}},
		"its letter is gone":                         {rowEvidence{Side: BeforePosition, Record: MayBeGone, Parked: source.MaybeMember, Tally: tally.Read}, Verdict{Reason: ReasonParked}},
		"skipped":                                    {rowEvidence{Side: PositionLost, Ledger: skipped, Tally: tally.Read}, Verdict{Status: Excluded, Reason: ReasonSkipped}},
		"has a skipped row's id":                     {rowEvidence{Side: PositionLost, Ledger: skipped, Tally: tally.Reused}, Verdict{Status: Missing, Reason: ReasonNeverRead}},
		"may have a skipped row's id":                {rowEvidence{Side: PositionLost, Ledger: skipped, Tally: tally.MaybeReused}, Verdict{Reason: ReasonSkipped}},
		"left out":                                   {rowEvidence{Side: PositionLost, Ledger: atStart, Tally: tally.NeverRead}, Verdict{Status: Excluded, Reason: ReasonLeftOut, AtStart: true}},
		"left out, and attached":                     {rowEvidence{Side: BeforePosition, Ledger: atStart, Doubt: database.DoubtAttached}, Verdict{Status: Excluded, Reason: ReasonLeftOut}},
		"has a left-out row's id":                    {rowEvidence{Side: PositionLost, Ledger: reusedID, Tally: tally.NeverRead}, Verdict{Status: Missing, Reason: ReasonNeverRead}},
		"may have a left-out row's id":               {rowEvidence{Side: PositionLost, Ledger: atStart, LeftOutInDoubt: true}, Verdict{Reason: ReasonLeftOut}},
		"within the bounds of left-out rows":         {rowEvidence{Side: PositionLost, Ledger: bounded, Tally: tally.NeverRead}, Verdict{Status: Excluded, Reason: ReasonLeftOut, AtStart: true}},
		"within those bounds, and read":              {rowEvidence{Side: PositionLost, Ledger: bounded, Record: MayBeGone, Tally: tally.Read}, Verdict{Status: Delivered}},
		"older than the row id":                      {rowEvidence{Side: BeforePosition, Ledger: remapped}, Verdict{Status: Excluded, Reason: ReasonLeftOut}},
		"older than the row id, log lost":            {rowEvidence{Side: PositionLost, Ledger: remapped}, Verdict{Reason: ReasonLeftOut}},
		"given up":                                   {rowEvidence{Side: PositionLost, Ledger: givenUp}, Verdict{Status: Excluded, Reason: ReasonGap}},
		"in a gap":                                   {rowEvidence{Side: BeforePosition, Ledger: gap}, Verdict{Reason: ReasonGap}},
		"passed over":                                {rowEvidence{Side: BeforePosition, Ledger: gap, Tally: tally.NeverRead}, Verdict{Status: Missing, Reason: ReasonGap}},
		"in a gap of a purged span":                  {rowEvidence{Side: BeforePosition, Ledger: gap, Record: MayBeGone, Tally: tally.Settled}, Verdict{Reason: ReasonGap}},
		"read before the gap":                        {rowEvidence{Side: BeforePosition, Ledger: gap, Record: MayBeGone, Tally: tally.Read}, Verdict{Status: Delivered}},
		"older than the ledger":                      {rowEvidence{Side: BeforePosition, Ledger: unverified, Record: MayBeGone, Tally: tally.Earlier}, Verdict{Reason: ReasonUnverified}},
		"older than the ledger, maybe chosen":        {rowEvidence{Side: PositionLost, Ledger: unverified, Record: Absent, MayPredateStart: true}, Verdict{Reason: ReasonLeftOut}},
	} {
		if got := decide(tc.rowEvidence); got != tc.want {
			t.Errorf("%s: %+v, want %+v", name, got, tc.want)
		}
	}
}

// Whatever else is known, each status needs the evidence that the ADR lists for it.
func TestEveryStatusHasItsEvidence(t *testing.T) {
	t.Parallel()
	for record := range Hidden + 1 {
		for side := range AfterPosition + 1 {
			for found := range tally.Aged + 1 {
				for parked := range source.Member + 1 {
					for _, m := range []ledger.Match{{}, skipped, atStart, bounded, remapped, gap, givenUp, unverified, reusedID} {
						requireEvidence(t, rowEvidence{Record: record, Side: side, Tally: found, Parked: parked, Ledger: m})
					}
				}
			}
		}
	}
}

func requireEvidence(t *testing.T, e rowEvidence) {
	t.Helper()
	v, justified := decide(e), true
	switch v.Status {
	case Delivered:
		inKafka := e.Record == Present || (e.Record == Superseded && e.Side == AfterPosition)
		passed := (e.Side == BeforePosition && e.Ledger == ledger.Match{}) || e.Tally == tally.Read || (v.Assumed && !e.Ledger.InGap)
		withheld := e.Parked != source.NotMember || (e.Ledger.Listed && e.Ledger != gap)
		contradicted := e.Record == Absent || e.Tally == tally.NeverRead || e.Tally == tally.Reused
		justified = inKafka || (passed && !withheld && !contradicted)
	case Excluded:
		justified = e.Ledger != ledger.Match{} && e.Ledger != gap && e.Ledger != unverified
	case Parked:
		justified = e.Parked == source.Member
	case Pending:
		justified = e.Side == AfterPosition || e.Record == Hidden
	case Missing, Unknown:
		justified = v.Explain() != ""
	}
	if !justified {
		t.Errorf("%+v does not justify %+v", e, v)
	}
	if (v.Reason == "") != (v.Status == Delivered) {
		t.Errorf("%+v yields %+v, want a reason exactly if the row is not delivered", e, v)
	}
}
