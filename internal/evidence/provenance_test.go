package evidence

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

var (
	publishedTable = &source.Table{Schema: "public", Name: "outbox", Columns: []source.Column{{Name: "id", Kind: source.Number}}}

	topicA     = Settings{Place: "a", Format: "raw", Payload: "json"}
	topicB     = Settings{Place: "b", Format: "raw", Payload: "json"}
	enveloped  = Settings{Place: "a", Format: "envelope", Payload: "json"}
	withJSONB  = Settings{Place: "a", Format: "raw", Payload: "jsonb"}
	unrecorded Settings
)

func idsUpTo(last int) (rows source.RowSet) {
	for id := 1; id <= last; id++ {
		rows.Add([]byte(strconv.Itoa(id)), time.Time{})
	}
	return rows
}

func boundedBy(last int64) source.RowSet { return source.RowSet{Partial: true, MaxID: &last} }

// proofUnder returns a proof for today's settings. Its ledger, which change fills in, has been stored and loaded.
func proofUnder(t *testing.T, today Settings, change func(*ledger.Table)) *Proof {
	t.Helper()
	var state State
	state.Apply(Started{Table: publishedTable.String()})
	change(state.ledger.Tables[publishedTable.String()])
	var saved checkpoint.Checkpoint
	state.SaveTo(&saved, nil)
	loaded, err := Load(saved)
	require.NoError(t, "load", err)
	p := newProof(saved, loaded, nil)
	p.CompareWith(t.Context(), Today{Settings: func(*source.Table) Settings { return today }})
	return p
}

func TestProvenanceOfRow5(t *testing.T) {
	t.Parallel()
	type periods = []ledger.Period
	for name, c := range map[string]struct {
		periods        periods
		current, today Settings
		recovering     bool
		want           provenance
	}{
		"nothing has changed":   {current: topicA, today: topicA},
		"before a new topic":    {periods: periods{{Settings: topicA, Rows: boundedBy(9)}}, current: topicB, today: topicB, want: provenance{elsewhere: true}},
		"after a new topic":     {periods: periods{{Settings: topicA, Rows: boundedBy(4)}}, current: topicB, today: topicB},
		"before a new format":   {periods: periods{{Settings: topicA, Rows: boundedBy(9)}}, current: enveloped, today: enveloped, want: provenance{otherValue: true}},
		"the type was changed":  {current: topicA, today: withJSONB, want: provenance{otherValue: true}},
		"the command is wrong":  {periods: periods{{Settings: topicA, Rows: boundedBy(9)}}, current: topicB, today: enveloped},
		"a recovery changes it": {current: topicA, today: topicB, recovering: true, want: provenance{elsewhere: true}},
		"a release's row":       {periods: periods{{Rows: boundedBy(9)}}, current: topicA, today: topicA, want: provenance{unrecorded: true}},
		"a release's ledger":    {current: unrecorded, today: topicA, want: provenance{unrecorded: true}},
		"a period without end":  {periods: periods{{Settings: topicA, Rows: source.RowSet{Partial: true}}}, current: topicB, today: topicB},
		"before a detour": {
			periods: periods{{Settings: topicA, Rows: idsUpTo(5)}, {Settings: topicB, Rows: idsUpTo(9)}},
			current: topicA, today: topicA, want: provenance{listed: true},
		},
		"during a detour": {
			periods: periods{{Settings: topicA, Rows: idsUpTo(4)}, {Settings: topicB, Rows: idsUpTo(9)}},
			current: topicA, today: topicA, want: provenance{elsewhere: true, listed: true},
		},
		"before a detour of a large table": {
			periods: periods{{Settings: topicA, Rows: boundedBy(5)}, {Settings: topicB, Rows: boundedBy(9)}},
			current: topicA, today: topicA,
		},
		"many changes ago": {
			periods: periods{
				{Settings: topicB, Rows: boundedBy(5)}, {Settings: topicA, Rows: boundedBy(6)}, {Settings: topicA, Rows: boundedBy(7)},
				{Settings: topicA, Rows: boundedBy(8)}, {Settings: topicA, Rows: boundedBy(9)},
			},
			current: topicA, today: topicA, want: provenance{elsewhere: true},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := proofUnder(t, c.today, func(record *ledger.Table) {
				record.Settings = c.current
				for _, period := range c.periods {
					record.EndPeriod(period)
				}
			})
			p.today.Adopted = c.recovering
			expect.Equal(t, "provenance", p.provenanceOf(publishedTable, []byte("5"), time.Time{}, time.Time{}), c.want)
		})
	}
}

func TestRowThatReusesAnIDIsInNoPeriod(t *testing.T) {
	t.Parallel()
	changed := time.Now()
	p := proofUnder(t, topicB, func(record *ledger.Table) {
		var rows source.RowSet
		rows.Add([]byte("5"), changed)
		record.EndPeriod(ledger.Period{Settings: topicA, Rows: rows})
		record.Settings = topicB
	})
	expect.Equal(t, "provenance", p.provenanceOf(publishedTable, []byte("5"), changed.Add(time.Second), time.Time{}), provenance{})
}

func TestOnlyItsRecordPlacesARowInAPeriodWithoutBounds(t *testing.T) {
	t.Parallel()
	changed := time.Now().UTC()
	p := proofUnder(t, enveloped, func(record *ledger.Table) {
		record.EndPeriod(ledger.Period{Settings: topicA, Rows: source.RowSet{Partial: true}, Until: changed})
		record.Settings = enveloped
	})
	expect.Equal(t, "an earlier record", p.provenanceOf(publishedTable, []byte("x"), time.Time{}, changed).otherValue, true)
	expect.Equal(t, "a later record", p.provenanceOf(publishedTable, []byte("x"), time.Time{}, changed.Add(time.Second)).otherValue, false)
}

// recoverRows lets a recovery find the records of the rows, and applies its result to the proof.
func recoverRows(p *Proof, ids ...string) {
	audit := NewAudit(p, Cleanup{})
	audit.AddTable(publishedTable)
	r := NewRecovery(audit, RecoveryRules{})
	for _, id := range ids {
		r.Found(Row{Table: publishedTable.String(), ID: []byte(id)})
	}
	p.state.Apply(r.Result("recovered"))
}

func TestImportedRowInAGapStaysAnotherProgramsAfterARecovery(t *testing.T) {
	t.Parallel()
	p := proofUnder(t, topicA, func(record *ledger.Table) {
		record.Settings = topicA
		record.Exclusions = []Exclusion{{Kind: ledger.Unverified, Rows: idsUpTo(1)}, {Kind: ledger.Gap, Rows: idsUpTo(2)}}
	})
	recoverRows(p, "1", "2")
	expect.Equal(t, "the imported row", p.provenanceOf(publishedTable, []byte("1"), time.Time{}, time.Time{}).otherProgram, true)
	expect.Equal(t, "the later row", p.provenanceOf(publishedTable, []byte("2"), time.Time{}, time.Time{}).otherProgram, false)
}

func TestObjections(t *testing.T) {
	t.Parallel()
	const ofRelease, elsewhere, today, imported = "1", "2", "3", "4"
	for _, c := range []struct {
		id     string
		listed bool // as altered
		record Record
		want   Objection
	}{
		{id: today, record: Present},
		{id: today, record: MayBeGone},
		{id: today, record: Differs, want: Objection{Reason: ReasonAltered, Updated: true}},
		{id: today, record: Absent, want: Objection{Reason: ReasonMissing, Lost: true}},
		{id: today, record: NoTopic, want: Objection{Reason: ReasonMissing, Lost: true}},
		{id: today, listed: true, record: MayBeGone, want: Objection{Reason: ReasonAltered}},
		{id: today, listed: true, record: Present},
		{id: elsewhere, record: Absent},
		{id: elsewhere, record: Differs, want: Objection{Reason: ReasonAltered, Updated: true}},
		{id: ofRelease, listed: true, record: MayBeGone, want: Objection{Reason: ReasonAltered}},
		{id: elsewhere, listed: true, record: Absent, want: Objection{Reason: ReasonAltered}},
		{id: ofRelease, record: Absent, want: Objection{Reason: ReasonMissing, Lost: true}},
		{id: ofRelease, listed: true, record: Absent, want: Objection{Reason: ReasonMissing, Lost: true}},
		{id: imported, record: Differs},
		{id: imported, record: Absent, want: Objection{Reason: ReasonMissing, Lost: true}},
	} {
		var row source.RowSet
		row.Add([]byte(c.id), time.Time{})
		p := proofUnder(t, topicB, func(record *ledger.Table) {
			record.Settings = topicB
			switch c.id {
			case ofRelease:
				record.EndPeriod(ledger.Period{Rows: row})
			case elsewhere:
				record.EndPeriod(ledger.Period{Settings: topicA, Rows: row})
			case imported:
				record.Exclusions = []Exclusion{{Kind: ledger.Unverified, Rows: row}}
			}
			if c.listed {
				record.Altered = row
			}
		})
		if got := p.ObjectionTo(publishedTable, &database.Candidate{ID: []byte(c.id)}, Sighting{Record: c.record}); got != c.want {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}

func TestClusterIsAnotherOnlyIfItsAddressesAndItsIDAre(t *testing.T) {
	t.Parallel()
	last := ledger.Cluster{ID: "old", Brokers: []string{"a:9092", "b:9092"}}
	for name, c := range map[string]struct {
		brokers  []string
		id, want string
		err      error
	}{
		"recreated":     {brokers: []string{"b:9092", "c:9092"}, id: "new", want: "old"},
		"new addresses": {brokers: []string{"c:9092"}, id: "old", want: "old"},
		"unreachable":   {brokers: []string{"c:9092"}, err: errors.ErrUnsupported, want: "old"},
		"moved":         {brokers: []string{"c:9092"}, id: "new", want: "new"},
	} {
		today := Today{Brokers: c.brokers, ClusterID: func(context.Context) (string, error) { return c.id, c.err }}
		expect.Equal(t, name, today.cluster(t.Context(), last).ID, c.want)
	}
}

func TestDifferenceNamesWhatHasChanged(t *testing.T) {
	today := Today{Brokers: []string{"k1:9092", "k2:9092"}, Place: func(string) string { return `topic "b"` }}
	now := Settings{Cluster: "new", Place: "b", IDAt: "header:id", Format: "raw"}
	for want, change := range map[string]func(*Settings){
		"another cluster than k1:9092,k2:9092":       func(s *Settings) { s.Cluster = "old" },
		"the stdout sink (now k1:9092,k2:9092)":      func(s *Settings) { s.Cluster = ledger.Stdout },
		`another topic, key or id (now topic "b")`:   func(s *Settings) { s.Place, s.Cluster = "a", "" },
		"another location of the id (now header:id)": func(s *Settings) { s.IDAt = "json:$.id" },
		"another format": func(s *Settings) { s.Format = "envelope" },

		`another cluster than k1:9092,k2:9092 and another topic, key or id (now topic "b")`: func(s *Settings) { s.Cluster, s.Place = "old", "a" },
	} {
		earlier := now
		change(&earlier)
		expect.Equal(t, "difference", today.difference("outbox", earlier, now), want)
	}
}
