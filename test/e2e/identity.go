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

// NewNamedFixture returns a connector with an explicit name and one topic, whose records say who published them.
func NewNamedFixture(t *testing.T, service, delivery string) *Fixture {
	t.Helper()
	f := NewFixture(t, Variant{service, InTopic, harness.Plain}).WithName()
	if delivery == "exactly-once" {
		f.ExactlyOnce()
	}
	f.Topics = f.Topics[:1]
	harness.CreateTopics(t, 1, f.Topics...)
	f.Env["OUTBOXD_TOPIC"] = f.Topics[0]
	f.Env["OUTBOXD_HEADERS"] = "id,source"
	return f
}

// CopyWith returns a fixture for a copy of the environment, with "NAME=value" settings changed.
func (f *Fixture) CopyWith(settings ...string) *Fixture {
	copied := *f
	copied.Env = f.Command(settings...).Env
	return &copied
}

func DatabaseName(db harness.Database) string {
	if m, ok := db.(*harness.MySQL); ok {
		return m.Name
	}
	return db.(*harness.Postgres).Name
}

// LogOnlyWriter writes the numbered events of one aggregate. It deletes each row in its transaction, so an event that a
// connector passes over is lost for good.
type LogOnlyWriter struct {
	db        harness.Database
	table     string
	Prefix    string // if set, it writes logical messages instead
	Aggregate string
	written   []int
	lastID    *int // shared by the writers of one table
}

func NewLogOnlyWriter(db harness.Database, table string) *LogOnlyWriter {
	return &LogOnlyWriter{db: db, table: table, Aggregate: harness.Unique("aggregate-"), lastID: new(int)}
}

// OtherAggregate returns a second writer for w's table. The two never use the same id.
func (w *LogOnlyWriter) OtherAggregate() *LogOnlyWriter {
	other := NewLogOnlyWriter(w.db, w.table)
	other.lastID = w.lastID
	return other
}

func (w *LogOnlyWriter) Write(t *testing.T) {
	t.Helper()
	seq := len(w.written) + 1
	*w.lastID++
	statements := []string{
		fmt.Sprintf(`INSERT INTO %s (id, aggregate_type, aggregate_id, event_type, payload) VALUES (%d, 'order', '%s', 'made', '{"seq": %d}')`, w.table, *w.lastID, w.Aggregate, seq),
		"DELETE FROM " + w.table,
	}
	if w.Prefix != "" {
		message := fmt.Sprintf(`{"id": "%d", "aggregate_type": "order", "aggregate_id": %q, "event_type": "made", "payload": {"seq": %d}}`, *w.lastID, w.Aggregate, seq)
		statements = []string{fmt.Sprintf("SELECT pg_logical_emit_message(true, '%s', '%s')", w.Prefix, message)}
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

// RequirePublishes writes one more event, and requires that this connector has then published each of w's once, in order.
func (f *Fixture) RequirePublishes(w *LogOnlyWriter) {
	f.T.Helper()
	w.Write(f.T)
	var published []int
	f.T.Run("publishes", func(t *testing.T) { // a scope for the connector's own brokers
		harness.Setenv(t, "OUTBOXD_TEST_KAFKA", f.Env["OUTBOXD_KAFKA_BROKERS"])
		harness.Eventually(t, "the topic exists", func() bool { return harness.TopicExists(t, f.Topics[0]) })
		harness.Eventually(t, "the last event is published", func() bool {
			published = f.PublishedNumbers(t, w.Aggregate)
			return slices.Contains(published, len(w.written))
		})
	})
	if !slices.Equal(published, w.written) {
		f.T.Fatalf("%s published the events %v of %s, want %v", f.Env["OUTBOXD_NAME"], published, w.table, w.written)
	}
}

func (f *Fixture) PublishedNumbers(t *testing.T, aggregate string) (numbers []int) {
	t.Helper()
	for _, r := range harness.RecordsAt(t, f.Level, f.Topics...) {
		source := string(r.Headers[len(r.Headers)-1].Value)
		if string(r.Key) != aggregate || !strings.HasPrefix(source, "/"+f.Env["OUTBOXD_NAME"]+"/") {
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

// StartRefusal is the expected end of a start: its exit code, its error code, and a text that names the cause.
type StartRefusal struct {
	Exit        int
	Code, Cause string
}

var AnotherConnectors = &StartRefusal{3, "foreign", "another OUTBOXD_NAME"}

// Require fails as soon as p becomes active, instead of waiting in vain for its exit.
func (r *StartRefusal) Require(t *testing.T, p *harness.Process) {
	t.Helper()
	harness.Eventually(t, "the instance exits or becomes active", func() bool { return !p.Running() || IsReady(p, "/readyz?role=active") })
	if p.Running() {
		t.Fatalf("the instance is active, want %s", r.Code)
	}
	RequireExit(t, p, r.Exit, r.Code, r.Cause)
}

func IsReady(p *harness.Process, probe string) bool {
	code, _ := p.Get(probe)
	return code == http.StatusOK
}
