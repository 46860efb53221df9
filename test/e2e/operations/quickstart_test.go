package operations

import (
	"database/sql"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// TestQuickstart follows docs/start/quickstart.md from top to bottom, and the trials of other pages that build on it, on
// servers with their default settings. bash runs the shell blocks, and each SQL block is one query, as a graphical client
// sends it. Only addresses are substituted. It fails on any warning that the pages do not explain.
//
//test:tier databases nightly=mysql,mariadb
func TestQuickstart(t *testing.T) {
	t.Parallel()
	harness.Disposable(t, "kafka")
	harness.Setenv(t, "OUTBOXD_TEST_KAFKA_SETTINGS", "auto.create.topics.enable=true\nnum.partitions=1")
	restartServer(t, "kafka")
	for _, service := range []string{"postgres", "mysql", "mariadb"} { // in turn, because they share the names in Kafka
		t.Run(service, func(t *testing.T) {
			q := newQuickstart(t, service)
			q.prepareDatabase()
			q.seeEvent()
			q.addKafka()
			q.runConnector()
			q.publishWithoutKafka()
			q.cleanUp()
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
	quickstartPage = "start/quickstart.md"

	quickstartPostgres = "Prepare Postgres"
	quickstartMySQL    = "Or prepare MySQL or MariaDB"
	quickstartDev      = "See an event"
	quickstartKafka    = "Add Kafka"
	quickstartCleanUp  = "Clean up"

	trialPage    = "operate/deployment.md"
	trialSection = "Trying it"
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
		q.send("", "ALTER ROLE postgres PASSWORD 'secret'")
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
	return q.local(e2e.CodeBlocks(q.t, quickstartPage, heading, language)[n])
}

// local returns a block with the addresses of this test's servers.
func (q *quickstart) local(block string) string {
	return strings.NewReplacer("localhost:5432", q.addr, "localhost:3306", q.addr, "localhost:9092", harness.Brokers(q.t)[0]).Replace(block)
}

// connect opens the administrator's SQL client.
func (q *quickstart) connect(database string) *sql.DB {
	q.t.Helper()
	driver, address := "mysql", "root@tcp("+q.addr+")/"+database+"?multiStatements=true"
	if q.service == "postgres" {
		driver, address = "pgx", "postgres://postgres:secret@"+q.addr+"/"+database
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

// paste runs a shell block until a command fails. run and dev replace the shell, so that they receive the signals.
func (q *quickstart) paste(block string) *harness.Process {
	q.t.Helper()
	const outboxd = `outboxd() { if [ "$1" = run ] || [ "$1" = dev ]; then exec "$0" "$@"; else "$0" "$@"; fi; }` + "\n"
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
	q.requireExplainedLog(p)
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
	if !harness.AtLeast(q.t, q.service, "19") {
		q.send("shop", q.block(quickstartPostgres, "sql", 0))
		restartServer(q.t, q.service)
	}
	q.send("shop", q.block(quickstartPostgres, "sql", 1))
	q.exports = q.block(quickstartPostgres, "sh", 0)
}

// recordTime matches the only part of a printed record that differs between runs.
var recordTime = regexp.MustCompile(`"timestamp":"[^"]*"`)

// publishWithDev runs a block that starts dev, inserts the page's event if there is one, and returns what dev prints.
func (q *quickstart) publishWithDev(block, insert string) string {
	p := q.paste(block)
	p.WaitCode(q.t, "/readyz", http.StatusOK)
	if insert != "" {
		q.send("shop", insert)
	}
	q.waitDelivered(p, 1)
	p.Stop(q.t)
	if warnings := p.Warnings(); len(warnings) > 0 {
		q.t.Errorf("dev warns: %v", warnings)
	}
	return p.Stdout()
}

func (q *quickstart) waitDelivered(p *harness.Process, events float64) {
	harness.Eventually(q.t, "the events are delivered", func() bool {
		n, _ := p.Metric("outboxd_events_delivered_total")
		return n == events
	})
}

// seeEvent follows the first screen of the README on Postgres, and the same steps of the page on the other servers.
func (q *quickstart) seeEvent() {
	insert, command, record := q.block(quickstartDev, "sql", 0), q.block(quickstartDev, "sh", 0), q.block(quickstartDev, "json", 0)
	readme := func(language string, n int) string {
		return q.local(e2e.CodeBlocks(q.t, "../README.md", "", language)[n])
	}
	if readme("sql", 0) != insert || readme("json", 0) != record {
		q.t.Error("the README and the page show different events")
	}
	if q.service == "postgres" {
		command = readme("sh", 2) // after the installation and the demo
	}
	printed := q.publishWithDev(command, insert)
	if recordTime.ReplaceAllString(printed, "") != recordTime.ReplaceAllString(record, "") {
		q.t.Errorf("the page shows %s but dev printed %s", record, printed)
	}
	if q.service == "postgres" && q.count("SELECT count(*) FROM pg_publication") != 0 {
		q.t.Error("dev has left its publication behind")
	}
}

func (q *quickstart) addKafka() {
	harness.DeleteTopicsLater(q.t, "outbox.event.order", "outboxd.checkpoints")
	q.publishWithDev(q.block(quickstartKafka, "sh", 0), "")
	if n := len(harness.Records(q.t, "outbox.event.order")); n != 1 { // the consumer would wait forever
		q.t.Fatalf("the topic has %d records, want 1", n)
	}
	shown := q.block(quickstartKafka, "text", 0)
	if printed := harness.RunKafkaCommand(q.t, q.block(quickstartKafka, "sh", 1)); !strings.Contains(printed, shown) {
		q.t.Errorf("the page shows %q, but the consumer printed:\n%s", shown, printed)
	}
}

// warnedCheck matches the id in a warning of check.
var warnedCheck = regexp.MustCompile(`(?m)^WARN +(\S+)`)

// requireExplained fails unless the page's table of advice has a row for a check.
func (q *quickstart) requireExplained(id any, warning string) {
	q.t.Helper()
	page, err := os.ReadFile(filepath.Join(e2e.Root, "docs", trialPage))
	if err != nil {
		q.t.Fatal(err)
	}
	if !strings.Contains(string(page), fmt.Sprintf("\n| `%v` |", id)) {
		q.t.Errorf("the page does not explain this warning: %s", warning)
	}
}

func (q *quickstart) requireExplainedLog(p *harness.Process) {
	q.t.Helper()
	for _, line := range p.Warnings() {
		q.requireExplained(line.Fields["check"], line.Text)
	}
}

func (q *quickstart) runConnector() {
	blocks := e2e.CodeBlocks(q.t, trialPage, trialSection, "sh")
	check, run, verify, teardown := blocks[0], blocks[1], blocks[2], blocks[3]
	q.waitForSessionsToEnd()
	printed := q.output(check)
	for _, match := range warnedCheck.FindAllStringSubmatch(printed, -1) {
		q.requireExplained(match[1], printed)
	}

	p := q.paste(run)
	p.WaitActive(q.t)
	q.send("shop", q.block(quickstartDev, "sql", 0))
	q.waitDelivered(p, 2)
	shown := e2e.CodeBlocks(q.t, trialPage, trialSection, "text")[0]
	if printed := q.output(verify); printed != shown {
		q.t.Errorf("the page shows:\n%s\nbut outboxd printed:\n%s", shown, printed)
	}
	p.Stop(q.t)
	q.requireExplainedLog(p)
	q.removeConnector(teardown)
}

// waitForSessionsToEnd waits until the server has noticed that outboxd has stopped.
func (q *quickstart) waitForSessionsToEnd() {
	// A session that sends the binlog lingers, but holds no lease.
	sessions := "SELECT count(*) FROM information_schema.processlist WHERE user = 'outboxd' AND command NOT LIKE 'Binlog Dump%'"
	if q.service == "postgres" {
		sessions = "SELECT count(*) FROM pg_stat_activity WHERE application_name LIKE 'outboxd%'"
	}
	harness.Eventually(q.t, "the server has ended outboxd's sessions", func() bool { return q.count(sessions) == 0 })
}

// removeConnector runs a block that removes a stopped connector, and requires that it leaves no slot.
func (q *quickstart) removeConnector(block string) {
	q.waitForSessionsToEnd()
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
	p := q.paste(strings.Replace(blocks[0], "OUTBOXD_HTTP_ADDR=off", "", 1)) // the harness watches the process over HTTP
	p.WaitActive(q.t)
	q.send("shop", q.block(quickstartDev, "sql", 0))
	q.waitDelivered(p, 1)
	p.Stop(q.t)
	if printed := p.Stdout(); strings.Count(printed, `"eventType":`) != 1 {
		q.t.Errorf("stdout = %q, want the new event", printed)
	}
	q.removeConnector(blocks[1])
}

func (q *quickstart) cleanUp() {
	q.send("shop", q.block(quickstartCleanUp, "sql", 0))
	harness.RunKafkaCommand(q.t, q.block(quickstartCleanUp, "sh", 0))
}
