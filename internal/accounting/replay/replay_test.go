package replay

import (
	"bytes"
	"errors"
	"io"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source/database"
)

func TestReplaySpoolPreservesMessages(t *testing.T) {
	messages := []sink.Message{
		{Topic: "tombstone", Key: []byte{}, Headers: []sink.Header{{Name: "null"}, {Name: "empty", Value: []byte{}}}},
		{Topic: "large", Pinned: true, Value: bytes.Repeat([]byte("x"), spoolMemory), Headers: []sink.Header{}},
		{Topic: "last", Table: "shop.outbox", ID: []byte{0, 255}, Pinned: true, Partition: 300, Value: []byte{}, Headers: []sink.Header{}},
	}
	s := newSpool(t.TempDir())
	defer s.close()
	for i := range messages {
		if err := s.add(&messages[i]); err != nil {
			t.Fatal(err)
		}
		if spilled, want := s.file.Size() > 0, i > 0; spilled != want {
			t.Errorf("after message %d: the file is used: %t, want %t", i, spilled, want)
		}
		if len(s.tail) >= spoolMemory {
			t.Errorf("after message %d: %d bytes in memory, want fewer than %d", i, len(s.tail), spoolMemory)
		}
	}
	for _, want := range messages {
		got, err := s.next()
		if err != nil {
			t.Fatalf("read message %q: %v", want.Topic, err)
		}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("message %q differs after reading it back", want.Topic) // its value is too large to print
		}
	}
	if _, err := s.next(); !errors.Is(err, io.EOF) {
		t.Errorf("after the last message: %v, want EOF", err)
	}
}

func TestReplaySpoolSaysWhereAndHowMuchRoomItNeeds(t *testing.T) {
	s := newSpool(filepath.Join(t.TempDir(), "absent"))
	defer s.close()
	var err error
	for err == nil {
		err = s.add(&sink.Message{Value: make([]byte, 992)})
	}
	text := err.Error()
	for _, want := range []string{"file in " + s.file.Dir, "about 1000 bytes for each"} {
		if !strings.Contains(text, want) {
			t.Errorf("the message lacks %q: %s", want, text)
		}
	}
}

func TestReplayTies(t *testing.T) {
	orders, keyedByID := &tableInfo{name: "orders"}, &tableInfo{name: "log", keyedByID: true}
	var ties tieFinder
	for i, c := range []struct {
		table     *tableInfo
		rank      int64
		topic     string
		key       []byte
		ambiguous bool
	}{
		{keyedByID, 0, "t", []byte("a"), false},
		{keyedByID, 0, "t", []byte("a"), false},
		{orders, 0, "t", []byte("a"), false},
		{orders, 1, "t", []byte("a"), false},
		{orders, 1, "u", []byte("a"), false},
		{orders, 1, "t", nil, false},
		{orders, 1, "t", nil, false},
		{orders, 1, "t", []byte("b"), false},
		{orders, 1, "t", []byte("a"), true},
	} {
		err := ties.add(&routedRow{Listed: &database.Listed{Rank: c.rank}, table: c.table, message: sink.Message{Topic: c.topic, Key: c.key}})
		if fault.Is(err, fault.CodeSnapshotOrder) != c.ambiguous {
			t.Errorf("row %d: error = %v, want it ambiguous: %t", i, err, c.ambiguous)
		}
	}
}
