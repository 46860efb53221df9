package pipeline

import (
	"testing"

	"github.com/outboxd/outboxd/sink"
)

// pacedSink makes another sink a Pacer.
type pacedSink struct {
	sink.Sink
	sink.Pacer
}

type waitRecorder struct {
	sink.Pacer
	announced bool
}

func (r *waitRecorder) AnnounceWaits() { r.announced = true }

// Without the announcement everything is still delivered, but the brokers get a request for each transaction.
func TestEngineLetsSinkSpaceRequests(t *testing.T) {
	t.Parallel()
	recorder := new(waitRecorder)
	newSinkHandle(pacedSink{Pacer: recorder}, false)
	if !recorder.announced {
		t.Error("the engine did not announce its waits")
	}
}
