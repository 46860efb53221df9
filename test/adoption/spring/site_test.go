// Package spring runs examples/spring on real servers, by itself and with each recipe of docs/events/spring-recipes.md.
// The recipe for Testcontainers needs a container engine, so test/platform/deployment runs it.
package spring

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

const (
	checkout = "../../../"
	ctl      = checkout + "test/support/services/ctl"
	topic    = "outbox.event.account"
)

func TestMain(m *testing.M) { harness.Main(m) }

// A site is a build of the example with its servers. They are exclusive, because the example has fixed names for its
// topic, its consumer group and outboxd's role.
type site struct {
	db             harness.Database
	jdbcURL        string
	user, password string // of the service
	classPath      string
	connector      map[string]string // outboxd's environment
}

func newSite(t *testing.T, server, recipe string) *site {
	t.Helper()
	s := &site{classPath: harness.Output(t, "./build", t.TempDir(), recipe)}
	harness.Disposable(t, "kafka", server)
	s.db = harness.NewDatabase(t, server)
	s.connector = map[string]string{
		"OUTBOXD_KAFKA_BROKERS":    harness.Brokers(t)[0],
		"OUTBOXD_ON_LOST_POSITION": "recover",
	}
	switch db := s.db.(type) {
	case *harness.Postgres:
		// The service owns the database, and is no superuser. outboxd has only what the migration grants.
		s.jdbcURL = fmt.Sprintf("jdbc:postgresql://%s/%s", db.Addr(), db.Name)
		s.user, s.password = "cdc", "cdc-pw"
		db.Exec(t, "CREATE ROLE outboxd LOGIN REPLICATION PASSWORD 'outboxd-pw'")
		s.connector["OUTBOXD_SOURCE_URL"] = strings.Replace(db.URL("cdc"), "cdc:cdc-pw", "outboxd:outboxd-pw", 1)
		s.connector["OUTBOXD_POSTGRES_PUBLICATION"] = "outbox"
		s.connector["OUTBOXD_PURGE_AFTER"] = "5d"
	case *harness.MySQL:
		s.jdbcURL = fmt.Sprintf("jdbc:mysql://%s/%s", db.Addr(), db.Name)
		s.user = "root"
		s.connector["OUTBOXD_SOURCE_URL"] = db.URL("cdc")
	}
	return s
}

func (s *site) startConnector(t *testing.T) *harness.Process {
	t.Helper()
	p := harness.Start(t, harness.Command{Env: s.connector})
	p.WaitActive(t)
	return p
}

// run requires that a command of outboxd succeeds.
func (s *site) run(t *testing.T, args ...string) {
	t.Helper()
	if p := harness.Start(t, harness.Command{Args: args, Env: s.connector}); p.Wait(t) != 0 {
		t.Fatalf("outboxd %s failed:\n%s", args[0], p.Stdout())
	}
}

func (s *site) exec(t *testing.T, statement string) {
	t.Helper()
	_, err := s.db.SQL().ExecContext(t.Context(), statement)
	expect.NoError(t, statement, err)
}

// numbers returns the only column of a query.
func (s *site) numbers(t *testing.T, query string) (column []int) {
	t.Helper()
	rows, err := s.db.SQL().QueryContext(t.Context(), query)
	expect.NoError(t, query, err)
	defer rows.Close()
	for rows.Next() {
		var n int
		expect.NoError(t, query, rows.Scan(&n))
		column = append(column, n)
	}
	expect.NoError(t, query, rows.Err())
	return column
}

// awaitPublished waits until Kafka has each row that is committed now.
func (s *site) awaitPublished(t *testing.T) {
	t.Helper()
	harness.NewTail(t, topic).WaitEvents(t, len(s.numbers(t, "SELECT id FROM outbox")))
}

// consumed reports whether the example's consumer group has committed past every record.
func consumed(t *testing.T) bool {
	t.Helper()
	admin, err := kadm.NewOptClient(kgo.SeedBrokers(harness.Brokers(t)...))
	expect.NoError(t, "connect to Kafka", err)
	defer admin.Close()
	offsets, err := admin.FetchOffsets(t.Context(), "statements")
	return err == nil && !slices.ContainsFunc(harness.Records(t, topic), func(r checker.Record) bool {
		return offsets[topic][r.Partition].At <= r.Offset
	})
}

// requireStatement waits for the consumer, and requires that it has applied each deposit once and in order. Every
// deposit adds 1, so the statement's balances must count up from 1.
func (s *site) requireStatement(t *testing.T, deposits int) {
	t.Helper()
	s.awaitPublished(t)
	harness.Eventually(t, "the consumer has committed its offsets", func() bool { return consumed(t) })
	balances := s.numbers(t, "SELECT balance FROM statement_lines ORDER BY id")
	for i, balance := range balances {
		if balance != i+1 {
			t.Fatalf("line %d of the statement has the balance %d: %v", i+1, balance, balances)
		}
	}
	expect.Equal(t, "the statement's lines", len(balances), deposits)
	expect.Equal(t, "the account's balance", s.numbers(t, "SELECT balance FROM accounts WHERE id = 'alice'")[0], deposits)
}
