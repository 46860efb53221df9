package production

import (
	"context"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"net/url"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

const shopPartitions = 5 // not the env file's number

// shopTopics are named after the event types. The first two are about orders.
var shopTopics = []string{"OrderPlaced", "OrderPaid", "UserRegistered"}

// team has an outbox table and a poller.
type team struct {
	service   string
	table     []string // statements
	language  string   // of the poller
	script    string
	sent      string // the poller's mark, as a condition
	setSent   string
	setNew    string
	setFailed string
	failed    string // the condition for a row on which the poller has given up
	wraps     bool   // its value has the payload as a member
}

var teams = []team{
	{
		service: "mysql", language: "php", script: "poller.php",
		table: []string{`CREATE TABLE outbox (
			id BIGINT UNSIGNED AUTO_INCREMENT PRIMARY KEY, event_type VARCHAR(100) NOT NULL, payload JSON NOT NULL,
			status ENUM('pending', 'processing', 'processed', 'failed') NOT NULL DEFAULT 'pending', attempts INT NOT NULL DEFAULT 0,
			created_at DATETIME(3) NOT NULL DEFAULT CURRENT_TIMESTAMP(3), processed_at DATETIME(3) NULL, INDEX (status, created_at))`},
		sent: "status = 'processed'", setSent: "status = 'processed', processed_at = created_at", setNew: "status = 'pending', processed_at = NULL",
		setFailed: "status = 'failed', attempts = 5", failed: "attempts = 5",
	},
	{
		service: "postgres", language: "python", script: "poller.py", wraps: true,
		table: []string{`CREATE TABLE outbox (
			id BIGSERIAL PRIMARY KEY, aggregate_type VARCHAR(255) NOT NULL, aggregate_id VARCHAR(255) NOT NULL,
			event_type VARCHAR(255) NOT NULL, payload JSONB NOT NULL, created_at TIMESTAMP NOT NULL DEFAULT now(),
			published_at TIMESTAMP, retry_count INT NOT NULL DEFAULT 0)`,
			"CREATE INDEX ON outbox (id) WHERE published_at IS NULL"},
		sent: "published_at IS NOT NULL", setSent: "published_at = created_at", setNew: "published_at = NULL",
		setFailed: "retry_count = 5", failed: "retry_count = 5",
	},
}

// shopEvent is the nth event of the application.
type shopEvent int

func (e shopEvent) topic() string { return shopTopics[int(e)%len(shopTopics)] }
func (e shopEvent) key() string   { return fmt.Sprint(1000 + int(e)%41) }

func (e shopEvent) kind() string {
	if strings.HasPrefix(e.topic(), "User") {
		return "user"
	}
	return "order"
}

func (e shopEvent) payload() string {
	return fmt.Sprintf(`{"n": %d, "%s_id": %s, "total": 12.50, "note": "café/bar"}`, e, e.kind(), e.key())
}

// shop is a team's application, with a consumer that does not change.
type shop struct {
	*site
	team
	consumer *harness.Tail
	first    shopEvent          // the earlier ones have expired from the topics, or have been examined
	late     map[shopEvent]bool // the failed ones, which only outboxd sends

	mu   sync.Mutex
	next shopEvent
}

// insert writes the next n events in one transaction.
func (s *shop) insert(ctx context.Context, n int, commit bool) error {
	columns, rows := "event_type, payload", []string{}
	if s.isPostgres() {
		columns = "aggregate_type, aggregate_id, " + columns
	}
	first := s.written()
	for e := first; e < first+shopEvent(n); e++ {
		values := []string{e.topic(), e.payload()}
		if s.isPostgres() {
			values = append([]string{e.kind(), e.key()}, values...)
		}
		rows = append(rows, "('"+strings.Join(values, "', '")+"')")
	}
	tx, err := s.db.SQL().BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()
	if _, err := tx.ExecContext(ctx, "INSERT INTO outbox ("+columns+") VALUES "+strings.Join(rows, ", ")); err != nil || !commit {
		return err
	}
	if err := tx.Commit(); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.next += shopEvent(n)
	return nil
}

func (s *shop) written() shopEvent {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.next
}

// addHistory writes n rows that are some days old, with gaps in their ids. The poller has given up on one in 500.
func (s *shop) addHistory(n, days int) {
	s.t.Helper()
	const batch = 500
	before := s.number("SELECT coalesce(max(id), 0) FROM outbox")
	for range n / batch {
		require.NoError(s.t, "roll back an event", s.insert(s.t.Context(), 1, false))
		require.NoError(s.t, "write events", s.insert(s.t.Context(), batch, true))
		s.late[s.written()-1] = true
		s.exec(fmt.Sprintf("UPDATE outbox SET %s WHERE id = %d", s.setFailed, s.number("SELECT max(id) FROM outbox")))
	}
	s.exec(fmt.Sprintf("UPDATE outbox SET created_at = created_at - INTERVAL '%d' DAY WHERE id > %d", days, before))
}

// startWriting writes events until stop is called, and rolls some back.
func (s *shop) startWriting() (stop func()) {
	stopping := make(chan struct{})
	var writing sync.WaitGroup
	writing.Go(func() {
		for i := 0; ; i++ {
			select {
			case <-stopping:
				return
			case <-time.After(2 * time.Second / eventsPerSecond):
			}
			if err := s.insert(context.Background(), 1+i%3, i%20 != 0); err != nil {
				s.t.Errorf("write events: %v", err)
				return
			}
		}
	})
	stop = sync.OnceFunc(func() { close(stopping); writing.Wait() })
	s.t.Cleanup(stop)
	return stop
}

// awaitWritten waits until the application has written some more events.
func (s *shop) awaitWritten() {
	s.t.Helper()
	want := s.written() + eventsPerSecond
	harness.Eventually(s.t, "the application has written more events", func() bool { return s.written() >= want })
}

// awaitMarked waits until the rows that exist now have the poller's mark, except for the failed ones.
func (s *shop) awaitMarked() {
	s.t.Helper()
	unmarked := fmt.Sprintf("SELECT count(*) FROM outbox WHERE NOT (%s OR %s) AND id <= %d", s.sent, s.failed, s.number("SELECT max(id) FROM outbox"))
	harness.Eventually(s.t, "the rows are marked", func() bool { return s.number(unmarked) == 0 })
}

// awaitProgress waits until new events have been sent and marked.
func (s *shop) awaitProgress() {
	s.t.Helper()
	s.awaitWritten()
	s.awaitMarked()
}

func (s *shop) startPoller() *harness.Process {
	s.t.Helper()
	database := fmt.Sprintf("postgres://postgres:%s@%s/%s", superuserPassword, s.db.Addr(), nameOf(s.db))
	if !s.isPostgres() {
		s.exec("CREATE USER IF NOT EXISTS poller IDENTIFIED BY 'poller-pw'")
		s.exec("GRANT SELECT, UPDATE ON outbox TO poller")
		address := url.URL{Host: s.db.Addr()}
		database = fmt.Sprintf("mysql:host=%s;port=%s;dbname=%s;user=poller;password=poller-pw", address.Hostname(), address.Port(), nameOf(s.db))
	}
	script, err := filepath.Abs(filepath.Join("pollers", s.script))
	require.NoError(s.t, "find the poller", err)
	tool := harness.Output(s.t, harness.RequireEnv(s.t, "OUTBOXD_TEST_CTL"), "tool", s.language)
	return harness.Start(s.t, harness.Command{
		Binary: filepath.Join(tool, "bin", s.language),
		Args:   []string{script},
		Env:    map[string]string{"DATABASE": database, "BROKERS": strings.Join(harness.Brokers(s.t), ",")},
	})
}

// eventOf returns the event of a record, which must be the record that the poller makes of it.
func (s *shop) eventOf(r checker.Record) shopEvent {
	s.t.Helper()
	var got, want any
	var parts struct {
		N       shopEvent
		Payload struct{ N shopEvent }
	}
	require.NoError(s.t, "decode a value", json.Unmarshal(r.Value, &parts))
	e := max(parts.N, parts.Payload.N)
	value, hasHeaders := e.payload(), slices.ContainsFunc(r.Headers, func(h checker.Header) bool { return h.Name == "source" && string(h.Value) == "shop" })
	if s.wraps {
		value, hasHeaders = fmt.Sprintf(`{"aggregate_type": %q, "aggregate_id": %q, "payload": %s}`, e.kind(), e.key(), value), true
	}
	require.NoError(s.t, "decode a value", json.Unmarshal(r.Value, &got))
	require.NoError(s.t, "decode the expected value", json.Unmarshal([]byte(value), &want))
	partition := int32(crc32.ChecksumIEEE([]byte(e.key())) % shopPartitions) // librdkafka's default
	if r.Topic != e.topic() || string(r.Key) != e.key() || r.Partition != partition || !reflect.DeepEqual(got, want) || !hasHeaders {
		s.t.Fatalf("event %d has the record %s with the value %s, want %s/%d with the key %s, the value %s and the poller's headers",
			e, &r, r.Value, e.topic(), partition, e.key(), value)
	}
	return e
}

// expectEachEventOnce reads what the consumer has received since the last call. That must be the events from first on,
// each once and in order within its topic and key, and the late ones. The application must have stopped.
func (s *shop) expectEachEventOnce() {
	s.t.Helper()
	s.awaitMarked()
	s.consumer.WaitRecords(s.t, len(harness.Records(s.t, shopTopics...)))
	want := int(s.written() - s.first)
	for e := range s.late {
		if e < s.first {
			want++
		}
	}
	records, seen, latest := s.consumer.Take(), map[shopEvent]bool{}, map[string]shopEvent{}
	for _, r := range records {
		e := s.eventOf(r)
		if seen[e] || !s.late[e] && (e < s.first || e < latest[e.topic()+e.key()]) {
			s.t.Fatalf("event %d is repeated or out of order: %s", e, &r)
		}
		seen[e], latest[e.topic()+e.key()] = true, max(e, latest[e.topic()+e.key()])
	}
	require.Equal(s.t, "consumed events", len(records), want)
	clear(s.late)
	s.t.Logf("%d events, each once", len(records))
	s.first = s.written()
}
