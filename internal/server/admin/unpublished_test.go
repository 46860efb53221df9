package admin

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/delivery/evidence"
	"github.com/outboxd/outboxd/internal/pipeline"
)

func TestUnpublishedRowsAreReportedBesideAnOutage(t *testing.T) {
	t.Parallel()
	now := time.Now()
	r := Instance{Status: pipeline.Status{State: pipeline.Active, Since: now, CaughtUp: true, Unpublished: evidence.Unpublished{Tables: []string{"shop.outbox"}}}}
	limits := Limits{}.withDefaults()
	if s := limits.status(r, now); s.Ready || !strings.Contains(s.Blocked, "shop.outbox") || !strings.Contains(s.Todo, "outboxd recover") {
		t.Errorf("status: %+v", s)
	}
	r.KafkaOutage = &Outage{Since: now, Err: errors.New("connection refused")}
	s := limits.status(r, now)
	if s.Ready || !strings.Contains(s.Headline, "Kafka") || !strings.Contains(s.Detail, "shop.outbox") || strings.Contains(s.Sentence, nothingLost) {
		t.Errorf("during an outage: %+v", s)
	}
}
