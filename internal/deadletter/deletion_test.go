package deadletter

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/sink"
)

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
