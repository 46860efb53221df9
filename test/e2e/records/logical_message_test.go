package records

import (
	"fmt"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// emitMessage returns a statement that emits a logical decoding message, and the event that it must become.
func emitMessage(f *e2e.Fixture, aggregate string, seq int) (statement string, event checker.Event) {
	id := harness.Unique("m-")
	payload := fmt.Sprintf(`{"seq": %d, "order_id": 1.10, "dup": 1, "dup": 2}`, seq)
	statement = fmt.Sprintf(`SELECT pg_logical_emit_message(true, 'orders', '{"id": "%s", "aggregate_type": "%s", "aggregate_id": "%s", "event_type": "paid", "payload": %s}')`,
		id, f.Types[0], aggregate, payload)
	return statement, checker.Event{
		Topic: f.Topics[0], Key: []byte(aggregate), Seq: int64(seq), ID: []byte(id), Value: []byte(payload),
		Headers: []checker.Header{{Name: "id", Value: []byte(id)}, {Name: "eventType", Value: []byte("paid")}, {Name: "aggregateType", Value: []byte(f.Types[0])}},
	}
}

// Committed logical decoding messages arrive in order, even across a crash. Rolled-back messages never arrive.
//
//test:tier databases
func TestLogicalMessagesAreDelivered(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).SmallWindow().WithTopics()
		f.Env["OUTBOXD_TABLES"], f.Env["OUTBOXD_POSTGRES_MESSAGE_PREFIX"] = "none", "orders"
		p := f.StartActive()
		var expected []checker.Event
		write := func(rounds int) {
			for range rounds {
				for n := range 10 {
					statement, event := emitMessage(f, fmt.Sprintf("agg-%d", n), len(expected)/10+1)
					ghost, _ := emitMessage(f, fmt.Sprintf("agg-%d", n), 0)
					f.Exec("BEGIN; " + ghost + "; ROLLBACK; BEGIN; SAVEPOINT s; " + ghost + "; ROLLBACK TO s; " + statement + "; COMMIT")
					expected = append(expected, event)
				}
			}
		}
		write(100)
		f.Tail.WaitEvents(t, 500)
		p.Kill()
		write(10)
		p = f.StartActive("OUTBOXD_START=resume")
		f.Tail.WaitEvents(t, len(expected))
		p.Stop(t)
		checker.Require(t, f.Compare("messages", expected), e2e.MaxDuplicates)
	})
}

// Rows and messages of one aggregate are published in the order they were written. An unusable message stops the
// connector, and a non-transactional one causes a warning.
func TestLogicalMessagesInterleaveWithRows(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("postgres")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		f.Env["OUTBOXD_POSTGRES_MESSAGE_PREFIX"] = "orders"
		p := f.StartActive()
		var expected []checker.Event
		for n := range 50 {
			statement, event := emitMessage(f, "a", 2*n+1)
			f.Exec(fmt.Sprintf(`BEGIN; %s; INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('%s', 'a', 'paid', '{"seq": %d}'); COMMIT`,
				statement, f.Types[0], 2*n+2))
			expected = append(expected, event)
		}
		f.Exec(`SELECT pg_logical_emit_message(false, 'orders', '{}')`)
		expected = append(expected, f.CommittedEvents()...)
		f.Tail.WaitEvents(t, len(expected))
		p.WaitLog(t, "not transactional", 0)
		f.Exec(`SELECT pg_logical_emit_message(true, 'orders', '{"id": 1, "payload": {}}')`) // no aggregate
		e2e.RequireExit(t, p, 4, "event_refused", "null_key")
		e2e.RequireExit(t, f.Start(), 4, "event_refused", "null_key")
		checker.Require(t, f.Compare("messages and rows", expected), 0)
	})
}

// A message that is not a JSON object stops every start with exit code 4, without duplicating earlier events.
func TestMalformedLogicalMessageStopsPublishing(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	f.Env["OUTBOXD_TABLES"], f.Env["OUTBOXD_POSTGRES_MESSAGE_PREFIX"] = "none", "orders"
	p := f.StartActive()
	statement, event := emitMessage(f, "a", 1)
	f.Exec(statement)
	f.Exec(`SELECT pg_logical_emit_message(true, 'orders', '{"id": ')`)
	e2e.RequireExit(t, p, 4, "event_refused", "is not JSON", "outboxd help event_refused")
	e2e.RequireExit(t, f.Start(), 4, "event_refused")
	checker.Require(t, f.Compare("before a malformed message", []checker.Event{event}), 0)
}

// OUTBOXD_TABLES=none requires a message prefix.
func TestTablesNoneRequiresMessagePrefix(t *testing.T) {
	t.Parallel()
	p := harness.Start(t, harness.Command{Env: e2e.OfflineEnv(t, "OUTBOXD_TABLES=none")})
	e2e.RequireExit(t, p, 2, "config_invalid", "OUTBOXD_POSTGRES_MESSAGE_PREFIX")
}
