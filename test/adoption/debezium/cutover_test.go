package debezium

import (
	"encoding/json"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
)

// application writes events of one aggregate type, which Debezium or outboxd publishes to one topic.
type application struct {
	db    harness.Database
	load  load.Config
	topic string
	tail  *harness.Tail
	env   map[string]string // outboxd's variables, in addition to the imported ones
}

func newApplication(t *testing.T, service string) *application {
	t.Helper()
	a := &application{db: harness.NewDatabase(t, service)}
	a.db.CreateOutbox(t, harness.Debezium)
	if a.db.Dialect() == load.MySQL { // Debezium reformats JSON columns
		if _, err := a.db.SQL().ExecContext(t.Context(), "ALTER TABLE outbox MODIFY payload LONGTEXT"); err != nil {
			t.Fatal(err)
		}
	}
	kind, checkpoints := harness.Unique("order-"), harness.Unique("checkpoints-")
	a.load = load.Config{Types: []string{kind}, Table: load.Debezium, Dialect: a.db.Dialect(), PerSecond: 200}
	a.topic = "outbox.event." + kind
	harness.CreateTopics(t, 6, a.topic)
	harness.DeleteTopicsLater(t, checkpoints)
	a.tail = harness.NewTail(t, a.topic)
	a.env = map[string]string{"OUTBOXD_KAFKA_BROKERS": strings.Join(harness.Brokers(t), ","), "OUTBOXD_CHECKPOINT": "kafka:" + checkpoints}
	return a
}

// waitRecords waits until n more records have been published.
func (a *application) waitRecords(t *testing.T, n int) {
	t.Helper()
	records, _ := a.tail.Counts()
	a.tail.WaitRecords(t, records+n)
}

// run runs an outboxd command and checks its exit code.
func (a *application) run(t *testing.T, want int, args ...string) *harness.Process {
	t.Helper()
	p := harness.Start(t, harness.Command{Args: args, Env: a.env})
	if code := p.Wait(t); code != want {
		t.Errorf("%s: exit code %d, want %d\n%s", strings.Join(args, " "), code, want, p.Stdout()+p.Log())
	}
	return p
}

// importedPosition runs an import command and returns the position that it stored.
func (a *application) importedPosition(t *testing.T, env string, apply []string) string {
	t.Helper()
	a.run(t, 0, apply...)
	var shown struct{ Position string }
	if err := json.Unmarshal([]byte(a.run(t, 0, "checkpoint", "show", "--json", "--env-file", env).Stdout()), &shown); err != nil || shown.Position == "" {
		t.Fatalf("no position was stored: %v", err)
	}
	return shown.Position
}

// startLoad commits events until the returned load is stopped.
func (a *application) startLoad(t *testing.T) *load.Load {
	t.Helper()
	writers, err := load.Start(t.Context(), a.db.SQL(), a.load)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = writers.Stop() })
	return writers
}

// requireDelivered checks that the topic has every committed event in order, with at most maxDuplicates duplicates.
func (a *application) requireDelivered(t *testing.T, scenario string, maxDuplicates int) {
	t.Helper()
	events := a.db.CommittedEvents(t, checker.Debezium)
	a.tail.WaitEvents(t, len(events))
	report := checker.Check(events, harness.Records(t, a.topic))
	t.Logf("%s: %s", scenario, report.Summary())
	checker.Require(t, report, maxDuplicates)
}

// checkerOptions make the connector set the headers that package checker expects.
var checkerOptions = map[string]string{"extended.headers.enabled": "false", router + "table.fields.additional.placement": "type:header:eventType,aggregatetype:header:aggregateType"}

// outboxd replaces a running connector under load, and the connector then replaces outboxd. No event is
// lost or reordered, and only the one transaction that the import announces is duplicated.
func TestCutoverAndRollbackUnderLoad(t *testing.T) {
	for _, service := range []string{"postgres", "mysql", "mysql-nogtid", "mariadb"} {
		t.Run(service, func(t *testing.T) {
			t.Parallel()
			a := newApplication(t, service)
			c := newConnector(t, a.db, checkerOptions)
			c.start(t)
			writers := a.startLoad(t)
			file, env := c.writeConfig(t), filepath.Join(t.TempDir(), "outboxd.env")
			a.run(t, 0, "import-debezium", file, "--out", env)
			apply := []string{"import-debezium", file, "--apply", "--env-file", env, "--yes"}
			rounds := harness.Repetitions(1, 10)
			for range rounds {
				a.waitRecords(t, 300)
				c.stop(t)
				offset, stored := c.offset(t)
				byFlag, byFile := a.importedPosition(t, env, append(apply, "--offset", offset)), a.importedPosition(t, env, append(apply, "--offsets-file", stored))
				if byTopic := a.importedPosition(t, env, apply); byFlag != byTopic || byFile != byTopic {
					t.Errorf("positions differ: %s from --offset, %s from --offsets-file, %s from the offsets topic", byFlag, byFile, byTopic)
				}
				if output := a.run(t, 0, apply...).Stdout(); !strings.Contains(output, "expected duplicates: the last transaction that Debezium saved, committed at 20") {
					t.Errorf("the output does not announce the duplicates: %s", output)
				}
				p := harness.Start(t, harness.Command{Args: []string{"run", "--env-file", env}, Env: a.env})
				p.WaitActive(t)
				a.waitRecords(t, 300)
				a.run(t, 2, apply...) // fails while an instance is running
				p.Stop(t)
				var offsets any
				if err := json.Unmarshal([]byte(a.run(t, 0, "import-debezium", file, "--back", "--env-file", env).Stdout()), &offsets); err != nil {
					t.Fatal(err)
				}
				c.request(t, http.MethodPatch, "/offsets", offsets)
				c.resume(t)
			}
			a.waitRecords(t, 300)
			if _, err := writers.Stop(); err != nil {
				t.Fatal(err)
			}
			a.requireDelivered(t, "cutover and rollback on "+service, rounds*load.MaxTransaction)
			a.run(t, 0, "verify", "--env-file", env, "--id", "header:id", "--allow-repeats")
		})
	}
}

// Kafka Connect is killed and stays down. Events that Debezium published after its last offset
// flush are duplicated, and none is lost.
func TestCutoverAfterConnectCrash(t *testing.T) {
	if !harness.ExtraCases() {
		t.Skip("restarting Kafka Connect is slow, so only make test-extra-adoption runs this")
	}
	for _, service := range []string{"postgres", "mysql"} {
		t.Run(service, func(t *testing.T) {
			a := newApplication(t, service)
			c := newConnector(t, a.db, checkerOptions)
			c.start(t)
			a.commit(t, 100)
			a.tail.WaitEvents(t, 100)
			c.stop(t) // offsets are flushed
			c.resume(t)
			a.commit(t, 100)
			a.tail.WaitEvents(t, 200)
			harness.RestartOnCleanup(t, "connect") // the worker must be running for the connector to be removed
			harness.Ctl(t, "kill", "connect")
			a.commit(t, 100)
			file, env := c.writeConfig(t), filepath.Join(t.TempDir(), "outboxd.env")
			a.run(t, 0, "import-debezium", file, "--out", env, "--apply", "--yes")
			p := harness.Start(t, harness.Command{Args: []string{"run", "--env-file", env}, Env: a.env})
			p.WaitActive(t)
			a.requireDelivered(t, "cutover after a crash on "+service, 100+load.MaxTransaction)
			p.Stop(t)
		})
	}
}
