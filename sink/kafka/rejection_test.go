package kafka

import (
	"errors"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka/internal/producer"
)

func TestValidatorRejectsWhatNoBrokerAccepts(t *testing.T) {
	t.Parallel()
	cfg := Config{MaxMessageBytes: 100, CheckpointTopic: "shop.checkpoints"}
	s := &Sink{validator: cfg.validator(), producer: producer.New(producer.Config{}, zap.NewNop())}
	at := func(year int) time.Time { return time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC) }
	for _, c := range []struct {
		name    string
		message sink.Message
		reason  string
		detail  string
	}{
		{"fits exactly", sink.Message{Topic: "a", Value: make([]byte, 100)}, "", ""},
		{"one byte over", sink.Message{Topic: "a", Value: make([]byte, 101)}, ReasonTooLarge, "the record is 101 bytes; the limit is 100 bytes"},
		{"key and headers count", sink.Message{Topic: "a", Key: make([]byte, 50), Value: make([]byte, 40), Headers: []sink.Header{{Name: "12345", Value: []byte("123456")}}}, ReasonTooLarge, "101 bytes"},
		{"negative partition", sink.Message{Topic: "a", Pinned: true, Partition: -1}, ReasonBadPartition, "partition -1"},
		{"tombstone", sink.Message{Topic: "a"}, "", ""},
		{"every legal character", sink.Message{Topic: "azAZ09._-"}, "", ""},
		{"249 characters", sink.Message{Topic: strings.Repeat("a", 249)}, "", ""},
		{"250 characters", sink.Message{Topic: strings.Repeat("a", 250)}, ReasonBadTopic, "250 bytes"},
		{"no topic", sink.Message{}, ReasonBadTopic, "empty"},
		{"dot", sink.Message{Topic: "."}, ReasonBadTopic, "reserved"},
		{"dots", sink.Message{Topic: ".."}, ReasonBadTopic, "reserved"},
		{"three dots", sink.Message{Topic: "..."}, "", ""},
		{"blank", sink.Message{Topic: "a b"}, ReasonBadTopic, `" "`},
		{"slash", sink.Message{Topic: "a/b"}, ReasonBadTopic, `"/"`},
		{"umlaut", sink.Message{Topic: "ä"}, ReasonBadTopic, "contains"},
		{"the checkpoint topic", sink.Message{Topic: "shop.checkpoints"}, ReasonBadTopic, "holds the checkpoint"},
		{"no timestamp", sink.Message{Topic: "a", Timestamp: time.Time{}}, "", ""},
		{"epoch", sink.Message{Topic: "a", Timestamp: at(1970)}, "", ""},
		{"before the epoch", sink.Message{Topic: "a", Timestamp: at(1969)}, ReasonBadTimestamp, "1969-01-01"},
		{"latest year", sink.Message{Topic: "a", Timestamp: at(2200)}, "", ""},
		{"infinity", sink.Message{Topic: "a", Timestamp: at(9999)}, ReasonBadTimestamp, "9999-01-01"},
	} {
		r := s.Judge(&c.message)
		switch {
		case c.reason == "" && r != nil:
			t.Errorf("%s: rejected: %v", c.name, r)
		case c.reason == "":
		case r == nil:
			t.Errorf("%s: not rejected", c.name)
		case r.Reason != c.reason || !strings.Contains(r.Detail, c.detail) || r.FullAdvice().String() == "":
			t.Errorf("%s: %+v, want %s and %q", c.name, r, c.reason, c.detail)
		}
	}
}

func TestJudgeDoesNotAllocate(t *testing.T) {
	s := &Sink{validator: Config{MaxMessageBytes: 100}.validator(), producer: producer.New(producer.Config{}, zap.NewNop())}
	m := sink.Message{Topic: "orders", Key: []byte("1"), Value: []byte("v"), Timestamp: time.Now()}
	if n := testing.AllocsPerRun(100, func() { _ = s.Judge(&m) }); n != 0 {
		t.Fatalf("%v allocations", n)
	}
}

func TestValidateRejectsEmptyTopicOfFirstMessage(t *testing.T) {
	if r := Validate(Config{}, &sink.Message{}); r == nil || r.Reason != ReasonBadTopic {
		t.Errorf("got %v, want %s", r, ReasonBadTopic)
	}
}

func TestPartitionErrorBecomesBadPartitionRefusal(t *testing.T) {
	m := &sink.Message{Topic: "a", Pinned: true, Partition: 5}
	r, _ := errors.AsType[*sink.Refusal](Config{}.reject(producer.CheckPartition(m, 1), m))
	if r == nil || r.Reason != ReasonBadPartition || r.Message != m {
		t.Errorf("got %+v, want %s for the message", r, ReasonBadPartition)
	}
}

func TestTooLargeDetailRoundsUnlessSizesWouldLookEqual(t *testing.T) {
	for _, c := range []struct {
		size, limit int
		want        string
	}{
		{2_000_257, 1 << 20, "the record is 1.9 MiB; the limit is 1 MiB"},
		{1<<20 + 1, 1 << 20, "the record is 1048577 bytes; the limit is 1048576 bytes"},
		{1 << 20, 1<<20 - 1, "the record is 1048576 bytes; the limit is 1048575 bytes"},
		{10 << 10, 1000, "the record is 10 KiB; the limit is 1000 bytes"},
	} {
		if got := tooLargeDetail(c.size, "the limit", c.limit); got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

func TestClassNameInTopicSuggestsClassname(t *testing.T) {
	t.Parallel()
	for topic, want := range map[string]bool{`outbox.event.App\Models\Order`: true, "Admin::User": true, "a.Events$Placed": true, "two words": false} {
		if r := Validate(Config{}, &sink.Message{Topic: topic}); r == nil || strings.Contains(r.FullAdvice().String(), "|classname") != want {
			t.Errorf("%s: %+v", topic, r)
		}
	}
}

func TestBadTopicHasTheRoutersFix(t *testing.T) {
	t.Parallel()
	fix := Validate(Config{}, &sink.Message{Topic: "a.B::C", TopicFix: new(fault.Do("Set A."))}).FullAdvice().String()
	if !strings.HasPrefix(fix, "Set A.") || strings.Contains(fix, "OUTBOXD_TOPIC") {
		t.Errorf("got %q", fix)
	}
}
