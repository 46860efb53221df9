package e2e

import (
	"fmt"
	"testing"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// emitMessage returns a statement that emits a logical decoding message, and the event that it must become.
func (f *fixture) emitMessage(aggregate string, seq int) (statement string, event checker.Event) {
	id := harness.Unique("m-")
	payload := fmt.Sprintf(`{"seq": %d, "order_id": 1.10, "dup": 1, "dup": 2}`, seq)
	statement = fmt.Sprintf(`SELECT pg_logical_emit_message(true, 'orders', '{"id": "%s", "aggregate_type": "%s", "aggregate_id": "%s", "event_type": "paid", "payload": %s}')`,
		id, f.types[0], aggregate, payload)
	return statement, checker.Event{
		Topic: f.topics[0], Key: []byte(aggregate), Seq: int64(seq), ID: []byte(id), Value: []byte(payload),
		Headers: []checker.Header{{Name: "id", Value: []byte(id)}, {Name: "eventType", Value: []byte("paid")}, {Name: "aggregateType", Value: []byte(f.types[0])}},
	}
}

// Committed logical decoding messages arrive in order, even across a crash. Rolled-back messages never arrive.
//
//test:tier databases
func TestLogicalMessagesAreDelivered(t *testing.T) {
	eachParallel(t, []variant{{"postgres", inTopic, harness.Plain}}, func(t *testing.T, v variant) {
		f := newFixture(t, v).smallWindow().withTopics()
		f.env["OUTBOXD_TABLES"], f.env["OUTBOXD_POSTGRES_MESSAGE_PREFIX"] = "none", "orders"
		p := f.startActive()
		var expected []checker.Event
		write := func() {
			for range 100 {
				for n := range 10 {
					statement, event := f.emitMessage(fmt.Sprintf("agg-%d", n), len(expected)/10+1)
					ghost, _ := f.emitMessage(fmt.Sprintf("agg-%d", n), 0)
					f.exec("BEGIN; " + ghost + "; ROLLBACK; BEGIN; SAVEPOINT s; " + ghost + "; ROLLBACK TO s; " + statement + "; COMMIT")
					expected = append(expected, event)
				}
			}
		}
		write()
		f.tail.WaitEvents(t, 500)
		p.Kill()
		write()
		p = f.startActive("OUTBOXD_START=resume")
		f.tail.WaitEvents(t, len(expected))
		p.Stop(t)
		checker.Require(t, f.compare("messages", expected), maxDuplicates)
	})
}

// Rows and messages of one aggregate are published in the order they were written. An unusable message stops the
// connector, and a non-transactional one causes a warning.
func TestLogicalMessagesInterleaveWithRows(t *testing.T) {
	eachParallel(t, []variant{on("postgres")}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		f.env["OUTBOXD_POSTGRES_MESSAGE_PREFIX"] = "orders"
		p := f.startActive()
		var expected []checker.Event
		for n := range 50 {
			statement, event := f.emitMessage("a", 2*n+1)
			f.exec(fmt.Sprintf(`BEGIN; %s; INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('%s', 'a', 'paid', '{"seq": %d}'); COMMIT`,
				statement, f.types[0], 2*n+2))
			expected = append(expected, event)
		}
		f.exec(`SELECT pg_logical_emit_message(false, 'orders', '{}')`)
		expected = append(expected, f.committedEvents()...)
		f.tail.WaitEvents(t, len(expected))
		p.WaitLog(t, "not transactional", 0)
		f.exec(`SELECT pg_logical_emit_message(true, 'orders', '{"id": 1, "payload": {}}')`) // no aggregate
		requireExit(t, p, 4, "event_refused", "null_key")
		requireExit(t, f.start(), 4, "event_refused", "null_key")
		checker.Require(t, f.compare("messages and rows", expected), 0)
	})
}

// A message that is not a JSON object stops every start with exit code 4, without duplicating earlier events.
func TestMalformedLogicalMessageStopsPublishing(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).withTopics()
	f.env["OUTBOXD_TABLES"], f.env["OUTBOXD_POSTGRES_MESSAGE_PREFIX"] = "none", "orders"
	p := f.startActive()
	statement, event := f.emitMessage("a", 1)
	f.exec(statement)
	f.exec(`SELECT pg_logical_emit_message(true, 'orders', '{"id": ')`)
	requireExit(t, p, 4, "event_refused", "is not JSON", "docs/reference/errors.md")
	requireExit(t, f.start(), 4, "event_refused")
	checker.Require(t, f.compare("before a malformed message", []checker.Event{event}), 0)
}

// OUTBOXD_TABLES=none requires a message prefix.
func TestTablesNoneRequiresMessagePrefix(t *testing.T) {
	t.Parallel()
	p := harness.Start(t, harness.Command{Env: offlineEnv(t, "OUTBOXD_TABLES=none")})
	requireExit(t, p, 2, "config_invalid", "OUTBOXD_POSTGRES_MESSAGE_PREFIX")
}
