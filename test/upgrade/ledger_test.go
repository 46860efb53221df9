package upgrade

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/harness"
)

// The release runs from, and deletes, a checkpoint with a ledger. It may skip events without recording them, so the
// ledger is gone once it has saved. That includes a long one, whose record stays in the topic.
func TestLedgerDoesNotSurviveRollback(t *testing.T) {
	forEachSetup(t, []setup{
		{service: "postgres", mode: exactlyOnce},
		{service: "mysql", mode: fileCheckpoint},
		{service: "mariadb", mode: topicCheckpoint},
	}, func(t *testing.T, c *connector) {
		c.set("OUTBOXD_START=now")
		offline := func(binary string, args ...string) string {
			t.Helper()
			var p *harness.Process
			harness.Eventually(t, "the lease is free", func() bool {
				p = harness.Start(t, harness.Command{Binary: binary, Args: args, Env: c.Env, Dir: c.dir})
				return p.Wait(t) == 0 || !strings.Contains(p.Log(), "lease_held")
			})
			if code := p.Wait(t); code != 0 {
				t.Fatalf("%s %v: exit code %d", binary, args, code)
			}
			return p.Stdout()
		}
		expectShown := func(want string) {
			t.Helper()
			if out := offline(c.current, "checkpoint", "show"); !strings.Contains(out, want) {
				t.Fatalf("no %q in\n%s", want, out)
			}
		}
		events := 0
		deliverOne := func(binary string) {
			t.Helper()
			p := c.start(binary)
			p.WaitActive(t)
			events++
			c.insert("a", events, 1)
			c.Tail.WaitEvents(t, events)
			p.Stop(t)
		}
		rows := make([]string, 1500) // scattered ids make the ledger long
		for i := range rows {
			rows[i] = fmt.Sprintf(`(%d, '%s', 'old', 'created', '{}')`, -1000*(i+1), c.Type())
		}
		if _, err := c.DB.SQL().ExecContext(t.Context(), "INSERT INTO outbox (id, aggregate_type, aggregate_id, event_type, payload) VALUES "+strings.Join(rows, ", ")); err != nil {
			t.Fatal(err)
		}

		deliverOne(c.current)
		expectShown("1500 rows")
		deliverOne(c.released)
		expectShown("excluded  not recorded")
		deliverOne(c.current)
		expectShown("excluded  not recorded")

		offline(c.current, "teardown", "--yes", "--abandon", "--reason", "start over")
		deliverOne(c.current)
		expectShown("1503 rows")
		offline(c.released, "checkpoint", "delete", "--yes")
		expectShown("no checkpoint has been saved")
	})
}
