package upgrade

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"flag"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/release"
	"github.com/outboxd/outboxd/internal/base/release/storedtest"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
)

var record = flag.Bool("record", false, "save what the latest release stores in package storedtest")

var (
	postgresFile  = setup{service: "postgres", mode: fileCheckpoint}
	postgresTopic = setup{service: "postgres", mode: topicCheckpoint}
	postgresOnce  = setup{service: "postgres", mode: exactlyOnce}
	mysqlFile     = setup{service: "mysql-nogtid", mode: fileCheckpoint}
	mysqlTopic    = setup{service: "mysql", mode: topicCheckpoint}
	mariadbTopic  = setup{service: "mariadb", mode: topicCheckpoint}
)

// scenarios together leave every kind of stored state. Package internal/selftest/stored lists them too.
var scenarios = []struct {
	name   string
	run    func(*recording)
	setups []setup
}{
	{"excluded", (*recording).excludeAndPurge, []setup{postgresFile, postgresTopic, mysqlFile, mysqlTopic, mariadbTopic}},
	{"snapshot", (*recording).interruptSnapshot, []setup{postgresFile, postgresTopic, mysqlFile, mysqlTopic, mariadbTopic}},
	{"recovery", (*recording).interruptRecovery, []setup{postgresFile, postgresTopic,
		{service: "mysql", mode: fileCheckpoint, exclusive: true}, {service: "mysql", mode: topicCheckpoint, exclusive: true}}},
	{"paused", (*recording).parkAndPause, []setup{postgresOnce, mysqlFile}},
	{"refused", (*recording).stopInsideTransaction, []setup{postgresFile, mysqlTopic}},
	{"adding", (*recording).interruptAddition, []setup{postgresFile, mysqlTopic}},
	{"long-ledger", (*recording).leaveOutManyRows, []setup{postgresTopic}},
	{"teardown", (*recording).interruptTeardown, []setup{postgresTopic, mysqlTopic}},
	{"cutover", (*recording).prepareCutover, []setup{postgresFile, postgresTopic}},
	{"tenants", (*recording).followPattern, []setup{postgresTopic, mysqlFile}},
	{"attached", (*recording).markAttachedPartition, []setup{postgresFile, postgresTopic}},
	{"large", (*recording).countManyRows, []setup{postgresFile}},
	{"unlogged-tenant", (*recording).interruptTenant, []setup{postgresFile}},
	{"hidden-update", (*recording).stopAtHiddenUpdate, []setup{postgresFile}},
	{"baseline", (*recording).beginTallyLate, []setup{postgresFile}},
	{"sequence", (*recording).countBySequence, []setup{postgresFile}},
	{"truncated", (*recording).truncate, []setup{mysqlFile}},
	{"deleted", (*recording).deleteCheckpoint, []setup{postgresFile, mysqlTopic}},
	{"moved", (*recording).moveTwice, []setup{postgresTopic, mysqlFile}},
	{"lost", (*recording).loseRecords, []setup{postgresFile, mysqlTopic}},
	{"erased", (*recording).eraseRows, []setup{postgresFile, mysqlTopic}},
	{"broken", (*recording).writeBelowEnd, []setup{postgresTopic, mysqlFile}},
}

// With -record, it saves the fixtures of the latest release. As an extra case, it checks that the current binary gets
// through each scenario, so that the next release can be recorded.
func TestRecordStoredState(t *testing.T) {
	if !*record && !harness.ExtraCases() {
		t.Skip("it needs -record, or OUTBOXD_TEST_EXTRA=1")
	}
	var mu sync.Mutex
	var lines []string
	want := 0
	for _, scenario := range scenarios {
		for _, s := range scenario.setups {
			want++
			t.Run(scenario.name+"/"+s.String(), func(t *testing.T) {
				t.Parallel()
				r := newRecording(newConnector(t, s), scenario.name)
				scenario.run(r)
				line := r.encode()
				mu.Lock()
				defer mu.Unlock()
				lines = append(lines, line)
			})
		}
	}
	t.Cleanup(func() {
		if !*record || t.Failed() {
			return
		}
		require.Equal(t, "recorded scenarios", len(lines), want)
		slices.Sort(lines)
		path := "../../../internal/base/release/storedtest/testdata/" + release.Latest().Version + ".jsonl"
		require.NoError(t, "save the fixtures", os.WriteFile(path, []byte(strings.Join(lines, "")), 0o644))
	})
}

// recording is one scenario, whose steps note their effects in facts.
type recording struct {
	*trackedOutbox
	binary  string
	fixture storedtest.Fixture
	facts   *storedtest.Facts
}

func newRecording(c *connector, scenario string) *recording {
	r := &recording{trackedOutbox: newTrackedOutbox(c), binary: c.current}
	if *record {
		r.binary = c.released
	}
	database, _, _ := strings.Cut(c.DB.Service(), "-")
	r.fixture = storedtest.Fixture{Scenario: scenario, Database: database, Store: "file", Name: c.Env["OUTBOXD_NAME"]}
	r.facts = &r.fixture.Facts
	r.facts.Table, r.facts.Topic = "public.outbox", c.Topics[0]
	if db, ok := c.DB.(*harness.MySQL); ok {
		r.facts.Table = db.Name + ".outbox"
		r.exec("ALTER TABLE outbox MODIFY aggregate_id varchar(255) NULL")
	} else {
		r.exec("ALTER TABLE outbox ALTER aggregate_id DROP NOT NULL")
	}
	return r
}

func (r *recording) excludeAndPurge() {
	r.commit("left-out", 2, 0)
	r.facts.LeftOutRows, r.facts.LeftOut = 2, []string{"1", "2"}
	r.set("OUTBOXD_START="+harness.DatedNow, "OUTBOXD_ON_REJECT=skip")
	r.firstStart(r.binary)

	r.insertRows("NULL")
	r.facts.Skipped = []string{"3"}
	r.deliver(r.binary)

	r.set("OUTBOXD_ON_REJECT=dead-letter")
	r.insertRows("NULL")
	r.facts.Parked = []storedtest.Letter{r.letter("7", "null_key", "")}
	if r.fixture.Database != "postgres" { // whose log has no updates
		r.exec(`UPDATE outbox SET payload = JSON_SET(payload, '$.fill', 'later') WHERE id = 4`)
		r.facts.Altered = []string{"4"}
	}
	r.deliver(r.binary)
	r.facts.Read, r.facts.HighestID = 8, 10
	r.noteEnds()

	r.facts.PurgeBegan = time.Now().UTC()
	r.offline(r.binary, 0, "purge", "--older-than", "1ms", "--yes") // an age of zero has no cutoff
	r.facts.PurgeEnded = time.Now().UTC()

	p := r.start(r.binary)
	p.WaitActive(r.t)
	r.kill(p)
	r.capture()
}

// A missing topic blocks the snapshot.
func (r *recording) interruptSnapshot() {
	cfg := r.Load()
	cfg.Events, cfg.SingleTransaction = 2000, true
	_, err := load.Run(r.t.Context(), r.DB.SQL(), cfg)
	require.NoError(r.t, "commit rows", err)
	missing := r.insertForMissingTopic("outbox")
	r.facts.SnapshotRows = 2001
	r.set("OUTBOXD_START=snapshot")
	p := r.start(r.binary)
	p.WaitLog(r.t, missing, 0)
	r.waitFor(p, "a checkpoint within the snapshot", func() bool { return snapshotRows(savedPosition(p)) > 0 })
	r.kill(p)
	r.capture()
}

// A rejected event interrupts the recovery.
func (r *recording) interruptRecovery() {
	r.deliverFirstRows()
	r.facts.Earlier = r.shownPosition()
	r.facts.Read, r.facts.HighestID = 0, 0 // the recovery may have counted some of its rows
	r.commit("gap", 2, 0)
	r.commit("gap", 1, sizeLimit)
	r.DB.LosePosition(r.t)
	r.offline(r.binary, 4, "recover", "--yes")
	r.capture()
}

// The first letter is split into two parts, and the second waits for it.
func (r *recording) parkAndPause() {
	const limit, token = 6000, "canary-the-acting-token"
	r.set("OUTBOXD_ON_REJECT=dead-letter", "OUTBOXD_HTTP_TOKEN="+token, fmt.Sprint("OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=", limit))
	r.firstStart(r.binary)
	r.commit("parked", 1, limit)
	r.commit("parked", 1, 0)
	r.facts.Parked = []storedtest.Letter{r.letter("1", "too_large", ""), r.letter("2", "too_large", "1")}
	r.deliver(r.binary)
	r.facts.Read, r.facts.HighestID = 5, 5

	p := r.start(r.binary)
	p.WaitActive(r.t)
	r.facts.PausedBy, r.facts.PausedWhy = "ann", "a migration" // the command would send this host's name
	body := fmt.Sprintf(`{"actor": %q, "reason": %q}`, r.facts.PausedBy, r.facts.PausedWhy)
	request, err := http.NewRequestWithContext(r.t.Context(), http.MethodPost, p.HTTP+"/actions/pause", strings.NewReader(body))
	require.NoError(r.t, "make the request", err)
	request.Header.Set("Authorization", "Bearer "+token)
	request.Header.Set("Content-Type", "application/json")
	response, err := http.DefaultClient.Do(request)
	require.NoError(r.t, "pause", err)
	defer response.Body.Close()
	require.Equal(r.t, "the status of the pause", response.StatusCode, http.StatusOK)
	p.Stop(r.t)
	r.capture()
}

func (r *recording) stopInsideTransaction() {
	r.firstStart(r.binary)
	r.insertRows("'delivered'", "NULL")
	r.offline(r.binary, 4, "run")
	r.facts.Done, r.facts.Refused = 1, "2"
	r.capture()
}

// A missing topic blocks the snapshot of the new table.
func (r *recording) interruptAddition() {
	r.deliverFirstRows()
	r.addTenant(1)
	missing := r.insertForMissingTopic("outbox_1")
	r.set("OUTBOXD_TABLES=outbox,outbox_1", "OUTBOXD_START=snapshot")
	p := r.start(r.binary)
	p.WaitLog(r.t, missing, 0)
	r.waitFor(p, "a position of version 3", func() bool { return strings.Contains(savedPosition(p), "3?") })
	r.kill(p)
	r.capture()
}

// Scattered ids make the ledger too long for the checkpoint's record.
func (r *recording) leaveOutManyRows() {
	r.exec(fmt.Sprintf(`INSERT INTO outbox (id, aggregate_type, aggregate_id, event_type, payload)
		SELECT -1000 * n, '%s', 'left-out', 'created', '{"seq": 1}' FROM generate_series(1, 1100) n`, r.Type()))
	r.facts.LeftOutRows, r.facts.LeftOut = 1100, []string{"-1000", "-1100000"}
	r.set("OUTBOXD_START=now")
	r.deliverFirstRows()
	r.capture()
}

// A teardown that is killed leaves the checkpoint topic as it was before the first tombstone of the checkpoint.
func (r *recording) interruptTeardown() {
	r.deliverFirstRows()
	r.facts.Earlier = r.shownPosition()
	r.facts.Read, r.facts.HighestID = 0, 0 // a teardown saves no tally
	r.offline(r.binary, 0, "teardown", "--yes", "--abandon", "--reason", "start over")

	log := r.readTopic(strings.TrimPrefix(r.Env["OUTBOXD_CHECKPOINT"], "kafka:"))
	intent := slices.IndexFunc(log, func(c storedtest.Record) bool { return c.Value != nil && strings.Contains(*c.Value, `"teardown1?`) })
	if intent < 0 {
		r.t.Fatal("the teardown has saved no intent")
	}
	r.fixture.Store, r.fixture.Checkpoints = "topic", compact(log[:intent+1])
}

// A slot with another output plugin stands in for Debezium's.
func (r *recording) prepareCutover() {
	slot := harness.Unique("debezium_")
	r.exec(fmt.Sprintf("SELECT pg_create_logical_replication_slot('%s', 'test_decoding')", slot))
	address, err := url.Parse(r.Env["OUTBOXD_SOURCE_URL"])
	require.NoError(r.t, "parse the database's URL", err)
	config := fmt.Sprintf(`{"name": %q, "config": {
		"connector.class": "io.debezium.connector.postgresql.PostgresConnector", "plugin.name": "decoderbufs", "slot.name": %q,
		"database.hostname": %q, "database.port": %q, "database.user": "cdc", "database.dbname": %q,
		"topic.prefix": "shop", "table.include.list": "public.outbox", "snapshot.mode": "no_data",
		"key.converter": "org.apache.kafka.connect.storage.StringConverter",
		"value.converter": "org.apache.kafka.connect.storage.StringConverter",
		"transforms": "outbox", "transforms.outbox.type": "io.debezium.transforms.outbox.EventRouter"}}`,
		r.fixture.Name, slot, address.Hostname(), address.Port(), strings.TrimPrefix(address.Path, "/"))
	file := filepath.Join(r.t.TempDir(), "connector.json")
	require.NoError(r.t, "write the connector's configuration", os.WriteFile(file, []byte(config), 0o600))
	r.exec("ALTER TABLE outbox ADD aggregatetype text, ADD aggregateid text, ADD type text")
	r.offline(r.binary, 0, "import-debezium", file, "--prepare")
	r.capture()
}

func (r *recording) followPattern() {
	r.usePattern(r.binary)
	r.deliverFirstRows()
	r.addTenant(1)
	r.deliver(r.binary, "verify", "--wait")
	r.facts.Read, r.facts.HighestID = 6, 6
	r.capture()
}

// The position also has a message prefix, and the hash of a partitioned table's columns.
func (r *recording) markAttachedPartition() {
	r.partitionForMarking()
	r.set("OUTBOXD_POSTGRES_MESSAGE_PREFIX=shop")
	r.firstStart(r.binary) // an earlier ATTACH needs no note
	r.exec("SET LOCAL ROLE cdc; CREATE TABLE part (LIKE template)")
	r.exec("ALTER TABLE outbox ATTACH PARTITION part FOR VALUES FROM (1) TO (100)")
	const query = "SELECT concat_ws('/', inhparent, inhrelid, xmin) FROM pg_inherits WHERE inhrelid = 'part'::regclass"
	require.NoError(r.t, "look up the partition", r.DB.SQL().QueryRowContext(r.t.Context(), query).Scan(&r.facts.Attached))
	r.commitAndMark(r.binary, 3)
	r.facts.Read, r.facts.HighestID = 3, 3
	r.capture()
}

// Gaps in the ids give the tally as many spans as it keeps.
func (r *recording) countManyRows() {
	const rows = 200_000
	r.firstStart(r.binary)
	r.exec(fmt.Sprintf(`INSERT INTO outbox (id, aggregate_type, aggregate_id, event_type, payload)
		SELECT n + n / 100, '%s', n, 'created', '{"seq": 1}' FROM generate_series(1, %d) n`, r.Type(), rows))
	r.set("OUTBOXD_BUFFER_EVENTS=10000")
	p := r.start(r.binary)
	r.Tail.WaitRecords(r.t, rows)
	p.Stop(r.t)
	r.facts.Read, r.facts.HighestID = rows, rows+rows/100
	r.capture()
}

// The position marks a tenant that has left the log.
func (r *recording) interruptTenant() {
	r.usePattern(r.binary)
	r.addTenant(1)
	r.set("OUTBOXD_START=snapshot")
	r.deliverFirstRows()
	p := r.start(r.binary)
	p.WaitActive(r.t)
	r.exec("ALTER TABLE outbox_1 SET UNLOGGED")
	r.waitFor(p, "the mark", func() bool { return strings.Contains(savedPosition(p), "interrupted") })
	p.Stop(r.t)
	r.capture()
}

func (r *recording) stopAtHiddenUpdate() {
	r.exec("CREATE PUBLICATION inserts FOR TABLE outbox WITH (publish = 'insert')")
	r.set("OUTBOXD_POSTGRES_PUBLICATION=inserts")
	r.deliverFirstRows()
	r.exec(fmt.Sprintf(`INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('%s', 'filled', 'created', '{"seq": 0}');
		UPDATE outbox SET payload = '{"seq": 1}' WHERE id = 4`, r.Type()))
	r.offline(r.binary, 3, "run")
	r.facts.Read, r.facts.HighestID, r.facts.Altered = 4, 4, []string{"4"}
	r.capture()
}

func (r *recording) beginTallyLate() {
	r.deliverFirstRows()
	r.removeTally()
	p := r.start(r.binary)
	p.WaitLog(r.t, "counted the rows that precede the tally", 0)
	p.Stop(r.t)
	r.deliver(r.binary)
	r.facts.Read, r.facts.HighestID, r.facts.PartialTally = 3, 6, true
	r.capture()
}

// Without an integer id or a creation time, the tally also counts the rows by their sort key.
func (r *recording) countBySequence() {
	r.exec(`ALTER TABLE outbox DROP id, DROP created_at, DROP published_at,
		ADD id uuid PRIMARY KEY DEFAULT gen_random_uuid(), ADD number bigint GENERATED ALWAYS AS IDENTITY UNIQUE`)
	r.set("OUTBOXD_SNAPSHOT_ORDER_BY=number")
	r.deliverFirstRows()
	r.facts.HighestID = 0
	r.capture()
}

func (r *recording) truncate() {
	r.deliverFirstRows()
	r.exec("TRUNCATE outbox")
	p := r.start(r.binary)
	r.waitFor(p, "the position lists the table", func() bool { return strings.Contains(fmt.Sprint(p.Status()), "&counters=") })
	p.Stop(r.t)
	r.capture()
}

func (r *recording) deleteCheckpoint() {
	r.set("OUTBOXD_ON_REJECT=dead-letter")
	r.firstStart(r.binary)
	r.insertRows("NULL")
	r.deliver(r.binary)
	r.offline(r.binary, 0, "teardown", "--yes", "--abandon", "--reason", "start over")
	r.facts.Deleted = []string{"1"}
	r.capture()
}

// The first move is given up, and the second is not.
func (r *recording) moveTwice() {
	r.deliverFirstRows()
	for range 2 {
		r.renameTopic()
		r.deliverNew(r.binary)
	}
	r.facts.Read, r.facts.HighestID = 9, 9
	first := r.firstOffer(r.binary, 0)
	r.offline(r.binary, 0, "purge", "--older-than", "1d", "--give-up", first, "--yes")
	r.facts.GivenUp, r.facts.Offers = []string{first}, []string{r.firstOffer(r.binary, 0)}
	r.capture()
}

func (r *recording) loseRecords() {
	r.deliverFirstRows()
	r.recreateTopics()
	r.purgeWithExit(r.binary, 1, map[string]int{"delivered": 3})
	r.facts.Offers = []string{r.firstOffer(r.binary, 1)}
	r.capture()
}

func (r *recording) eraseRows() {
	r.deliverFirstRows()
	r.offline(r.binary, 0, "purge", "--aggregate", "delivered", "--yes")
	r.capture()
}

// The instance finds the loss itself, because its next event gets a lower offset. So the checkpoint has the break.
func (r *recording) writeBelowEnd() {
	r.deliverFirstRows()
	r.recreateTopics()
	r.commit("delivered", 1, 0)
	p := r.start(r.binary)
	p.WaitLog(r.t, harness.BreakMessage, 0)
	p.Stop(r.t)
	r.facts.Read, r.facts.HighestID, r.facts.Broken = 4, 4, true
	r.noteEnds()
	r.facts.Offers = []string{r.firstOffer(r.binary, 1)}
	r.capture()
}

// noteEnds notes where each partition of the events' topic ends.
func (r *recording) noteEnds() {
	r.facts.Brokers, r.facts.Ends = strings.Split(r.Env["OUTBOXD_KAFKA_BROKERS"], ","), map[int32]int64{}
	for _, record := range harness.Records(r.t, r.facts.Topic) {
		r.facts.Ends[record.Partition] = max(r.facts.Ends[record.Partition], record.Offset+1)
	}
}

func (r *recording) deliverFirstRows() {
	r.firstStart(r.binary)
	r.deliver(r.binary)
	r.facts.Read, r.facts.HighestID = 3, 3
}

// insertRows commits one transaction with an event for each key, which is an SQL literal.
func (r *recording) insertRows(keys ...string) {
	var rows []string
	for _, key := range keys {
		rows = append(rows, fmt.Sprintf(`('%s', %s, 'created', '{"seq": 0}')`, r.Type(), key))
	}
	r.exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES " + strings.Join(rows, ", "))
}

func (r *recording) insertForMissingTopic(table string) (topic string) {
	aggregateType := harness.Unique("late-")
	r.exec(fmt.Sprintf(`INSERT INTO %s (id, aggregate_type, aggregate_id, event_type, payload)
		VALUES (1000000, '%s', 'late', 'created', '{"seq": 1}')`, table, aggregateType))
	return "outbox.event." + aggregateType
}

// letter describes a row that is going to be parked.
func (r *recording) letter(id, reason, waitsFor string) storedtest.Letter {
	events := r.DB.CommittedEvents(r.t, harness.Plain.Checker())
	e := events[slices.IndexFunc(events, func(e checker.Event) bool { return string(e.ID) == id })]
	return storedtest.Letter{ID: id, Key: string(e.Key), Reason: reason, WaitsFor: waitsFor, Payload: fmt.Sprintf("%x", sha256.Sum256(e.Value))}
}

func (r *recording) kill(p *harness.Process) {
	p.Kill()
	r.facts.Killed = true
}

func (r *recording) shownPosition() string {
	var shown struct{ Position string }
	out := r.offline(r.binary, 0, "checkpoint", "show", "--json").Stdout()
	require.NoError(r.t, "parse the output of checkpoint show", json.Unmarshal([]byte(out), &shown))
	return shown.Position
}

// capture copies everything that the connector has stored.
func (r *recording) capture() {
	r.facts.Position = r.shownPosition()
	r.fixture.DeadLetters = r.readTopic(r.Env["OUTBOXD_DEAD_LETTER_TOPIC"])
	if topic, ok := strings.CutPrefix(r.Env["OUTBOXD_CHECKPOINT"], "kafka:"); ok {
		r.fixture.Store, r.fixture.Checkpoints = "topic", compact(r.readTopic(topic))
		return
	}
	entries, err := os.ReadDir(r.dir)
	require.NoError(r.t, "list the files", err)
	r.fixture.Files = map[string]string{}
	for _, entry := range entries {
		data, err := os.ReadFile(filepath.Join(r.dir, entry.Name()))
		require.NoError(r.t, "read a file", err)
		r.fixture.Files[entry.Name()] = *r.text(data)
	}
}

// readTopic returns the committed records of a topic with one partition, or none if it does not exist.
func (r *recording) readTopic(topic string) (records []storedtest.Record) {
	if !harness.TopicExists(r.t, topic) {
		return nil
	}
	count := len(harness.RecordsAt(r.t, checker.Committed, topic)) // those lack the producer IDs
	client, err := kgo.NewClient(kgo.SeedBrokers(harness.Brokers(r.t)...), kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	require.NoError(r.t, "create a consumer", err)
	defer client.Close()
	ctx, cancel := context.WithTimeout(r.t.Context(), harness.Patience)
	defer cancel()
	for len(records) < count {
		fetches := client.PollFetches(ctx)
		require.NoError(r.t, "read "+topic, fetches.Err())
		for _, k := range fetches.Records() {
			stored := storedtest.Record{Offset: k.Offset, Producer: k.ProducerID, Key: r.text(k.Key), Value: r.text(k.Value)}
			for _, h := range k.Headers {
				stored.Headers = append(stored.Headers, [2]string{h.Key, *cmp.Or(r.text(h.Value), new(string))})
			}
			records = append(records, stored)
		}
	}
	return records
}

// compact keeps the newest record of each key.
func compact(log []storedtest.Record) (kept []storedtest.Record) {
	for _, record := range log {
		kept = slices.DeleteFunc(kept, func(old storedtest.Record) bool { return *old.Key == *record.Key })
		kept = append(kept, record)
	}
	return kept
}

// text converts stored bytes, which JSON would alter unless they are UTF-8.
func (r *recording) text(data []byte) *string {
	if data == nil {
		return nil
	}
	require.Equal(r.t, fmt.Sprintf("%q is UTF-8", data), utf8.Valid(data), true)
	return new(string(data))
}

// encode returns the fixture's line.
func (r *recording) encode() string {
	var line strings.Builder
	encoder := json.NewEncoder(&line)
	encoder.SetEscapeHTML(false)
	require.NoError(r.t, "encode the fixture", encoder.Encode(r.fixture))
	host, err := os.Hostname()
	require.NoError(r.t, "look up the host's name", err)
	// No checksum covers the name of the instance that saved.
	text := strings.ReplaceAll(line.String(), `\"host\":\"`+host+`\"`, `\"host\":\"`+storedtest.Host+`\"`)
	expect.Lacks(r.t, "the fixture", text, `"`+host+`\"`)
	expect.Lacks(r.t, "the fixture", text, "@"+host)
	expect.Lacks(r.t, "the fixture", text, r.dir)
	return text
}
