package e2e

import (
	"database/sql"
	"net/url"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// TestQuickstart follows docs/start/quickstart.md from top to bottom, on servers with their default settings. bash runs
// the shell blocks, and each SQL block is one query, as a graphical client sends it. Only addresses are substituted.
//
//test:tier databases
func TestQuickstart(t *testing.T) {
	t.Parallel()
	harness.Disposable(t, "kafka")
	harness.Setenv(t, "OUTBOXD_TEST_KAFKA_SETTINGS", "auto.create.topics.enable=true\nnum.partitions=1")
	restartServer(t, "kafka")
	for _, service := range []string{"postgres", "mysql", "mariadb"} { // in turn, because they share the names in Kafka
		t.Run(service, func(t *testing.T) {
			q := newQuickstart(t, service)
			q.prepareDatabase()
			q.publishToKafka()
			q.publishWithoutKafka()
		})
	}
}

func restartServer(t *testing.T, service string) {
	t.Helper()
	harness.Ctl(t, "stop", service)
	harness.Ctl(t, "start", service)
}

// quickstart is a reader of the page, with a terminal and an administrator's SQL client.
type quickstart struct {
	t             *testing.T
	service, addr string
	exports       string // that the terminal has seen
}

const (
	quickstartPostgres = "Prepare Postgres"
	quickstartMySQL    = "Or prepare MySQL or MariaDB"
	quickstartKafka    = "Publish to Kafka"
	quickstartStdout   = "Without Kafka"
)

func newQuickstart(t *testing.T, service string) *quickstart {
	t.Helper()
	harness.Disposable(t, service)
	server, err := url.Parse(harness.RequireEnv(t, "OUTBOXD_TEST_"+strings.ToUpper(service)))
	if err != nil {
		t.Fatal(err)
	}
	q := &quickstart{t: t, service: service, addr: server.Host}
	q.send("", "CREATE DATABASE shop")
	switch service {
	case "postgres":
		q.send("", "ALTER ROLE postgres PASSWORD 'admin-pw'")
	case "mariadb":
		settings := strings.Fields(strings.TrimPrefix(q.block(quickstartMySQL, "ini", 0), "[mysqld]"))
		harness.Setenv(t, "OUTBOXD_TEST_MYSQL_OPTIONS", "--"+strings.Join(settings, " --"))
	}
	harness.Setenv(t, "OUTBOXD_TEST_STOCK", "1")
	restartServer(t, service)
	return q
}

func (q *quickstart) block(heading, language string, n int) string {
	q.t.Helper()
	local := strings.NewReplacer("localhost:5432", q.addr, "localhost:3306", q.addr, "localhost:9092", harness.Brokers(q.t)[0],
		"OUTBOXD_HTTP_ADDR=off", "") // the harness watches the process over HTTP
	return local.Replace(codeBlocks(q.t, "start/quickstart.md", heading, language)[n])
}

// send executes text as one query.
func (q *quickstart) send(database, text string) {
	q.t.Helper()
	driver, address := "mysql", "root@tcp("+q.addr+")/"+database+"?multiStatements=true"
	if q.service == "postgres" {
		driver, address = "pgx", "postgres://postgres:admin-pw@"+q.addr+"/"+database
	}
	db, err := sql.Open(driver, address)
	if err != nil {
		q.t.Fatal(err)
	}
	defer func() { _ = db.Close() }()
	if _, err := db.ExecContext(q.t.Context(), text); err != nil {
		q.t.Fatalf("%s: %v", text, err)
	}
}

// paste runs a shell block until a command fails. `outboxd run` replaces the shell, so that it receives the signals.
func (q *quickstart) paste(block string) *harness.Process {
	q.t.Helper()
	const outboxd = `outboxd() { if [ "$1" = run ]; then exec "$0" "$@"; else "$0" "$@"; fi; }` + "\n"
	script := outboxd + q.exports + block
	for line := range strings.Lines(block) {
		if strings.HasPrefix(line, "export ") {
			q.exports += line
		}
	}
	return harness.Start(q.t, harness.Command{Binary: "bash", Args: []string{"-ec", script, harness.BinaryPath(q.t)}})
}

func (q *quickstart) prepareDatabase() {
	if q.service != "postgres" {
		q.send("shop", q.block(quickstartMySQL, "sql", 0))
		q.exports = q.block(quickstartMySQL, "sh", 0)
		return
	}
	q.send("shop", q.block(quickstartPostgres, "sql", 0))
	restartServer(q.t, q.service)
	q.send("shop", q.block(quickstartPostgres, "sql", 1))
	q.exports = q.block(quickstartPostgres, "sh", 0)
}

// publish starts the connector of a section, inserts the page's events, and stops it once they are delivered.
func (q *quickstart) publish(heading string) *harness.Process {
	p := q.paste(q.block(heading, "sh", 0))
	p.WaitActive(q.t)
	q.send("shop", q.block(quickstartKafka, "sql", 0))
	harness.Eventually(q.t, "both events are delivered", func() bool {
		n, _ := p.Metric("outboxd_events_delivered_total")
		return n == 2
	})
	p.Stop(q.t)
	return p
}

func (q *quickstart) publishToKafka() {
	topics := []string{"outbox.event.order", "outbox.event.invoice"}
	harness.DeleteTopicsLater(q.t, append(topics, "outboxd.checkpoints")...)
	q.publish(quickstartKafka)
	if n := len(harness.Records(q.t, topics...)); n != 2 { // the consumer would wait forever
		q.t.Fatalf("the topics have %d records, want 2", n)
	}
	printed := harness.RunKafkaCommand(q.t, q.block(quickstartKafka, "sh", 1))
	for line := range strings.Lines(q.block(quickstartKafka, "text", 0)) {
		if !strings.Contains(printed, line) {
			q.t.Errorf("the page shows %q, but the consumer printed:\n%s", line, printed)
		}
	}
}

func (q *quickstart) publishWithoutKafka() {
	if printed := q.publish(quickstartStdout).Stdout(); strings.Count(printed, `"eventType":`) != 2 {
		q.t.Errorf("stdout = %q, want the two new events", printed)
	}
	if q.service == "postgres" {
		const awaitRelease = "DO $$ BEGIN WHILE (SELECT bool_or(active) FROM pg_replication_slots) LOOP PERFORM pg_sleep(0.05); END LOOP; END $$"
		q.send("shop", awaitRelease)
		q.send("shop", q.block(quickstartStdout, "sql", 0))
	}
}
