package examples

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
)

// database is a database with the examples' schema.
type database struct {
	harness.Database
	settings map[string]string // the variables that connect an example to it
}

func newDatabase(t *testing.T, service string) database {
	t.Helper()
	if service == "postgres" {
		pg := harness.NewPostgres(t, service)
		pg.Exec(t, "SET LOCAL ROLE cdc;"+schema(t, "schema.sql"))
		return database{pg, map[string]string{
			"DATABASE_URL": pg.URL("cdc"),
			"JDBC_URL":     fmt.Sprintf("jdbc:postgresql://%s/%s?user=cdc&password=cdc-pw", pg.Addr(), pg.Name),
		}}
	}
	my := harness.NewMySQL(t, service)
	for statement := range strings.SplitSeq(strings.TrimSuffix(schema(t, "schema.mysql.sql"), ";\n"), ";\n") {
		my.Exec(t, statement)
	}
	host, port, _ := strings.Cut(my.Addr(), ":")
	dsn := fmt.Sprintf("mysql:host=%s;port=%s;dbname=%s;charset=utf8mb4;user=root", host, port, my.Name)
	return database{my, map[string]string{"MYSQL_DSN": dsn}}
}

func schema(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(checkout(t), "examples", name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func (db database) exec(t *testing.T, statement string) {
	t.Helper()
	if _, err := db.SQL().ExecContext(t.Context(), statement); err != nil {
		t.Fatalf("%.80s: %v", statement, err)
	}
}

// each runs a query, and calls row each time it has scanned a row into dest.
func (db database) each(t *testing.T, query string, row func(), dest ...any) {
	t.Helper()
	rows, err := db.SQL().QueryContext(t.Context(), query)
	if err != nil {
		t.Fatalf("%s: %v", query, err)
	}
	defer rows.Close()
	for rows.Next() {
		if err := rows.Scan(dest...); err != nil {
			t.Fatalf("%s: %v", query, err)
		}
		row()
	}
	if err := rows.Err(); err != nil {
		t.Fatalf("%s: %v", query, err)
	}
}

func (db database) count(t *testing.T, table string) (n int) {
	t.Helper()
	db.each(t, "SELECT count(*) FROM "+table, func() {}, &n)
	return n
}

// lock blocks writes to a table until the returned function is called.
func (db database) lock(t *testing.T, table string) (unlock func()) {
	t.Helper()
	lock, release := "BEGIN; LOCK TABLE "+table+" IN EXCLUSIVE MODE", "ROLLBACK"
	if db.Dialect() == load.MySQL {
		lock, release = "LOCK TABLES "+table+" READ", "UNLOCK TABLES"
	}
	conn, err := db.SQL().Conn(t.Context())
	if err == nil {
		_, err = conn.ExecContext(t.Context(), lock)
	}
	if err != nil {
		t.Fatalf("%s: %v", lock, err)
	}
	unlock = func() { // the second call finds the connection closed
		_, _ = conn.ExecContext(context.Background(), release)
		_ = conn.Close()
	}
	t.Cleanup(unlock)
	return unlock
}

// waiters returns the sessions that wait for the table that lock has locked.
func (db database) waiters(t *testing.T, table string) (sessions []int) {
	t.Helper()
	query := `SELECT pid FROM pg_locks WHERE NOT granted AND relation = '` + table + `'::regclass
		AND database = (SELECT oid FROM pg_database WHERE datname = current_database())`
	if db.Dialect() == load.MySQL {
		query = `SELECT id FROM information_schema.processlist
			WHERE db = database() AND state = 'Waiting for table metadata lock' AND info LIKE 'INSERT INTO ` + table + ` %'`
	}
	var id int
	db.each(t, query, func() { sessions = append(sessions, id) }, &id)
	return sessions
}

// endWaiters ends the sessions that wait for a table. A server would otherwise finish the statement of a killed client,
// which would hide a missing transaction.
func (db database) endWaiters(t *testing.T, table string) {
	t.Helper()
	for _, id := range db.waiters(t, table) {
		if db.Dialect() == load.MySQL {
			// KILL fails if the server has already noticed the closed connection.
			_, _ = db.SQL().ExecContext(t.Context(), fmt.Sprintf("KILL %d", id))
		} else {
			db.exec(t, fmt.Sprintf("SELECT pg_terminate_backend(%d)", id))
		}
	}
	harness.Eventually(t, "no session waits for "+table, func() bool { return len(db.waiters(t, table)) == 0 })
}

// instrumentInbox records in the table deliveries every event that the consumer has handled, including duplicates. It
// also makes the COMMIT of a new event wait while the table commit_gate is locked.
func (db database) instrumentInbox(t *testing.T) {
	t.Helper()
	db.exec(t, `SET LOCAL ROLE cdc;
		CREATE TABLE deliveries (event_id TEXT);
		CREATE FUNCTION record_delivery() RETURNS trigger LANGUAGE plpgsql
			AS 'BEGIN INSERT INTO deliveries VALUES (NEW.event_id); RETURN NEW; END';
		CREATE TRIGGER record_delivery BEFORE INSERT ON inbox FOR EACH ROW EXECUTE FUNCTION record_delivery();

		CREATE TABLE commit_gate ();
		CREATE FUNCTION pass_gate() RETURNS trigger LANGUAGE plpgsql
			AS 'BEGIN LOCK TABLE commit_gate IN ROW EXCLUSIVE MODE; RETURN NULL; END';
		CREATE CONSTRAINT TRIGGER pass_gate AFTER INSERT ON inbox INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION pass_gate()`)
}
