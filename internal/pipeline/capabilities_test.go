package pipeline

import (
	"testing"

	"github.com/outboxd/outboxd/sink"
)

// capableSink adds the capabilities of the Kafka sink to another.
type capableSink struct {
	sink.Sink
	capabilities sink.Pacer
}

func (s capableSink) Capabilities() sink.Pacer { return s.capabilities }

type waitRecorder struct {
	sink.Pacer
	announced bool
}

func (r *waitRecorder) AnnounceWaits() { r.announced = true }

// Without the announcement everything is still delivered, but the brokers get a request for each transaction.
func TestEngineLetsSinkSpaceRequests(t *testing.T) {
	t.Parallel()
	recorder := new(waitRecorder)
	newSinkHandle(capableSink{capabilities: recorder}, false)
	if !recorder.announced {
		t.Error("the engine did not announce its waits")
	}
}
