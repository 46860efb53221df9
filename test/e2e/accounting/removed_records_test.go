package accounting

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// onePartition returns a fixture that may purge, and whose topic has one partition.
func onePartition(t *testing.T, v e2e.Variant, settings map[string]string) *e2e.Fixture {
	f := e2e.NewFixture(t, v).AllowPurge()
	harness.DeleteTopicsLater(t, f.Topics[0])
	harness.CreateTopic(t, f.Topics[0], 1, settings)
	return f
}

// copyRecords writes records to a topic as a mirror does, with their partitions and timestamps.
func copyRecords(t *testing.T, topic string, records []checker.Record) *kgo.Client {
	t.Helper()
	var copies []*kgo.Record
	for _, r := range records {
		record := &kgo.Record{Topic: topic, Partition: r.Partition, Key: r.Key, Value: r.Value, Timestamp: r.Timestamp}
		for _, h := range r.Headers {
			record.Headers = append(record.Headers, kgo.RecordHeader{Key: h.Name, Value: h.Value})
		}
		copies = append(copies, record)
	}
	client, err := kgo.NewClient(kgo.SeedBrokers(harness.Brokers(t)...), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	if err := client.ProduceSync(t.Context(), copies...).FirstErr(); err != nil {
		t.Fatal(err)
	}
	return client
}

// rebuildTopic replaces a topic of one partition with one that has some of its records, and then deletes the first ones.
func rebuildTopic(t *testing.T, topic string, keep func(checker.Record) bool, expired int64) {
	t.Helper()
	kept := slices.DeleteFunc(harness.Records(t, topic), func(r checker.Record) bool { return !keep(r) })
	harness.DeleteTopic(t, topic)
	harness.CreateTopic(t, topic, 1, nil)
	client := copyRecords(t, topic, kept)

	offsets := kadm.Offsets{}
	offsets.Add(kadm.Offset{Topic: topic, At: expired})
	if _, err := kadm.NewClient(client).DeleteRecords(t.Context(), offsets); err != nil {
		t.Fatal(err)
	}
}

// Kafka loses the records 121 to 125, and retention removes 1 to 5.
//
//test:tier nightly=postgres,mariadb
func TestLostRecordsAreNotTakenForExpired(t *testing.T) {
	e2e.EachParallel(t, e2e.PlainDatabases, func(t *testing.T, v e2e.Variant) {
		f := onePartition(t, v, nil).WithMarking()
		p := f.StartActive("OUTBOXD_MARK_DELIVERED=")
		commit := func(aggregate string, n int) {
			row := fmt.Sprintf("('%s', '%s', 'made', '{}')", f.Types[0], aggregate)
			f.Exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES " + row + strings.Repeat(", "+row, n-1))
		}
		commit("kept", 120)
		time.Sleep(1100 * time.Millisecond) // MariaDB's commit times are whole seconds
		commit("lost", 5)
		commit("kept", 1)
		harness.Eventually(t, "the rows are published", func() bool { return len(harness.Records(t, f.Topics[0])) == 126 })
		p.Stop(t)
		f.RemoveOffsets() // so that only the records can show the loss
		rebuildTopic(t, f.Topics[0], func(r checker.Record) bool { return string(r.Key) != "lost" }, 5)

		f.Verify(1).RequireCounts(t, "after the loss", map[string]int{"missing": 5, "expired": 5})
		p = f.StartActive()
		f.WaitUnmarked(p, "the other rows are marked", "aggregate_id = 'lost'")
		p.Stop(t)
		f.RequirePurge(121, e2e.RowCounts{"missing": 5}, "--older-than", "0s")
		f.RequirePurge(0, e2e.RowCounts{"missing": 5}, "--older-than", "0s")

		f.Verify(1).RequireCounts(t, "without the other rows", map[string]int{"missing": 5, "extra": 116})
		f.Run(0, "replay", "--aggregate", "lost", "--yes")
		f.Verify(0)
		f.Paste(giveUpIn(t, f.Run(1, "purge", "--older-than", "0s", "--yes"), 1)...) // a replay does not end the loss
		f.RequireRows("outbox", e2e.RowCounts{})
		f.RequirePurge(0, e2e.RowCounts{}, "--older-than", "0s")
	})
}

// Each key is created by one row and deleted by another, and compaction removes both records.
func TestRowsOfDeletedKeysArePurged(t *testing.T) {
	t.Parallel()
	f := onePartition(t, e2e.On("postgres"), map[string]string{
		"cleanup.policy": "compact", "segment.ms": "100", "min.cleanable.dirty.ratio": "0", "delete.retention.ms": "0",
	})
	f.Env["OUTBOXD_TOMBSTONE_ON_EMPTY"] = "true"
	f.Exec("ALTER TABLE outbox ALTER payload DROP NOT NULL")
	p := f.StartActive()
	commit := func(key, payload, created string) {
		f.Exec(fmt.Sprintf("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, created_at) VALUES ('%s', '%s', 'made', %s, %s)",
			f.Types[0], key, payload, created))
	}
	const old = "'" + e2e.PurgeOld + "'"
	commit("young tombstone", "'{}'", old)
	commit("young tombstone", "NULL", "now()")
	commit("old tombstone", "'{}'", "now()")
	commit("old tombstone", "NULL", old)
	others := 0
	harness.Eventually(t, "both keys are gone", func() bool {
		others++
		commit(strconv.Itoa(others), "'{}'", "now()") // rolls the segment
		time.Sleep(200 * time.Millisecond)
		records := harness.Records(t, f.Topics[0])
		return len(records) == others && records[0].Offset == 4
	})
	p.Stop(t)

	f.RequirePurge(2, e2e.RowCounts{})
	if result := f.Verify(0); result.Report.Counts["compacted"] != 2 {
		t.Errorf("want 2 compacted events: %+v", result)
	}
	f.Run(0, "recover", "--all-missing", "--yes")
	if n := len(harness.Records(t, f.Topics[0])); n != others {
		t.Errorf("a recovery has published %d events of deleted keys", n-others)
	}
	f.RequirePurge(2+others, e2e.RowCounts{}, "--older-than", "0s")
}
