package cluster

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// A topic is deleted and recreated under load. Acknowledged records are lost with the old topic, and
// all others must be in the new one. If it is recreated immediately, the sink continues with its
// unacknowledged records. If the sink fails first, the next one starts at the first batch that
// was not fully acknowledged.
func TestSinkSurvivesTopicRecreation(t *testing.T) {
	for _, c := range []struct {
		name string
		wait func(f *feed)
	}{
		{"immediately", func(*feed) {}},
		{"after the sink fails", func(f *feed) {
			harness.Eventually(t, "another sink is opened", func() bool { n, _ := f.sinks(); return n == 2 })
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := startFeed(t, directConfig(t))
			f.waitAcked(20)
			harness.DeleteTopic(t, f.topic)
			f.waitStalled()
			waitTopicDeleted(t, f.topic)
			f.watch.waitShort()
			c.wait(f)
			f.mu.Lock()
			lost := append([]bool(nil), f.acked...)
			if f.opened == 1 { // some records of each batch may have been acknowledged
				lost = slices.Repeat([]bool{true}, len(lost))
			}
			f.mu.Unlock()
			harness.CreateTopic(t, f.topic, partitions, nil)
			f.waitAcked(50)
			f.drain()
			var want []checker.Event
			for _, e := range f.published() {
				if i := int(e.Seq) / batchSize; i >= len(lost) || !lost[i] {
					want = append(want, e)
				}
			}
			// Rewinding to the first unacknowledged batch also resends later batches that were acknowledged.
			var records []checker.Record
			for _, r := range harness.Records(t, f.topic) {
				if i := eventNumber(r.Value) / batchSize; i >= len(lost) || !lost[i] {
					records = append(records, r)
				}
			}
			report := checker.Check(want, records)
			t.Logf("topic recreated %s: %s", c.name, report.Summary())
			checker.Require(t, report, maxInFlight*batchSize)
			f.watch.requireBreak()
		})
	}
}

// waitTopicDeleted waits until no broker knows the topic, so that none accepts records for it.
func waitTopicDeleted(t *testing.T, topic string) {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(harness.Brokers(t)...))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	request := kmsg.NewPtrMetadataRequest()
	request.Topics = []kmsg.MetadataRequestTopic{{Topic: &topic}}
	harness.Eventually(t, "all brokers have deleted "+topic, func() bool {
		for id := range int32(len(members)) {
			response, err := client.Broker(int(id+1)).Request(t.Context(), request)
			if err != nil || response.(*kmsg.MetadataResponse).Topics[0].ErrorCode != kerr.UnknownTopicOrPartition.Code {
				return false
			}
		}
		return true
	})
}

// Partitions added under load are used without loss or duplicates. A key's records in its
// old partition are all written before those in its new one.
func TestSinkUsesAddedPartitions(t *testing.T) {
	const added = 6
	cfg := directConfig(t)
	cfg.Refresh = 100 * time.Millisecond
	f := startFeed(t, cfg)
	harness.SetTopicConfig(t, f.topic, "message.timestamp.type", "LogAppendTime")
	f.waitAcked(20)
	admin(t, func(ctx context.Context, c *kadm.Client) error {
		responses, err := c.CreatePartitions(ctx, added, f.topic)
		if err == nil {
			err = responses.Error()
		}
		return err
	})
	harness.Eventually(t, "a new partition is used", func() bool {
		used := false
		err := tryAdmin(t, func(ctx context.Context, c *kadm.Client) error {
			ends, err := c.ListEndOffsets(ctx, f.topic)
			ends.Each(func(o kadm.ListedOffset) { used = used || o.Partition >= partitions && o.Offset > 0 })
			return err
		})
		return err == nil && used
	})
	f.waitAcked(20)
	f.drain()
	f.watch.requireNoBreak(len(f.published()))
	records := harness.Records(t, f.topic)
	report := checker.Check(f.published(), records) // its order and partition checks assume a fixed partition count
	t.Logf("partitions added: produced %d, missing %d, duplicates %d", report.Committed, report.Missing.Count, report.Duplicates.Count)
	if report.Missing.Count != 0 || report.Duplicates.Count != 0 || report.Phantom.Count != 0 {
		t.Errorf("%s", report)
	}
	first := 1 << 30 // the first batch that used the new partitions
	for _, r := range records {
		if r.Partition >= partitions {
			first = min(first, eventNumber(r.Value)/batchSize)
		}
	}
	newest := make(map[int32]int)
	var before, after time.Time // last append with the old partition count, first with the new
	for _, r := range records {
		n := eventNumber(r.Value)
		if n < newest[r.Partition] {
			t.Errorf("partition %d: event %d follows event %d", r.Partition, n, newest[r.Partition])
		}
		count := int32(partitions)
		if n/batchSize >= first {
			count += added
			if after.IsZero() || r.Timestamp.Before(after) {
				after = r.Timestamp
			}
		} else if r.Timestamp.After(before) {
			before = r.Timestamp
		}
		if want := checker.Partition(r.Key, count); r.Partition != want {
			t.Errorf("event %d is on partition %d, want %d of %d", n, r.Partition, want, count)
		}
		newest[r.Partition] = n
	}
	if before.After(after) {
		t.Errorf("the new partition count was used %s before the last append with the old one", before.Sub(after))
	}
}

func eventNumber(value []byte) (n int) {
	for _, digit := range value {
		n = 10*n + int(digit-'0')
	}
	return n
}
