package pipeline

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

// idRejecter rejects the event with one id before it is sent.
type idRejecter struct {
	sink.Sink
	id string
}

func (s idRejecter) Judge(m *sink.Message) *sink.Refusal {
	if string(m.ID) != s.id {
		return nil
	}
	return &sink.Refusal{Reason: "too_large"}
}

func TestSkipAcceptsThePrintedBinaryID(t *testing.T) {
	t.Parallel()
	for id, printed := range map[string]string{"\xff\x01": "0xff01", "\x00\x01": "0x0001"} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t)
			r.hold = true
			r.wrap = func(s sink.Sink) sink.Sink { return idRejecter{s, id} }
			r.route = func(rows []source.Row, dst []sink.Message) ([]sink.Message, error) {
				dst, err := route(rows, dst)
				for i := range dst {
					if string(dst[i].Key) == "binary" {
						dst[i].ID = []byte(id)
					}
				}
				return dst, err
			}
			r.start()
			r.append("binary", "next")
			time.Sleep(time.Second)
			if err := r.engine.Status().Err; err == nil || !strings.Contains(err.Error(), printed) {
				t.Errorf("the error does not name %s: %v", printed, err)
			}
			if err := r.engine.Skip(t.Context(), printed, "test"); err != nil {
				t.Error(err)
			}
			time.Sleep(time.Second)
			r.expect("after the skip", 2)
			if err := r.end(true); err != nil {
				t.Error(err)
			}
		})
	}
}
