package deadletter

import (
	"slices"
	"testing"
	"time"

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
	write("shop", "2", commitTime, textHeader(headerID, "9"), textHeader(headerTable, "other"), textHeader(headerName, "other"))
	write("other", "3", commitTime, textHeader(headerName, "shop"))
	write("shop", "4", commitTime.Add(time.Second))

	var got []string
	err := New(Config{Conn: topic, Name: "shop"}).EventsUntil(t.Context(), commitTime, func(table string, id []byte) {
		got = append(got, table+" "+string(id))
	})
	if want := []string{"public.outbox 1", "public.outbox 2"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}
