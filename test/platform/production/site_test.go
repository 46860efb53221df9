package production

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
)

const broker = "kafka-production"

var (
	aggregateTypes = []string{"order", "invoice"}
	topics         = []string{"outbox.event.order", "outbox.event.invoice"}
)

// site is a database and a broker with their default settings, prepared as the production page says. outboxd reaches
// each through a proxy that counts.
type site struct {
	t    *testing.T
	db   harness.Database
	dir  string       // stands for /etc/outboxd
	page harness.Page // with this site's addresses

	meter      meter
	kafkaProxy *faultproxy.Proxy
}

// newSite has the recommended table, with a column for marking.
func newSite(t *testing.T, service string) *site {
	t.Helper()
	tables := harness.ReadPage(t, "events/outbox-table.md").Blocks(t, "The recommended table", "sql")
	table := []string{tables[0], "ALTER TABLE outbox ADD published_at TIMESTAMPTZ"}
	if !strings.HasPrefix(service, "postgres") {
		table = []string{tables[1], "ALTER TABLE outbox ADD published_at TIMESTAMP(6) NULL"}
	}
	s := newSiteWith(t, service, table)
	s.prepareKafka()
	s.meter.countStatements()

	// The page has no marking. These two come from the page on pollers.
	s.exec("GRANT UPDATE ON outbox TO outboxd")
	s.set("OUTBOXD_MARK_DELIVERED=published_at = now()\n")
	return s
}

// newSiteWith follows the page up to its section on Kafka. table has the statements that create the outbox, and changes
// are pairs of the page's text and its replacement.
func newSiteWith(t *testing.T, service string, table []string, changes ...string) *site {
	t.Helper()
	harness.Disposable(t, service, broker)
	harness.Setenv(t, "OUTBOXD_TEST_KAFKA", harness.RequireEnv(t, "OUTBOXD_TEST_KAFKA_PRODUCTION"))
	s := &site{t: t, db: harness.NewDatabase(t, service), dir: t.TempDir()}
	advertised, listener, _ := strings.Cut(harness.RequireEnv(t, "OUTBOXD_TEST_KAFKA_PRODUCTION_PROXIED"), "=")
	s.kafkaProxy = startProxy(t, advertised, listener)
	s.meter = meter{t: t, db: s.db, user: "outboxd", proxy: startProxy(t, net.JoinHostPort(serverHost, "0"), s.db.Addr())}

	database := nameOf(s.db)
	s.page = harness.ReadPage(t, "operate/production.md", append(changes,
		"/etc/outboxd", s.dir,
		"db.example:5432/shop", s.meter.proxy.Addr()+"/"+database,
		"db.example:3306/shop", s.meter.proxy.Addr()+"/"+database,
		"DATABASE shop", "DATABASE "+database,
		"shop.outbox", database+".outbox",
		"kafka.example:9093", advertised,
		"REPLICATION=3", "REPLICATION=1",
		"groupadd --system outboxd-secrets", "",
		"outboxd-secrets", strconv.Itoa(os.Getgid()),
	)...)
	s.write("outboxd.env", s.page.Blocks(t, "The env file", "ini")[0])
	s.paste(s.page.Blocks(t, "The env file", "sh")...)
	for _, statement := range table {
		s.exec(statement)
	}
	switch db := s.db.(type) {
	case *harness.Postgres:
		s.preparePostgres(db)
	case *harness.MySQL:
		s.prepareMySQL(db)
	}
	return s
}

func startProxy(t *testing.T, address, target string) *faultproxy.Proxy {
	t.Helper()
	proxy, err := faultproxy.Listen(address, target)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(proxy.Close)
	return proxy
}

func (s *site) preparePostgres(db *harness.Postgres) {
	s.t.Helper()
	blocks := s.page.Blocks(s.t, "Postgres", "sql")
	s.execLines(blocks[0])
	s.exec("ALTER ROLE postgres PASSWORD '" + superuserPassword + "'")
	s.exec("ALTER SYSTEM SET log_line_prefix = '" + postgresLogPrefix + "'")
	s.restartWithDefaults()
	db.EnableTLS(s.t, s.newDatabaseAuthority(), serverHost, time.Hour)
	s.exec("REVOKE ALL ON DATABASE " + db.Name + " FROM PUBLIC")
	s.exec("REVOKE ALL ON SCHEMA public FROM PUBLIC")
	s.execLines(blocks[1])
}

func (s *site) prepareMySQL(db *harness.MySQL) {
	s.t.Helper()
	const section = "MySQL or MariaDB"
	settings := regexp.MustCompile(`(?m)^\w+=.*`).FindAllString(s.page.Blocks(s.t, section, "ini")[0], -1)
	harness.Setenv(s.t, "OUTBOXD_TEST_MYSQL_OPTIONS", "--"+strings.Join(settings, " --"))
	s.restartWithDefaults()
	db.EnableTLS(s.t, s.newDatabaseAuthority(), serverHost, time.Hour)
	s.exec("SET PERSIST ssl_ca = @@GLOBAL.ssl_ca, ssl_cert = @@GLOBAL.ssl_cert, ssl_key = @@GLOBAL.ssl_key") // for a restore
	s.execLines(s.page.Blocks(s.t, section, "sql")[0])
	s.set(s.page.Blocks(s.t, "The env file", "ini")[1])
}

func (s *site) restartWithDefaults() {
	s.t.Helper()
	s.db.SQL().SetMaxIdleConns(0) // closes the test's sessions
	defer s.db.SQL().SetMaxIdleConns(4)
	harness.Setenv(s.t, "OUTBOXD_TEST_STOCK", "1")
	harness.Ctl(s.t, "stop", s.db.Service())
	harness.Ctl(s.t, "start", s.db.Service())
}

func (s *site) newDatabaseAuthority() *harness.Authority {
	s.t.Helper()
	ca := harness.NewAuthority(s.t)
	s.write("db-ca.pem", s.read(ca.File))
	return ca
}

// prepareKafka runs the section's commands as an administrator who connects like any other user.
func (s *site) prepareKafka() {
	s.t.Helper()
	s.write("kafka-ca.pem", s.read(filepath.Join(harness.RequireEnv(s.t, "OUTBOXD_TEST_KAFKA_PRODUCTION_CERTIFICATES"), "ca.pem")))
	s.write("admin.properties", `security.protocol=SASL_SSL
ssl.truststore.type=PEM
ssl.truststore.location=kafka-ca.pem
sasl.mechanism=PLAIN
sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username="admin" password="admin-pw";
`)
	s.paste(s.page.Blocks(s.t, "Kafka", "sh")...)
}

func (s *site) path(name string) string { return filepath.Join(s.dir, name) }

func (s *site) read(path string) string {
	s.t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		s.t.Fatal(err)
	}
	return string(text)
}

func (s *site) write(name, text string) {
	s.t.Helper()
	if err := os.WriteFile(s.path(name), []byte(text), 0o600); err != nil {
		s.t.Fatal(err)
	}
}

// passLastDay makes the env file mean what it will once the last day of OUTBOXD_START has passed.
func (s *site) passLastDay() { s.set("OUTBOXD_START=" + harness.ExpiredSnapshot + "\n") }

// set puts lines into the env file, in place of those that set the same variables.
func (s *site) set(lines string) {
	s.t.Helper()
	text := s.read(s.path("outboxd.env"))
	for line := range strings.Lines(lines) {
		name, _, _ := strings.Cut(line, "=")
		text = regexp.MustCompile("(?m)^"+name+"=.*\n").ReplaceAllString(text, "") + line
	}
	s.write("outboxd.env", text)
}

// paste runs shell blocks with outboxd and Kafka's tools.
func (s *site) paste(blocks ...string) {
	s.t.Helper()
	prelude := fmt.Sprintf("set -eo pipefail; cd '%s'; export -f kafka-acls.sh kafka-topics.sh; outboxd() { env -i '%s' \"$@\"; }\n", s.dir, harness.BinaryPath(s.t))
	harness.RunKafkaCommand(s.t, prelude+strings.Join(blocks, ""))
}

func (s *site) isPostgres() bool { return isPostgres(s.db) }

func (s *site) exec(statement string) {
	s.t.Helper()
	execute(s.t, s.db, statement)
}

// execLines runs a block of the page that has a statement on each line.
func (s *site) execLines(block string) {
	s.t.Helper()
	password := strings.TrimSpace(s.read(s.path("db-password")))
	for _, statement := range harness.Statements(block) {
		s.exec(strings.ReplaceAll(statement, "DB-PASSWORD", password))
	}
}

func (s *site) number(query string) int64 {
	s.t.Helper()
	return number(s.t, s.db, query)
}

// renewedSessions returns how often the broker has renewed a SASL session.
func (s *site) renewedSessions() int {
	return strings.Count(strings.Join(harness.ServerLog(s.t, broker), "\n"), "Successfully re-authenticated")
}
