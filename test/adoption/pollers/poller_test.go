package pollers

import (
	"crypto/sha256"
	"database/sql"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"hash/fnv"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

const (
	partitions = 6
	aggregates = 23
	history    = 330 // events before the switch
	unseen     = 15  // the newest of those, which the poller has not seen
	later      = 30  // events after the switch
)

// poller describes an application's outbox table, and what its poller does with it.
type poller struct {
	service     string
	table       string
	schema      string
	id          string // the column that identifies a row
	topicColumn string // empty if there is only one topic
	insert      func(event) columns

	selection string   // the condition for the rows that it will send, now or when a delay is over
	mark      string   // the assignment for a sent row
	stuck     []string // the assignments for rows that it has claimed or failed to send
	partition func(key []byte) int32
	record    func(r row, sent time.Time) record

	asked settings // the settings that check's failures ask for
	want  outcome
}

// event has the values from which an application builds a row.
type event struct {
	n, aggregate int
	topic        string
	time         time.Time
}

// tags finds the result of event.tag, which each payload contains, in a row or a record.
var tags = regexp.MustCompile(`tag-\d{4}`)

func (e event) tag() string { return fmt.Sprintf("tag-%04d", e.n) }

func (e event) oneOf(values ...string) string { return values[e.n/2%len(values)] }

func (e event) uuid() string {
	h := sha256.Sum256([]byte(e.tag()))
	return fmt.Sprintf("%x-%x-%x-%x-%x", h[:4], h[4:6], h[6:8], h[8:10], h[10:16])
}

// columns are the values of an INSERT.
type columns map[string]any

// row has the text of each column that is not NULL.
type row map[string]string

func (r row) bytes(column string) []byte {
	if text, ok := r[column]; ok {
		return []byte(text)
	}
	return nil
}

// object decodes a JSON column. It returns nil for NULL.
func (r row) object(column string) (members map[string]any) {
	_ = json.Unmarshal(r.bytes(column), &members)
	return members
}

func encode(value any) string {
	text, err := json.Marshal(value)
	if err != nil {
		panic(err)
	}
	return string(text)
}

// record is what a poller gives its Kafka client.
type record struct {
	key       []byte
	value     string
	headers   map[string]string
	partition string // empty to let the client choose
}

// The default partitioners of Kafka's clients.

func java(key []byte) int32 { return checker.Partition(key, partitions) }

func librdkafka(key []byte) int32 { return int32(crc32.ChecksumIEEE(key) % partitions) }

func sarama(key []byte) int32 {
	h := fnv.New32a()
	h.Write(key)
	partition := int32(h.Sum32()) % partitions
	return max(partition, -partition)
}

// partitionOf returns the partition of a record. ok is false if the client may choose any.
func (p poller) partitionOf(r record) (partition int32, ok bool) {
	if n, err := strconv.Atoi(r.partition); err == nil {
		return int32(n), true
	}
	return p.partition(r.key), r.key != nil
}

// site is a poller's table and topics on real servers.
type site struct {
	poller
	db     harness.Database
	topics []string
	sent   map[string]bool // the tags of the events that the poller has sent
}

// newSite creates the table and the topics, with a history of one event a minute that the poller has mostly sent.
func newSite(t *testing.T, p poller) *site {
	t.Helper()
	s := &site{poller: p, db: harness.NewDatabase(t, p.service), topics: []string{harness.Unique("events_")}, sent: map[string]bool{}}
	if p.topicColumn != "" {
		s.topics = append(s.topics, harness.Unique("events_"))
	}
	harness.CreateTopics(t, partitions, s.topics...)
	if p.service == "postgres" {
		s.exec(t, "SET ROLE cdc; "+p.schema+"; RESET ROLE")
	} else {
		s.exec(t, p.schema)
		s.exec(t, "GRANT UPDATE ON "+p.table+" TO "+s.db.(*harness.MySQL).Name)
	}

	events := s.commit(t, 0, history, time.Minute)
	rows := s.rows(t, "true")
	var gaps, sent []row
	var records []*kgo.Record
	for _, e := range events[:history-unseen] {
		r := rows[e.tag()]
		switch {
		case e.n%11 == 5:
			gaps = append(gaps, r)
		case e.n%37 == 20 && len(p.stuck) > 0:
			s.exec(t, "UPDATE "+p.table+" SET "+p.stuck[e.n%len(p.stuck)]+s.where(r))
		default:
			sent, s.sent[e.tag()] = append(sent, r), true
			records = append(records, s.kafkaRecord(e, r))
		}
	}
	produce(t, records)
	s.exec(t, "DELETE FROM "+p.table+s.where(gaps...))
	s.exec(t, "UPDATE "+p.table+" SET "+p.mark+s.where(sent...))
	return s
}

// commit inserts count events, numbered from first. Their times are an interval apart, and end about now.
func (s *site) commit(t *testing.T, first, count int, interval time.Duration) (events []event) {
	t.Helper()
	now := time.Now().UTC().Truncate(time.Microsecond)
	var names, tuples []string
	var args []any
	for i := range count {
		e := event{n: first + i, aggregate: (first + i) * 7 % aggregates, time: now.Add(-time.Duration(count-i) * interval)}
		e.topic = s.topics[e.aggregate%len(s.topics)]
		events = append(events, e)

		values := s.insert(e)
		names = slices.Sorted(maps.Keys(values))
		var placeholders []string
		for _, name := range names {
			args = append(args, values[name])
			placeholders = append(placeholders, s.placeholder(len(args)))
		}
		tuples = append(tuples, "("+strings.Join(placeholders, ", ")+")")
	}
	for i, name := range names {
		names[i] = s.quote(name)
	}
	s.exec(t, fmt.Sprintf("INSERT INTO %s (%s) VALUES %s", s.table, strings.Join(names, ", "), strings.Join(tuples, ", ")), args...)
	return events
}

// kafkaRecord returns the record that the poller has sent a second after an event.
func (s *site) kafkaRecord(e event, r row) *kgo.Record {
	sent := e.time.Add(time.Second)
	built := s.record(r, sent)
	partition, ok := s.partitionOf(built)
	if !ok {
		partition = int32(e.n % partitions)
	}
	result := &kgo.Record{Topic: e.topic, Partition: partition, Key: built.key, Value: []byte(built.value), Timestamp: sent}
	for name, value := range built.headers {
		result.Headers = append(result.Headers, kgo.RecordHeader{Key: name, Value: []byte(value)})
	}
	return result
}

func produce(t *testing.T, records []*kgo.Record) {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(harness.Brokers(t)...),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(kgo.NoCompression()))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if err := client.ProduceSync(t.Context(), records...).FirstErr(); err != nil {
		t.Fatal(err)
	}
}

// rows returns the rows that meet a condition, by their tags.
func (s *site) rows(t *testing.T, condition string) map[string]row {
	t.Helper()
	result, err := s.db.SQL().QueryContext(t.Context(), "SELECT * FROM "+s.table+" WHERE "+condition)
	if err != nil {
		t.Fatal(err)
	}
	defer result.Close()
	names, err := result.Columns()
	if err != nil {
		t.Fatal(err)
	}
	values, targets := make([]sql.NullString, len(names)), make([]any, len(names))
	for i := range values {
		targets[i] = &values[i]
	}
	rows := map[string]row{}
	for result.Next() {
		if err := result.Scan(targets...); err != nil {
			t.Fatal(err)
		}
		r := row{}
		for i, value := range values {
			if value.Valid {
				r[names[i]] = value.String
			}
		}
		rows[tags.FindString(fmt.Sprint(r))] = r
	}
	if err := result.Err(); err != nil {
		t.Fatal(err)
	}
	return rows
}

func (s *site) exec(t *testing.T, statement string, args ...any) {
	t.Helper()
	if _, err := s.db.SQL().ExecContext(t.Context(), statement, args...); err != nil {
		t.Fatalf("%.80s: %v", statement, err)
	}
}

// where returns a WHERE clause that selects the rows.
func (s *site) where(rows ...row) string {
	var ids []string
	for _, r := range rows {
		ids = append(ids, "'"+r[s.id]+"'")
	}
	return " WHERE " + s.quote(s.id) + " IN (" + strings.Join(ids, ", ") + ")"
}

func (s *site) quote(column string) string {
	if s.service == "postgres" {
		return `"` + column + `"`
	}
	return "`" + column + "`"
}

func (s *site) placeholder(n int) string {
	if s.service == "postgres" {
		return "$" + strconv.Itoa(n)
	}
	return "?"
}
