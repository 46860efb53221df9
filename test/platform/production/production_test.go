package production

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/release"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
)

// A pair with five days of history lives through an upgrade, a migration, a crash, a lost log and a rollback, while the
// application keeps writing. Nothing is lost or reordered, and nothing warns while all is well.
//
//test:tier nightly=mysql
func TestLifeInProduction(t *testing.T) {
	t.Parallel()
	for _, service := range []string{"postgres", "mysql"} {
		t.Run(service, func(t *testing.T) {
			t.Parallel()
			s := newSite(t, service)
			l := life{site: s, app: newApplication(s), pair: &pair{site: s}}
			released, err := harness.BuildRelease(release.Latest().Commit)
			require.NoError(t, "build the release", err)

			t.Log("The history so far, on the last release")
			s.run(s.page.Blocks(t, "Check", "sh")[0], nil)
			l.publishHistory(released)
			l.app.startWriting()
			l.pair.startBoth(released)
			l.pair.awaitRoles()
			l.app.awaitConsumed(eventsPerSecond)
			l.app.awaitMarked()

			t.Log("An upgrade, one instance at a time")
			l.replaceBoth(harness.BinaryPath(t))
			l.expectCostsWithinBudget()
			l.pair.expectHealthy()

			t.Log("A migration")
			l.migrate()
			unsavedSince := l.app.writer.Committed()
			l.pair.expectHealthy() // verify waits until the checkpoint has passed those events

			t.Log("A killed instance")
			l.pair.active.Kill()
			s.expectNoWarning(l.pair.active)
			maxDuplicates := l.app.writer.Committed() - unsavedSince + writers*load.MaxTransaction
			l.pair.takeOver(harness.BinaryPath(t))
			l.app.awaitConsumed(eventsPerSecond)
			l.pair.expectHealthy()

			t.Log("An outage that outlasts the log, during which Kafka's password is replaced by a token")
			s.stop(l.pair.standby)
			s.stop(l.pair.active)
			l.switchToTokens()
			l.loseLogAndRecover()
			l.outliveSessions()
			l.pair.expectHealthy()

			t.Log("A rollback, one instance at a time")
			l.replaceBoth(released)
			l.app.awaitConsumed(eventsPerSecond)
			l.pair.expectHealthy()

			t.Log("The accounts")
			l.app.stopWriting()
			l.app.expectConsumedInOrder(maxDuplicates)
			l.app.awaitMarked()
			l.app.expectOldRowsPurged()

			t.Log("Retiring the connector, and a first start of the build under test")
			l.retire()
			l.startAgain()
		})
	}
}

// life has the longer steps of the test.
type life struct {
	*site
	app  *application
	pair *pair
}

// publishHistory makes the first start. Each record gets the time of its row, as if it had been published then.
func (l life) publishHistory(binary string) {
	l.t.Helper()
	l.set("OUTBOXD_START=snapshot\n")
	first := l.start(binary, map[string]string{"OUTBOXD_COLUMN_TIMESTAMP": "created_at"})
	first.WaitActive(l.t)
	l.app.consumer.WaitEvents(l.t, historyRows)
	l.app.awaitMarked()
	l.stop(first)
	l.set("OUTBOXD_START=resume\n")
}

// replaceBoth upgrades or rolls back the pair, the standby first. Events flow while the two versions run side by side.
func (l life) replaceBoth(binary string) {
	l.t.Helper()
	l.pair.replaceStandby(binary)
	l.app.awaitConsumed(eventsPerSecond)
	l.stop(l.pair.active)
	l.pair.takeOver(binary)
}

// expectCostsWithinBudget waits until the work that follows a start is done, and then counts.
func (l life) expectCostsWithinBudget() {
	l.t.Helper()
	awaitMaintenance(l.t, l.pair.active.Process)
	// The hourly sweep follows the first pass after a rest, which is long if that pass was slow.
	l.pair.active.WaitLog(l.t, "scanned the old rows", 0)
	l.app.awaitConsumed(warmUpEvents)
	sent, received := l.kafkaProxy.Forwarded(faultproxy.ToServer), l.kafkaProxy.Forwarded(faultproxy.ToClient)
	connections, renewals := l.kafkaProxy.Connects(), l.renewedSessions()
	c := l.meter.start()()
	sent, received = l.kafkaProxy.Forwarded(faultproxy.ToServer)-sent, l.kafkaProxy.Forwarded(faultproxy.ToClient)-received

	const name = "production pair"
	l.meter.expectWithin(name, c, productionPair)
	expect.AtLeast(l.t, "bytes sent to Kafka", sent, 1)
	expect.AtLeast(l.t, "renewed Kafka sessions", l.renewedSessions()-renewals, 2)
	// A pass may fetch twice its records, and 16 KiB of each partition. A broker sends whole batches, and those of the
	// history are large, so a window may also have one that serves several passes. Most other bytes acknowledge the events.
	const recordBytes, batchBytes, answerBytes, partitions = padding + 300, 256 << 10, 200, 12
	fetched := 2*c.purged*recordBytes + partitions*(c.minutes()*16<<10+batchBytes)
	expect.AtMost(l.t, "bytes from Kafka", int(received), fetched+c.events*answerBytes)

	var r report
	r.add(name, c)
	perMinute := func(n int64) float64 { return float64(n) / c.took.Minutes() }
	r.notes = append(r.notes, fmt.Sprintf("  Kafka: %.0f KiB sent, %.0f KiB received, %.0f new connections",
		perMinute(sent>>10), perMinute(received>>10), perMinute(int64(l.kafkaProxy.Connects()-connections))))
	if noNamespace != nil {
		r.notes = append(r.notes, fmt.Sprint("The servers were on loopback, which outboxd exempts from some rules, because no network namespace was allowed: ", noNamespace))
	}
	r.print(l.t, l.db.Service())
}

// migrate changes the outbox table as an application does that must stay online.
func (l life) migrate() {
	l.t.Helper()
	l.exec("ALTER TABLE outbox ADD tenant VARCHAR(40)")
	if l.isPostgres() {
		l.exec("CREATE INDEX CONCURRENTLY outbox_aggregate ON outbox (aggregate_id)")
	} else {
		l.exec("CREATE INDEX outbox_aggregate ON outbox (aggregate_id) LOCK = NONE")
	}
	l.app.awaitConsumed(eventsPerSecond)
}

// switchToTokens changes to a mechanism that, unlike the page's SCRAM, sends its secret and so insists on TLS.
func (l life) switchToTokens() {
	l.t.Helper()
	l.write("kafka-token", harness.KafkaToken("outboxd", time.Hour))
	l.set(`OUTBOXD_KAFKA_SASL_MECHANISM=OAUTHBEARER
OUTBOXD_KAFKA_SASL_USERNAME=
OUTBOXD_KAFKA_SASL_PASSWORD_FILE=
OUTBOXD_KAFKA_SASL_OAUTH_TOKEN_FILE=` + l.path("kafka-token") + "\n")
}

func (l life) loseLogAndRecover() {
	l.t.Helper()
	expect.AtLeast(l.t, "rows purged before the log is lost", l.app.purged(), 1)
	l.app.awaitWritten(2 * eventsPerSecond)
	l.db.LosePosition(l.t)
	l.app.awaitWritten(2 * eventsPerSecond)
	l.pair.recoverUnattended()
	l.app.awaitConsumed(eventsPerSecond)
	for _, line := range slices.Concat(l.pair.active.Lines(), l.pair.standby.Lines()) {
		if line.Msg == "comparing more rows and records" {
			l.t.Errorf("the recovery has widened to all rows: %s", line.Text)
		}
	}
}

// outliveSessions waits until the connections for the events and for the checkpoint can each have been renewed twice.
func (l life) outliveSessions() {
	l.t.Helper()
	want := l.renewedSessions() + 4
	harness.Eventually(l.t, "the broker has renewed sessions", func() bool {
		return len(l.pair.newWarnings()) > 0 || l.renewedSessions() >= want
	})
}

func (l life) retire() {
	l.t.Helper()
	l.run("outboxd purge --env-file outboxd.env --older-than 0s --yes", nil)
	expect.Equal(l.t, "rows after a purge of all", l.number("SELECT count(*) FROM outbox"), 0)
	l.stop(l.pair.standby)
	l.stop(l.pair.active)
	l.run(l.page.Blocks(l.t, "Clean-up", "sh")[0], nil)
}

// startAgain shows that the page's privileges are enough for a new user, who does not begin on the release.
func (l life) startAgain() {
	l.t.Helper()
	const rows = 100
	_, consumed := l.app.consumer.Counts()
	l.app.commit(rows)
	l.set("OUTBOXD_START=" + harness.DatedSnapshot + "\n")
	first := l.start(harness.BinaryPath(l.t), nil)
	first.WaitActive(l.t)
	l.app.consumer.WaitEvents(l.t, consumed+rows)
	l.app.awaitMarked()
	l.stop(first)
}
