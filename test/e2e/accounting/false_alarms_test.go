package accounting

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// These tests are about delivered events whose records are gone or hard to find. Each also has a real loss.

// eventTopic is a connector with one topic, whose records a test rearranges.
type eventTopic struct {
	*e2e.Fixture
	name       string
	partitions int32
	admin      *kadm.Client
}

// anHour is a min.compaction.lag.ms that ends compaction for the rest of a test.
const anHour = "3600000"

var keepsOldRecords = map[string]string{"retention.ms": "-1"}

// newEventTopic changes the table with ddl, and makes the first start.
func newEventTopic(t *testing.T, v e2e.Variant, partitions int32, ddl ...string) *eventTopic {
	f := e2e.NewFixture(t, v).AllowPurge()
	for _, statement := range ddl {
		f.Exec(statement)
	}
	f.Topics = f.Topics[:1]
	f.CreateTopic(f.Topics[0], partitions, keepsOldRecords)
	client, err := kgo.NewClient(kgo.SeedBrokers(harness.Brokers(t)...), kgo.MetadataMinAge(100*time.Millisecond))
	require.NoError(t, "connect", err)
	t.Cleanup(client.Close)
	f.StartActive().Stop(t)
	return &eventTopic{f, f.Topics[0], partitions, kadm.NewClient(client)}
}

func (f *eventTopic) records() []checker.Record { return harness.Records(f.T, f.name) }

// publish runs the connector until the topic has n records.
func (f *eventTopic) publish(n int) {
	f.T.Helper()
	p := f.StartActive()
	harness.Eventually(f.T, "the events are published", func() bool { return len(f.records()) == n })
	p.Stop(f.T)
}

// commitKeys commits an event for each of n keys with a prefix.
func (f *eventTopic) commitKeys(prefix string, n int, created time.Time) {
	f.T.Helper()
	rows := make([]string, n)
	for i := range rows {
		rows[i] = fmt.Sprintf("('%s', '%s%d', 'made', '{}', '%s')", f.Types[0], prefix, i, created.UTC().Format("2006-01-02 15:04:05.999"))
	}
	f.Exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, created_at) VALUES " + strings.Join(rows, ", "))
}

// commitHourly commits an event for each of n keys once an hour. Postgres logs those times as the commit times.
func (f *eventTopic) commitHourly(n int, first time.Time, hours int) {
	f.T.Helper()
	f.Exec(fmt.Sprintf(`DO $$ DECLARE at timestamptz; BEGIN
		PERFORM pg_replication_origin_create(current_database()), pg_replication_origin_session_setup(current_database());
		FOR hour IN 0..%d LOOP
			at := timestamptz '%s' + hour * interval '1 hour';
			PERFORM pg_replication_origin_xact_setup('0/1', at);
			INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, created_at)
				SELECT '%s', 'key-' || n, 'made', '{}', at FROM generate_series(1, %d) n;
			COMMIT;
		END LOOP;
		PERFORM pg_replication_origin_session_reset(), pg_replication_origin_drop(current_database());
	END $$`, hours-1, first.Format(time.RFC3339Nano), f.Types[0], n))
}

func (f *eventTopic) grow(partitions int32) {
	f.T.Helper()
	responses, err := f.admin.UpdatePartitions(f.T.Context(), int(partitions), f.name)
	require.NoError(f.T, "add partitions", err)
	require.NoError(f.T, "add partitions", responses.Error())
	f.partitions = partitions
	harness.Eventually(f.T, "the new partitions have logs", func() bool {
		ends, err := f.admin.ListEndOffsets(f.T.Context(), f.name)
		return err == nil && len(ends[f.name]) == int(partitions) && ends.Error() == nil
	})
}

// expire deletes the first records of the partitions, as retention would.
func (f *eventTopic) expire(starts ...int64) {
	f.T.Helper()
	offsets := kadm.Offsets{}
	for partition, start := range starts {
		offsets.Add(kadm.Offset{Topic: f.name, Partition: int32(partition), At: start})
	}
	harness.Eventually(f.T, "the records are deleted", func() bool { // the client may know an earlier topic of this name
		deleted, err := f.admin.DeleteRecords(f.T.Context(), offsets)
		return err == nil && deleted.Error() == nil
	})
}

// replace is recreate for a connector that knows no offsets, so that only the records can show a loss.
func (f *eventTopic) replace(records []checker.Record, settings map[string]string) {
	f.T.Helper()
	f.RemoveOffsets()
	f.recreate(records, settings)
}

// recreate gives the topic other records and settings.
func (f *eventTopic) recreate(records []checker.Record, settings map[string]string) {
	f.T.Helper()
	harness.DeleteTopic(f.T, f.name)
	harness.CreateTopic(f.T, f.name, f.partitions, settings)
	copyRecords(f.T, f.name, records)
}

// requireAutomaticRecovery loses the log with ten new events, and requires that the next start publishes just those.
func (f *eventTopic) requireAutomaticRecovery(created time.Time) {
	f.T.Helper()
	before := len(f.records())
	f.commitKeys("unread-", 10, created)
	f.LosePosition()
	p := f.Start("OUTBOXD_ON_LOST_POSITION=recover")
	p.WaitLog(f.T, e2e.RecoveredLine, 0)
	f.WaitState(p, "active")
	p.Stop(f.T)
	f.RequireRecords(before + 10)
}

func isLost(r checker.Record) bool { return strings.HasPrefix(string(r.Key), "lost-") }

// followVerify runs the first command that a failing verify prints.
func (f *eventTopic) followVerify(flags ...string) {
	f.T.Helper()
	f.Paste(f.CommandsOf(f.RunProcess(1, append([]string{"verify"}, flags...)...))[0])
}

// requireOnlyLossIsKept requires that purging keeps just the rows of the lost events, and that the advised recovery
// publishes just those.
func (f *eventTopic) requireOnlyLossIsKept(delivered, lost int) {
	f.T.Helper()
	f.RequirePurge(delivered, e2e.RowCounts{"missing": lost}, "--older-than", "0s")
	before := len(f.records())
	f.followVerify()
	f.RequireRecords(before + lost)
	f.Verify(0)
	f.RequirePurge(lost, e2e.RowCounts{}, "--older-than", "0s")
}

// The topic goes from 3 to 4 partitions on the sixth of ten days. Its partitions then begin on the days 1, 3 and 5.
func TestRetentionAfterPartitionsWereAdded(t *testing.T) {
	t.Parallel()
	const keys, day = 30, 24 * time.Hour
	f := newEventTopic(t, e2e.On("postgres"), 3)
	first := time.Now().Add(-10 * day)
	f.commitHourly(keys, first, 6*24)
	f.publish(6 * 24 * keys)
	f.grow(4)
	f.commitHourly(keys, first.Add(6*day), 4*24)
	f.publish(10 * 24 * keys)

	all, starts, expired := f.records(), make([]int64, 3), 0
	for _, r := range all {
		if r.Partition < 3 && r.Timestamp.Before(first.Add(time.Duration(1+2*r.Partition)*day)) {
			starts[r.Partition]++
			expired++
		}
	}
	f.expire(starts...)
	f.Verify(0).RequireCounts(t, "after retention", map[string]int{"expired": expired})
	f.RequirePurge(len(all), e2e.RowCounts{}, "--older-than", "0s", "--dry-run")
	f.requireAutomaticRecovery(time.Now())

	const lost = 24*keys + 10
	lastDay := first.Add(9*day - time.Minute)
	f.replace(slices.DeleteFunc(all, func(r checker.Record) bool { return r.Timestamp.After(lastDay) }), keepsOldRecords)
	f.expire(starts...)
	f.Verify(1).RequireCounts(t, "after the loss of a day", map[string]int{"expired": expired, "missing": lost})
	f.requireOnlyLossIsKept(9*24*keys, lost)
}

// 300 events are committed at 0.7 s past a second, and their rows have the next one. The first 100 records expire.
func TestRetentionWithRoundedCreationTimes(t *testing.T) {
	t.Parallel()
	f := newEventTopic(t, e2e.On("postgres"), 1, "ALTER TABLE outbox ALTER id DROP DEFAULT, ALTER id TYPE uuid USING gen_random_uuid(), "+
		"ALTER id SET DEFAULT gen_random_uuid(), ALTER created_at TYPE timestamptz(0)")
	f.commitHourly(300, time.Now().Add(-48*time.Hour).Truncate(time.Second).Add(700*time.Millisecond), 1)
	f.publish(300)
	all := f.records()
	f.expire(100)
	f.Verify(0).RequireCounts(t, "after retention", map[string]int{"expired": 100})
	f.RequirePurge(300, e2e.RowCounts{}, "--dry-run")
	f.requireAutomaticRecovery(time.Now())

	f.replace(all, keepsOldRecords)
	f.expire(100)
	f.Verify(1).RequireCounts(t, "after the loss", map[string]int{"expired": 100, "missing": 10})
	time.Sleep(time.Second) // their times may be rounded up too
	f.requireOnlyLossIsKept(300, 10)
}

// Each of 30 keys has five events before the topic goes from 3 to 6 partitions, and one afterwards. So compaction finds
// nothing to remove in the new partitions.
func TestCompactionAfterPartitionsWereAdded(t *testing.T) {
	t.Parallel()
	f := newEventTopic(t, e2e.On("postgres"), 3)
	for range 5 {
		f.commitKeys("key-", 30, time.Now())
	}
	f.publish(150)
	f.grow(6)
	f.commitKeys("key-", 30, time.Now())
	f.commitKeys("lost-", 10, time.Now())
	f.publish(190)

	f.replace(slices.DeleteFunc(f.records(), isLost), map[string]string{"cleanup.policy": "compact", "segment.ms": "1", "min.cleanable.dirty.ratio": "0"})
	for partition := range int32(3) { // only a closed segment is compacted
		copyRecords(t, f.name, []checker.Record{{Partition: partition, Key: []byte("roll"), Value: []byte("{}"), Timestamp: time.Now()}})
	}
	harness.Eventually(t, "the old partitions are compacted", func() bool { return len(f.records()) <= 2*30+3 })
	harness.SetTopicConfig(t, f.name, "min.compaction.lag.ms", anHour)

	f.Verify(1).RequireCounts(t, "with the loss", map[string]int{"missing": 10})
	f.RequirePurge(180, e2e.RowCounts{"missing": 10}, "--older-than", "0s", "--dry-run")
	f.RecoverJSON(0, map[string]int{"fromTable": 10}, "--all-missing", "--dry-run")
	f.requireOnlyLossIsKept(180, 10)
}

// The application writes Tokyo's time on a server in UTC, and its last events are four hours old.
//
//test:tier nightly=postgres,mariadb
func TestSinceWithTimesOfAnotherZone(t *testing.T) {
	e2e.EachParallel(t, e2e.PlainDatabases, func(t *testing.T, v e2e.Variant) {
		f := newEventTopic(t, v, 3)
		committed := time.Now().Add(-4 * time.Hour)
		f.commitKeys("key-", 30, committed.Add(9*time.Hour))
		f.commitKeys("lost-", 10, committed.Add(9*time.Hour))
		f.publish(40)
		all := f.records()
		for i := range all {
			all[i].Timestamp = committed
		}
		f.replace(all, nil)
		expect.Equal(t, "rows with a record", f.Verify(0, "--since", "2h").Report.Matched, 40)

		f.replace(slices.DeleteFunc(all, isLost), nil)
		f.Verify(1, "--since", "2h").RequireCounts(t, "after the loss", map[string]int{"missing": 10})
		f.followVerify("--since", "2h")
		f.RequireRecords(40)
		f.Verify(0, "--since", "2h")
		if v.IsPostgres() { // the other servers are shared, and must keep their binlogs
			f.requireAutomaticRecovery(time.Now().Add(9 * time.Hour))
		}
	})
}

// A broker's search by time looks at only one segment, and finds nothing if compaction has emptied that.
func TestSinceWithAnEmptiedSegment(t *testing.T) {
	t.Parallel()
	f := newEventTopic(t, e2e.On("postgres"), 1)
	for range 8 {
		f.commitKeys("replaced-", 1, time.Now())
	}
	f.commitKeys("key-", 30, time.Now())
	f.commitKeys("lost-", 10, time.Now())
	f.publish(48)

	// Each record gets a segment, and the small index keeps the cleaner from joining them.
	all := f.records()
	f.replace(nil, map[string]string{"segment.index.bytes": "24", "segment.ms": "1", "min.cleanable.dirty.ratio": "0"})
	for i := range 8 {
		all[i].Timestamp = all[8].Timestamp.Add(time.Duration(i-8) * 10 * time.Millisecond)
		copyRecords(t, f.name, all[i:i+1])
	}
	copyRecords(t, f.name, all[8:38])
	harness.SetTopicConfig(t, f.name, "cleanup.policy", "compact")
	harness.Eventually(t, "the search by time finds no record", func() bool {
		found, err := f.admin.ListOffsetsAfterMilli(t.Context(), time.Now().Add(-3*time.Hour).UnixMilli(), f.name)
		return err == nil && found[f.name][0].Offset == 38
	})
	harness.SetTopicConfig(t, f.name, "min.compaction.lag.ms", anHour)

	f.Verify(1, "--since", "2h").RequireCounts(t, "with the loss", map[string]int{"missing": 10, "compacted": 7})
	f.RequirePurge(38, e2e.RowCounts{"missing": 10}, "--older-than", "0s", "--dry-run")
	f.followVerify("--since", "2h")
	f.RequireRecords(41)
	f.Verify(0, "--since", "2h").RequireCounts(t, "after the recovery", map[string]int{"compacted": 7})
	f.requireAutomaticRecovery(time.Now())
}
