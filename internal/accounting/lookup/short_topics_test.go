package lookup

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/source/database"
)

const orders = "outbox.event.order"

// askedAbout returns the topics about which the comparer asks the brokers, after it has compared row 0.
func (o *outbox) askedAbout(ends evidence.Ends) (topics string) {
	o.t.Helper()
	o.compare(0, 1)
	short, err := o.comparer.ShortTopics(o.t.Context(), o, []database.Candidate{{ID: []byte("0")}}, ends)
	require.NoError(o.t, "find the short topics", err)
	for _, s := range short {
		topics += s.Topic + " "
	}
	return topics
}

func TestOnlyATopicThatLooksShortCostsARequest(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.publish(0, 70, createdAt)
	reached := []int64{o.partitions[0].end, o.partitions[1].end, o.partitions[2].end}
	expect.Equal(t, "a topic at its ends", o.askedAbout(evidence.Ends{orders: reached, "other": {5}}), "")
	expect.Equal(t, "one below an end", o.askedAbout(evidence.Ends{orders: {0, reached[1] + 1}}), orders+" ")
	expect.Equal(t, "one that lacks a partition", o.askedAbout(evidence.Ends{orders: append(reached, 1)}), orders+" ")
}

func TestWithoutAComparisonADeletedTopicMattersOnlyIfARowBelongsInIt(t *testing.T) {
	t.Parallel()
	o := newOutbox(t, "OUTBOXD_HEADERS=none")
	ends := evidence.Ends{orders: {5}, "other": {5}}
	expect.Equal(t, "existing topics", o.askedAbout(ends), "other "+orders+" ")
	o.deleted = true
	expect.Equal(t, "deleted topics", o.askedAbout(ends), orders+" ")
}

func TestForgottenRecordIsFetchedAgain(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.batch = 100
	o.publish(0, 70, createdAt)
	o.expect("the first row", 0, evidence.Present)
	o.partitions = [3]fakePartition{}
	o.publish(70, 210, createdAt) // the topic has regained its length
	o.comparer.Forget()
	o.expect("a row of the same batch", 7, evidence.Absent)
}

// Each transaction of a busy producer begins as the last one ends.
func TestAbsenceIsFinalOnceTheFirstEndIsStable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := newOutbox(t)
		o.comparer.Patience = 3 * time.Second
		o.publish(0, 10, createdAt, 5)
		o.cleanup = compare.NotCompacting
		began := time.Now()
		o.onExtents = func(e *kafkaconn.Extent) {
			e.Stable += int64(time.Since(began) / (2 * time.Second))
			e.End = e.Stable + 1
		}
		o.expect("beside short transactions", 4, evidence.Present, evidence.Absent)
	})
}

func TestLongTransactionIsWaitedForOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := newOutbox(t)
		o.comparer.Patience = 3 * time.Second
		o.publish(0, 10, createdAt, 5)
		o.cleanup = compare.NotCompacting
		o.onExtents = func(e *kafkaconn.Extent) { e.End++ }
		o.expect("the first call", 4, evidence.Present, evidence.Hidden)
		began := time.Now()
		o.expect("the second call", 4, evidence.Present, evidence.Hidden)
		expect.Equal(t, "its wait", time.Since(began), 0)
	})
}
