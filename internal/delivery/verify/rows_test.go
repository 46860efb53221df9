package verify

import (
	"context"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/delivery/compare"
	"github.com/outboxd/outboxd/internal/delivery/evidence"
	"github.com/outboxd/outboxd/source"
)

// largeTopic is a table and a topic that is too large to be read as a whole. The record at offset n has the id n, and
// is stamped n seconds after topicBegins.
type largeTopic struct {
	source.MaintainedTable

	start, lost, updated int64 // the first offset; the id without a record; the id whose row has another payload
	replayed             int64 // unless 0, the topic has one more record, with this id and the other payload
	err                  error
	read                 int
}

const largeTopicSize = 2 * smallTopics

var (
	topicBegins = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	plainTable  = &source.Table{Schema: "public", Name: "outbox", Columns: []source.Column{
		{Name: "id", Kind: source.Number}, {Name: "aggregate_type"}, {Name: "aggregate_id"}, {Name: "event_type"}, {Name: "payload"},
	}}
)

func stampOf(id int64) time.Time { return topicBegins.Add(time.Duration(id) * time.Second) }

func (l *largeTopic) Table() *source.Table { return plainTable }

func (l *largeTopic) ReadRows(_ context.Context, rows []source.Candidate, _ []string, visit func(int, *source.Row) error) error {
	for i, c := range rows {
		texts := []string{string(c.ID), "order", "key", "made", "first"}
		if string(c.ID) == strconv.FormatInt(l.updated, 10) {
			texts[4] = "second"
		}
		row := source.Row{Table: plainTable, Tx: &source.Tx{}}
		for _, text := range texts {
			row.Values = append(row.Values, source.Value{Data: []byte(text), State: source.Present})
		}
		if err := visit(i, &row); err != nil {
			return err
		}
	}
	return nil
}

// largeTopicKafka is the collect.Topics of a largeTopic.
type largeTopicKafka struct {
	*largeTopic
}

func (largeTopicKafka) Topics(context.Context) ([]string, error) { return nil, nil }

func (largeTopicKafka) Cleanup(context.Context, string) compare.Cleanup { return compare.NotCompacting }

func (k largeTopicKafka) Extents(_ context.Context, topics []string, since time.Time) ([]kafkaconn.Extent, []string, error) {
	e := kafkaconn.Extent{Topic: topics[0], Start: k.start, Stable: largeTopicSize, End: largeTopicSize}
	if k.replayed != 0 {
		e.Stable++
		e.End++
	}
	return []kafkaconn.Extent{e.From(k.start).From(min(since.Unix()-topicBegins.Unix(), largeTopicSize))}, nil, k.err
}

func (k largeTopicKafka) ReadRetained(_ context.Context, extents []kafkaconn.Extent, visit func(*kafkaconn.Record) error, _ func(kafkaconn.Extent)) error {
	e := extents[0]
	for id := e.Stable - e.Records(); id < e.Stable; id++ {
		if k.read++; id == k.lost {
			continue
		}
		eventID, value := id, "first"
		if id == largeTopicSize {
			eventID, value = k.replayed, "second"
		}
		err := visit(&kafkaconn.Record{
			Topic: e.Topic, Offset: id, Timestamp: stampOf(eventID), Key: []byte("key"), Value: []byte(value),
			Headers: []kafkaconn.Header{{Name: "id", Value: strconv.AppendInt(nil, eventID, 10)}},
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func TestComparesRowsWithAPartOfALargeTopic(t *testing.T) {
	t.Parallel()
	cfg, _, err := config.Load([]string{"OUTBOXD_SOURCE_URL=postgres://cdc@127.0.0.1:1/shop", "OUTBOXD_KAFKA_BROKERS=127.0.0.1:1"})
	if err != nil {
		t.Fatal(err)
	}
	topic := &largeTopic{lost: 5001, updated: 5002}
	comparer := NewRowComparer(cfg)
	comparer.topics = largeTopicKafka{largeTopic: topic}

	// expectRecords compares three rows from an id on, whose creation times are ahead by zone.
	expectRecords := func(label string, first int64, zone time.Duration, maxRead int, want ...evidence.Record) {
		t.Helper()
		var rows []source.Candidate
		for id := first; id < first+3; id++ {
			rows = append(rows, source.Candidate{ID: strconv.AppendInt(nil, id, 10), Created: stampOf(id).Add(zone)})
		}
		topic.read = 0
		got, err := comparer.Compare(t.Context(), topic, rows)
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: got %v, %v; want %v", label, got, err, want)
		}
		if topic.read > maxRead {
			t.Errorf("%s: read %d records, want at most %d", label, topic.read, maxRead)
		}
	}
	present := slices.Repeat([]evidence.Record{evidence.Present}, 3)
	expectRecords("healthy", 4000, 0, 20, present...)
	expectRecords("lost and updated", 5000, 0, 3*largeTopicSize, evidence.Present, evidence.Absent, evidence.Differs)
	expectRecords("the next sweep", 5000, 0, 20, evidence.Present, evidence.Absent, evidence.Differs)
	topic.replayed = 5002
	expectRecords("a replay", 5000, 0, 20, evidence.Present, evidence.Absent, evidence.Present)
	topic.replayed = 0
	expectRecords("another zone", 6000, 9*time.Hour, 2*largeTopicSize, present...)
	expectRecords("the same zone again", 7000, 9*time.Hour, 20, present...)

	topic.start = 9000
	expectRecords("expired", 8000, 9*time.Hour, 20, slices.Repeat([]evidence.Record{evidence.MayBeGone}, 3)...)

	topic.err = fault.Config(fault.CodeGrantMissing, "Grant it.", nil, "the topic may not be read")
	expectRecords("denied", 9500, 0, 0, make([]evidence.Record, 3)...)
	expect.Equal(t, "the obstacle is known", comparer.Obstacle(plainTable.String()) != nil, true)
}
