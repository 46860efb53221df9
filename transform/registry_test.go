package transform

import (
	"errors"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

// subjectEncoder writes the subject and the payload, or fails for the payload "bad".
type subjectEncoder struct{ err error }

func (e subjectEncoder) AppendEncoded(dst []byte, subject string, payload []byte) ([]byte, error) {
	if string(payload) == "bad" {
		return dst, e.err
	}
	return append(append(append(dst, subject...), ' '), payload...), nil
}

func TestSubjectTemplate(t *testing.T) {
	t.Parallel()
	for subject, want := range map[string]string{
		"":                               "outbox.event.order-value {}",
		"com.shop.{event_type}":          "com.shop.Placed {}",
		"{topic}-{column:id}/{table} v1": "outbox.event.order-1/outbox v1 {}",
	} {
		r := newRouter(t, Config{PayloadFormat: FormatAvro, Subject: subject, Schemas: subjectEncoder{}, TombstoneOnEmpty: true})
		table := outbox()
		out, err := r.Route([]source.Row{newRow(table, "1", "order", "k", "Placed", "{}"), newRow(table, "2", "order", "k", "Placed", nil)}, nil)
		if err != nil || string(out[0].Value) != want || out[1].Value != nil {
			t.Errorf("subject %q: got %+v, %v; want %q and a tombstone", subject, out, err, want)
		}
	}
}

func TestEncoderErrors(t *testing.T) {
	t.Parallel()
	route := func(subject string, cause error) error {
		r, table := newRouter(t, Config{PayloadFormat: FormatJSONSchema, Subject: subject, Schemas: subjectEncoder{cause}}), outbox()
		out, err := r.Route([]source.Row{newRow(table, "1", "order", "k", "Placed", "{}"), newRow(table, "2", "order", "k", "Placed", "bad")}, nil)
		if len(out) != 1 {
			t.Errorf("%d messages, want the one before the error", len(out))
		}
		return err
	}
	later := errors.New("later")
	if err := route("", later); !errors.Is(err, later) || errors.As(err, new(*sink.Refusal)) {
		t.Errorf("got %v, want the encoder's error", err)
	}
	for subject, topicWide := range map[string]bool{"": true, "orders": true, "{topic}-{event_type}": false} {
		refusal, ok := errors.AsType[*sink.Refusal](route(subject, &sink.Refusal{Reason: "unknown_subject", Detail: "missing", TopicWide: true}))
		if !ok || refusal.Reason != "unknown_subject" || refusal.TopicWide != topicWide || !strings.Contains(refusal.Detail, `event "2"`) || string(refusal.Message.Key) != "k" {
			t.Errorf("subject %q: got %+v", subject, refusal)
		}
	}
}
