package deadletter

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

func TestEventsUntilSelectsByMetadataAndTime(t *testing.T) {
	t.Parallel()
	topic := &storedTopic{}
	write := func(connector, id string, at time.Time, own ...sink.Header) {
		letter := &parking.Letter{Entry: "a", Row: outboxRow(), Message: &sink.Message{ID: []byte(id), Headers: own}}
		records, err := encode(letter, "dead", connector, 10_000)
		if err != nil {
			t.Fatal(err)
		}
		records[0].Timestamp = at
		topic.messages = append(topic.messages, records...)
	}
	write("shop", "1", commitTime.Add(-time.Second))
	// An event's own headers may use the names of metadata headers.
	write("shop", "2", commitTime, textHeader(headerID, "9"), textHeader(headerTable, "other"), textHeader(headerConnector, "other"))
	write("other", "3", commitTime, textHeader(headerConnector, "shop"))
	write("shop", "4", commitTime.Add(time.Second))

	var got []string
	err := New(Config{Conn: topic, Name: "shop"}).EventsUntil(t.Context(), commitTime, func(table string, id []byte) {
		got = append(got, table+" "+string(id))
	})
	expect.NoError(t, "EventsUntil", err)
	if want := []string{"public.outbox 1", "public.outbox 2"}; !slices.Equal(got, want) {
		t.Errorf("visited %q, want %q", got, want)
	}
}

// storedTopic is a Cluster with one partition.
type storedTopic struct {
	Cluster
	messages []sink.Message
}

func (s *storedTopic) Extents(context.Context, []string, time.Time) ([]kafkaconn.Extent, []string, error) {
	return []kafkaconn.Extent{{Stable: int64(len(s.messages)), End: int64(len(s.messages))}}, nil, nil
}

func (s *storedTopic) ReadRetained(_ context.Context, extents []kafkaconn.Extent, visit func(*kafkaconn.Record) error, _ func(kafkaconn.Extent)) (err error) {
	for e, offset := extents[0], extents[0].Stable-extents[0].Records(); offset < e.Stable && err == nil; offset++ {
		r := kafkaconn.Record{Offset: offset, Key: s.messages[offset].Key, Value: s.messages[offset].Value, Timestamp: s.messages[offset].Timestamp}
		r.Headers = append(r.Headers, s.messages[offset].Headers...)
		err = visit(&r)
	}
	return err
}

func TestExtendCoversCompleteLettersAfterTheCheckpoint(t *testing.T) {
	t.Parallel()
	topic := &storedTopic{}
	write := func(connector, entry string, size int) int64 {
		records, err := encode(&parking.Letter{Entry: entry, Row: outboxRow(), Message: &sink.Message{Value: make([]byte, size)}}, "dead", connector, 10_000)
		if err != nil {
			t.Fatal(err)
		}
		topic.messages = append(topic.messages, records...)
		return int64(len(topic.messages))
	}
	saved := []checkpoint.Parked{{ID: "a", Last: write("shop", "a", 1)}, {ID: "b", Last: write("shop", "b", 1)}, {ID: "open"}}
	want := []int64{write("shop", "a", 30_000), saved[1].Last, 0}
	write("other", "b", 1)
	write("shop", "open", 1)
	topic.messages = topic.messages[:write("shop", "b", 30_000)-1] // the last part is missing

	got, err := New(Config{Conn: topic, Name: "shop"}).Extend(t.Context(), saved)
	if err != nil {
		t.Fatal(err)
	}
	for i, e := range got {
		if e.Last != want[i] {
			t.Errorf("entry %s ends at %d, want %d", e.ID, e.Last, want[i])
		}
	}
	if saved[0].Last != 1 {
		t.Error("Extend modified its argument")
	}
}

func TestEventsAreIdentifiedByTheirHeaders(t *testing.T) {
	t.Parallel()
	var visited []string
	c := eventCounter{
		entries: map[string]*countedEntry{"a": {next: 1, last: 100}, "b": {last: 100}, "ended": {last: 1}},
		visit:   func(table string, id []byte) { visited = append(visited, table+" "+string(id)) },
	}
	event := func(id string, size int) *sink.Message {
		return &sink.Message{ID: []byte(id), Table: "alias", Value: bytes.Repeat([]byte("x"), size), Headers: []sink.Header{{Name: headerPart, Value: []byte("2/2")}}}
	}
	var offset int64
	for i, l := range []parking.Letter{
		{Entry: "a", Message: event("released", 1)},
		{Entry: "a", Message: event("of another connector", 1)},
		{Entry: "a", Message: event("split", 200_000)},
		{Entry: "a", Partial: event("\xff", 0)},
		{Entry: "b"}, // unroutable, and without an id
		{Entry: "ended", Message: event("of a later entry", 1)},
		{Entry: "other", Message: event("of another entry", 1)},
	} {
		l.Row = outboxRow()
		connector := "shop"
		if i == 1 {
			connector = "other"
		}
		records, err := encode(&l, "dead", connector, 10_000)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range records {
			r := &kafkaconn.Record{Offset: offset}
			r.Headers = append(r.Headers, m.Headers...)
			offset++
			if newLog(0).onlyOwn(c.add)(r) != nil {
				t.Fatal("add failed")
			}
		}
	}
	a, b := c.entries["a"], c.entries["b"]
	if want := []string{"public.outbox split", "public.outbox \xff"}; !slices.Equal(visited, want) {
		t.Errorf("visited %q, want %q", visited, want)
	}
	expect.Equal(t, "letters of a", a.letters, 2)
	expect.Equal(t, "a has an unidentified event", a.unidentified, false)
	expect.Equal(t, "b has an unidentified event", b.unidentified, true)
}

func TestDeletionNoteGivesUpOnlyEarlierOwnLetters(t *testing.T) {
	t.Parallel()
	topic := &storedTopic{}
	shop := New(Config{Conn: topic, Name: "shop"})
	park := func(id string, own ...sink.Header) {
		letter := &parking.Letter{Entry: "a", Row: outboxRow(), Message: &sink.Message{ID: []byte(id), Headers: own}}
		records, err := encode(letter, "dead", "shop", 10_000)
		expect.NoError(t, "encode", err)
		topic.messages = append(topic.messages, records...)
	}
	events := func() string {
		var ids []string
		err := shop.EventsSinceDeletion(t.Context(), func(_ string, id []byte) { ids = append(ids, string(id)) })
		expect.NoError(t, "EventsSinceDeletion", err)
		return strings.Join(ids, " ")
	}

	park("1")
	topic.messages = append(topic.messages, New(Config{Name: "other"}).DeletionNote())
	park("2", textHeader(headerDeleted, "shop")) // an event's own header
	expect.Equal(t, "events without a note", events(), "1 2")

	topic.messages = append(topic.messages, shop.DeletionNote())
	expect.Equal(t, "events after the note", events(), "")
	park("3")
	expect.Equal(t, "events after another letter", events(), "3")
}

// The first character of an id is its key. Each letter has several parts.
func TestSupersededAreTheEventsAfterAnUnfinishedResend(t *testing.T) {
	t.Parallel()
	for letters, want := range map[string]string{
		"a1 a2 a3":                "",
		"a1 a2 a3 a2 a3":          "",
		"a1 a2 a1 a2 a3":          "",
		"a1 a2 a3 a1":             "a2 a3",
		"a1 a2 a3 a4 a1 a2":       "a3 a4",
		"a1 b1 a2 b2 a3 b1 a2 b2": "a3",
	} {
		topic := &storedTopic{}
		for id := range strings.FieldsSeq(letters) {
			m := &sink.Message{ID: []byte(id), Key: []byte(id[:1]), Value: make([]byte, 15_000)}
			records, err := encode(&parking.Letter{Entry: "orders", Row: outboxRow(), Message: m}, "dead", "shop", 10_000)
			if err != nil {
				t.Fatal(err)
			}
			topic.messages = append(topic.messages, records...)
		}
		var got []string
		entries := []checkpoint.Parked{{ID: "orders", Whole: true}}
		err := New(Config{Conn: topic, Name: "shop"}).Superseded(t.Context(), entries, func(_ string, id []byte) { got = append(got, string(id)) })
		expect.NoError(t, letters+": Superseded", err)
		expect.Equal(t, letters+": superseded events", strings.Join(got, " "), want)
	}
}
