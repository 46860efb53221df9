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

	"github.com/outboxd/outboxd/test/checker"
	"github.com/outboxd/outboxd/test/harness"
	"github.com/outboxd/outboxd/test/load"
)

// wide is an outbox with a column of each type that Kafka Connect has something of its own for.
var wide = map[load.Dialect]string{
	load.Postgres: `CREATE TABLE outbox (id UUID PRIMARY KEY, aggregatetype TEXT NOT NULL, payload TEXT, aggregateid TEXT NOT NULL, type TEXT NOT NULL,
		doc JSONB, tenant INT NOT NULL, big BIGINT, small SMALLINT, flag BOOLEAN, price NUMERIC(10,2), ratio DOUBLE PRECISION, rate REAL, occurred TIMESTAMP(3), made TIMESTAMP, bin BYTEA, part INT NOT NULL)`,
	load.MySQL: `CREATE TABLE outbox (id CHAR(36) PRIMARY KEY, aggregatetype VARCHAR(99) NOT NULL, payload LONGTEXT, aggregateid VARCHAR(99) NOT NULL, type VARCHAR(99) NOT NULL,
		doc JSON, tenant INT NOT NULL, big BIGINT, small SMALLINT, flag BOOLEAN, price DECIMAL(10,2), ratio DOUBLE, rate FLOAT, occurred DATETIME(3), made DATETIME(6), bin VARBINARY(99), part INT NOT NULL)`,
}

var written = []any{`{"id": 1, "amount": 10.50}`, `{"a":[1,"x",null],"b":null,"c":[]}`, `[1, 2.0]`, `"text"`, `plain text`, ``, `{"n":12345678901234567890,"e":1e-7}`}

// choices are the values of the other columns, after the payload.
var choices = [][]any{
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

// recent is a time that the topics' retention leaves alone.
func recent(ago time.Duration) string {
	return time.Now().UTC().Add(-ago).Format("2006-01-02 15:04:05.000")
}

// insert commits n rows of the aggregate types in turn, a few in each transaction, and gives their ids.
func insert(t *testing.T, db harness.Database, kinds []string, n int, payloads []any) (ids []string) {
	t.Helper()
	marks := make([]string, len(choices)+3)
	for i := range marks {
		marks[i] = "?"
		if db.Dialect() == load.Postgres {
			marks[i] = fmt.Sprintf("$%d", i+1)
		}
	}
	statement := "INSERT INTO outbox VALUES (" + strings.Join(marks, ", ") + ")"
	for done := 0; done < n; {
		tx, err := db.SQL().BeginTx(t.Context(), nil)
		if err != nil {
			t.Fatal(err)
		}
		for range min(n-done, 1+rand.IntN(9)) {
			id := fmt.Sprintf("%08x-0000-4000-8000-%012x", rand.Uint32(), rand.Uint64()>>16)
			row := []any{id, kinds[done%len(kinds)], payloads[rand.IntN(len(payloads))]}
			for _, c := range choices {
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

// relays are one connector, and outboxd with what import-debezium makes of it, in its shadow.
type relays struct {
	connector *connector
	topics    []string // the connector's
	prefix    string   // of outboxd's names for the same
	env       map[string]string
	file      string
	tail      *harness.Tail // of both
}

// beside starts a connector, and outboxd as docs/migration.md has it for a shadow run.
func beside(t *testing.T, db harness.Database, kinds []string, route string, more map[string]string) *relays {
	t.Helper()
	r := &relays{connector: newConnector(t, db, more), prefix: harness.Unique("shadow-") + "."}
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
		"OUTBOXD_NAME": name, "OUTBOXD_START": "now", "OUTBOXD_ON_REJECT": "skip",
	}
	if db.Dialect() == load.Postgres {
		r.env["OUTBOXD_POSTGRES_SLOT"], r.env["OUTBOXD_POSTGRES_PUBLICATION"] = name, name
	} else {
		r.env["OUTBOXD_MYSQL_SERVER_ID"] = fmt.Sprint(2000000000 + rand.IntN(1e9))
	}
	if more[router+"route.topic.replacement"] == "" {
		r.env["OUTBOXD_TOPIC"] = r.prefix + route + "{aggregate_type}"
	} else {
		r.env["OUTBOXD_TOPIC_ROUTE_REPLACEMENT"] = r.prefix + more[router+"route.topic.replacement"]
	}
	r.file = filepath.Join(t.TempDir(), "outboxd.env")
	p := harness.Start(t, harness.Command{Args: []string{"import-debezium", r.connector.file(t), "--out", r.file}, Env: r.env})
	if code := p.Wait(t); code != 0 {
		t.Fatalf("import-debezium: %s", p.Log())
	}
	r.connector.start(t)
	harness.Start(t, harness.Command{Args: []string{"run", "--env-file", r.file}, Env: r.env}).WaitActive(t)
	return r
}

// known takes a deviation that docs/debezium.md lists out of a pair of records, the connector's and outboxd's.
type known func(t *testing.T, theirs, ours *checker.Record)

// compare holds the connector's topics against outboxd's, record by record: order, partition, time, key, value, headers.
// The connector alone has published those of refused.
func (r *relays) compare(t *testing.T, refused []string, deviations ...known) {
	t.Helper()
	type place struct {
		topic     string
		partition int32
	}
	logs := func(topics []string) (by map[place][]checker.Record, n, alone int) {
		by = map[place][]checker.Record{}
		for _, rec := range harness.Records(t, topics...) {
			if slices.ContainsFunc(rec.Headers, func(h checker.Header) bool { return h.Name == "id" && slices.Contains(refused, string(h.Value)) }) {
				alone++
				continue
			}
			rec.Topic = strings.TrimPrefix(rec.Topic, r.prefix)
			by[place{rec.Topic, rec.Partition}] = append(by[place{rec.Topic, rec.Partition}], rec)
			n++
		}
		return by, n, alone
	}
	var shadows []string
	for _, topic := range r.topics {
		shadows = append(shadows, r.prefix+topic)
	}
	theirs, n, alone := logs(r.topics)
	ours, m, none := logs(shadows)
	if n != m || n == 0 || alone != len(refused) || none != 0 {
		t.Errorf("%d and %d records of the connector, %d and %d of outboxd", n, alone, m, none)
	}
	wrong := 0
	for at, log := range theirs {
		for i := range min(len(log), len(ours[at])) {
			a, b := log[i], ours[at][i]
			for _, d := range deviations {
				d(t, &a, &b)
			}
			if a, b := whole(a), whole(b); a != b && wrong < 5 {
				wrong++
				t.Errorf("record %d of %v\n  Debezium %s\n  outboxd  %s", i, at, a, b)
			}
		}
	}
	t.Logf("%s: %d records compared", r.connector.name, n)
}

func whole(r checker.Record) string {
	var headers []header
	for _, h := range r.Headers {
		headers = append(headers, header{h.Name, h.Value})
	}
	return print(r.Topic, true, r.Partition, r.Timestamp.UnixMilli(), r.Key, r.Value, headers)
}

// runID is in a header of the connector.
func runID(_ *testing.T, theirs, _ *checker.Record) {
	theirs.Headers = slices.DeleteFunc(slices.Clone(theirs.Headers), func(h checker.Header) bool { return h.Name == "__debezium.context.runId" })
}

// readAt is the connector's time of a record without a timestamp column; outboxd has that of the commit.
func readAt(t *testing.T, theirs, ours *checker.Record) {
	if ours.Timestamp.After(theirs.Timestamp) {
		t.Errorf("committed at %v and read at %v", ours.Timestamp, theirs.Timestamp)
	}
	theirs.Timestamp = ours.Timestamp
}

// printedAnew is MySQL's JSON, here in a header: the connector prints it in a way of its own.
func printedAnew(t *testing.T, theirs, ours *checker.Record) {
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
		t.Errorf("JSON %s and %s", a.Value, b.Value)
	}
	a.Value = b.Value
}

// sixDigits is MySQL's FLOAT, here in a header: the connector prints all digits, the server six.
func sixDigits(t *testing.T, theirs, ours *checker.Record) {
	rate := func(r *checker.Record) *checker.Header {
		r.Headers = slices.Clone(r.Headers)
		return &r.Headers[slices.IndexFunc(r.Headers, func(h checker.Header) bool { return h.Name == "rate" })]
	}
	a, b := rate(theirs), rate(ours)
	if a.Value == nil || b.Value == nil {
		return
	}
	if f, err := strconv.ParseFloat(string(a.Value), 32); err != nil || strconv.FormatFloat(f, 'g', 6, 32) != string(b.Value) {
		t.Errorf("FLOAT %s and %s", a.Value, b.Value)
	}
	a.Value = b.Value
}

// The real connector and outboxd read the same table side by side: the same records come out.
func TestSideBySide(t *testing.T) {
	for _, service := range []string{"postgres", "mysql"} {
		t.Run(service, func(t *testing.T) {
			t.Parallel()
			db := harness.NewDatabase(t, service)
			if _, err := db.SQL().ExecContext(t.Context(), wide[db.Dialect()]); err != nil {
				t.Fatal(err)
			}
			if db.Dialect() == load.Postgres {
				if _, err := db.SQL().ExecContext(t.Context(), "ALTER TABLE outbox OWNER TO cdc"); err != nil {
					t.Fatal(err)
				}
			}
			kinds := []string{harness.Unique("order-"), harness.Unique("invoice-")}
			strs := beside(t, db, kinds, "outbox.event.", map[string]string{
				router + "table.field.event.timestamp":       "occurred",
				router + "table.fields.additional.placement": "type:header:eventType,doc:header,tenant:header:tenantId,big:header,small:header,flag:header,price:header,ratio:header,rate:header,made:header,bin:header,part:partition",
			})
			envelope := harness.Unique("envelope-") + "."
			structs := beside(t, db, kinds, envelope, map[string]string{
				"key.converter": jsonConverter, "value.converter": jsonConverter, "extended.headers.enabled": "false",
				router + "route.topic.replacement":           envelope + "${routedByValue}",
				router + "table.fields.additional.placement": "type:envelope:eventType,tenant:envelope,big:envelope,small:envelope,flag:envelope,price:envelope,ratio:envelope,made:envelope,bin:envelope",
			})
			const rows, few = 300, 10
			ids := insert(t, db, kinds, rows, written)
			both := []*relays{strs, structs}
			for _, r := range both {
				r.tail.WaitRecords(t, 2*rows)
			}
			p := harness.Start(t, harness.Command{Args: []string{"verify", "--env-file", strs.file, "--against", strs.prefix}, Env: strs.env})
			if code := p.Wait(t); code != 0 {
				t.Errorf("verify --against: exit code %d\n%s", code, p.Stdout()+p.Log())
			}
			refused := insert(t, db, kinds, few, []any{nil})
			const moved = "ffffffff-0000-4000-8000-000000000000" // a primary key that changes is a new row to the connector
			if _, err := db.SQL().ExecContext(t.Context(), "UPDATE outbox SET id = '"+moved+"' WHERE id = '"+ids[0]+"'"); err != nil {
				t.Fatal(err)
			}
			refused = append(refused, moved)
			insert(t, db, kinds, few, written)
			for _, r := range both {
				r.tail.WaitRecords(t, 2*rows+3*few+1)
			}
			listed := []known{runID}
			if db.Dialect() == load.MySQL {
				listed = append(listed, printedAnew, sixDigits)
			}
			strs.compare(t, refused, listed...)
			structs.compare(t, refused, readAt, func(_ *testing.T, theirs, _ *checker.Record) {
				if strings.HasSuffix(theirs.Topic, kinds[1]) { // the schema has the name of the first type for all
					theirs.Value = bytes.ReplaceAll(theirs.Value, []byte(kinds[0]), []byte(kinds[1]))
				}
			})
		})
	}
}
