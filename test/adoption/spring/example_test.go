package spring

import (
	"path/filepath"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/support/harness"
)

// As by default, this Postgres has no commit timestamps, and this MySQL has neither GTIDs nor column names in its binlog.
func onEachDatabase(t *testing.T, test func(*testing.T, *site)) {
	t.Parallel()
	for _, server := range []string{"postgres", "mysql-nogtid"} {
		t.Run(server, func(t *testing.T) {
			t.Parallel()
			test(t, newSite(t, server, ""))
		})
	}
}

func TestEachDepositIsAppliedOnceAndInOrder(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, s *site) {
		harness.CreateTopics(t, 3, topic)
		first, second := s.startService(t), s.startProducer(t)
		s.run(t, "check")
		s.connector["OUTBOXD_CHECKPOINT_INTERVAL"] = "1h" // so that the first kill causes duplicates
		outboxd := s.startConnector(t)
		delete(s.connector, "OUTBOXD_CHECKPOINT_INTERVAL")
		writers := startWriters(t, first, second)
		writers.awaitMore(t)
		s.awaitPublished(t)

		outboxd.Kill()
		outboxd = s.startConnector(t)
		first.WaitLog(t, "skipped duplicate", 0)
		writers.awaitMore(t)

		outboxd.Kill()
		writers.awaitMore(t)
		s.db.LosePosition(t)
		recovery, _ := s.startConnector(t).WaitLog(t, "recovered from a lost position", 0)
		recovered, _ := recovery.Fields["published"].(float64)
		expect.AtLeast(t, "the recovered events", recovered, 50)
		writers.awaitMore(t)
		writers.stop()

		s.requireStatement(t, int(writers.committed.Load()))
		s.run(t, "verify", "--wait", "--allow-repeats")
		t.Logf("%d deposits, %v of them recovered, in %d records", writers.committed.Load(), recovered, len(harness.Records(t, topic)))
	})
}

// As on the page, dev starts before the table exists, and the listener before the topic does.
func TestDevPublishesToTheListener(t *testing.T) {
	t.Parallel()
	s := newSite(t, "postgres", "")
	command := harness.Command{Args: []string{"dev"}, Env: map[string]string{
		"OUTBOXD_SOURCE_URL": s.db.URL("cdc"), "OUTBOXD_KAFKA_BROKERS": harness.Brokers(t)[0],
	}}
	s.exec(t, "DROP ROLE outboxd") // a laptop has none
	dev := harness.Start(t, command)
	app := s.startService(t)
	expect.NoError(t, "deposit", app.deposit())
	app.WaitLog(t, "applied event 1", 0)

	dev.Stop(t)
	harness.Start(t, command)
	app.WaitLog(t, "skipped duplicate 1", 0)
	s.requireStatement(t, 1)
}

func TestMigrationsCanBeRepeatedAfterClean(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, s *site) {
		program, err := filepath.Abs("testdata/MigrateAndClean.java")
		expect.NoError(t, "find the program", err)
		expect.Equal(t, "the exit code of migrate and clean", s.java(t, program, s.jdbcURL, s.user, s.password).Wait(t), 0)

		harness.CreateTopics(t, 3, topic)
		app := s.startService(t)
		expect.Equal(t, "whether the service has migrated again", app.hasLogged("Successfully applied 2 migrations"), true)
		s.run(t, "check")
		s.startConnector(t)
		expect.NoError(t, "deposit", app.deposit())
		s.requireStatement(t, 1)
	})
}
