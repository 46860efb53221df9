package spring

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/support/harness"
)

// Hibernate's one-way @OneToMany inserts an event with a NULL key, and sets that with an UPDATE.
func TestEventsOfAOneWayAssociationHaveTheirKey(t *testing.T) {
	t.Parallel()
	s := newSite(t, "postgres", "")
	harness.CreateTopics(t, 1, topic)
	db := s.db.(*harness.Postgres)
	migrations, err := filepath.Glob(checkout + "examples/spring/src/main/resources/db/migration/postgresql/*.sql")
	require.NoError(t, "find the migrations", err)
	for _, path := range migrations {
		migration, err := os.ReadFile(path)
		require.NoError(t, "read a migration", err)
		db.Exec(t, "SET LOCAL ROLE cdc; "+string(migration))
	}
	db.Exec(t, "ALTER TABLE outbox ALTER aggregate_id DROP NOT NULL")
	program, err := filepath.Abs("testdata/SaveOwnedEvents.java")
	require.NoError(t, "find the program", err)

	var want []string
	publish := func(account string, connector *harness.Process) {
		t.Helper()
		connector.WaitActive(t)
		require.Equal(t, "the program's exit code", s.java(t, program, s.jdbcURL, s.user, s.password, account).Wait(t), 0)
		want = append(want, account+` {"balance": 1}`, account+` {"balance": 2}`)
		harness.NewTail(t, topic).WaitRecords(t, len(want))
		connector.Stop(t)
		var got []string
		for _, r := range harness.Records(t, topic) {
			got = append(got, string(r.Key)+" "+string(r.Value))
		}
		require.Equal(t, "the records", strings.Join(got, ", "), strings.Join(want, ", "))
		expect.Lacks(t, "the log", connector.Log(), "updated")
		db.Exec(t, "DELETE FROM outbox") // the next connector is a new one
	}

	own := map[string]string{"OUTBOXD_SOURCE_URL": db.URL("cdc"), "OUTBOXD_KAFKA_BROKERS": harness.Brokers(t)[0]}
	publish("dev", harness.Start(t, harness.Command{Args: []string{"dev"}, Env: own}))
	publish("migration", harness.Start(t, harness.Command{Env: s.connector}))
	s.run(t, "teardown", "--yes", "--keep-publication", "--abandon", "--reason", "the next connector creates its own")
	publish("own", harness.Start(t, harness.Command{Env: own}))
}
