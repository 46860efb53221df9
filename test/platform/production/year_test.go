package production

import (
	"fmt"
	"maps"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// One pair goes through every operation of docs/operate/year.md while the application writes. The operator enters only
// the page's commands, which must be those that outboxd advises first, and gets the page's outputs. Each operation ends
// with every row's event in its topic and in order, and a quiet status and check.
//
//test:tier nightly=mysql
func TestOrdinaryYear(t *testing.T) {
	t.Parallel()
	for name, service := range map[string]string{"postgres": "postgres17", "mysql": "mysql"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newDrill(t, service)
			d.app.reconnects = true
			d.follow("The events of one order", (*section).findOrder)
			d.follow("A poison event", (*section).skipPoisonEvent)
			d.follow("A deleted topic", (*section).repairTopic)
			d.follow("A new consumer", (*section).addConsumer)
			d.follow("An erasure", (*section).erase)
			d.loseLog() // none of the above has turned automatic recovery off
			d.follow("A restore", (*section).restore)
			if d.isPostgres() {
				d.follow("A Postgres upgrade", (*section).upgrade)
			}
			d.follow("More partitions", (*section).addPartitions)
			d.follow("Another Kafka cluster", (*section).moveToCluster)
		})
	}
}

// insert commits the next event of an order, whose payload has that many bytes of padding, and returns its id.
func (s *section) insert(order string, bytes int) string {
	s.t.Helper()
	ofOrder := "FROM outbox WHERE aggregate_id = '" + order + "'"
	s.exec(fmt.Sprintf(`INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('order', '%s', 'OrderChanged', '{"seq": %d, "note": "%s"}')`,
		order, s.number("SELECT count(*) + 1 "+ofOrder), strings.Repeat("x", bytes)))
	return strconv.FormatInt(s.number("SELECT max(id) "+ofOrder), 10)
}

func (s *section) findOrder() {
	ids := []string{s.insert("4711", 0), s.insert("4711", 0), s.insert("4711", 0)}
	s.app.awaitMarked()
	found := s.run(0)
	for _, r := range s.records() {
		if string(r.Key) == "4711" {
			expect.Contains(s.t, "verify's output", found, fmt.Sprintf("Event %s is delivered: topic %s, partition %d, offset %d.", r.ID(), r.Topic, r.Partition, r.Offset))
		}
	}
	for _, id := range ids {
		expect.Contains(s.t, "verify's output", found, "Event "+id+" is delivered")
	}
}

func (s *section) skipPoisonEvent() {
	poison := s.insert("4712", 2_000_000)
	s.insert("4712", 0)
	s.insert("4712", 0)
	harness.Eventually(s.t, "the alert fires", func() bool { return s.gauge("outboxd_parked_events") == 3 })
	expect.Contains(s.t, "the status", s.run(0), "outboxd parked list")
	ways := commandsIn(s.enter(0, "outboxd parked list"))
	s.shown(s.enter(0, s.same(ways[len(ways)-1])))
	s.excused[poison] = true
	s.app.skipped++
}

func (s *section) repairTopic() {
	s.deleteTopic("order")
	recovery := s.begin(s.same(s.printed(s.run(0), "")))
	s.pasteAsAdministrator(s.awaitedCommand(recovery))
	s.shown(s.end(0, recovery))
	s.awaitRoles()
	s.runAdvised(0, recovery.Stdout())
}

func (s *section) addConsumer() {
	// Continuous purging has deleted rows a moment ago, but none of the period.
	expect.Equal(s.t, "the replay speaks of purged rows", strings.Contains(s.run(0), "purged"), false)
	expect.AtLeast(s.t, "replayed events", harness.Retained(s.t, "outbox.event.backfill"), 1)
}

func (s *section) erase() {
	const rows = 44
	for range rows {
		s.insert("5120", 0)
	}
	s.app.awaitMarked()
	s.run(0)
	expect.Equal(s.t, "rows that are left", s.number("SELECT count(*) FROM outbox WHERE aggregate_id = '5120'"), 0)
	s.undone += rows
}

var printedStatement = regexp.MustCompile(`(?m)^ {2,}([A-Z]{2,}\b.*;)$`)

// restore takes the database back by some seconds. The application has reused ids before the operator looks.
func (s *section) restore() {
	restore := harness.Backup(s.t, s.db.Service())
	for range 4 {
		if s.isPostgres() { // or its new WAL soon passes the checkpoint, and the status has other words than the page
			s.exec("SELECT pg_switch_wal()")
		}
		s.app.awaitWritten(eventsPerSecond)
	}
	s.app.awaitMarked()
	restore()
	s.undone += s.app.writer.Committed()
	s.app.awaitWritten(eventsPerSecond)

	status := s.heldStatus()
	expect.Contains(s.t, "the status", status, "restore")
	refusal := s.runAdvised(2, status)
	expect.Contains(s.t, "the refusal", refusal, "restore")
	session, err := s.db.SQL().Conn(s.t.Context())
	require.NoError(s.t, "connect as the owner", err)
	defer session.Close()
	for _, match := range printedStatement.FindAllStringSubmatch(refusal, -1) {
		_, err := session.ExecContext(s.t.Context(), match[1])
		require.NoError(s.t, match[1], err)
	}
	s.runAdvised(0, refusal)
}

// upgrade runs pg_upgrade. The application writes whenever the server is up.
func (s *section) upgrade() {
	s.run(0)
	drop := s.take("sql")
	harness.Eventually(s.t, "the slot is dropped", func() bool { // the server ends its reader a moment after the pause
		_, err := s.db.SQL().ExecContext(s.t.Context(), drop)
		return err == nil
	})
	s.app.awaitWritten(eventsPerSecond)
	harness.Ctl(s.t, "upgrade", s.db.Service())
	s.app.awaitWritten(eventsPerSecond)
	recovered := s.run(0)
	s.awaitState("paused")
	s.runAdvised(0, recovered)
}

// heldStatus runs the page's status once the instance is held. It is a standby for a moment while the other one retries.
func (s *section) heldStatus() (status string) {
	command := s.take("sh")
	harness.Eventually(s.t, "the instance is held", func() bool {
		if s.active.Status()["state"] == "held" {
			status = s.enter(0, command)
		}
		return strings.Contains(status, " is held since ")
	})
	return s.shown(status)
}

func (s *section) addPartitions() {
	s.run(0)
	s.onSix = idsOf(s.records())
	s.app.awaitWritten(eventsPerSecond)
	s.run(0)
}

// moveToCluster moves to a cluster without TLS and users.
func (s *section) moveToCluster() {
	s.run(0)
	s.standby.Stop(s.t)
	s.active.Stop(s.t)
	s.run(0)
	earlier := idsOf(s.records())
	maps.Copy(s.excused, earlier)

	const second = "kafka-second"
	harness.Disposable(s.t, second)
	address := harness.RequireEnv(s.t, "OUTBOXD_TEST_KAFKA_SECOND")
	harness.Setenv(s.t, "OUTBOXD_TEST_KAFKA", address)
	s.write("outboxd.env", regexp.MustCompile("(?m)^OUTBOXD_KAFKA_(TLS|SASL).*\n").ReplaceAllString(s.read(s.path("outboxd.env")), ""))
	s.set("OUTBOXD_KAFKA_BROKERS=" + address + "\n")
	s.run(0)
	s.start()
	s.commands = 0
	s.run(0)
	for id := range idsOf(s.records()) {
		expect.Equal(s.t, "event "+id+" is in both clusters", earlier[id], false)
	}
	ways := commandsIn(s.enter(0, "outboxd check"))
	s.shown(s.enter(0, s.same(ways[len(ways)-1])))
}

func idsOf(records []checker.Record) map[string]bool {
	ids := map[string]bool{}
	for _, r := range records {
		ids[string(r.ID())] = true
	}
	return ids
}
