package debezium

import (
	"encoding/json"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/checker"
	"github.com/outboxd/outboxd/test/harness"
	"github.com/outboxd/outboxd/test/load"
)

// application writes events of one type, which a relay publishes to one topic.
type application struct {
	db    harness.Database
	load  load.Config
	topic string
	tail  *harness.Tail
	env   map[string]string // of outboxd, beside what it is told of the connector
}

func newApplication(t *testing.T, service string) *application {
	t.Helper()
	a := &application{db: harness.NewDatabase(t, service)}
	a.db.CreateOutbox(t, harness.Debezium)
	if a.db.Dialect() == load.MySQL { // Debezium prints a column of JSON in its own way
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

// more waits until n more records were published.
func (a *application) more(t *testing.T, n int) {
	t.Helper()
	records, _ := a.tail.Counts()
	a.tail.WaitRecords(t, records+n)
}

// run runs a command of outboxd to its end.
func (a *application) run(t *testing.T, want int, args ...string) *harness.Process {
	t.Helper()
	p := harness.Start(t, harness.Command{Args: args, Env: a.env})
	if code := p.Wait(t); code != want {
		t.Errorf("%s: exit code %d, want %d\n%s", strings.Join(args, " "), code, want, p.Stdout()+p.Log())
	}
	return p
}

// place gives the position that a command stores.
func (a *application) place(t *testing.T, env string, apply []string) string {
	t.Helper()
	a.run(t, 0, apply...)
	var shown struct{ Position string }
	if err := json.Unmarshal([]byte(a.run(t, 0, "checkpoint", "show", "--json", "--env-file", env).Stdout()), &shown); err != nil || shown.Position == "" {
		t.Fatalf("no place is stored: %v", err)
	}
	return shown.Position
}

// committing has the application commit until it is stopped.
func (a *application) committing(t *testing.T) *load.Load {
	t.Helper()
	writers, err := load.Start(t.Context(), a.db.SQL(), a.load)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = writers.Stop() })
	return writers
}

// judge compares what was committed with the topic: everything is there, in order, and at most window of it twice.
func (a *application) judge(t *testing.T, what string, window int) {
	t.Helper()
	truth := a.db.CommittedEvents(t, checker.Debezium)
	a.tail.WaitEvents(t, len(truth))
	report := checker.Check(truth, harness.Records(t, a.topic))
	t.Logf("%s: %s", what, report.Summary())
	checker.Require(t, report, window)
}

// plain are options for the headers that the checker knows.
var plain = map[string]string{"extended.headers.enabled": "false", router + "table.fields.additional.placement": "type:header:eventType,aggregatetype:header:aggregateType"}

// A running connector is replaced by outboxd, and outboxd by the connector, while the application writes on:
// nothing is missing, the order is kept, and what comes twice is one transaction, as was told.
func TestCutOver(t *testing.T) {
	for _, service := range []string{"postgres", "mysql", "mysql-nogtid", "mariadb"} {
		t.Run(service, func(t *testing.T) {
			t.Parallel()
			a := newApplication(t, service)
			c := newConnector(t, a.db, plain)
			c.start(t)
			writers := a.committing(t)
			file, env := c.file(t), filepath.Join(t.TempDir(), "outboxd.env")
			a.run(t, 0, "import-debezium", file, "--out", env)
			apply := []string{"import-debezium", file, "--apply", "--env-file", env, "--yes"}
			rounds := harness.Repetitions(1, 10)
			for range rounds {
				a.more(t, 300)
				c.stop(t)
				offset, stored := c.offset(t)
				byHand, byFile := a.place(t, env, append(apply, "--offset", offset)), a.place(t, env, append(apply, "--offsets-file", stored))
				if byTopic := a.place(t, env, apply); byHand != byTopic || byFile != byTopic {
					t.Errorf("the place is %s by hand, %s by a file, %s by the topic", byHand, byFile, byTopic)
				}
				if said := a.run(t, 0, apply...).Stdout(); !strings.Contains(said, "repeats   the last transaction that Debezium saved, committed at 20") {
					t.Errorf("what comes again is not told: %s", said)
				}
				p := harness.Start(t, harness.Command{Args: []string{"run", "--env-file", env}, Env: a.env})
				p.WaitActive(t)
				a.more(t, 300)
				a.run(t, 2, apply...) // not beside a running instance
				p.Stop(t)
				var place any
				if err := json.Unmarshal([]byte(a.run(t, 0, "import-debezium", file, "--back", "--env-file", env).Stdout()), &place); err != nil {
					t.Fatal(err)
				}
				c.ask(t, http.MethodPatch, "/offsets", place)
				c.resume(t)
			}
			a.more(t, 300)
			if _, err := writers.Stop(); err != nil {
				t.Fatal(err)
			}
			a.judge(t, "there and back "+service, rounds*load.MaxTransaction)
			a.run(t, 0, "verify", "--env-file", env, "--id", "header:id", "--allow-repeats") // as docs/migration.md has it
		})
	}
}

// Kafka Connect is killed and does not come back: what Debezium published since its last flush of offsets comes
// again, and nothing is missing.
func TestCutOverFromACrash(t *testing.T) {
	if !harness.Long() { // Kafka Connect is started anew for it
		return
	}
	for _, service := range []string{"postgres", "mysql"} {
		t.Run(service, func(t *testing.T) {
			a := newApplication(t, service)
			c := newConnector(t, a.db, plain)
			c.start(t)
			a.commit(t, 100)
			a.tail.WaitEvents(t, 100)
			c.stop(t) // offsets are flushed
			c.resume(t)
			a.commit(t, 100)
			a.tail.WaitEvents(t, 200)
			harness.RestartOnCleanup(t, "connect") // comes back with the connector, which is removed then
			harness.Ctl(t, "kill", "connect")
			a.commit(t, 100)
			file, env := c.file(t), filepath.Join(t.TempDir(), "outboxd.env")
			a.run(t, 0, "import-debezium", file, "--out", env, "--apply", "--yes")
			p := harness.Start(t, harness.Command{Args: []string{"run", "--env-file", env}, Env: a.env})
			p.WaitActive(t)
			a.judge(t, "after a crash "+service, 100+load.MaxTransaction)
			p.Stop(t)
		})
	}
}
