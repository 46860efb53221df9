package deadletter

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/sink"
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
		r := kafkaconn.Record{Offset: offset, Key: s.messages[offset].Key, Timestamp: s.messages[offset].Timestamp}
		for _, h := range s.messages[offset].Headers {
			r.Headers = append(r.Headers, kafkaconn.Header(h))
		}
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
