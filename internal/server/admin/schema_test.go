package admin

import (
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/pipeline"
)

func TestWaitForASchemaIsReported(t *testing.T) {
	t.Parallel()
	cause := &fault.Error{Code: fault.CodeSchemaUnavailable, Found: "HTTP 503", Fix: fault.Steps{{Text: "Start the registry."}}}
	for waited, ready := range map[time.Duration]bool{time.Second: true, time.Minute: false} {
		s := limits.status(Instance{Status: pipeline.Status{State: pipeline.Active, Since: ago(time.Hour), LastRead: now, BatchReceivedAt: ago(waited), SchemaErr: cause}}, now)
		checkHeadline(t, s.Headline)
		if s.Ready != ready || !strings.Contains(s.Headline, "schema") || !strings.Contains(s.Detail, "HTTP 503") || !strings.Contains(s.Blocked, "HTTP 503") ||
			!strings.HasPrefix(s.Todo, cause.Fix.String()) || s.Error.Code != cause.Code {
			t.Errorf("after %s: %+v", waited, s)
		}
	}
}
