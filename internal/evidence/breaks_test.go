package evidence_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/sink"
)

// onKafka gives the connector a cluster, without which its offsets show nothing.
func onKafka(c *connector) { c.do(useCluster("x"), restart) }

// acknowledgeIn lets a partition of a topic append a batch. The offset to is the one after it.
func acknowledgeIn(topic string, partition int32, from, to int64) step {
	return func(c *connector) {
		c.recorder.Acknowledged(sink.Acknowledgement{Topic: topic, Partition: partition, From: from, To: to, EndBefore: c.recorder.End(topic, partition)})
	}
}

func acknowledge(partition int32, from, to int64) step {
	return func(c *connector) { acknowledgeIn(c.settings.Place, partition, from, to)(c) }
}

// goBack lets today's topic lose its records, which the next write shows.
func goBack(c *connector) { c.do(acknowledge(0, 1000, 1010), acknowledge(0, 0, 1)) }

func findShort(partitions ...int32) step { return findAt(0, partitions...) }

// findAt lets purging find some partitions of today's topic at a high watermark.
func findAt(watermark int64, partitions ...int32) step {
	return func(c *connector) {
		p := c.proof()
		short := sink.Shortfall{Topic: c.settings.Place, Watermarks: map[int32]int64{}}
		for _, partition := range partitions {
			if p.Ends(c.losses)[short.Topic][partition] > watermark {
				short.Watermarks[partition] = watermark
			}
		}
		if len(short.Watermarks) > 0 {
			p.NoteShort(c.losses, []sink.Shortfall{short})
		}
	}
}

func dropGivenUp(c *connector) { c.recorder.DropGivenUp(c.losses) }

func manyTables(c *connector) {
	for i := range 20 {
		c.do(in(fmt.Sprint("tenant", i), publish("1")))
	}
}

func manyBreaks(c *connector) {
	for i := range 150 {
		topic := fmt.Sprint("topic", i)
		acknowledgeIn(topic, 0, 10, 20)(c)
		acknowledgeIn(topic, 0, 0, 1)(c)
	}
}

func TestRowsThatPurgingKeepsAfterABreak(t *testing.T) {
	t.Parallel()
	twoPartitions := func(c *connector) { c.do(publish("1-2"), acknowledge(0, 0, 10), acknowledge(1, 0, 10)) }
	for _, tc := range []statusCase{
		{"the offsets rise, with gaps", serial, history{publish("1-2"), acknowledge(0, 0, 10), acknowledge(0, 10, 11), acknowledge(0, 50, 51)}, ""},
		{"a new partition begins at 0", serial, history{twoPartitions, acknowledge(2, 0, 1)}, ""},
		{"a batch is below its end", serial, history{publish("1-2"), goBack, publish("3")}, "1-2 missing"},
		{"the end is an earlier instance's", serial, history{twoPartitions, restart, acknowledge(1, 9, 10)}, "1-2 missing"},
		{"the break is", serial, history{publish("1-2"), goBack, restart, publish("3")}, "1-2 missing"},
		{"only the ids bound it", untimed, history{publish("1-2"), goBack, publish("3")}, "1-2 missing"},
		{"only the times do", uuids, history{publish("1-2"), goBack, publish("3")}, "1-2 missing"},
		{"nothing does", keyless, history{publish("1-2"), goBack, publish("3")}, "1-3 missing"},
		{"another topic has broken", serial, history{publish("1-2"), acknowledgeIn("b", 0, 5, 6), acknowledgeIn("b", 0, 0, 1)}, ""},
		{"the offsets are another cluster's", serial, history{twoPartitions, useCluster("y"), restart, giveUp, acknowledge(0, 0, 1)}, ""},
		{"the cluster has only a new address", serial, history{twoPartitions, func(c *connector) { c.address = "new" }, restart, acknowledge(0, 0, 1)}, "1-2 missing"},
		{"the connector has moved since, and that is given up", serial, history{publish("1-2"), goBack, moveTo("b"), giveUpMoves}, "1-2 missing"},
		{"the earlier topic is recreated", serial, history{twoPartitions, moveTo("b"), giveUp, moveTo("a"), giveUp, acknowledge(0, 0, 1)}, ""},
		{"the rows went to an earlier topic", serial, history{publish("1"), moveTo("b"), giveUp, publish("2"), goBack}, "2 missing"},
		{"the tables share their bounds", serial, history{publish("1-2"), manyTables, goBack, publish("3")}, "1-2 missing"},
		{"the topics share their break", serial, history{publish("1-2"), goBack, manyBreaks, restart, publish("3")}, "1-2 missing"},

		{"it is given up", serial, history{publish("1-2"), goBack, giveUp, reloadLosses}, ""},
		{"so is one without bounds", keyless, history{publish("1-2"), goBack, giveUp, reloadLosses, publish("3")}, ""},
		{"so are those of many topics", serial, history{publish("1-2"), goBack, manyBreaks, giveUp, reloadLosses}, ""},
		{"another follows the consent", serial, history{publish("1"), goBack, giveUp, dropGivenUp, publish("2"), goBack}, "1-2 missing"},
		{"a consent has listed a row", serial, history{publish("1-2"), lose("1"), giveUp, goBack}, "2 missing"},
		{"a consent has only bounds", serial, history{publish("2"), loseMany("1-2003/2"), giveUp, goBack}, "2 missing"},

		{"purging finds a partition short", serial, history{twoPartitions, findShort(0), reloadLosses, publish("3")}, "1-2 missing"},
		{"the engine then notices what was given up", serial, history{twoPartitions, findShort(0, 1), giveUp, acknowledge(1, 0, 1), acknowledge(0, 0, 1)}, ""},
		{"purging finds another partition short", serial, history{twoPartitions, findShort(0), giveUp, findShort(0, 1)}, "1-2 missing"},
		{"the engine does", serial, history{twoPartitions, findShort(0), giveUp, acknowledge(0, 0, 1), acknowledge(1, 0, 1)}, "1-2 missing"},
		{"it does after it has dropped the break", serial, history{twoPartitions, findShort(0), giveUp, acknowledge(0, 0, 1), dropGivenUp, acknowledge(1, 0, 1)}, "1-2 missing"},

		{"the consent has seen the other partition", serial, history{twoPartitions, acknowledge(0, 0, 1), findShort(1), giveUp, findShort(1), acknowledge(1, 0, 1)}, ""},
		{"it has, and the break is dropped", serial, history{twoPartitions, acknowledge(0, 0, 1), findShort(1), giveUp, dropGivenUp, findShort(1), acknowledge(1, 0, 1)}, ""},
		{"that one loses records after the consent", serial, history{twoPartitions, acknowledge(0, 9, 10), giveUp, acknowledge(1, 0, 1)}, "1-2 missing"},
		{"purging finds that", serial, history{twoPartitions, acknowledge(0, 9, 10), giveUp, findShort(1)}, "1-2 missing"},
		{"it does after the break is dropped", serial, history{twoPartitions, acknowledge(0, 9, 10), giveUp, dropGivenUp, findShort(1)}, "1-2 missing"},
		{"a partition stays as it was given up", serial, history{twoPartitions, findAt(7, 0), giveUp, findAt(7, 0), acknowledge(0, 7, 8)}, ""},
		{"it loses more", serial, history{twoPartitions, findAt(7, 0), giveUp, acknowledge(0, 6, 7)}, "1-2 missing"},
		{"purging finds that it has", serial, history{twoPartitions, findAt(7, 0), giveUp, findAt(6, 0)}, "1-2 missing"},
		{"it has after the break is dropped", serial, history{twoPartitions, findAt(7, 0, 1), giveUp, acknowledge(0, 7, 8), dropGivenUp, findAt(6, 1)}, "1-2 missing"},
		{"it regains its end, and loses that again", serial, history{twoPartitions, findShort(0), giveUp, acknowledge(0, 0, 10), dropGivenUp, findShort(0)}, "1-2 missing"},
	} {
		scenario(t, tc.name, tc.shape, append(history{onKafka}, tc.history...), func(t *testing.T, c *connector) {
			for _, record := range []evidence.Record{evidence.MayBeGone, evidence.Overdue, evidence.Superseded, evidence.NotSearched} {
				expect.Equal(t, fmt.Sprint("kept with the finding ", record), c.kept(record), tc.want)
			}
			expect.Equal(t, "kept with a record", c.kept(evidence.Present), "")
			expect.Equal(t, "an alarm", len(evidence.MissingOffers(c.offers())) > 0, tc.want != "" || tc.name == "another topic has broken")
		})
	}
}

func giveUpMoves(c *connector) {
	for _, offer := range c.offers() {
		if !offer.Missing {
			c.losses.GiveUp(c.offers(), offer.Name)
		}
	}
}

func TestBreaksOfManyTopicsShareOneName(t *testing.T) {
	t.Parallel()
	scenario(t, "150 topics", serial, history{onKafka, publish("1"), manyBreaks}, func(t *testing.T, c *connector) {
		offers := len(c.offers())
		c.do(lose("1"))
		expect.Equal(t, "offers once a row is found missing", len(c.offers()), offers)
		expect.Contains(t, "the first offer", c.offers()[0].Events, "many topics")
		expect.Equal(t, "the offsets fit in 65 KiB", len(c.saved.Offsets) < 65<<10, true)
	})
}

// A broker answers a resent batch with its original offset.
func TestEndThatIsLearnedAfterABatchWasSentIsNoBreak(t *testing.T) {
	t.Parallel()
	scenario(t, "another instance was active", serial, history{onKafka, publish("1"), acknowledge(0, 0, 200)}, func(t *testing.T, c *connector) {
		c.do(func(c *connector) {
			c.recorder.Acknowledged(sink.Acknowledgement{Topic: "a", From: 100, To: 110, EndBefore: 100})
		})
		expect.Equal(t, "offers", kindsOf(c.offers()), "")
		expect.Equal(t, "the end", c.recorder.End("a", 0), 200)
	})
}

func TestOneLossHasOneName(t *testing.T) {
	t.Parallel()
	scenario(t, "a recreated topic", serial, history{onKafka, publish("1-2"), acknowledge(0, 0, 10), acknowledge(1, 0, 10), findShort(0)}, func(t *testing.T, c *connector) {
		name := c.offers()[0].Name
		for i, s := range (history{findShort(0, 1), lose("1"), acknowledge(0, 0, 1), acknowledge(1, 0, 1), restart, lose("2")}) {
			c.do(s)
			require.Equal(t, fmt.Sprint("offers after step ", i), kindsOf(c.offers()), "missing loss")
			expect.Equal(t, fmt.Sprint("the name after step ", i), c.offers()[0].Name, name)
		}
		c.do(goBack)
		expect.Equal(t, "the next loss has that name", c.offers()[0].Name == name, false)
	})
	scenario(t, "a consent to one partition", serial, history{onKafka, publish("1"), acknowledge(0, 0, 10), acknowledge(1, 0, 10), findShort(0)}, func(t *testing.T, c *connector) {
		name := c.offers()[0].Name
		c.do(giveUp, findShort(0, 1))
		expect.Equal(t, "the other partition's loss has that name", c.offers()[0].Name == name, false)
	})
}

func TestConsentToABreakCoversOnlyTheMissingRowsThatItLists(t *testing.T) {
	t.Parallel()
	for _, tc := range []statusCase{
		{"it has bounds", serial, nil, "2-3 missing newly"},
		{"it has none", keyless, nil, "2-3 missing newly"},
	} {
		h := history{onKafka, publish("1-2"), goBack, lose("1"), giveUp, dropGivenUp, reloadLosses, publish("3")}
		scenario(t, tc.name, tc.shape, h, func(t *testing.T, c *connector) {
			expect.Equal(t, "kept", c.kept(evidence.Absent), tc.want)
			expect.Equal(t, "offers of an instance without the note", kindsOf(c.state().Offers(&evidence.Losses{}, c.today())), "")
		})
	}
}

// With exactly-once delivery, the batch that has shown a break may be aborted. It has filled its partition all the same.
func TestUnsavedBreakOutlastsALoad(t *testing.T) {
	t.Parallel()
	scenario(t, "the transaction is aborted", serial, history{onKafka, publish("1"), acknowledge(0, 0, 10)}, func(t *testing.T, c *connector) {
		acknowledge(0, 0, 50)(c)
		expect.Equal(t, "alarms before the save", len(c.recorder.Ledger().Offers(c.losses, c.today())), 0)
		expect.Equal(t, "the last save may be repeated", c.recorder.IsCurrent(c.saved), false)
		c.recorder.Load(c.saved, true)
		c.do(acknowledge(0, 51, 101))
		expect.Equal(t, "alarms after it", len(c.recorder.Ledger().Offers(c.losses, c.today())), 1)
		expect.Equal(t, "kept", c.kept(evidence.MayBeGone), "1 missing")
	})
}

func TestOffsetsOfEventHubsOnlyWarn(t *testing.T) {
	t.Parallel()
	untrust := func(c *connector) { c.eventHubs = true }
	scenario(t, "a low offset", serial, history{untrust, onKafka, publish("1"), goBack}, func(t *testing.T, c *connector) {
		expect.Equal(t, "warnings", c.logged.FilterMessageSnippet("may have lost").Len(), 1)
		expect.Equal(t, "kept", c.kept(evidence.MayBeGone), "")
		expect.Equal(t, "ends for a command", len(c.proof().Ends(c.losses)), 0)
	})
}

func TestVerdictsWithinABreak(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name    string
		history history
		record  evidence.Record
		want    string
	}{
		{"they may have expired", nil, evidence.MayBeGone, "2 unknown/lost_records, 3 parked/parked, 4 delivered"},
		{"they cannot have", nil, evidence.Absent, "2 missing/vanished, 3 parked/parked, 4 missing/vanished"},
		{"they are given up", history{giveUp}, evidence.MayBeGone, "2 excluded/missing, 3 parked/parked, 4 delivered"},
		{"the consent has listed one", history{lose("2"), giveUp}, evidence.Absent, "2 excluded/missing, 3 parked/parked, 4 missing/vanished"},
		{"it had its record then", history{giveUp}, evidence.Absent, "2 missing/vanished, 3 parked/parked, 4 missing/vanished"},
	} {
		h := append(history{onKafka, publish("1-3"), park("3"), goBack, publish("4")}, tc.history...)
		scenario(t, tc.name, serial, h, func(t *testing.T, c *connector) {
			expect.Equal(t, "verdicts", c.audit(c.proof(), evidence.Cleanup{}).verdicts("1", tc.record), tc.want)
		})
	}
}

func TestWhichRecoveryEndsABreak(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name         string
		plan         plan
		offers, kept string
	}{
		{"it publishes the rows", plan{}, "", ""},
		{"it leaves one out", plan{leave: "1"}, "", "1 excluded/unverified"},
		{"it is interrupted", plan{interrupted: true}, "missing loss", ""},
		{"it is automatic", plan{automatic: true}, "missing loss", ""},
	} {
		for finder, finds := range map[string]step{"the engine": acknowledge(0, 0, 1), "purging": findShort(0)} {
			h := history{onKafka, publish("1-2"), acknowledge(0, 0, 10), finds}
			scenario(t, tc.name+"/"+finder, serial, h, func(t *testing.T, c *connector) {
				tc.plan.others = evidence.MayBeGone
				r := c.recovery(tc.plan)
				r.settle()
				if tc.plan.automatic {
					expect.Equal(t, "rows to publish", len(r.toPublish), 0)
				}
				r.finish()
				expect.Equal(t, "offers", kindsOf(c.offers()), tc.offers)
				if tc.kept != "" {
					expect.Prefix(t, "statuses", c.statuses(), tc.kept)
				}
			})
		}
	}
}

func TestRecoveryLowersOnlyTheShortEnds(t *testing.T) {
	t.Parallel()
	scenario(t, "two partitions", serial, history{onKafka, publish("1"), acknowledge(0, 0, 10), acknowledge(1, 0, 20)}, func(t *testing.T, c *connector) {
		state := c.state()
		state.Apply(evidence.WentBack{{Topic: "a", Watermarks: map[int32]int64{0: 4}}})
		state.SaveTo(&c.saved, nil)
		expect.Equal(t, "ends", fmt.Sprint(c.proof().Ends(c.losses)), "map[a:[4 20]]")
		expect.Equal(t, "offers", kindsOf(c.offers()), "missing loss")
	})
}

func TestEndsOfTheTopicsThatWereWrittenLongestAgoAreDropped(t *testing.T) {
	t.Parallel()
	scenario(t, "3000 topics", serial, history{onKafka}, func(t *testing.T, c *connector) {
		write := func(topic int, from int64) {
			for partition := range int32(6) {
				acknowledgeIn(fmt.Sprint("outbox.event.type", topic), partition, from, from+1)(c)
			}
		}
		for topic := range 3000 {
			write(topic, 100_000_000)
		}
		write(0, 200_000_000)
		c.do(func(*connector) {}, restart)

		ends := c.proof().Ends(c.losses)
		expect.AtLeast(t, "topics with ends", len(ends), 900)
		expect.Equal(t, "the offsets fit in 65 KiB", len(c.saved.Offsets) < 65<<10, true)
		for topic, want := range map[int]int{0: 6, 1: 0, 2999: 6} {
			expect.Equal(t, fmt.Sprint("ends of topic ", topic), len(ends[fmt.Sprint("outbox.event.type", topic)]), want)
		}
	})
}

func TestStoredOffsetsKeepTheirMeaning(t *testing.T) {
	t.Parallel()
	const stored = "offsets1:W3sidG9waWMiOiJhIiwic2VyaWVzIjoyNjgyOTI5NjA5LCJhdCI6IjIwMDAtMDEtMDFUMDA6MDA6MDJaIiwiY2x1c3RlciI6IngiLCJ0YWJsZXMiOnsib3V0Ym94Ijp7InBhcnRpYWwiOnRydWUsIm1heF9pZCI6MiwibWF4X2NyZWF0ZWQiOiIyMDAwLTAxLTAxVDAwOjAwOjAyWiIsInBsYWNlIjoiYSJ9fSwic2hvcnQiOnsiMCI6eyJlbmQiOjEwMTAsIndhdGVybWFyayI6MH19LCJvdGhlcnMiOlswLDMwMF19XQoBYrKmmoIBAwAAgICAgIAgAWHBhYz9CAIBrALXrSiu"
	scenario(t, "ends and a break", serial, history{onKafka, publish("1-2"), acknowledge(1, 0, 300), goBack, acknowledgeIn("b", 2, 0, 1<<40), publish("3")}, func(t *testing.T, c *connector) {
		c.saved.Offsets = stored
		expect.Equal(t, "ends", fmt.Sprint(c.proof().Ends(c.losses)), "map[a:[1 300] b:[0 0 1099511627776]]")
		expect.Equal(t, "kept", c.kept(evidence.MayBeGone), "1-2 missing")
		expect.Equal(t, "the name", c.offers()[0].Name, "loss-bf30917dab36")
	})
}

func TestOffsetsThatCannotBeRead(t *testing.T) {
	t.Parallel()
	scenario(t, "a break", serial, history{onKafka, publish("1"), goBack}, func(t *testing.T, c *connector) {
		load := func(offsets string) error {
			_, err := evidence.Load(checkpoint.Checkpoint{Ledger: c.saved.Ledger, Offsets: offsets})
			return err
		}
		require.NoError(t, "load those of a later version", load(strings.Replace(c.saved.Offsets, "offsets1:", "offsets2:", 1)))
		for length := len("offsets1:"); length < len(c.saved.Offsets); length++ {
			if load(c.saved.Offsets[:length]) == nil {
				t.Fatalf("the first %d bytes pass for all", length)
			}
		}
	})
}

func TestConsentsToManyTopicsOfATableAreRemembered(t *testing.T) {
	t.Parallel()
	scenario(t, "20 topics", serial, history{publish("1-20")}, func(t *testing.T, c *connector) {
		var found evidence.Incidents
		for i, row := range c.rows {
			found.Add(outbox, fmt.Sprint("topic", i), candidateOf(row))
		}
		c.losses.Add(&found)
		c.do(giveUp, reloadLosses)
		expect.Equal(t, "kept", c.kept(evidence.Absent), "")
	})
}
