package evidence_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// A lostRow is made up from its number, so that a test can lose thousands. Row n was created n seconds after some time.
func (c *connector) lostRow(n int) *database.Candidate {
	row := &database.Candidate{ID: c.idOf(n)}
	if c.counted(c.table).Created != "" {
		row.Created = time.Date(1999, 1, 1, 0, 0, n, 0, time.UTC)
	}
	return row
}

func loseMany(rows string) step {
	return func(c *connector) {
		var found evidence.Incidents
		for _, n := range numbers(rows) {
			found.Add(c.table.Name, c.settings.Place, c.lostRow(n))
		}
		c.losses.Add(&found)
	}
}

func TestLossKeepsItsRows(t *testing.T) {
	t.Parallel()
	const thousand, more = "10-2008/2", "10-2010/2" // ranges of ids
	for _, tc := range []struct {
		name       string
		shape      shape
		history    history
		topic      string // where the rows belong
		record     evidence.Record
		kept, gone string
	}{
		{name: "it is listed", history: history{loseMany(thousand)}, kept: "10 2008", gone: "9 11 2009"},
		{name: "it has only bounds", history: history{loseMany(more)}, kept: "10 11 2010", gone: "9 2011"},
		{name: "it has only bounds of ids", shape: untimed, history: history{loseMany(more)}, kept: "10 11 2010", gone: "9 2011"},
		{name: "it has only bounds of times", shape: uuids, history: history{loseMany(more)}, kept: "10 11 2010", gone: "9 2011"},
		{name: "its first row was found last", history: history{loseMany("12-2010/2 10")}, kept: "10 11", gone: "9"},
		{name: "it has grown downwards", history: history{loseMany("12-2010/2"), loseMany("10")}, kept: "10 11 2010", gone: "9"},
		{name: "it has grown upwards", history: history{loseMany(thousand), loseMany("2010")}, kept: "10 11 2010", gone: "9"},
		{name: "a row within its bounds belongs in its topic", history: history{loseMany(more)}, topic: "a", kept: "11"},
		{name: "a row within its bounds belongs in another", history: history{loseMany(more)}, topic: "b", gone: "11"},
		{name: "a listed row belongs in another", history: history{loseMany("10")}, topic: "b", kept: "10"},
		{name: "it has no bounds, and is listed", shape: keyless, history: history{loseMany("1-16000")}, kept: "1 16000", gone: "16001"},
		{name: "it has neither", shape: keyless, history: history{loseMany("1-16000"), loseMany("16001")}, kept: "1 16001 16002"},
		{name: "its bounds were given up", history: history{loseMany(more), giveUp, reloadLosses}, record: evidence.Absent, kept: "9 2011", gone: "10 11 2010"},
		{name: "any row was given up in this purge", shape: keyless, history: history{loseMany("1-16001"), giveUp}, record: evidence.Absent, gone: "16002"},
		{name: "any row was given up in an earlier one", shape: keyless, history: history{loseMany("1-16001"), giveUp, reloadLosses}, record: evidence.Absent, kept: "16002"},
	} {
		scenario(t, tc.name, tc.shape, tc.history, func(t *testing.T, c *connector) {
			p, seen := c.proof(), evidence.Sighting{Record: tc.record, Location: evidence.Location{Topic: tc.topic}}
			for rows, want := range map[string]evidence.Reason{tc.kept: evidence.ReasonMissing, tc.gone: ""} {
				for _, n := range numbers(rows) {
					expect.Equal(t, fmt.Sprint("objection to row ", n), p.ObjectionToPurging(c.losses, c.table, c.lostRow(n), seen).Reason, want)
				}
			}
		})
	}
}

func TestOffers(t *testing.T) {
	t.Parallel()
	printing := func(printed bool) step {
		return func(c *connector) {
			c.printed = printed
			restart(c)
		}
	}
	for _, tc := range []struct {
		name    string
		history history
		want    string
	}{
		{"only the format has changed", history{publish("1"), changeFormat}, ""},
		{"nothing was published before a move", history{moveTo("b")}, ""},
		{"a move", history{publish("1"), moveTo("b")}, "move"},
		{"only the first of two formats has rows", history{publish("1"), changeFormat, moveTo("b")}, "move"},
		{"two tables have moved together", history{publish("1"), in("other", publish("1")), moveTo("b")}, "move"},
		{"two moves", history{publish("1"), moveTo("b"), publish("2"), moveTo("c")}, "move, move"},
		{"nothing was published between them", history{publish("1"), moveTo("b"), moveTo("c")}, "move"},
		{"only a late commit was", history{publish("2"), unlistable, moveTo("b"), publish("1"), moveTo("c")}, "move, move"},
		{"a detour", history{publish("1"), moveTo("b"), publish("2"), moveTo("a")}, "missing move"},
		{"a move after a detour", history{publish("1"), moveTo("b"), publish("2"), moveTo("a"), publish("3"), moveTo("c")}, "move, missing move, move"},
		{"the events were only printed", history{printing(true), publish("1"), printing(false)}, "missing move"},
		{"two tables have lost rows in a topic", history{loseMany("1"), in("other", loseMany("1"))}, "missing loss"},
		{"a table has lost rows in two topics", history{loseMany("1"), configure("b"), loseMany("2")}, "missing loss, missing loss"},
		{"a loss has grown", history{loseMany("1"), loseMany("2")}, "missing loss"},
		{"only the second of two formats has rows", history{moveTo("b"), publish("1"), changeFormat, publish("2"), moveTo("c")}, "move"},
		{"only the first of two tables has rows", history{in("first", publish("1")), moveTo("b")}, "move"},
		{"only the first of two tables has made a detour", history{in("first", publish("1")), moveTo("b"), in("first", publish("2")), in("recent", publish("1")), moveTo("a")}, "missing move"},
		{"two moves have ended in the same second", history{moveTo("b"), insert("1-2"), readOne, moveTo("c"), readOne, moveTo("d")}, "move, move"},
		{"everything was given up", history{publish("1"), moveTo("b"), loseMany("1"), giveUp, reloadLosses}, ""},
	} {
		scenario(t, tc.name, serial, tc.history, func(t *testing.T, c *connector) {
			expect.Equal(t, "offers", kindsOf(c.offers()), tc.want)
		})
	}
}

func TestConsentDoesNotCoverALossThatHasGrown(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ name, first, later string }{
		{"a listed loss", "1", "2"},
		{"a loss within the same bounds", "10-2010/2", "11"},
	} {
		scenario(t, tc.name, serial, history{loseMany(tc.first)}, func(t *testing.T, c *connector) {
			name, decisions := c.offers()[0].Name, c.losses.Decisions()
			expect.Equal(t, "the name is known at first", c.losses.Knows(c.offers(), name), true)
			c.do(loseMany(tc.later))
			expect.Equal(t, "the name is known", c.losses.Knows(c.offers(), name), false)
			require.Equal(t, "the name gives it up", c.losses.GiveUp(c.offers(), name), false)
			expect.Equal(t, "the decisions have changed", c.losses.Decisions() != decisions, true)
			expect.Contains(t, "events", c.offers()[0].Events, fmt.Sprintf(" %d rows", len(numbers(tc.first))+1))
		})
	}
}

func TestGivingUpChangesTheNote(t *testing.T) {
	t.Parallel()
	for name, h := range map[string]history{"a move": {publish("1"), moveTo("b")}, "a loss": {loseMany("1")}} {
		scenario(t, name, serial, h, func(t *testing.T, c *connector) {
			decisions := c.losses.Decisions()
			c.do(giveUp)
			expect.Equal(t, "the decisions have changed", c.losses.Decisions() != decisions, true)
			expect.Equal(t, "the note is empty", c.losses.IsEmpty(), false)
		})
	}
}

func TestOnlyTheOldestConsentsAreForgotten(t *testing.T) {
	t.Parallel()
	var h history
	for n := 1; n <= 17; n++ {
		h = append(h, publish(strconv.Itoa(n)), lose(strconv.Itoa(n)), giveUp)
	}
	scenario(t, "seventeen losses", serial, h, func(t *testing.T, c *connector) {
		expect.Equal(t, "kept rows", c.kept(evidence.Absent), "1 missing newly")
	})
	scenario(t, "an open loss is older", serial, history{configure("b"), loseMany("100"), configure("a")}, func(t *testing.T, c *connector) {
		for n := 1; n <= 17; n++ {
			c.do(loseMany(strconv.Itoa(n)))
			c.losses.GiveUp(c.offers(), c.offers()[0].Name)
		}
		expect.Equal(t, "offers", kindsOf(c.offers()), "missing loss")
	})
}

func TestLargeNoteLetsNoRowGo(t *testing.T) {
	t.Parallel()
	h := history{loseMany("1-16000"), in("b", loseMany("1-16000")), reloadLosses}
	scenario(t, "two long lists", keyless, h, func(t *testing.T, c *connector) {
		expect.AtMost(t, "bytes", len(c.losses.Encode()), 256<<10)
		o := c.proof().ObjectionToPurging(c.losses, c.table, c.lostRow(7), evidence.Sighting{Record: evidence.MayBeGone})
		expect.Equal(t, "objection", o.Reason, evidence.ReasonMissing)
	})
}

func TestLossOfARowWithAnExtremeTimeIsStored(t *testing.T) {
	t.Parallel()
	for _, year := range []int{-1, 0, 9999, 10000} {
		var found evidence.Incidents
		found.Add(outbox, "a", &database.Candidate{ID: []byte("1"), Created: time.Date(year, 2, 1, 0, 0, 0, 0, time.UTC)})
		var l evidence.Losses
		l.Add(&found)
		stored, err := evidence.ParseLosses(l.Encode())
		require.NoError(t, "parse", err)
		expect.Equal(t, fmt.Sprint("the note is empty for the year ", year), stored.IsEmpty(), false)
	}
}

func TestOnlyALossThatMayNotBeListedHasMany(t *testing.T) {
	t.Parallel()
	var found evidence.Incidents
	for n := range 1001 {
		expect.Equal(t, "topics with many rows", len(found.TopicsWithMany(outbox)), 0)
		found.Add(outbox, "a", &database.Candidate{ID: []byte(strconv.Itoa(n))})
	}
	expect.Equal(t, "the topic has many", found.TopicsWithMany(outbox)["a"], true)
	expect.Equal(t, "another table's topics", len(found.TopicsWithMany("other")), 0)
}

func TestAdviceNamesWhatGivingUpCovers(t *testing.T) {
	t.Parallel()
	for _, tc := range []statusCase{
		{"a move", serial, history{publish("1"), moveTo("b")}, "Once consumers have read"},
		{"a listed loss", serial, history{loseMany("1")}, "Only if no consumer needs"},
		{"a loss with ids", untimed, history{loseMany("10-2010/2")}, "has an id from 10 to 2010, even if"},
		{"a loss with times", uuids, history{loseMany("10-2010/2")}, "has a creation time from 1999-01-01 00:00:10 to 1999-01-01 00:33:30, even if"},
		{"a loss without bounds", keyless, history{loseMany("1-16001")}, "both --give-up and --older-than"},
	} {
		scenario(t, tc.name, tc.shape, tc.history, func(t *testing.T, c *connector) {
			expect.Contains(t, "advice", words(evidence.Advise(c.offers(), "").String()), tc.want, "outboxd verify", "--give-up "+c.offers()[0].Name)
		})
	}
}

// The alarm goes by a table's first row, so that it needs no search.
func TestAlarmLastsWhileItsRowsMayRemain(t *testing.T) {
	t.Parallel()
	detour := func(more ...step) history {
		return append(history{publish("1"), moveTo("b"), publish("2"), moveTo("a"), publish("3")}, more...)
	}
	for _, tc := range []statusCase{
		{"a row of a detour is the first", serial, detour(remove("1")), "missing move"},
		{"its rows are gone", serial, detour(remove("1-2")), ""},
		{"its rows are gone from a table without keys", keyless, detour(remove("1-2")), ""},
		{"an earlier row precedes a lost one", serial, history{publish("1-3"), lose("2")}, "missing loss"},
		{"the lost row is gone", serial, history{publish("1-3"), lose("2"), remove("1-2")}, ""},
		{"another table has lost it", serial, history{publish("1"), in("other", publish("1"), lose("1"))}, ""},
		{"a move is no alarm", serial, history{publish("1"), moveTo("b")}, ""},
	} {
		scenario(t, tc.name, tc.shape, tc.history, func(t *testing.T, c *connector) {
			keys := map[string]bool{}
			c.state().MayKeep(c.losses, outbox, maintained{c: c}.all()[:1], keys)
			expect.Equal(t, "alarms", kindsOf(evidence.OffersFor(evidence.MissingOffers(c.offers()), keys)), tc.want)
		})
	}
}

// readOne reads the next event as if the whole log had one commit time.
func readOne(c *connector) {
	next := c.log[c.position]
	next.Tx = c.log[0].Tx
	c.position++
	c.recorder.Count(c.t.Context(), []source.Row{next}, c.at())
}

func TestOfferDescribesTheEventsOfAMove(t *testing.T) {
	t.Parallel()
	const moved = "the events that were published with another topic, key or id"
	forgetEnd := rewrite(func(t *ledger.Table) { t.Periods[0].Until = time.Time{} })
	for _, tc := range []statusCase{
		{"its end is known", serial, history{moveTo("b")}, moved + " until 2000-01-01 00:00:01 UTC"},
		{"only its newest row is", serial, history{moveTo("b"), forgetEnd}, moved + " and created by 2000-01-01 00:00:01"},
		{"neither is", untimed, history{moveTo("b"), forgetEnd}, moved},
		{"the events are only printed now", untimed, history{useCluster("x"), restart, func(c *connector) { c.printed = true }, restart, forgetEnd}, "the events that were published with another sink (now stdout)"},
	} {
		scenario(t, tc.name, tc.shape, append(history{publish("1")}, tc.history...), func(t *testing.T, c *connector) {
			stored, err := evidence.New(c.proverConfig()).Stored(t.Context())
			require.NoError(t, "load the offers", err)
			expect.Equal(t, "events", stored.Offers(c.losses)[0].Events, tc.want)
		})
	}
}

func TestAdviceSaysWhetherEventsAreMissing(t *testing.T) {
	t.Parallel()
	for _, tc := range []statusCase{
		{"there is no offer", serial, nil, ""},
		{"a move", serial, history{publish("1"), moveTo("b")}, "If the change was a mistake"},
		{"a loss", serial, history{loseMany("1")}, "To see the missing events"},
	} {
		scenario(t, tc.name, tc.shape, tc.history, func(t *testing.T, c *connector) {
			got := evidence.Advise(c.offers(), "").String()
			expect.Prefix(t, "advice", got, tc.want)
			expect.Equal(t, "there is advice", got != "", tc.want != "")
			expect.Lacks(t, "advice", got, "too many to list")
		})
	}
}

func TestAlarmNamesEachLossAndOneCommandForAll(t *testing.T) {
	t.Parallel()
	scenario(t, "two topics", serial, history{loseMany("1"), configure("b"), loseMany("2")}, func(t *testing.T, c *connector) {
		alarm := evidence.Alarm(c.offers())
		offers := c.offers()
		expect.Contains(t, "finding", alarm.Summary(), offers[0].Events, offers[1].Events)
		expect.Contains(t, "fix", alarm.String(), "outboxd verify", "outboxd purge --give-up "+offers[0].Name+" --give-up "+offers[1].Name)
	})
}

func TestScheduledJobMayKeepANameThatWasTaken(t *testing.T) {
	t.Parallel()
	scenario(t, "a loss", serial, history{loseMany("1")}, func(t *testing.T, c *connector) {
		name, running := c.offers()[0].Name, &evidence.Losses{}
		c.do(giveUp, reloadLosses)
		running.Replace(c.losses)
		expect.Equal(t, "the name is known", running.Knows(nil, name), true)
	})
}

func TestIncidentsAreKeptByTableAndTopic(t *testing.T) {
	t.Parallel()
	var found evidence.Incidents
	expect.Equal(t, "there is none at first", found.IsEmpty(), true)
	found.Add(outbox, "a", &database.Candidate{ID: []byte("1")})
	expect.Equal(t, "there is none", found.IsEmpty(), false)
	expect.Equal(t, "the topic has one", found.Has(outbox, "a"), true)
	expect.Equal(t, "another topic has one", found.Has(outbox, "b"), false)
	expect.Equal(t, "another table has one", found.Has("other", "a"), false)
}

func TestRowWithoutAKeyMayBeWithinTheBoundsOfALoss(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]*database.Candidate{"no time": {ID: []byte("11")}, "no integer id": {ID: []byte("x"), Created: time.Date(1999, 1, 1, 0, 1, 0, 0, time.UTC)}} {
		scenario(t, name, serial, history{loseMany("10-2010/2")}, func(t *testing.T, c *connector) {
			o := c.proof().ObjectionToPurging(c.losses, c.table, row, evidence.Sighting{Record: evidence.MayBeGone})
			expect.Equal(t, "objection", o.Reason, evidence.ReasonMissing)
		})
	}
}

func TestLargeNoteForgetsConsentsBeforeItWidensThem(t *testing.T) {
	t.Parallel()
	h := history{loseMany("1-16000"), giveUp, in("b", loseMany("1-16000"))}
	scenario(t, "a long list was given up", keyless, h, func(t *testing.T, c *connector) {
		expect.Equal(t, "the note mentions the table", strings.Contains(c.losses.Encode(), outbox), false)
	})
}

func TestDamagedNoteIsEmpty(t *testing.T) {
	t.Parallel()
	for text, fails := range map[string]bool{"": false, `{"incidents":[null]}`: false, `{"periods":["a"],"names":1}`: true} {
		l, err := evidence.ParseLosses(text)
		expect.Equal(t, "parsing fails for "+text, err != nil, fails)
		expect.Equal(t, "the note is empty for "+text, l.IsEmpty(), true)
	}
}
