package orms

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// TestCommittedEventsArriveInOrder runs a connector that has only the privileges that the migration grants.
func TestCommittedEventsArriveInOrder(t *testing.T) {
	each(t, []orm{django, sqlAlchemy, knex}, func(t *testing.T, p *project) {
		topic := harness.Unique("orders-")
		harness.CreateTopics(t, 3, topic)
		connector := map[string]string{
			"OUTBOXD_SOURCE_URL":    p.db.URL("cdc"),
			"OUTBOXD_KAFKA_BROKERS": strings.Join(harness.Brokers(t), ","),
			"OUTBOXD_CHECKPOINT":    "kafka:" + harness.NewCheckpointTopic(t),
			"OUTBOXD_TOPIC":         topic,
		}
		if p.isPostgres() {
			p.env["DATABASE_URL"] = p.db.URL("cdc") // the database's owner, which is no superuser
			connector["OUTBOXD_SOURCE_URL"] = p.createConnectorRole()
			connector["OUTBOXD_POSTGRES_PUBLICATION"] = "outbox"
			connector["OUTBOXD_PURGE_AFTER"] = "5d"
		}
		migrate := p.generateMigrations()
		p.run(migrate)
		if p.isPostgres() { // a reset of the schema leaves the publication, without its table
			p.exec("DROP SCHEMA public CASCADE; CREATE SCHEMA public AUTHORIZATION cdc; GRANT USAGE ON SCHEMA public TO PUBLIC")
			p.run(migrate)
		}
		requireSuccess(t, connector, "check")
		outboxd := harness.Start(t, harness.Command{Env: connector})
		outboxd.WaitActive(t)

		p.run(p.scenario + " place")
		p.payWhileLocked()
		requireSuccess(t, connector, "verify", "--wait")
		outboxd.Stop(t)

		var got []string
		var ids []int
		for _, r := range harness.Records(t, topic) {
			var payload struct {
				Order  int
				Status string
			}
			if err := json.Unmarshal(r.Value, &payload); err != nil {
				t.Fatalf("the value %s: %v", r.Value, err)
			}
			got = append(got, fmt.Sprintf("key %s: order %d %s", r.Key, payload.Order, payload.Status))
			id, err := strconv.Atoi(string(r.ID()))
			if err != nil {
				t.Fatal(err)
			}
			ids = append(ids, id)
		}
		if want := []string{"key 1: order 1 placed", "key 1: order 1 held", "key 1: order 1 paid"}; !slices.Equal(got, want) {
			t.Errorf("published %q, want %q", got, want)
		}
		if !slices.IsSorted(ids) {
			t.Errorf("the ids in commit order are %v, so a recovery would reorder the events", ids)
		}
		p.run(p.migrateDown)
	})
}

// The program inserts {} and then saves the payload. Django does that in a transaction, in a nested atomic block, and in
// one without a savepoint.
func TestEventThatIsFilledInArrivesComplete(t *testing.T) {
	each(t, []orm{django, sqlAlchemy}, func(t *testing.T, p *project) {
		if p.isPostgres() {
			p.env["DATABASE_URL"] = p.db.URL("cdc")
		}
		p.run(p.generateMigrations())

		publish := func(what string, args []string, settings map[string]string) {
			t.Helper()
			topic := harness.Unique("orders-")
			harness.CreateTopics(t, 1, topic)
			connector := map[string]string{
				"OUTBOXD_NAME":          harness.Unique("shop-"),
				"OUTBOXD_SOURCE_URL":    p.db.URL("cdc"),
				"OUTBOXD_KAFKA_BROKERS": strings.Join(harness.Brokers(t), ","),
				"OUTBOXD_CHECKPOINT":    "kafka:" + harness.NewCheckpointTopic(t),
				"OUTBOXD_TOPIC":         topic,
				"OUTBOXD_START":         "now",
			}
			maps.Copy(connector, settings)
			outboxd := harness.Start(t, harness.Command{Args: args, Env: connector})
			outboxd.WaitActive(t)
			p.run(p.scenario + " fill")
			var rows int
			require.NoError(t, "count the rows", p.db.SQL().QueryRow("SELECT count(*) FROM outbox").Scan(&rows))
			harness.NewTail(t, topic).WaitRecords(t, rows)
			outboxd.Stop(t)
			records := harness.Records(t, topic)
			expect.Equal(t, what+": the number of records", len(records), rows)
			for _, r := range records {
				expect.Equal(t, what+": the payload", string(r.Value), fmt.Sprintf(`{"event": %s}`, r.ID()))
			}
			expect.Equal(t, what+": warnings of updates", e2e.CountWarnings(outboxd, "updated"), 0)
			p.exec("DELETE FROM outbox")
		}
		publish("dev", []string{"dev"}, nil)
		publish("run", nil, nil)
		if p.isPostgres() {
			publish("the manual's publication", nil, map[string]string{"OUTBOXD_POSTGRES_PUBLICATION": "outbox"})
		}
	})
}

func requireSuccess(t *testing.T, env map[string]string, args ...string) {
	t.Helper()
	if command := harness.Start(t, harness.Command{Args: args, Env: env}); command.Wait(t) != 0 {
		t.Fatalf("%s failed:\n%s", args[0], command.Stdout())
	}
}

// createConnectorRole returns the URL of a new role, which takes the place of "outboxd" in the migration. Tests cannot
// share that name.
func (p *project) createConnectorRole() string {
	p.t.Helper()
	role, password := harness.Unique("outboxd_"), harness.Unique("password")
	p.exec(fmt.Sprintf("CREATE ROLE %s LOGIN REPLICATION PASSWORD '%s'", role, password))
	p.t.Cleanup(func() { p.exec("DROP OWNED BY " + role + "; DROP ROLE " + role) })
	p.run(`sed -i 's/\boutboxd\b/` + role + `/' ` + p.publication)
	u := parseURL(p.t, p.adminURL(p.database))
	u.User = url.UserPassword(role, password)
	return u.String()
}

// payWhileLocked lets the project pay the order while another transaction has locked it. That one writes its event
// once the project waits, and commits first. So it gets the lower id only if the project locks before it inserts.
func (p *project) payWhileLocked() {
	t := p.t
	t.Helper()
	tx, err := p.db.SQL().BeginTx(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tx.Rollback() }()
	if _, err := tx.Exec("UPDATE " + p.orders + " SET status = 'held' WHERE id = 1"); err != nil {
		t.Fatal(err)
	}

	wait := p.start(p.scenario + " pay")
	blocked := `SELECT count(*) FROM information_schema.PROCESSLIST WHERE DB = DATABASE() AND ID <> CONNECTION_ID() AND INFO LIKE '%` + p.orders + `%'`
	if p.isPostgres() {
		blocked = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'transactionid'"
	}
	harness.Eventually(t, "the project waits for the order's lock", func() bool {
		var sessions int
		if err := p.db.SQL().QueryRow(blocked).Scan(&sessions); err != nil {
			t.Fatal(err)
		}
		return sessions > 0
	})
	const insert = `INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('order', '1', 'OrderHeld', '{"order": 1, "status": "held"}')`
	if _, err := tx.Exec(insert); err != nil {
		t.Fatal(err)
	}
	if err := tx.Commit(); err != nil {
		t.Fatal(err)
	}
	if output, err := wait(); err != nil {
		t.Fatalf("pay: %v\n%s", err, output)
	}
}
