package upgrade

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// Each version parks events and is paused. The other version stays paused, lists the same entries, and
// publishes the dead letters. Commands always come from the version that is not running.
func TestUpgradeAndRollbackWhilePausedAndParked(t *testing.T) {
	forEachTurn(t, rotation{{
		{service: "postgres", mode: exactlyOnce},
		{service: "mysql", mode: fileCheckpoint},
		{service: "mariadb", mode: topicCheckpoint},
	}}, func(t *testing.T, c *connector) {
		c.set("OUTBOXD_ON_REJECT=dead-letter", "OUTBOXD_HTTP_TOKEN=canary-the-acting-token")
		limit := 20_000
		c.set(fmt.Sprint("OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=", limit))
		p := c.start(c.released)
		p.WaitActive(t)
		stopLoad := c.startLoad()
		for i, step := range []struct{ from, to string }{{c.released, c.current}, {c.current, c.released}} {
			aggregate := fmt.Sprint("oversized-", i)
			c.insert(aggregate, 1, 2*limit) // its dead letter is split into parts
			c.insert(aggregate, 2, 10)      // held back by the first
			c.waitFor(p, "two parked events", func() bool {
				n, _ := p.Metric("outboxd_parked_events")
				return n == 2
			})
			c.command(step.to, p, "pause", "--yes", "--reason", aggregate)
			parked := c.parked(step.to, p)
			if len(parked) != 1 || !strings.HasSuffix(parked[0].ID, "/"+aggregate) || parked[0].Events != 2 {
				t.Fatalf("parked: %+v", parked)
			}
			p.Stop(t)

			limit *= 4
			c.set(fmt.Sprint("OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=", limit))
			p = c.start(step.to)
			var status map[string]any
			c.waitFor(p, "the checkpoint to be loaded", func() bool {
				status = p.Status()
				return status["state"] == "paused" || status["state"] == "active"
			})
			if paused, _ := status["paused"].(map[string]any); status["state"] != "paused" || paused["reason"] != aggregate {
				t.Fatalf("the pause was lost: %v", status)
			}
			c.command(step.from, p, "resume", "--yes")
			p.WaitActive(t)
			if got := c.parked(step.from, p); len(got) != 1 || got[0] != parked[0] {
				t.Fatalf("parked: %+v, want %+v", got, parked)
			}
			c.command(step.from, p, "parked", "release", "--all", "--yes")
			c.insert(aggregate, 3, 10)
		}
		stopLoad()
		c.Finish(t, p, "upgrade and rollback while paused and parked", 0)
	})
}

// The release parks the record of such an event, which no setting changes. This version parks its row, which the release
// can publish too.
func TestEventWithBadTopicIsPublishedAfterUpgradeAndRollback(t *testing.T) {
	forEachSetup(t, []setup{{service: "postgres", mode: topicCheckpoint, extra: true}}, func(t *testing.T, c *connector) {
		c.set("OUTBOXD_ON_REJECT=dead-letter", "OUTBOXD_HTTP_TOKEN=canary-the-acting-token")
		insert := func() {
			statement := `INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('Billing::` + c.Type() + `', 'a', 'created', '{}')`
			if _, err := c.DB.SQL().ExecContext(t.Context(), statement); err != nil {
				t.Fatal(err)
			}
		}
		p := c.start(c.released)
		p.WaitActive(t)
		insert()
		c.waitFor(p, "a parked event", func() bool { return len(c.parked(c.released, p)) == 1 })
		p.Stop(t)

		c.set("OUTBOXD_TOPIC=outbox.event.{column:aggregate_type|classname}")
		p = c.start(c.current)
		p.WaitActive(t)
		id := c.parked(c.current, p)[0].ID
		listed := c.command(c.current, p, "parked", "list")
		if !strings.Contains(listed, "a release cannot publish them") || !strings.Contains(listed, "outboxd parked drop '"+id+"'") {
			t.Fatalf("the fix is not to insert and drop:\n%s", listed)
		}
		insert()
		c.command(c.current, p, "parked", "drop", id, "--reason", "inserted again", "--yes")
		c.Tail.WaitRecords(t, 1)
		c.command(c.current, p, "verify", "--wait")
		p.Stop(t)

		fixed := c.Env["OUTBOXD_TOPIC"]
		c.set("OUTBOXD_TOPIC=outbox.event.{aggregate_type}")
		p = c.start(c.current)
		p.WaitActive(t)
		insert()
		c.waitFor(p, "a parked event", func() bool { return len(c.parked(c.current, p)) == 1 })
		p.Stop(t)
		c.set("OUTBOXD_TOPIC=" + fixed)
		p = c.start(c.released)
		p.WaitActive(t)
		c.command(c.released, p, "parked", "release", "--all", "--yes")
		c.Tail.WaitRecords(t, 2)
		p.Stop(t)
	})
}

// insert commits the event seq of an aggregate, with a payload of at least size bytes.
func (c *connector) insert(aggregate string, seq, size int) {
	c.t.Helper()
	statement := fmt.Sprintf(`INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('%s', '%s', 'created', '{"seq": %d, "fill": "%s"}')`,
		c.Type(), aggregate, seq, strings.Repeat("x", size))
	if _, err := c.DB.SQL().ExecContext(c.t.Context(), statement); err != nil {
		c.t.Fatal(err)
	}
}

type parkedEntry struct {
	ID, Topic, Table, Event, Reason, Detail, Since string
	Events                                         int
}

func (c *connector) parked(binary string, p *harness.Process) (list []parkedEntry) {
	c.t.Helper()
	if err := json.Unmarshal([]byte(c.command(binary, p, "parked", "list", "--json")), &list); err != nil {
		c.t.Fatal(err)
	}
	return list
}
