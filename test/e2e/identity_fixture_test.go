package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// newNamedFixture returns a connector with an explicit name and one topic, whose records say who published them.
func newNamedFixture(t *testing.T, service, delivery string) *fixture {
	t.Helper()
	f := newFixture(t, variant{service, inTopic, harness.Plain}).withName()
	if delivery == "exactly-once" {
		f.exactlyOnce()
	}
	f.topics = f.topics[:1]
	harness.CreateTopics(t, 1, f.topics...)
	f.env["OUTBOXD_TOPIC"] = f.topics[0]
	f.env["OUTBOXD_HEADERS"] = "id,source"
	return f
}

// copyWith returns a fixture for a copy of the environment, with "NAME=value" settings changed.
func (f *fixture) copyWith(settings ...string) *fixture {
	copied := *f
	copied.env = f.command(settings...).Env
	return &copied
}

// neighbor creates another database with an outbox table on the same server.
func (f *fixture) neighbor() harness.Database {
	f.t.Helper()
	db := harness.NewDatabase(f.t, f.service)
	db.CreateOutbox(f.t, harness.Plain)
	return db
}

func databaseName(db harness.Database) string {
	if m, ok := db.(*harness.MySQL); ok {
		return m.Name
	}
	return db.(*harness.Postgres).Name
}

// logOnlyWriter writes the numbered events of one aggregate. It deletes each row in its transaction, so an event that a
// connector passes over is lost for good.
type logOnlyWriter struct {
	db        harness.Database
	table     string
	prefix    string // if set, it writes logical messages instead
	aggregate string
	written   []int
}

func newLogOnlyWriter(db harness.Database, table string) *logOnlyWriter {
	return &logOnlyWriter{db: db, table: table, aggregate: harness.Unique("aggregate-")}
}

func (w *logOnlyWriter) write(t *testing.T) {
	t.Helper()
	seq := len(w.written) + 1
	statements := []string{
		fmt.Sprintf(`INSERT INTO %s (id, aggregate_type, aggregate_id, event_type, payload) VALUES (%d, 'order', '%s', 'made', '{"seq": %[2]d}')`, w.table, seq, w.aggregate),
		"DELETE FROM " + w.table,
	}
	if w.prefix != "" {
		message := fmt.Sprintf(`{"id": "%d", "aggregate_type": "order", "aggregate_id": %q, "event_type": "made", "payload": {"seq": %[1]d}}`, seq, w.aggregate)
		statements = []string{fmt.Sprintf("SELECT pg_logical_emit_message(true, '%s', '%s')", w.prefix, message)}
	}
	tx, err := w.db.SQL().BeginTx(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tx.Rollback() }()
	for _, statement := range statements {
		if _, err := tx.ExecContext(t.Context(), statement); err != nil {
			t.Fatalf("%s: %v", statement, err)
		}
	}
	if err := tx.Commit(); err != nil {
		t.Fatal(err)
	}
	w.written = append(w.written, seq)
}

// requirePublishes writes one more event, and requires that this connector has then published each of w's once, in order.
func (f *fixture) requirePublishes(w *logOnlyWriter) {
	f.t.Helper()
	w.write(f.t)
	var published []int
	f.t.Run("publishes", func(t *testing.T) { // a scope for the connector's own brokers
		harness.Setenv(t, "OUTBOXD_TEST_KAFKA", f.env["OUTBOXD_KAFKA_BROKERS"])
		harness.Eventually(t, "the topic exists", func() bool { return harness.TopicExists(t, f.topics[0]) })
		harness.Eventually(t, "the last event is published", func() bool {
			published = f.publishedNumbers(t, w.aggregate)
			return slices.Contains(published, len(w.written))
		})
	})
	if !slices.Equal(published, w.written) {
		f.t.Fatalf("%s published the events %v of %s, want %v", f.env["OUTBOXD_NAME"], published, w.table, w.written)
	}
}

func (f *fixture) publishedNumbers(t *testing.T, aggregate string) (numbers []int) {
	t.Helper()
	for _, r := range harness.RecordsAt(t, f.level, f.topics...) {
		source := string(r.Headers[len(r.Headers)-1].Value)
		if string(r.Key) != aggregate || !strings.HasPrefix(source, "/"+f.env["OUTBOXD_NAME"]+"/") {
			continue
		}
		var payload struct{ Seq int }
		if err := json.Unmarshal(r.Value, &payload); err != nil {
			t.Fatal(err)
		}
		numbers = append(numbers, payload.Seq)
	}
	return numbers
}

// startRefusal is the expected end of a start: its exit code, its error code, and a text that names the cause.
type startRefusal struct {
	exit        int
	code, cause string
}

var anotherConnectors = &startRefusal{3, "foreign", "another OUTBOXD_NAME"}

// require fails as soon as p becomes active, instead of waiting in vain for its exit.
func (r *startRefusal) require(t *testing.T, p *harness.Process) {
	t.Helper()
	harness.Eventually(t, "the instance exits or becomes active", func() bool { return !p.Running() || isReady(p, "/readyz?role=active") })
	if p.Running() {
		t.Fatalf("the instance is active, want %s", r.code)
	}
	requireExit(t, p, r.exit, r.code, r.cause)
}

func isReady(p *harness.Process, probe string) bool {
	code, _ := p.Get(probe)
	return code == http.StatusOK
}
