package operations

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// relayTable is one of the table shapes in docs/migrate/polling-relay.md, with the SQL that its poller uses.
type relayTable struct {
	name, pending, claim, sent string
	settings                   int // the index of its block in the section "The mark"
}

var (
	relayTimestamp = relayTable{"time", "published_at IS NULL", "", "published_at = now()", 0}
	relayStatus    = relayTable{"status", "status = 'pending'", "status = 'processing'", "status = 'processed', processed_at = now()", 1}
)

// relayPoller is a polling relay that writes the same records as outboxd.
type relayPoller struct {
	relayTable
	db    *sql.DB
	kafka *kgo.Client
}

// claimRows returns the records of the oldest pending rows.
func (p *relayPoller) claimRows(ctx context.Context, limit int) (records []*kgo.Record, _ error) {
	rows, err := p.db.QueryContext(ctx, fmt.Sprintf("SELECT id, aggregate_type, aggregate_id, event_type, payload FROM outbox WHERE %s ORDER BY id LIMIT %d", p.pending, limit))
	if err != nil {
		return nil, err
	}
	defer func() { _ = rows.Close() }()
	for rows.Next() {
		var id, kind, key, event, payload []byte
		if err := rows.Scan(&id, &kind, &key, &event, &payload); err != nil {
			return nil, err
		}
		records = append(records, &kgo.Record{Topic: "outbox.event." + string(kind), Key: key, Value: payload,
			Headers: []kgo.RecordHeader{{Key: "id", Value: id}, {Key: "eventType", Value: event}, {Key: "aggregateType", Value: kind}}})
	}
	if err := rows.Err(); err != nil {
		return nil, err
	}
	return records, p.update(ctx, p.claim, records)
}

func (p *relayPoller) update(ctx context.Context, assignment string, records []*kgo.Record) error {
	if assignment == "" {
		return nil
	}
	for _, r := range records { // one at a time, to lock nothing else
		if _, err := p.db.ExecContext(ctx, "UPDATE outbox SET "+assignment+" WHERE id = "+string(r.Headers[0].Value)); err != nil {
			return err
		}
	}
	return nil
}

func (p *relayPoller) poll(ctx context.Context) error {
	records, err := p.claimRows(ctx, 20)
	if err == nil {
		err = p.kafka.ProduceSync(ctx, records...).FirstErr()
	}
	if err == nil {
		err = p.update(ctx, p.sent, records)
	}
	return err
}

// start polls until the returned function is called, which waits for the current batch.
func (p *relayPoller) start(t *testing.T) (stop func()) {
	stopped := make(chan struct{})
	var polling sync.WaitGroup
	polling.Go(func() {
		for {
			if err := p.poll(context.Background()); err != nil {
				t.Errorf("poller: %v", err)
				return
			}
			select {
			case <-stopped:
				return
			case <-time.After(20 * time.Millisecond):
			}
		}
	})
	stop = sync.OnceFunc(func() { close(stopped); polling.Wait() })
	t.Cleanup(stop)
	return stop
}

const relayPage = "migrate/polling-relay.md"

// TestPollingRelayGuide goes from a poller to outboxd, back, and forward again, while the application keeps writing.
// It has the settings that a user writes. Those that check prints are in the production test.
//
//test:tier nightly
func TestPollingRelayGuide(t *testing.T) {
	// The usual cases have each database, each shape and each mode at least once.
	shapes := map[string]relayTable{"postgres": relayStatus, "mysql": relayStatus, "mariadb": relayTimestamp}
	e2e.EachParallel(t, e2e.PlainDatabases, func(t *testing.T, v e2e.Variant) {
		for _, table := range harness.SelectCases([]relayTable{relayTimestamp, relayStatus}, shapes[v.Service]) {
			t.Run(table.name, func(t *testing.T) {
				t.Parallel()
				f := e2e.NewFixture(t, v)
				if (table == relayStatus) == (v.Service == "mysql") { // with the extra cases, each database and each shape has both modes
					f.ExactlyOnce()
				}
				followRelayGuide(t, f.WithTopics(), table)
			})
		}
	})
}

func followRelayGuide(t *testing.T, f *e2e.Fixture, table relayTable) {
	settings, _, err := config.ParseEnvFile(strings.NewReader(e2e.CodeBlocks(t, relayPage, "The mark", "ini")[table.settings]))
	if err != nil {
		t.Fatal(err)
	}
	f.Set(settings...)
	kafka, err := kgo.NewClient(kgo.SeedBrokers(harness.Brokers(t)...))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(kafka.Close)
	poller := &relayPoller{table, f.DB.SQL(), kafka}
	unmarked, duplicates := "published_at IS NULL", 0
	var leftOut []checker.Event
	if table == relayStatus {
		unmarked = "status <> 'processed' OR processed_at IS NULL"
		f.Exec("ALTER TABLE outbox DROP published_at, ADD status VARCHAR(20) NOT NULL DEFAULT 'pending', ADD processed_at TIMESTAMP(3) NULL")
		f.CommitEvent("obsolete", 10)
		leftOut = f.CommittedEvents()
		f.Exec("UPDATE outbox SET status = 'failed'")
		f.Env["OUTBOXD_SNAPSHOT_WHERE"] += " AND status <> 'failed'"
	}
	if f.IsPostgres() {
		f.Exec("REVOKE UPDATE ON outbox FROM cdc")
	}
	writers := f.StartLoad(100)
	stopPoller := poller.start(t)
	f.WaitRecords(50)

	f.ExecScript(strings.Replace(e2e.CodeBlocks(t, relayPage, "", "sql")[0], "TO outboxd", "TO "+f.MarkingUser(), 1))
	stopPoller()
	harness.Eventually(t, "rows are pending", func() bool { return f.MarkingCount(table.pending) >= 10 })
	if table == relayStatus { // the poller dies in the middle of a batch
		duplicates = 2
		claimed, err := poller.claimRows(t.Context(), 2*duplicates)
		if err == nil {
			err = kafka.ProduceSync(t.Context(), claimed[:duplicates]...).FirstErr()
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	forward := func() *harness.Process {
		p := f.StartActive("OUTBOXD_START=snapshot")
		f.WaitResumed()
		return p
	}
	p := forward()

	p.Stop(t)
	f.PasteShell(strings.Replace(e2e.CodeBlocks(t, relayPage, "Going back", "sh")[0], " --env-file outboxd.env", "", 1))
	stopPoller = poller.start(t)
	f.WaitResumed()

	stopPoller()
	p = forward()
	f.StopLoad(writers)
	want := e2e.Without(f.CommittedEvents(), leftOut)
	f.Tail.WaitEvents(t, len(want))
	p.Stop(t)
	checker.Require(t, f.Compare("polling relay", want), duplicates)
	if n := f.MarkingCount(unmarked); n != len(leftOut) || table == relayStatus && f.MarkingCount("status = 'failed' AND aggregate_id = 'obsolete'") != 1 {
		t.Errorf("%d rows are not marked, want %d", n, len(leftOut))
	}

	// The poller's rows are purged only on request.
	if out := f.AllowPurge().Run(0, "purge", "--older-than", "0s", "--yes"); !strings.Contains(out, "--include-left-out") || f.MarkingCount("true") == 0 {
		t.Fatalf("purge printed %s", out)
	}
	command := f.RunProcess(0, "purge", "--older-than", "0s", "--include-left-out", "--yes")
	if n := f.MarkingCount("true"); n != 0 || !strings.Contains(command.Log(), "including left-out rows") {
		t.Errorf("%d rows remain after\n%s%s", n, command.Stdout(), command.Log())
	}
}

// Two kinds of events have their keys in different members. check notices that, although the newest row has the
// configured one, and the page's column gives each kind its key. A value is built in the same way.
//
//test:tier nightly
func TestKeyFromEitherMember(t *testing.T) {
	e2e.EachParallel(t, e2e.PlainDatabases, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		f.Exec("ALTER TABLE outbox DROP aggregate_id")
		commit := func(members ...string) {
			for _, member := range members {
				f.Exec(fmt.Sprintf(`INSERT INTO outbox (aggregate_type, event_type, payload) VALUES ('%s', 'Changed', '{%s}')`, f.Types[0], member))
			}
		}
		commit(`"user_id": "u1"`, `"order_id": 1`)
		f.Set("OUTBOXD_START=snapshot", "OUTBOXD_COLUMN_AGGREGATE_ID=$.order_id")
		expect.Contains(t, "check's output", f.Run(0, "check"), "1 of 2 recent rows", relayPage+"#the-key")

		keyRecipes := e2e.CodeBlocks(t, relayPage, "The key", "sql")
		if f.IsPostgres() {
			f.Exec(keyRecipes[1])
			f.Exec("ALTER TABLE outbox ADD body TEXT")
			f.Exec(`CREATE FUNCTION outbox_body() RETURNS trigger LANGUAGE plpgsql AS $$
				BEGIN NEW.body := json_build_object('data', NEW.payload); RETURN NEW; END $$;
				CREATE TRIGGER outbox_body BEFORE INSERT ON outbox FOR EACH ROW EXECUTE FUNCTION outbox_body();
				UPDATE outbox SET body = json_build_object('data', payload)`)
		} else {
			f.Exec(keyRecipes[0])
			f.Exec("ALTER TABLE outbox ADD body JSON AS (JSON_OBJECT('data', payload)) VIRTUAL")
		}
		f.Set("OUTBOXD_COLUMN_AGGREGATE_ID=", "OUTBOXD_COLUMN_PAYLOAD=body")
		expect.Lacks(t, "check's output with the column", f.Run(0, "check"), "would be rejected")

		p := f.StartActive()
		commit(`"user_id": "u2"`, `"order_id": 2`)
		f.Tail.WaitRecords(t, 4)
		p.Stop(t)
		var keys []string
		for _, r := range harness.Records(t, f.Topics...) {
			keys = append(keys, string(r.Key))
			expect.Contains(t, "value", string(r.Value), `{"data"`, "_id")
		}
		slices.Sort(keys)
		expect.Equal(t, "keys", strings.Join(keys, " "), "1 2 u1 u2")
	})
}
