package evidence

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

var firstMove = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

// settingsNamed returns the settings for a letter, which is a topic. A capital has another format, and "-" is stdout.
func settingsNamed(letter rune) Settings {
	s := Settings{Cluster: "kafka", Place: strings.ToLower(string(letter)), Format: "raw"}
	switch {
	case letter == '-':
		s.Cluster, s.Place = ledger.Stdout, "a"
	case letter < 'a':
		s.Format = "envelope"
	}
	return s
}

// proofAfter returns the proof of a connector that has published ten rows with each of the settings in turn.
func proofAfter(t *testing.T, history string, rowsUpTo func(last int) source.RowSet) *Proof {
	t.Helper()
	var record ledger.Table
	for i, letter := range history {
		if i == 0 {
			record.Settings = settingsNamed(letter)
		} else {
			record.Change(settingsNamed(letter), rowsUpTo(10*i), firstMove.Add(time.Duration(i-1)*time.Hour))
		}
	}
	p := proofUnder(t, record.Settings, func(stored *ledger.Table) { stored.Settings, stored.Periods = record.Settings, record.Periods })
	p.today.cluster.ID, p.assumedSide = record.Settings.Cluster, BeforePosition
	return p
}

func boundsUpTo(last int) source.RowSet { return boundedBy(int64(last)) }

// keptReasons returns why purging keeps the fifth row of each settings, given what Kafka shows about all of them.
func keptReasons(p *Proof, l *Losses, history string, record Record) string {
	var reasons []string
	for i := range history {
		row := &database.Candidate{ID: []byte(strconv.Itoa(10*i + 5))}
		reason := p.ObjectionToPurging(l, publishedTable, row, Sighting{Record: record}).Reason
		reasons = append(reasons, map[Reason]string{"": "gone", ReasonEarlier: "earlier", ReasonMissing: "missing"}[reason])
	}
	return strings.Join(reasons, ",")
}

func TestRowsOfAnEarlierPlaceOutlastRetention(t *testing.T) {
	t.Parallel()
	for history, want := range map[string]string{
		"aA":      "gone,gone",
		"ab":      "earlier,gone",
		"abc":     "earlier,earlier,gone",
		"aba":     "gone,missing,gone",
		"abBa":    "gone,missing,missing,gone",
		"abac":    "earlier,missing,earlier,gone",
		"abab":    "earlier,gone,missing,gone",
		"-b":      "missing,gone",
		"a-a":     "gone,missing,gone",
		"abBbBbB": "earlier,gone,gone,gone,gone,gone,gone",
		"abcdefa": "earlier,earlier,earlier,earlier,earlier,earlier,gone",
	} {
		p := proofAfter(t, history, idsUpTo)
		for _, record := range []Record{MayBeGone, NotSearched} {
			expect.Equal(t, history, keptReasons(p, &Losses{}, history, record), want)
		}
		expect.Equal(t, history+", with records", strings.Trim(keptReasons(p, &Losses{}, history, Present), "gone,"), "")
	}
}

func TestConsentCoversOnlyItsPlace(t *testing.T) {
	t.Parallel()
	var l Losses
	offers := proofAfter(t, "aAb", idsUpTo).Offers(&l)
	expect.Equal(t, "offers for two formats of one topic", len(offers), 1)
	l.GiveUp(offers, offers[0].Name)
	stored, err := ParseLosses(l.Encode())
	require.NoError(t, "parse", err)

	p := proofAfter(t, "aAbc", idsUpTo)
	expect.Equal(t, "after another move", keptReasons(p, stored, "aAbc", MayBeGone), "gone,gone,earlier,gone")
	expect.Equal(t, "the name is accepted again", stored.Knows(p.Offers(stored), offers[0].Name), true)
	expect.Equal(t, "it gives up more", stored.GiveUp(p.Offers(stored), offers[0].Name), false)
	expect.Equal(t, "lost after a return", keptReasons(proofAfter(t, "aAba", idsUpTo), stored, "aA", Absent), "missing,missing")
}

// Row 5 may have committed after row 10, and so have gone to the mistaken topic.
func TestRowWithinBoundsWaitsForTheLaterPlacesToo(t *testing.T) {
	t.Parallel()
	var l Losses
	p := proofAfter(t, "aba", boundsUpTo)
	expect.Equal(t, "after the return", keptReasons(p, &l, "aba", MayBeGone), "earlier,missing,gone")
	l.GiveUp(p.Offers(&l), p.Offers(&l)[0].Name)
	expect.Equal(t, "once it is given up", keptReasons(p, &l, "aba", MayBeGone), "gone,gone,gone")
}

func TestPlaceWithoutEventsKeepsNothing(t *testing.T) {
	t.Parallel()
	for _, rows := range []source.RowSet{idsUpTo(10), boundedBy(10)} {
		p := proofUnder(t, topicA, func(record *ledger.Table) {
			record.Settings = topicA
			record.Change(topicB, rows, firstMove)
			record.Change(topicA, rows, firstMove)
		})
		expect.Equal(t, "offers", len(p.Offers(&Losses{})), 0)
		expect.Equal(t, "an expired row", keptReasons(p, &Losses{}, "a", MayBeGone), "gone")
	}
}

func TestReturnIsNoticedAlthoughTheFirstRowsWerePurged(t *testing.T) {
	t.Parallel()
	p := proofUnder(t, topicA, func(record *ledger.Table) {
		record.Settings = topicA
		record.Change(topicB, source.RowSet{}, firstMove)
		record.Change(topicA, idsUpTo(10), firstMove.Add(time.Hour))
	})
	expect.Equal(t, "a row of the detour", keptReasons(p, &Losses{}, "b", MayBeGone), "missing")
}

// Nothing tells the earlier rows of such a table from later ones.
func TestConsentWithoutBoundsHoldsOnlyForItsPurge(t *testing.T) {
	t.Parallel()
	var l Losses
	p := proofAfter(t, "ab", func(int) source.RowSet { return source.RowSet{Partial: true} })
	expect.Equal(t, "before", keptReasons(p, &l, "a", MayBeGone), "earlier")
	l.GiveUp(p.Offers(&l), p.Offers(&l)[0].Name)
	expect.Equal(t, "in that purge", keptReasons(p, &l, "a", Absent), "gone")
	stored, err := ParseLosses(l.Encode())
	require.NoError(t, "parse", err)
	expect.Equal(t, "in a later one", keptReasons(p, stored, "a", Absent), "missing")
}

func TestCopyThatLacksItsEnd(t *testing.T) {
	t.Parallel()
	copied, sinceTheMove := firstMove.Add(-time.Minute), firstMove.Add(time.Second)
	for name, c := range map[string]struct {
		rows      func(int) source.RowSet
		committed time.Time // of the records of the rows 3 to 6
		partition int32
		purged    bool // those rows
		record    Record
		missing   int
	}{
		"a mirror":                  {rows: idsUpTo, committed: copied, record: Absent, missing: 4},
		"a mirror of a large table": {rows: boundsUpTo, committed: copied, record: Absent, missing: 4},
		"its rows were purged":      {rows: boundsUpTo, committed: copied, purged: true, record: Absent, missing: 4},
		"a replay":                  {rows: idsUpTo, record: Absent},
		"committed after the move":  {rows: boundsUpTo, committed: sinceTheMove, record: Absent},
		"another partition":         {rows: idsUpTo, committed: copied, partition: 1, record: Absent},
		"compaction may explain it": {rows: idsUpTo, committed: copied, record: MayBeGone},
	} {
		p := proofAfter(t, "ab", c.rows)
		var l Losses
		p.Consult(func() *Losses { return &l }, true)
		audit := NewAudit(p, Cleanup{})
		audit.AddTable(publishedTable)
		rowWith := func(id int) Row {
			return Row{Table: publishedTable.String(), ID: []byte(strconv.Itoa(id)), Location: Location{Topic: "b"}}
		}
		for id := 3; id <= 6; id++ {
			row := rowWith(id)
			row.Location.Committed, row.Location.Partition = c.committed, c.partition
			if c.purged {
				p.NoteCopy(&l, publishedTable, &database.Candidate{ID: row.ID}, Sighting{Record: Present, Location: row.Location})
			} else {
				audit.Found(p, row)
			}
		}
		missing := 0
		for _, id := range []int{1, 2, 7, 8, 9, 10} {
			if audit.lossOf(p, publishedTable, rowWith(id), true, c.record).isOpen {
				missing++
			}
		}
		expect.Equal(t, name+": missing rows", missing, c.missing)
	}
}

// The periods of so many tenants do not fit into a checkpoint.
func TestEarlierPlaceOutlastsTheLedgersLimit(t *testing.T) {
	t.Parallel()
	var state State
	for i := range 3000 {
		name := fmt.Sprintf("tenant_%d.outbox", i)
		if i == 0 {
			name = publishedTable.String()
		}
		state.Apply(Started{Table: name})
		record := state.ledger.Tables[name]
		record.Settings = topicA
		record.Change(topicB, source.RowSet{Partial: true, MaxID: new(int64(10)), MaxCreated: firstMove}, firstMove)
	}
	var saved checkpoint.Checkpoint
	state.SaveTo(&saved, nil)
	expect.AtMost(t, "bytes of the ledger", len(saved.Ledger), ledger.MaxBytes)
	loaded, err := Load(saved)
	require.NoError(t, "load", err)
	p := newProof(saved, loaded, nil)
	p.CompareWith(t.Context(), Today{Settings: func(*source.Table) Settings { return topicB }})

	var l Losses
	reasonFor := func(created time.Time) Reason {
		return p.ObjectionToPurging(&l, publishedTable, &database.Candidate{ID: []byte("5"), Created: created}, Sighting{Record: MayBeGone}).Reason
	}
	expect.Equal(t, "an earlier row", reasonFor(firstMove), ReasonEarlier)
	expect.Equal(t, "a later row", reasonFor(firstMove.Add(time.Second)), "")
	offers := p.Offers(&l)
	expect.Equal(t, "offers", len(offers), 1)
	l.GiveUp(offers, offers[0].Name)
	expect.Equal(t, "once it is given up", reasonFor(firstMove), "")
}

// Names are stored, and stand in scheduled jobs.
func TestNamesDoNotChange(t *testing.T) {
	t.Parallel()
	var l Losses
	var found Incidents
	found.Add(publishedTable.String(), "b", &database.Candidate{ID: []byte("15"), Created: firstMove})
	l.Add(&found)
	stored, err := ParseLosses(l.Encode())
	require.NoError(t, "parse", err)
	for _, losses := range []*Losses{&l, stored} {
		offers := proofAfter(t, "ab", boundsUpTo).Offers(losses)
		expect.Equal(t, "names", offers[0].Name+" "+offers[1].Name, "move-8ec8cb99c94d loss-29feb182cae6")
	}
	expect.Equal(t, "the note", l.Encode(), `{"incidents":[{"table":"public.outbox","topic":"b","rows":{"ids":"Ah4A","max_id":15,"max_created":"2026-03-01T12:00:00Z"},"min_id":15,"min_created":"2026-03-01T12:00:00Z","count":1}]}`)
}
