package pipeline

import (
	"testing"

	"github.com/outboxd/outboxd/internal/contract/quota"
	"github.com/outboxd/outboxd/sink"
)

type waitRecorder struct {
	quota.Sink
	announced bool
}

func (r *waitRecorder) AnnounceWaits() { r.announced = true }

// Without the announcement everything is still delivered, but the brokers get a request for each transaction.
func TestEngineLetsSinkSpaceRequests(t *testing.T) {
	t.Parallel()
	recorder := new(waitRecorder)
	newSinkHandle(struct {
		sink.Sink
		quota.Holder
	}{Holder: quota.Hold(recorder)}, false)
	if !recorder.announced {
		t.Error("the engine did not announce its waits")
	}
}
