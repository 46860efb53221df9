package pipeline

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/sinktest"
	"github.com/outboxd/outboxd/source"
)

func (r *rig) releaseAll() (results []parking.Result) {
	r.t.Helper()
	err := r.engine.ReleaseAll(r.t.Context(), func(all []parking.Result, _ error) { results = all })
	require.NoError(r.t, "release all", err)
	return results
}

// watchedSink shows each call to observe.
type watchedSink struct {
	*sinktest.Fake
	observe func([]sink.Message)
}

func (s watchedSink) Publish(ctx context.Context, batch []sink.Message, done func(error)) {
	s.observe(batch)
	s.Fake.Publish(ctx, batch, done)
}

func (s watchedSink) Try(ctx context.Context, one []sink.Message, done func(error)) {
	s.observe(one)
	s.Fake.Try(ctx, one, done)
}

func (r *rig) watchSink(observe func([]sink.Message)) {
	r.wrapSink = func(s sink.Sink) sink.Sink { return watchedSink{s.(*sinktest.Fake), observe} }
}

// refuseUntilFixed makes each sink reject, before it is sent, any event that is not for the dead-letter topic.
func (r *rig) refuseUntilFixed(brokerRejects func(*sink.Message) *sink.Refusal) {
	r.configureSink = func(f *sinktest.Fake) {
		f.RefuseSent = brokerRejects
		f.Refuse = func(m *sink.Message) *sink.Refusal {
			if m.Topic != "t" || r.fixed.Load() {
				return nil
			}
			return &sink.Refusal{Reason: "too_large"}
		}
	}
}

// insertPairs commits two consecutive events for each of n aggregates, 100 to a transaction.
func (r *rig) insertPairs(n int) {
	var keys []string
	for i := range 2 * n {
		keys = append(keys, fmt.Sprint("k", i/2))
	}
	for tx := range slices.Chunk(keys, 100) {
		r.insert(tx...)
	}
	time.Sleep(time.Minute)
}

func TestManyAggregatesAreParkedAndReleasedInBatches(t *testing.T) {
	const aggregates = 2000
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		var calls atomic.Int32
		r.parkMax = aggregates
		r.configure = func(c *Config) { c.BufferEvents, c.CheckpointMaxEvents = 10_000, 10_000 }
		r.refuseUntilFixed(nil)
		r.watchSink(func(batch []sink.Message) {
			calls.Add(1)
			for i := 1; i < len(batch); i++ {
				if batch[i].Topic == "t" && string(batch[i].Key) == string(batch[i-1].Key) {
					t.Errorf("event %s was sent before the result of the rejected event %s", batch[i].ID, batch[i-1].ID)
				}
			}
		})
		r.start()
		r.insertPairs(aggregates)
		require.Equal(t, "parked entries", len(r.engine.Parked()), aggregates)
		expect.AtMost(t, "calls to the sink while parking", calls.Swap(0), 2*aggregates/100)

		r.fixed.Store(true)
		saves := len(r.store.Saves())
		results := r.releaseAll()
		const reads = 2 * aggregates / parking.ReleaseBatchSize
		expect.Equal(t, "reads of the dead-letter topic", r.deadLetters.(*fakeLog).reads.Load(), 1)
		expect.AtMost(t, "calls to the sink while releasing", calls.Load(), 2*reads+1)
		expect.AtMost(t, "saves", len(r.store.Saves())-saves, 2*reads+2)
		expect.Equal(t, "saved entries", r.savedEntries(), "")
		require.Equal(t, "results", len(results), aggregates)
		for _, result := range results {
			require.Equal(t, "result", result, parking.Result{ID: result.ID, Events: 2, Removed: true, Ended: true})
		}
		expect.Equal(t, "published events", len(strings.Fields(r.topicIDs("t"))), 2*aggregates)
		r.expectPairsInOrder()
		_ = r.shutDown()
	})
}

// The router reserves memory for all the rows that it is given, even if it rejects the first.
func TestUnroutableRowsDoNotRouteTheirBatchAgain(t *testing.T) {
	const rows = 300
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		var offered atomic.Int64
		r.parkMax = rows
		r.route = func(rows []source.Row, dst []sink.Message) ([]sink.Message, error) {
			offered.Add(int64(len(rows)))
			return route(rows, dst)
		}
		r.start()
		r.insert(slices.Repeat([]string{"unroutable", "unroutable", "a", "a", "a", "a"}, rows/6)...)
		time.Sleep(time.Minute)
		expect.Equal(t, "parked entries", len(r.engine.Parked()), rows/3)
		expect.Equal(t, "published events", len(strings.Fields(r.topicIDs("t"))), 2*rows/3)
		expect.AtMost(t, "rows passed to the router", offered.Load(), 3*rows)
		_ = r.shutDown()
	})
}

// expectPairsInOrder checks that no second event of insertPairs appears before the first.
func (r *rig) expectPairsInOrder() {
	r.t.Helper()
	seen := map[int]bool{}
	for text := range strings.FieldsSeq(r.topicIDs("t")) {
		id, _ := strconv.Atoi(text)
		if id%2 == 0 && !seen[id-1] {
			r.t.Errorf("event %d appeared before %d", id, id-1)
		}
		seen[id] = true
	}
}

// Only the broker knows that the cause remains for one aggregate. Its rejection comes alone or inside a batch.
func TestReleaseOfAllContinuesAfterRejectedAggregate(t *testing.T) {
	t.Parallel()
	for _, rejected := range []string{"k0", "k5"} {
		t.Run(rejected, func(t *testing.T) {
			inBothModesWithParking(t, func(t *testing.T, r *rig) {
				r.refuseUntilFixed(func(m *sink.Message) *sink.Refusal {
					if m.Topic == "t" && string(m.Key) == rejected {
						return &sink.Refusal{Reason: "invalid"}
					}
					return nil
				})
				r.start()
				r.insertPairs(10)
				r.fixed.Store(true)
				for _, result := range r.releaseAll() {
					if result.ID == "t/"+rejected {
						expect.Fault(t, result.Err, fault.CodeEventRefused)
						expect.Equal(t, "events of the rejected aggregate", result.Events, 0)
					} else {
						expect.Equal(t, "result", result, parking.Result{ID: result.ID, Events: 2, Removed: true, Ended: true})
					}
				}
				expect.Equal(t, "saved entries", r.savedEntries(), "t/"+rejected+":2")
				ids := strings.Fields(r.topicIDs("t"))
				if r.transactions == nil { // the other events of a rejected batch are in doubt
					ids = slices.Compact(slices.Sorted(slices.Values(ids)))
				}
				expect.Equal(t, "published events", len(ids), 18)
				r.expectPairsInOrder()
				_ = r.shutDown()
			})
		})
	}
}

func TestManyMissingTopicsAreReleasedOrDroppedTogether(t *testing.T) {
	t.Parallel()
	const topics = 100
	for name, created := range map[string]bool{"created": true, "still missing": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newExactlyOnceRig(t).withParking()
				r.onReject, r.parkMax = parking.Skip, topics
				r.route = func(rows []source.Row, dst []sink.Message) ([]sink.Message, error) {
					dst, err := route(rows, dst)
					for i := range dst {
						dst[i].Topic = string(dst[i].Key)
					}
					return dst, err
				}
				missing := &sink.Refusal{Reason: sink.ReasonUnknownTopic, TopicWide: true, Early: true}
				var decided atomic.Bool
				r.configureSink = func(f *sinktest.Fake) {
					f.There = func(string) (bool, error) {
						if decided.Load() && !created {
							return false, missing
						}
						return decided.Load(), nil
					}
					f.Refuse = func(m *sink.Message) *sink.Refusal {
						if m.Topic == "dead" || decided.Load() {
							return nil
						}
						return missing
					}
				}
				r.start()
				r.insertPairs(topics)
				time.Sleep(time.Second / 2) // between two polls
				require.Equal(t, "parked entries", len(r.engine.Parked()), topics)

				saves := len(r.store.Saves())
				decided.Store(true)
				time.Sleep(time.Minute)
				expect.Equal(t, "saved entries", r.savedEntries(), "")
				expect.AtMost(t, "reads of the dead-letter topic", r.deadLetters.(*fakeLog).reads.Load(), 2)
				if created {
					expect.Equal(t, "events of the last topic", r.topicIDs("k99"), "199 200")
				}
				expect.AtMost(t, "saves", len(r.store.Saves())-saves, 3)
				_ = r.shutDown()
			})
		})
	}
}

// The router rejects every row, so no letter merely waits behind another.
func TestRejectedLettersAreReleasedInBatches(t *testing.T) {
	t.Parallel()
	const aggregates, eventsEach = 50, 10
	for name, topicWide := range map[string]bool{"aggregates": false, "topic": true} {
		t.Run(name, func(t *testing.T) {
			inBothModesWithParking(t, func(t *testing.T, r *rig) {
				r.parkMax = aggregates
				r.route = func(rows []source.Row, dst []sink.Message) ([]sink.Message, error) {
					if r.fixed.Load() || len(rows) == 0 {
						return route(rows, dst)
					}
					first, _ := route(rows[:1], nil)
					return dst, &sink.Refusal{Reason: "bad_headers", TopicWide: topicWide, Message: &first[0]}
				}
				var calls, repeatedKeys atomic.Int32
				r.watchSink(func(batch []sink.Message) {
					keys := map[string]bool{}
					for _, m := range batch {
						keys[string(m.Key)] = true
					}
					if batch[0].Topic == "t" {
						calls.Add(1)
						repeatedKeys.Add(int32(len(batch) - len(keys)))
					}
				})
				r.start()
				for i := range aggregates {
					r.insert(slices.Repeat([]string{fmt.Sprint("k", i)}, eventsEach)...)
				}
				time.Sleep(time.Minute)

				r.fixed.Store(true)
				r.releaseAll()
				expect.Equal(t, "saved entries", r.savedEntries(), "")
				expect.AtMost(t, "calls to the sink", calls.Load(), eventsEach+1)
				if !topicWide {
					expect.Equal(t, "events sent behind a rejected one of their aggregate", repeatedKeys.Load(), 0)
				}
				published := make([]int, aggregates)
				for text := range strings.FieldsSeq(r.topicIDs("t")) {
					id, _ := strconv.Atoi(text)
					aggregate := (id - 1) / eventsEach
					published[aggregate]++
					require.Equal(t, "next event of its aggregate", id, aggregate*eventsEach+published[aggregate])
				}
				expect.Equal(t, "published events", len(strings.Fields(r.topicIDs("t"))), aggregates*eventsEach)
				_ = r.shutDown()
			})
		})
	}
}

// The broker still rejects some aggregates, which are more than two batches apart.
func TestRejectionsEndAtMostTwoSessionsOfRelease(t *testing.T) {
	const aggregates, rejectedEvery = 3000, 600
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		r.parkMax = aggregates
		r.configure = func(c *Config) { c.BufferEvents, c.CheckpointMaxEvents = 10_000, 10_000 }
		r.refuseUntilFixed(func(m *sink.Message) *sink.Refusal {
			if id, _ := strconv.Atoi(string(m.ID)); m.Topic == "t" && id%(2*rejectedEvery) == 2*rejectedEvery-1 {
				return &sink.Refusal{Reason: "invalid"}
			}
			return nil
		})
		r.start()
		r.insertPairs(aggregates)
		r.fixed.Store(true)
		r.releaseAll()
		expect.Equal(t, "entries that stay parked", len(r.engine.Parked()), aggregates/rejectedEvery)
		expect.AtMost(t, "sessions", len(r.source.Opens()), 3)
		r.expectPairsInOrder()
		_ = r.shutDown()
	})
}
