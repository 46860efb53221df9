package debezium

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
)

// wideOutbox has a column of each type for which Kafka Connect has a distinct representation.
var wideOutbox = map[load.Dialect]string{
	load.Postgres: `CREATE TABLE outbox (id UUID PRIMARY KEY, aggregatetype TEXT NOT NULL, payload TEXT, aggregateid TEXT NOT NULL, type TEXT NOT NULL,
		doc JSONB, tenant INT NOT NULL, big BIGINT, small SMALLINT, flag BOOLEAN, price NUMERIC(10,2), ratio DOUBLE PRECISION, rate REAL, occurred TIMESTAMP(3), made TIMESTAMP, bin BYTEA, part INT NOT NULL)`,
	load.MySQL: `CREATE TABLE outbox (id CHAR(36) PRIMARY KEY, aggregatetype VARCHAR(99) NOT NULL, payload LONGTEXT, aggregateid VARCHAR(99) NOT NULL, type VARCHAR(99) NOT NULL,
		doc JSON, tenant INT NOT NULL, big BIGINT, small SMALLINT, flag BOOLEAN, price DECIMAL(10,2), ratio DOUBLE, rate FLOAT, occurred DATETIME(3), made DATETIME(6), bin VARBINARY(99), part INT NOT NULL)`,
}

var samplePayloads = []any{`{"id": 1, "amount": 10.50}`, `{"a":[1,"x",null],"b":null,"c":[]}`, `[1, 2.0]`, `"text"`, `plain text`, ``, `{"n":12345678901234567890,"e":1e-7}`}

// columnValues holds the candidate values for each column after the payload.
var columnValues = [][]any{
	{"1", "2", "Zürich/日本", `it's "6"`, "🎉", "agg-000007"},
	{"created", "paid", "versandt-ß"},
	{`{"id": 1, "amount": 10.5}`, `{"e": 1e-7, "list": [1, "x", null], "none": null}`, `[]`, `"ß"`, nil},
	{0, 7, -2147483648},
	{int64(1), int64(-9007199254740993), nil},
	{3, -32768, nil},
	{true, false, nil},
	{"10.50", "-0.01", "12345678.90", nil},
	{1.5, -0.1, 1e20, 3.0, nil},
	{1234.5678, 0.5, nil},
	{recent(time.Hour), recent(time.Minute)},
	{"2024-01-02 03:04:05.678901", "1970-01-01 00:00:01", nil},
	{[]byte("\x00\xff{}"), []byte("a"), nil},
	{0, 1, 2, 3, 4, 5},
}

// recent returns a timestamp within the topics' retention.
func recent(ago time.Duration) string {
	return time.Now().UTC().Add(-ago).Format("2006-01-02 15:04:05.000")
}

// insert commits n rows in small transactions, cycling through the aggregate types, and returns their ids.
func insert(t *testing.T, db harness.Database, table string, kinds []string, n int, payloads []any) (ids []string) {
	t.Helper()
	placeholders := make([]string, len(columnValues)+3)
	for i := range placeholders {
		placeholders[i] = "?"
		if db.Dialect() == load.Postgres {
			placeholders[i] = fmt.Sprintf("$%d", i+1)
		}
	}
	statement := "INSERT INTO " + table + " VALUES (" + strings.Join(placeholders, ", ") + ")"
	for done := 0; done < n; {
		tx, err := db.SQL().BeginTx(t.Context(), nil)
		if err != nil {
			t.Fatal(err)
		}
		for range min(n-done, 1+rand.IntN(9)) {
			id := fmt.Sprintf("%08x-0000-4000-8000-%012x", rand.Uint32(), rand.Uint64()>>16)
			row := []any{id, kinds[done%len(kinds)], payloads[rand.IntN(len(payloads))]}
			for _, c := range columnValues {
				row = append(row, c[rand.IntN(len(c))])
			}
			if _, err := tx.ExecContext(t.Context(), statement, row...); err != nil {
				t.Fatalf("%v: %v", row, err)
			}
			ids = append(ids, id)
			done++
		}
		if err := tx.Commit(); err != nil {
			t.Fatal(err)
		}
	}
	return ids
}

// shadowRun is a Debezium connector and an outboxd that import-debezium configured from it.
type shadowRun struct {
	connector *connector
	topics    []string // the connector's topics
	prefix    string   // prepended to them for outboxd's topics
	env       map[string]string
	file      string
	tail      *harness.Tail // reads both sets of topics
}

// startShadowRun starts a connector and outboxd side by side, as described in docs/migrate/debezium.md.
func startShadowRun(t *testing.T, db harness.Database, kinds []string, route string, extra map[string]string) *shadowRun {
	t.Helper()
	r := &shadowRun{connector: newConnector(t, db, extra), prefix: harness.Unique("shadow-") + "."}
	var all []string
	for _, kind := range kinds {
		r.topics = append(r.topics, route+kind)
		all = append(all, route+kind, r.prefix+route+kind)
	}
	harness.CreateTopics(t, 6, all...)
	r.tail = harness.NewTail(t, all...)
	checkpoints := harness.Unique("checkpoints-")
	harness.DeleteTopicsLater(t, checkpoints)
	name := harness.Unique("shadow")
	r.env = map[string]string{
		"OUTBOXD_KAFKA_BROKERS": harness.Brokers(t)[0], "OUTBOXD_CHECKPOINT": "kafka:" + checkpoints,
		"OUTBOXD_NAME": name, "OUTBOXD_START": harness.DatedNow, "OUTBOXD_ON_REJECT": "skip",
	}
	if db.Dialect() == load.Postgres {
		r.env["OUTBOXD_POSTGRES_SLOT"], r.env["OUTBOXD_POSTGRES_PUBLICATION"] = name, name
	} else {
		r.env["OUTBOXD_MYSQL_SERVER_ID"] = fmt.Sprint(2000000000 + rand.IntN(1e9))
	}
	if extra[router+"route.topic.replacement"] == "" {
		r.env["OUTBOXD_TOPIC"] = r.prefix + route + "{aggregate_type}"
	} else {
		r.env["OUTBOXD_TOPIC_ROUTE_REPLACEMENT"] = r.prefix + extra[router+"route.topic.replacement"]
	}
	r.file = filepath.Join(t.TempDir(), "outboxd.env")
	p := harness.Start(t, harness.Command{Args: []string{"import-debezium", r.connector.writeConfig(t), "--out", r.file}, Env: r.env})
	if code := p.Wait(t); code != 0 {
		t.Fatalf("import-debezium: %s", p.Log())
	}
	r.connector.start(t)
	harness.Start(t, harness.Command{Args: []string{"run", "--env-file", r.file}, Env: r.env}).WaitActive(t)
	return r
}

// A normalizer removes a difference that docs/reference/debezium.md documents from a pair of records.
type normalizer func(t *testing.T, theirs, ours *checker.Record)

// compare checks that both sets of topics match in order, partition, timestamp, key, value
// and headers. Only the connector may have published the ids in debeziumOnly.
func (r *shadowRun) compare(t *testing.T, debeziumOnly []string, normalizers ...normalizer) {
	t.Helper()
	type topicPartition struct {
		topic     string
		partition int32
	}
	logs := func(topics []string) (by map[topicPartition][]checker.Record, n, excluded int) {
		by = map[topicPartition][]checker.Record{}
		for _, rec := range harness.Records(t, topics...) {
			if slices.ContainsFunc(rec.Headers, func(h checker.Header) bool { return h.Name == "id" && slices.Contains(debeziumOnly, string(h.Value)) }) {
				excluded++
				continue
			}
			rec.Topic = strings.TrimPrefix(rec.Topic, r.prefix)
			by[topicPartition{rec.Topic, rec.Partition}] = append(by[topicPartition{rec.Topic, rec.Partition}], rec)
			n++
		}
		return by, n, excluded
	}
	var shadows []string
	for _, topic := range r.topics {
		shadows = append(shadows, r.prefix+topic)
	}
	theirs, n, excluded := logs(r.topics)
	ours, m, oursExcluded := logs(shadows)
	if n != m || n == 0 || excluded != len(debeziumOnly) || oursExcluded != 0 {
		t.Errorf("Debezium published %d common and %d Debezium-only records, outboxd %d and %d", n, excluded, m, oursExcluded)
	}
	wrong := 0
	for at, log := range theirs {
		for i := range min(len(log), len(ours[at])) {
			a, b := log[i], ours[at][i]
			for _, d := range normalizers {
				d(t, &a, &b)
			}
			if a, b := formatConsumed(a), formatConsumed(b); a != b && wrong < 5 {
				wrong++
				t.Errorf("record %d of %v\n  Debezium %s\n  outboxd  %s", i, at, a, b)
			}
		}
	}
	t.Logf("%s: %d records compared", r.connector.name, n)
}

func formatConsumed(r checker.Record) string {
	var headers []header
	for _, h := range r.Headers {
		headers = append(headers, header{h.Name, h.Value})
	}
	return formatRecord(r.Topic, true, r.Partition, r.Timestamp.UnixMilli(), r.Key, r.Value, headers)
}

// ignoreRunID removes the run id header, which only Debezium sets.
func ignoreRunID(_ *testing.T, theirs, _ *checker.Record) {
	theirs.Headers = slices.DeleteFunc(slices.Clone(theirs.Headers), func(h checker.Header) bool { return h.Name == "__debezium.context.runId" })
}

// ignoreReadTime handles records without a timestamp column: Debezium uses the read time, outboxd the commit time.
func ignoreReadTime(t *testing.T, theirs, ours *checker.Record) {
	if ours.Timestamp.After(theirs.Timestamp) {
		t.Errorf("commit time %v is after read time %v", ours.Timestamp, theirs.Timestamp)
	}
	theirs.Timestamp = ours.Timestamp
}

// ignoreJSONFormatting handles a MySQL JSON column in a header, which Debezium reformats.
func ignoreJSONFormatting(t *testing.T, theirs, ours *checker.Record) {
	doc := func(r *checker.Record) *checker.Header {
		r.Headers = slices.Clone(r.Headers)
		return &r.Headers[slices.IndexFunc(r.Headers, func(h checker.Header) bool { return h.Name == "doc" })]
	}
	a, b := doc(theirs), doc(ours)
	var x, y any
	if a.Value == nil || b.Value == nil {
		return
	}
	if json.Unmarshal(a.Value, &x) != nil || json.Unmarshal(b.Value, &y) != nil || !reflect.DeepEqual(x, y) {
		t.Errorf("JSON differs: Debezium %s, outboxd %s", a.Value, b.Value)
	}
	a.Value = b.Value
}

// ignoreFloatPrecision handles a MySQL FLOAT in a header: Debezium prints all digits, the server six.
func ignoreFloatPrecision(t *testing.T, theirs, ours *checker.Record) {
	rate := func(r *checker.Record) *checker.Header {
		r.Headers = slices.Clone(r.Headers)
		return &r.Headers[slices.IndexFunc(r.Headers, func(h checker.Header) bool { return h.Name == "rate" })]
	}
	a, b := rate(theirs), rate(ours)
	if a.Value == nil || b.Value == nil {
		return
	}
	if f, err := strconv.ParseFloat(string(a.Value), 32); err != nil || strconv.FormatFloat(f, 'g', 6, 32) != string(b.Value) {
		t.Errorf("FLOAT differs: Debezium %s, outboxd %s", a.Value, b.Value)
	}
	a.Value = b.Value
}

// The real connector and outboxd read the same table and must publish the same records.
func TestShadowRunMatchesConnector(t *testing.T) {
	for _, service := range []string{"postgres", "mysql"} {
		t.Run(service, func(t *testing.T) {
			t.Parallel()
			db := harness.NewDatabase(t, service)
			if _, err := db.SQL().ExecContext(t.Context(), wideOutbox[db.Dialect()]); err != nil {
				t.Fatal(err)
			}
			if db.Dialect() == load.Postgres {
				if _, err := db.SQL().ExecContext(t.Context(), "ALTER TABLE outbox OWNER TO cdc"); err != nil {
					t.Fatal(err)
				}
			}
			kinds := []string{harness.Unique("order-"), harness.Unique("invoice-")}
			strs := startShadowRun(t, db, kinds, "outbox.event.", map[string]string{
				router + "table.field.event.timestamp":       "occurred",
				router + "table.fields.additional.placement": "type:header:eventType,doc:header,tenant:header:tenantId,big:header,small:header,flag:header,price:header,ratio:header,rate:header,made:header,bin:header,part:partition",
			})
			envelope := harness.Unique("envelope-") + "."
			structs := startShadowRun(t, db, kinds, envelope, map[string]string{
				"key.converter": jsonConverter, "value.converter": jsonConverter, "extended.headers.enabled": "false",
				router + "route.topic.replacement":           envelope + "${routedByValue}",
				router + "table.fields.additional.placement": "type:envelope:eventType,tenant:envelope,big:envelope,small:envelope,flag:envelope,price:envelope,ratio:envelope,made:envelope,bin:envelope",
			})
			const rows, few = 300, 10
			ids := insert(t, db, "outbox", kinds, rows, samplePayloads)
			both := []*shadowRun{strs, structs}
			for _, r := range both {
				r.tail.WaitRecords(t, 2*rows)
			}
			p := harness.Start(t, harness.Command{Args: []string{"verify", "--env-file", strs.file, "--against", strs.prefix}, Env: strs.env})
			if code := p.Wait(t); code != 0 {
				t.Errorf("verify --against: exit code %d\n%s", code, p.Stdout()+p.Log())
			}
			debeziumOnly := insert(t, db, "outbox", kinds, few, []any{nil})
			const moved = "ffffffff-0000-4000-8000-000000000000" // Debezium treats a primary key update as an insert
			if _, err := db.SQL().ExecContext(t.Context(), "UPDATE outbox SET id = '"+moved+"' WHERE id = '"+ids[0]+"'"); err != nil {
				t.Fatal(err)
			}
			debeziumOnly = append(debeziumOnly, moved)
			insert(t, db, "outbox", kinds, few, samplePayloads)
			for _, r := range both {
				r.tail.WaitRecords(t, 2*rows+3*few+1)
			}
			normalizers := []normalizer{ignoreRunID}
			if db.Dialect() == load.MySQL {
				normalizers = append(normalizers, ignoreJSONFormatting, ignoreFloatPrecision)
			}
			strs.compare(t, debeziumOnly, normalizers...)
			structs.compare(t, debeziumOnly, ignoreReadTime, func(_ *testing.T, theirs, _ *checker.Record) {
				if strings.HasSuffix(theirs.Topic, kinds[1]) { // Debezium names every schema after the first aggregate type
					theirs.Value = bytes.ReplaceAll(theirs.Value, []byte(kinds[0]), []byte(kinds[1]))
				}
			})
		})
	}
}
