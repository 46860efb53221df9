package e2e

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/test/harness"
)

// losePosition drops the connector's slot or purges the server's binlogs.
func (s *fixture) losePosition() {
	s.t.Helper()
	if m, ok := s.db.(*harness.MySQL); ok {
		m.PurgeLogs(s.t)
		return
	}
	harness.Eventually(s.t, "the slot is dropped", func() bool {
		s.db.KillLogReaders(s.t)
		_, err := s.db.SQL().ExecContext(s.t.Context(), "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE database = current_database()")
		return err == nil
	})
}

// verify fails at every stage of a lost position, from the loss to the reset.
func TestVerifyAfterLostPosition(t *testing.T) {
	eachExclusive(t, allDatabases(0), func(t *testing.T, at variant) {
		at.shape = harness.Plain
		s := newFixture(t, at).withTopics()
		p := s.startActive()
		s.commit(20)
		s.waitDelivered()
		p.Stop(t)
		s.commit(500)
		committed := time.Now()
		s.losePosition()
		s.verify(1).require(t, "position lost", map[string]int{"missing": 500})
		// No row is left to compare, as when the application deletes its rows.
		requireExit(t, s.ended(1, "verify", "--from-id", "1000000"), 1, "verify_undecided", "position_lost")

		before := s.run(0, "checkpoint", "show")
		requireExit(t, s.start(), 3, "position_lost")
		if after := s.run(0, "checkpoint", "show"); after != before {
			t.Errorf("a failed start changed the checkpoint from\n%sto\n%s", before, after)
		}

		s.run(0, "checkpoint", "delete", "--yes")
		s.verify(1).require(t, "checkpoint deleted", map[string]int{"undecided": 500})

		harness.Eventually(t, "the rows are older than the precision of created_at", func() bool { return time.Since(committed) > time.Second })
		s.startActive("OUTBOXD_START=now").Stop(t)
		s.exec("CREATE TABLE unrelated (id INT PRIMARY KEY)") // the log moves past the checkpoint
		s.verify(1).require(t, "reset", map[string]int{"undecided": 500})
	})
}

func TestVerifyWait(t *testing.T) {
	t.Parallel()
	s := newFixture(t, on("postgres")).withTopics()
	s.startActive().Stop(t)
	s.commit(50)
	s.verify(1, "--wait", "1s").require(t, "connector stopped", map[string]int{"pending": 50})

	c := s.command()
	c.Args = []string{"verify", "--json", "--wait"}
	waiting := harness.Start(t, c)
	waiting.WaitLog(t, `"at_most"`, 0) // logged when verify starts to wait
	p := s.startActive()
	if code := waiting.Wait(t); code != 0 {
		t.Errorf("exit code %d, want 0", code)
	}
	if v := s.parseVerifyOutput(waiting.Stdout()); v.Report.Matched != 50 || len(v.Examples) > 0 {
		t.Errorf("after the connector started: %+v", v)
	}
	p.Stop(t)
}

func TestVerifyCompactedTopic(t *testing.T) {
	t.Parallel()
	s := newFixture(t, on("postgres"))
	topic := s.topics[0]
	harness.DeleteTopicsLater(t, topic)
	harness.CreateTopic(t, topic, 1, map[string]string{"cleanup.policy": "compact", "segment.ms": "100", "min.cleanable.dirty.ratio": "0"})
	s.tail = harness.NewTail(t, topic)
	p := s.startActive()
	s.exec(fmt.Sprintf(`INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload)
		SELECT '%s', 'same', 'made', '{}' FROM generate_series(1, 10)`, s.types[0]))
	harness.Eventually(t, "the topic is compacted", func() bool {
		s.event(harness.Unique("other-"), 1) // rolls the segment
		time.Sleep(200 * time.Millisecond)
		records := harness.Records(t, topic)
		return len(records) > 0 && records[0].Offset == 9
	})
	if v := s.verify(0); v.Report.Counts["compacted"] != 9 {
		t.Errorf("want 9 compacted events: %+v", v)
	}
	p.Stop(t)
}

func TestVerifyUnderFetchQuota(t *testing.T) {
	t.Parallel()
	harness.Exclusive(t, "kafka") // the quota applies to every outboxd that uses the broker
	s := newFixture(t, on("postgres")).withTopics()
	p := s.startActive("OUTBOXD_KAFKA_COMPRESSION=none")
	const events = 130 // Kafka allows a burst of ten seconds' quota
	for i := range events {
		s.event(fmt.Sprint(i), 100<<10)
	}
	s.waitDelivered()
	p.Stop(t)

	client, err := kgo.NewClient(kgo.SeedBrokers(harness.Brokers(t)...))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	alterQuota := func(remove bool) {
		results, err := kadm.NewClient(client).AlterClientQuotas(t.Context(), []kadm.AlterClientQuotaEntry{{
			Entity: kadm.ClientQuotaEntity{{Type: "client-id", Name: kadm.StringPtr("outboxd")}},
			Ops:    []kadm.AlterClientQuotaOp{{Key: "consumer_byte_rate", Value: 1 << 20, Remove: remove}},
		}})
		if err != nil || results[0].Err != nil {
			t.Fatal(results, err)
		}
	}
	alterQuota(false)
	defer alterQuota(true)
	if v := s.verify(0); v.Report.Matched != events {
		t.Errorf("want %d matched events: %+v", events, v)
	}
}

// A row with an invalid topic name stops the connector. verify reports the row and continues,
// and check prints the command that skips it.
func TestVerdictsAtRejectedEvent(t *testing.T) {
	t.Parallel()
	s := newFixture(t, on("postgres")).withTopics()
	p := s.startActive()
	s.event("a", 1)
	s.exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('Order Item\u009b', 'b', 'made', '{}')")
	s.event("a", 1)
	requireExit(t, p, 4, "event_refused")

	report := s.run(0, "check")
	skip := regexp.MustCompile(`(?s)WARN checkpoint.place.*outboxd skip --id '([^']+)'`).FindStringSubmatch(report)
	if skip == nil {
		t.Errorf("check does not flag the rejected event:\n%s", report)
	}
	verify := s.ended(0, "verify", "--json")
	if output := p.Log() + verify.Log() + verify.Stdout() + report; strings.Contains(output, "\u009b") {
		t.Errorf("a control character is printed raw: %q", output)
	}
	s.parseVerifyOutput(verify.Stdout()).require(t, "stopped", map[string]int{"refused": 1, "pending": 1})
	if t.Failed() {
		return
	}

	s.run(0, "skip", "--id", skip[1], "--yes")
	if report := s.run(0, "check"); strings.Contains(report, "WARN checkpoint.place") {
		t.Errorf("after the skip:\n%s", report)
	}
	p = s.startActive()
	s.tail.WaitEvents(t, 2)
	p.Stop(t)
}
