package delivery

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// These tests are about records that take their time from a column, and are older than their topic's retention.

const (
	day          = 24 * time.Hour
	keepsOneDay  = "86400000"
	tooOldToKeep = "keeps a record for only"
)

// oldRows is a connector with one topic, whose records have the creation times of their rows.
type oldRows struct {
	*e2e.Fixture
	topic string
}

func newOldRows(t *testing.T, service string) oldRows {
	f := e2e.NewFixture(t, e2e.Variant{Service: service, Store: e2e.InTopic, Shape: harness.Plain})
	f.Topics = f.Topics[:1]
	f.Set("OUTBOXD_COLUMN_TIMESTAMP=created_at", "OUTBOXD_COLUMN_TIMESTAMP_ZONE=UTC", "OUTBOXD_START=snapshot")
	f.IgnoreOtherTestsCodecs()
	return oldRows{f, f.Topics[0]}
}

func (f oldRows) withDailyTopic() oldRows {
	f.CreateTopic(f.topic, 1, map[string]string{"retention.ms": keepsOneDay})
	return f
}

func (f oldRows) commit(table string, n int, age time.Duration) {
	f.T.Helper()
	f.Exec(f.PurgeInsert(table, "a", n, time.Now().Add(-age).UTC().Format(time.DateTime), 0))
}

// waitDelivered does not count records, because the broker may delete them at any time.
func (f oldRows) waitDelivered(p *harness.Process, n int) {
	f.T.Helper()
	f.WaitMetric(p, "outboxd_events_delivered_total", float64(n))
}

// applyFix runs the nth Kafka command of a refusal, and waits until the broker has the setting.
func (f oldRows) applyFix(refusal string, n int) {
	f.T.Helper()
	commands := harness.KafkaCommands(refusal)
	require.Equal(f.T, "Kafka commands in the refusal", len(commands), 2)
	f.Paste(commands[n])
	name, value, _ := strings.Cut(regexp.MustCompile(`[a-z.]+=[-\w]+`).FindString(commands[n]), "=")
	harness.WaitTopicConfig(f.T, f.topic, name, value)
}

// refusalOf returns the failure of a command, as it is printed for an operator.
func (f oldRows) refusalOf(exit int, args ...string) string {
	f.T.Helper()
	p := f.RunProcess(exit, args...)
	expect.Contains(f.T, "the output", strings.Join(strings.Fields(p.Stdout()+p.Log()), " "), tooOldToKeep, "before any consumer has read it")
	return e2e.PrintedFix(f.T, p, `(?s).+`)
}

//test:tier nightly=arrival,setting
func TestSnapshotThatKafkaWouldDeleteIsRefused(t *testing.T) {
	for fix, service := range map[string]string{"retention": "mysql", "arrival": "postgres", "setting": "mariadb"} {
		t.Run(fix, func(t *testing.T) {
			t.Parallel()
			f := newOldRows(t, service).withDailyTopic()
			f.commit("outbox", 3, 10*day)
			f.commit("outbox", 2, 0)
			refused := f.Start()
			refused.MayFail()
			harness.Eventually(t, "the start is refused or publishes", func() bool { return !refused.Running() || harness.Retained(t, f.topic) > 0 })
			require.Equal(t, "records before the refusal", harness.Retained(t, f.topic), 0)
			expect.Equal(t, "the exit code", refused.Wait(t), 2)
			expect.Contains(t, "the log", refused.Log(), tooOldToKeep, "retention.ms=-1")
			expect.Contains(t, "check after the refusal", f.Reported("checkpoint.place"), "the next start is the first")
			out := f.Run(2, "check")

			switch fix {
			case "retention":
				f.applyFix(out, 0)
			case "arrival":
				f.applyFix(out, 1)
			case "setting":
				f.Set(regexp.MustCompile(`OUTBOXD_\w+=none`).FindString(f.RequireFix(out, "kafka.retention")))
			}
			f.Run(0, "check")
			p := f.StartActive()
			f.waitDelivered(p, 5)
			p.Stop(t)
			f.RequireRecords(5)
			for _, r := range harness.Records(t, f.topic) {
				if fix != "retention" && time.Since(r.Timestamp) > day {
					t.Errorf("a record has the timestamp %s, and its topic still keeps one day", r.Timestamp)
				}
			}
		})
	}
}

//test:tier nightly
func TestOldTimestampsThatStopNothing(t *testing.T) {
	t.Parallel()
	t.Run("rows that have hours left, and older ones in the log", func(t *testing.T) {
		f := newOldRows(t, "mysql").withDailyTopic()
		f.commit("outbox", 2, 20*time.Hour)
		p := f.StartActive()
		f.waitDelivered(p, 2)
		f.commit("outbox", 1, 10*day)
		f.waitDelivered(p, 3)
	})
	t.Run("a topic that is only compacted", func(t *testing.T) {
		f := newOldRows(t, "mysql")
		f.CreateTopic(f.topic, 1, map[string]string{"retention.ms": keepsOneDay, "cleanup.policy": "compact"})
		f.commit("outbox", 2, 10*day)
		f.waitDelivered(f.StartActive(), 2)
	})
	t.Run("a filter that leaves the old rows out", func(t *testing.T) {
		f := newOldRows(t, "mysql").withDailyTopic()
		f.commit("outbox", 3, 10*day)
		f.commit("outbox", 2, 0)
		expect.Contains(t, "check with a filter that selects one", f.CopyWith("OUTBOXD_SNAPSHOT_WHERE=id > 2").Run(2, "check"), `event "3"`)
		f.Set("OUTBOXD_SNAPSHOT_WHERE=id > 3")
		f.Run(0, "check")
		f.waitDelivered(f.StartActive(), 2)
	})
	t.Run("dev", func(t *testing.T) {
		f := newOldRows(t, "mysql").withDailyTopic()
		f.commit("outbox", 2, 10*day)
		delete(f.Env, "OUTBOXD_START")
		delete(f.Env, "OUTBOXD_CHECKPOINT")
		harness.Start(t, f.CommandWithArgs("dev")).WaitLog(t, "its value is kept", 0)
	})
}

// Nothing can be known before the start, so the engine stops at the first row. The next start resumes the snapshot.
//
//test:tier nightly
func TestSnapshotToANewTopicStopsBeforeAnOldRow(t *testing.T) {
	for _, delivery := range []string{"at-least-once", "exactly-once"} {
		t.Run(delivery, func(t *testing.T) {
			t.Parallel()
			f := newOldRows(t, "mysql")
			harness.DeleteTopicsLater(t, f.topic)
			f.Set("OUTBOXD_KAFKA_CREATE_TOPICS=true", "OUTBOXD_ON_STOP=exit", "OUTBOXD_DELIVERY="+delivery)
			f.commit("outbox", 3, 30*day)
			f.refusalOf(4, "run")
			refusal := f.refusalOf(4, "run")
			f.RequireRecords(0)

			f.applyFix(refusal, 0)
			p := f.StartActive()
			f.waitDelivered(p, 3)
			p.Stop(t)
			f.Verify(0)
		})
	}
}

//test:tier nightly
func TestAddedTableWithOldRowsIsRefused(t *testing.T) {
	t.Parallel()
	f := newOldRows(t, "mysql").withDailyTopic()
	f.StartActive().Stop(t)
	f.CreateLikeOutbox("more")
	f.commit("more", 2, 10*day)
	f.Set("OUTBOXD_TABLES=outbox,more")
	f.Run(2, "check")
	f.applyFix(f.refusalOf(2, "run"), 0)
	f.RequireRecords(0)
	f.waitDelivered(f.StartActive(), 2)
}

//test:tier nightly
func TestRepairsSendNoRecordThatKafkaWouldDelete(t *testing.T) {
	t.Parallel()
	t.Run("recover", func(t *testing.T) {
		f := newOldRows(t, "postgres").withDailyTopic()
		f.StartActive().Stop(t)
		f.commit("outbox", 2, 10*day)
		f.LosePosition()
		before := f.ConnectorState()
		f.refusalOf(4, "recover", "--dry-run")
		refusal := f.refusalOf(4, "recover", "--yes")
		expect.Equal(t, "the connector's state after the refusal", f.ConnectorState(), before)
		f.RequireRecords(0)
		f.applyFix(refusal, 0)
		f.FollowRecovery(harness.CommandsIn(refusal)[2])
		f.RequireRecords(2)
	})
	t.Run("an automatic recovery", func(t *testing.T) {
		f := newOldRows(t, "postgres").withDailyTopic()
		f.EnableCommands()
		f.Set("OUTBOXD_ON_LOST_POSITION=recover", "OUTBOXD_ON_STOP=hold")
		f.StartActive().Stop(t)
		f.commit("outbox", 2, 10*day)
		f.LosePosition()
		p := f.Start()
		p.WaitLog(t, tooOldToKeep, 0)
		f.WaitState(p, "held")
		f.RequireRecords(0)
		f.applyFix(f.Run(0, "status"), 0)
		harness.Eventually(t, "the recovery goes on", func() bool { return len(harness.Records(t, f.topic)) == 2 })
	})
	t.Run("a release", func(t *testing.T) {
		f := newOldRows(t, "mysql")
		f.CreateTopic(f.topic, 1, map[string]string{"retention.ms": keepsOneDay, "max.message.bytes": "20000"})
		f.WithDeadLetter()
		f.StartActive()
		f.Exec(f.PurgeInsert("outbox", "a", 1, e2e.PurgeOld, 30000))
		harness.Eventually(t, "the event is parked", func() bool { return len(f.ParkedList()) == 1 })
		f.SetSizeLimit("100000")
		var release []string
		for id := range f.ParkedList() {
			release = []string{"parked", "release", id, "--yes"}
		}
		refusal := f.refusalOf(4, release...)
		f.RequireRecords(0)
		f.applyFix(refusal, 0)
		// The instance uses a retention that has refused an event for up to a second.
		harness.Eventually(t, "the release succeeds", func() bool { return harness.Start(t, f.CommandWithArgs(release...)).Wait(t) == 0 })
		f.RequireRecords(1)
	})
}

// With dead letters, the old rows of a new tenant wait there, and the other tenants go on.
//
//test:tier nightly
func TestOldRowsOfANewTenantAreParked(t *testing.T) {
	t.Parallel()
	f := newOldRows(t, "mysql").withDailyTopic()
	f.WithDeadLetter()
	f.CreateLikeOutbox("shop_1")
	f.Set("OUTBOXD_TABLES=shop_*")
	p := f.StartActive()
	f.CreateLikeOutbox("staging") // its rows are then read from the table, and not from the log
	f.commit("staging", 2, 10*day)
	f.Exec("ALTER TABLE staging RENAME TO shop_2")
	harness.Eventually(t, "the rows are parked", func() bool { return strings.HasSuffix(fmt.Sprint(f.ParkedList()), ":2]") })
	f.Exec(f.PurgeInsert("shop_1", "b", 1, time.Now().UTC().Format(time.DateTime), 0))
	f.waitDelivered(p, 1)
	f.RequireRecords(1)

	f.applyFix(f.refusalOf(4, "parked", "release", "--all", "--yes"), 0)
	harness.Eventually(t, "the release succeeds", func() bool {
		return harness.Start(t, f.CommandWithArgs("parked", "release", "--all", "--yes")).Wait(t) == 0
	})
	f.RequireRecords(3)
}
