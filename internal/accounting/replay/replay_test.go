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
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/transform"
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

func TestReplayAggregateCondition(t *testing.T) {
	table := func(column source.Column) *source.Table {
		return &source.Table{Name: "outbox", Columns: []source.Column{{Name: "id"}, {Name: "payload"}, column}}
	}
	text := table(source.Column{Name: "aggregate_id", Type: "character varying(255)"})
	number := table(source.Column{Name: "aggregate_id", Type: "bigint", Kind: source.Number})
	uuid := table(source.Column{Name: "aggregate_id", Type: "uuid"})
	binary := table(source.Column{Name: "aggregateid", Kind: source.Bytes})
	router, err := transform.New(transform.Config{})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		tables []*source.Table
		values []string
		mysql  bool
		want   string
	}{
		{[]*source.Table{text, text}, []string{"order-1", "7"}, false, `"aggregate_id" IN ('order-1', '7')`},
		{[]*source.Table{text}, []string{"7"}, true, "`aggregate_id` IN ('7')"},
		{[]*source.Table{number}, []string{"-7"}, false, `"aggregate_id" IN (-7)`},
		{[]*source.Table{uuid}, []string{"123e4567-e89b-12d3-a456-426614174000"}, false, `"aggregate_id" IN ('123e4567-e89b-12d3-a456-426614174000')`},
		{[]*source.Table{binary}, []string{"0xFF"}, true, "`aggregateid` IN (x'30784646', x'ff')"},
		{[]*source.Table{binary}, []string{"'"}, false, `"aggregateid" IN (decode('27', 'hex'))`},
		{[]*source.Table{text}, []string{"a", "b'"}, false, ""},
		{[]*source.Table{text}, []string{`b\`}, true, ""},
		{[]*source.Table{text}, []string{"b\n"}, true, ""},
		{[]*source.Table{number}, []string{"7 OR true"}, false, ""},
		{[]*source.Table{uuid}, []string{"7"}, false, ""},
		{[]*source.Table{text, number}, []string{"7"}, false, ""},
		{[]*source.Table{table(source.Column{Name: "other"})}, []string{"7"}, false, ""},
	} {
		if got := aggregateCondition(router, c.tables, c.values, c.mysql); got != c.want {
			t.Errorf("condition for %q = %s, want %s", c.values, got, c.want)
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
		err := ties.add(&routedRow{Listed: &source.Listed{Rank: c.rank}, table: c.table, message: sink.Message{Topic: c.topic, Key: c.key}})
		if fault.Is(err, fault.CodeSnapshotOrder) != c.ambiguous {
			t.Errorf("row %d: error = %v, want it ambiguous: %t", i, err, c.ambiguous)
		}
	}
}
