package operations

import (
	"database/sql"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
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
			q.checkSetup()
			q.publishToKafka()
			q.removeConnector(q.block(quickstartCleanUp, "sh", 0))
			q.publishWithoutKafka()
			q.dropTableAndUser()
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
	dir           string // the terminal's working directory
}

const (
	quickstartPostgres = "Prepare Postgres"
	quickstartMySQL    = "Or prepare MySQL or MariaDB"
	quickstartCheck    = "Check the setup"
	quickstartKafka    = "Publish to Kafka"
	quickstartInspect  = "See what it has done"
	quickstartCleanUp  = "Clean up"
)

func newQuickstart(t *testing.T, service string) *quickstart {
	t.Helper()
	harness.Disposable(t, service)
	server, err := url.Parse(harness.RequireEnv(t, "OUTBOXD_TEST_"+strings.ToUpper(service)))
	if err != nil {
		t.Fatal(err)
	}
	q := &quickstart{t: t, service: service, addr: server.Host, dir: t.TempDir()}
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
	local := strings.NewReplacer("localhost:5432", q.addr, "localhost:3306", q.addr, "localhost:9092", harness.Brokers(q.t)[0])
	return local.Replace(e2e.CodeBlocks(q.t, "start/quickstart.md", heading, language)[n])
}

// connect opens the administrator's SQL client.
func (q *quickstart) connect(database string) *sql.DB {
	q.t.Helper()
	driver, address := "mysql", "root@tcp("+q.addr+")/"+database+"?multiStatements=true"
	if q.service == "postgres" {
		driver, address = "pgx", "postgres://postgres:admin-pw@"+q.addr+"/"+database
	}
	db, err := sql.Open(driver, address)
	if err != nil {
		q.t.Fatal(err)
	}
	return db
}

// send executes text as one query.
func (q *quickstart) send(database, text string) {
	q.t.Helper()
	db := q.connect(database)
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
	return harness.Start(q.t, harness.Command{Binary: "bash", Args: []string{"-ec", script, harness.BinaryPath(q.t)}, Dir: q.dir})
}

// output runs a shell block, which must succeed, and returns what it prints.
func (q *quickstart) output(block string) string {
	q.t.Helper()
	p := q.paste(block)
	if code := p.Wait(q.t); code != 0 {
		q.t.Fatalf("%s: exit code %d\n%s%s", block, code, p.Stdout(), p.Log())
	}
	return p.Stdout()
}

// count runs a query that returns one number.
func (q *quickstart) count(query string) (n int) {
	q.t.Helper()
	db := q.connect("shop")
	defer func() { _ = db.Close() }()
	if err := db.QueryRowContext(q.t.Context(), query).Scan(&n); err != nil {
		q.t.Fatalf("%s: %v", query, err)
	}
	return n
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

// checkResult matches the status and the id that begin a result of check.
var checkResult = regexp.MustCompile(`(?m)^(OK|WARN|FAIL) +\S+`)

func (q *quickstart) checkSetup() {
	harness.DeleteTopicsLater(q.t, "outboxd.checkpoints")
	printed := q.output(q.block(quickstartCheck, "sh", 0))
	if q.service != "postgres" { // the page shows only that server's results
		return
	}
	shown := checkResult.FindAllString(q.block(quickstartCheck, "text", 0), -1)
	if !slices.Equal(shown, checkResult.FindAllString(printed, -1)) {
		q.t.Errorf("the page shows the results %q, but check printed:\n%s", shown, printed)
	}
}

// publish starts a connector, inserts the page's events, and waits until they are delivered.
func (q *quickstart) publish(block string) *harness.Process {
	p := q.paste(block)
	p.WaitActive(q.t)
	q.send("shop", q.block(quickstartKafka, "sql", 0))
	harness.Eventually(q.t, "both events are delivered", func() bool {
		n, _ := p.Metric("outboxd_events_delivered_total")
		return n == 2
	})
	return p
}

func (q *quickstart) publishToKafka() {
	topics := []string{"outbox.event.order", "outbox.event.invoice"}
	harness.DeleteTopicsLater(q.t, topics...)
	p := q.publish(q.block(quickstartKafka, "sh", 0))
	q.inspect(p)
	p.Stop(q.t)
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

// inspect runs status and verify beside the connector. The rest of their output has times and positions, or depends on
// the database.
func (q *quickstart) inspect(connector *harness.Process) {
	address := "OUTBOXD_HTTP_ADDR=" + strings.TrimPrefix(connector.HTTP, "http://")
	status := q.output(address + " " + q.block(quickstartInspect, "sh", 0))
	state, _, _ := strings.Cut(q.block(quickstartInspect, "text", 0), " since ")
	if !strings.HasPrefix(status, state) {
		q.t.Errorf("the page shows %q, but status printed:\n%s", state, status)
	}
	report := q.output(q.block(quickstartInspect, "sh", 1))
	verdict, _, _ := strings.Cut(q.block(quickstartInspect, "text", 1), "\n")
	if !strings.HasPrefix(report, verdict) {
		q.t.Errorf("the page shows %q, but verify printed:\n%s", verdict, report)
	}
}

// removeConnector runs a block that removes a stopped connector, and requires that it leaves no slot.
func (q *quickstart) removeConnector(block string) {
	sessions := "SELECT count(*) FROM information_schema.processlist WHERE user = 'outboxd'"
	if q.service == "postgres" {
		sessions = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'outboxd'"
	} else {
		sessions += " AND command NOT LIKE 'Binlog Dump%'" // those linger, but hold no lease
	}
	harness.Eventually(q.t, "the server has ended the connector's sessions", func() bool { return q.count(sessions) == 0 })
	q.output(block)
	if q.service != "postgres" {
		return
	}
	if n := q.count("SELECT count(*) FROM pg_replication_slots"); n != 0 {
		q.t.Errorf("%d slots are left after %s", n, block)
	}
}

// publishWithoutKafka follows the section of docs/connect/kafka.md that prints the events.
func (q *quickstart) publishWithoutKafka() {
	blocks := e2e.CodeBlocks(q.t, "connect/kafka.md", "Running without Kafka", "sh")
	p := q.publish(strings.Replace(blocks[0], "OUTBOXD_HTTP_ADDR=off", "", 1)) // the harness watches the process over HTTP
	p.Stop(q.t)
	if printed := p.Stdout(); strings.Count(printed, `"eventType":`) != 2 {
		q.t.Errorf("stdout = %q, want the two new events", printed)
	}
	q.removeConnector(blocks[1])
}

func (q *quickstart) dropTableAndUser() {
	if q.service == "postgres" {
		q.send("shop", q.block(quickstartCleanUp, "sql", 0))
	} else {
		q.send("shop", q.block(quickstartCleanUp, "sql", 1))
	}
}
