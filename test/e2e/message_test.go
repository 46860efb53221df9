package e2e

import (
	"fmt"
	"testing"

	"github.com/outboxd/outboxd/test/checker"
	"github.com/outboxd/outboxd/test/harness"
)

// emitMessage returns a statement that emits a logical decoding message, and the event that it must become.
func (s *fixture) emit(aggregate string, seq int) (statement string, event checker.Event) {
	id := harness.Unique("m-")
	payload := fmt.Sprintf(`{"seq": %d, "order_id": 1.10, "dup": 1, "dup": 2}`, seq)
	statement = fmt.Sprintf(`SELECT pg_logical_emit_message(true, 'orders', '{"id": "%s", "aggregate_type": "%s", "aggregate_id": "%s", "event_type": "paid", "payload": %s}')`,
		id, s.types[0], aggregate, payload)
	return statement, checker.Event{
		Topic: s.topics[0], Key: []byte(aggregate), Seq: int64(seq), ID: []byte(id), Value: []byte(payload),
		Headers: []checker.Header{{Name: "id", Value: []byte(id)}, {Name: "eventType", Value: []byte("paid")}, {Name: "aggregateType", Value: []byte(s.types[0])}},
	}
}

// Committed logical decoding messages arrive in order, even across a crash. Rolled-back messages never arrive.
func TestMessages(t *testing.T) {
	eachParallel(t, []variant{{"postgres", inTopic, harness.Plain}}, func(t *testing.T, at variant) {
		s := newFixture(t, at).smallWindow().withTopics()
		s.env["OUTBOXD_TABLES"], s.env["OUTBOXD_POSTGRES_MESSAGE_PREFIX"] = "none", "orders"
		p := s.startActive()
		var truth []checker.Event
		write := func() {
			for range 100 {
				for n := range 10 {
					statement, event := s.emit(fmt.Sprintf("agg-%d", n), len(truth)/10+1)
					ghost, _ := s.emit(fmt.Sprintf("agg-%d", n), 0)
					s.exec("BEGIN; " + ghost + "; ROLLBACK; BEGIN; SAVEPOINT s; " + ghost + "; ROLLBACK TO s; " + statement + "; COMMIT")
					truth = append(truth, event)
				}
			}
		}
		write()
		s.tail.WaitEvents(t, 500)
		p.Kill()
		write()
		p = s.startActive("OUTBOXD_START=resume")
		s.tail.WaitEvents(t, len(truth))
		p.Stop(t)
		checker.Require(t, s.compare("messages", truth), maxDuplicates)
	})
}

// Rows and messages of one aggregate are published in the order they were written. An unusable message stops the
// connector, and a non-transactional one causes a warning.
func TestMessagesBesideATable(t *testing.T) {
	eachParallel(t, []variant{on("postgres")}, func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics()
		s.env["OUTBOXD_POSTGRES_MESSAGE_PREFIX"] = "orders"
		p := s.startActive()
		var truth []checker.Event
		for n := range 50 {
			statement, event := s.emit("a", 2*n+1)
			s.exec(fmt.Sprintf(`BEGIN; %s; INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('%s', 'a', 'paid', '{"seq": %d}'); COMMIT`,
				statement, s.types[0], 2*n+2))
			truth = append(truth, event)
		}
		s.exec(`SELECT pg_logical_emit_message(false, 'orders', '{}')`)
		truth = append(truth, s.committedEvents()...)
		s.tail.WaitEvents(t, len(truth))
		p.WaitLog(t, "not transactional", 0)
		s.exec(`SELECT pg_logical_emit_message(true, 'orders', '{"id": 1, "payload": {}}')`) // no aggregate
		requireExit(t, p, 4, "event_refused", "null_key")
		requireExit(t, s.start(), 4, "event_refused", "null_key")
		checker.Require(t, s.compare("messages and rows", truth), 0)
	})
}

// A message that is not a JSON object stops every start with exit code 4, without duplicating earlier events.
func TestMessageMalformed(t *testing.T) {
	t.Parallel()
	s := newFixture(t, on("postgres")).withTopics()
	s.env["OUTBOXD_TABLES"], s.env["OUTBOXD_POSTGRES_MESSAGE_PREFIX"] = "none", "orders"
	p := s.startActive()
	statement, event := s.emit("a", 1)
	s.exec(statement)
	s.exec(`SELECT pg_logical_emit_message(true, 'orders', '{"id": ')`)
	requireExit(t, p, 4, "event_refused", "is not JSON", "docs/operations.md")
	requireExit(t, s.start(), 4, "event_refused")
	checker.Require(t, s.compare("before a malformed message", []checker.Event{event}), 0)
}

// OUTBOXD_TABLES=none requires a message prefix.
func TestNoTablesNeedAPrefix(t *testing.T) {
	t.Parallel()
	p := harness.Start(t, harness.Command{Env: withSettings(t, "OUTBOXD_TABLES=none")})
	requireExit(t, p, 2, "config_invalid", "OUTBOXD_POSTGRES_MESSAGE_PREFIX")
}
