package kafkasecure

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// reader follows docs/operate/production.md on one database.
type reader struct {
	*harness.Outbox
	t    *testing.T
	dir  string       // stands for /etc/outboxd
	page harness.Page // with this test's addresses and names
}

// newReader has a database with an outbox table, and nothing in Kafka.
func newReader(t *testing.T, service string) *reader {
	t.Helper()
	harness.Disposable(t, service)
	r := &reader{Outbox: harness.NewOutboxWithoutTopics(t, service), t: t, dir: t.TempDir()}
	database := filepath.Base(strings.Split(r.DB.URL("cdc"), "?")[0])
	kafkaUser := harness.Unique("outboxd-")
	deadLetters := harness.Unique("letters-")
	harness.DeleteTopicsLater(t, deadLetters)
	r.page = harness.ReadPage(t, "operate/production.md",
		"/etc/outboxd", r.dir,
		"db.example:5432/shop", r.DB.Addr()+"/"+database,
		"db.example:3306/shop", r.DB.Addr()+"/"+database,
		"DATABASE shop", "DATABASE "+database,
		"shop.outbox", database+".outbox",
		"kafka.example:9093", listener(t, "SASL_SSL"),
		"REPLICATION=3", "REPLICATION=1",
		// Other tests share the broker.
		"USERNAME=outboxd", "USERNAME="+kafkaUser,
		"--entity-name outboxd", "--entity-name "+kafkaUser,
		"outboxd.checkpoints", harness.NewCheckpointTopic(t),
		"outbox.dead-letter", deadLetters,
		"groupadd --system outboxd-secrets", "",
		"outboxd-secrets", strconv.Itoa(os.Getgid()),
		"outbox.event.order", r.Topics[0],
		"outbox.event.invoice", r.Topics[1],
	)
	return r
}

func (r *reader) read(path string) string {
	r.t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		r.t.Fatal(err)
	}
	return string(text)
}

func (r *reader) path(name string) string { return filepath.Join(r.dir, name) }

// editEnvFile replaces the lines that set the same variables as the given ones.
func (r *reader) editEnvFile(lines string) {
	r.t.Helper()
	text := r.read(r.path("outboxd.env"))
	for line := range strings.Lines(lines) {
		name, _, _ := strings.Cut(line, "=")
		old := regexp.MustCompile("(?m)^" + name + "=.*\n")
		if !old.MatchString(text) {
			r.t.Fatalf("the env file does not set %s", name)
		}
		text = old.ReplaceAllLiteralString(text, line)
	}
	writeFile(r.t, r.path("outboxd.env"), text)
}

// paste runs shell blocks with outboxd and Kafka's tools.
func (r *reader) paste(blocks ...string) {
	r.t.Helper()
	prelude := fmt.Sprintf("set -eo pipefail; cd '%s'; export -f kafka-acls.sh kafka-topics.sh; outboxd() { env -i '%s' \"$@\"; }\n", r.dir, harness.BinaryPath(r.t))
	harness.RunKafkaCommand(r.t, prelude+strings.Join(blocks, ""))
}

// start starts an outboxd command line. The instances share a host, so each has an HTTP address of its own. If at is
// not nil, the command uses that instance's.
func (r *reader) start(line string, at *harness.Process) *harness.Process {
	r.t.Helper()
	env := map[string]string{}
	if at != nil {
		env["OUTBOXD_HTTP_ADDR"] = strings.TrimPrefix(at.HTTP, "http://")
	}
	return harness.Start(r.t, harness.Command{Args: strings.Fields(line)[1:], Env: env, Dir: r.dir})
}

func (r *reader) requireNoWarning(processes ...*harness.Process) {
	r.t.Helper()
	for _, p := range processes {
		for _, line := range p.Warnings() {
			r.t.Errorf("the page does not explain this warning: %s", line.Text)
		}
	}
}

// run is start for a command that must succeed. It returns the output.
func (r *reader) run(line string, at *harness.Process) string {
	r.t.Helper()
	p := r.start(line, at)
	if code := p.Wait(r.t); code != 0 {
		r.t.Fatalf("%s: exit code %d\n%s", line, code, p.Stdout())
	}
	r.t.Logf("%s\n%s", line, p.Stdout())
	r.requireNoWarning(p)
	return p.Stdout()
}

func (r *reader) exec(statement string) {
	r.t.Helper()
	if _, err := r.DB.SQL().ExecContext(r.t.Context(), statement); err != nil {
		r.t.Fatalf("%s: %v", statement, err)
	}
}

// prepareDatabase gives the server a certificate, and applies the section for its kind.
func (r *reader) prepareDatabase() {
	r.t.Helper()
	ca := harness.NewAuthority(r.t)
	writeFile(r.t, r.path("db-ca.pem"), r.read(ca.File))
	section := "Postgres"
	switch db := r.DB.(type) {
	case *harness.Postgres:
		db.EnableTLS(r.t, ca, "127.0.0.1", time.Hour)
		r.exec("REVOKE ALL ON DATABASE " + db.Name + " FROM PUBLIC")
		r.exec("REVOKE ALL ON SCHEMA public FROM PUBLIC")
	case *harness.MySQL:
		db.EnableTLS(r.t, ca, "127.0.0.1", time.Hour)
		section = "MySQL or MariaDB"
		r.editEnvFile(r.page.Blocks(r.t, "The env file", "ini")[1])
		for line := range strings.Lines(r.page.Blocks(r.t, section, "ini")[0]) {
			needsRestart := strings.HasPrefix(line, "log_bin=") // the server has it
			if strings.Contains(line, "=") && !needsRestart {
				r.exec("SET GLOBAL " + line)
			}
		}
	}
	password := strings.TrimSpace(r.read(r.path("db-password")))
	for statement := range strings.Lines(strings.Join(r.page.Blocks(r.t, section, "sql"), "")) {
		r.exec(strings.ReplaceAll(statement, "DB-PASSWORD", password))
	}
}

// prepareKafka runs the section's commands as an administrator who authenticates like any other user.
func (r *reader) prepareKafka() {
	r.t.Helper()
	ca := authority(r.t).File
	writeFile(r.t, r.path("kafka-ca.pem"), r.read(ca))
	name := user(r.t)
	allowAll(r.t, name)
	writeFile(r.t, r.path("admin.properties"), strings.Join([]string{
		"security.protocol=SASL_SSL", "ssl.truststore.type=PEM", "ssl.truststore.location=" + ca, "sasl.mechanism=SCRAM-SHA-256",
		fmt.Sprintf("sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=%q password=%q;", name, name+"-pw"),
	}, "\n"))
	r.paste(r.page.Blocks(r.t, "Kafka", "sh")...)
	r.Tail = harness.NewTail(r.t, r.Topics...)
}

// deliver commits n events, and waits until all rows have arrived.
func (r *reader) deliver(n int) {
	r.t.Helper()
	r.Commit(r.t, n)
	r.waitDelivered()
}

func (r *reader) waitDelivered() {
	r.t.Helper()
	r.Tail.WaitEvents(r.t, len(r.DB.CommittedEvents(r.t, harness.Plain.Checker())))
}

// The page's env file, SQL and commands lead to a connector that loses and reorders nothing when its log is lost and
// when its active instance dies. Its users have only what the page grants, and nothing warns while all is well.
func TestProductionPage(t *testing.T) {
	t.Parallel()
	for _, service := range []string{"postgres", "mysql"} {
		t.Run(service, func(t *testing.T) {
			t.Parallel()
			r := newReader(t, service)
			r.Commit(t, 100)
			writeFile(t, r.path("outboxd.env"), r.page.Blocks(t, "The env file", "ini")[0])
			r.paste(r.page.Blocks(t, "The env file", "sh")...)
			r.prepareDatabase()
			r.prepareKafka()
			if out := r.run(r.page.Blocks(t, "Check", "sh")[0], nil); strings.Contains(out, "WARN") {
				t.Error("check warns")
			}

			const run = "outboxd run --env-file outboxd.env" // package deployment runs the unit
			commands := r.page.Blocks(t, "First start", "sh")
			status, verify := commands[1], commands[2]
			first := r.start(run, nil)
			first.WaitActive(t)
			r.deliver(100)
			r.run(verify, nil)
			r.run(status, first)
			r.editEnvFile(r.page.Blocks(t, "First start", "ini")[1])
			first.Stop(t)
			r.requireNoWarning(first)
			first = r.start(run, nil)
			first.WaitActive(t)
			second := r.start(run, nil)
			second.WaitReady(t)
			r.deliver(100)
			r.requireNoWarning(first, second)

			// The pause stands for an outage that outlasts the log.
			r.run("outboxd pause --env-file outboxd.env --yes --reason outage", first)
			r.Commit(t, 100)
			r.DB.LosePosition(t)
			r.Commit(t, 100)
			r.start("outboxd resume --env-file outboxd.env --yes", first).Wait(t)
			r.waitDelivered()
			harness.Eventually(t, "an instance has recovered", func() bool {
				return strings.Contains(first.Log()+second.Log(), "recovered from a lost position")
			})

			// Either instance may have the lease after a recovery.
			harness.Eventually(t, "an instance is active", func() bool {
				if second.Status()["state"] == "active" {
					first, second = second, first
				}
				return first.Status()["state"] == "active"
			})
			r.deliver(100)
			r.run(verify, nil) // the checkpoint has passed every event, so none is repeated
			first.Kill()
			second.WaitActive(t)
			r.deliver(100)
			r.run(verify, nil)
			checker.Require(t, checker.Check(r.DB.CommittedEvents(t, harness.Plain.Checker()), harness.Records(t, r.Topics...)), 0)
			if strings.Contains(first.Log()+second.Log(), "kafka-acls.sh") {
				t.Error("an instance asks for an ACL")
			}

			r.run("outboxd purge --env-file outboxd.env --older-than 0s --yes", nil)
			if left := r.DB.CommittedEvents(t, harness.Plain.Checker()); len(left) > 0 {
				t.Errorf("%d rows are left after a purge", len(left))
			}
			second.Stop(t)
			r.run(r.page.Blocks(t, "Clean-up", "sh")[0], nil)
		})
	}
}
