package admin

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/sink"
)

func TestStatusListsOldestParkedEntriesAndHidesKeys(t *testing.T) {
	t.Parallel()
	var s pipeline.Status
	for i := range 30 {
		key := fmt.Appendf(nil, "secret-%02d", i)
		s.Parked = append(s.Parked, checkpoint.Parked{ID: checkpoint.ParkedID("orders", key, false, ""), Topic: "orders", Key: key, Events: 2, Reason: "too_large", Detail: "d", Since: now.Add(-time.Duration(i) * time.Minute)})
		s.ParkedEvents += 2
	}
	s.Parked[29] = checkpoint.Parked{ID: "orders", Topic: "orders", Whole: true, Events: 2, Since: now.Add(-29 * time.Minute)}
	r := limits.status(Instance{Status: s}, now).Parked
	if r.Aggregates != 30 || r.Events != 60 || len(r.Entries) != maxShownEntries || r.Entries[0].ID != "orders" || r.Entries[1].ID != "orders/secret-28" || r.Entries[1].Reason != "too_large" || r.Entries[1].Events != 2 {
		t.Errorf("%+v", r)
	}
	if s.Parked[0].ID != "orders/secret-00" {
		t.Error("status sorted the engine's slice, which the checkpoint shares")
	}
	hidden, err := json.Marshal(limits.status(Instance{Status: s, HideKeys: true}, now))
	if err != nil || strings.Contains(string(hidden), "secret") || !strings.Contains(string(hidden), `"id":"orders"`) {
		t.Errorf("%s, %v", hidden, err)
	}
}

func TestStatusDescribesPauseAndEvents(t *testing.T) {
	t.Parallel()
	s := pipeline.Status{State: pipeline.Active, LastRead: now, LastDelivered: now.Add(1), LastSaved: now.Add(2)}
	s.Paused = &checkpoint.Paused{By: "b", Why: "y", At: now}
	s.StoppedAt = &checkpoint.Refused{Tx: "x", Row: 7, ID: "i", Table: "t", Reason: "too_large"}
	s.NextRetryAt, s.OldestInFlight = now.Add(3), &sink.Unanswered{Topic: "o", Partition: 8, ID: "u", Since: now, Tries: 9, Err: "m"}
	r := limits.status(Instance{Status: s}, now.Add(time.Minute))
	if *r.Paused != (Paused{By: "b", Reason: "y", Since: now}) || *r.StoppedAt != (RejectedEvent{Table: "t", ID: "i", Transaction: "x", Row: 7, Reason: "too_large"}) || !r.RetryAt.Equal(s.NextRetryAt) {
		t.Errorf("%+v %+v %s", r.Paused, r.StoppedAt, r.RetryAt)
	}
	if o := r.InFlight.Oldest; o.Topic != "o" || *o.Partition != 8 || o.ID != "u" || !o.Since.Equal(now) || o.Tries != 9 || o.Error != "m" {
		t.Errorf("%+v", o)
	}
	if !r.Last.Received.Equal(s.LastRead) || !r.Last.Delivered.Equal(s.LastDelivered) || !r.Last.Saved.Equal(s.LastSaved) {
		t.Errorf("%+v", r.Last)
	}
}

func TestUnpublishedRowsAreReportedBesideAnOutage(t *testing.T) {
	t.Parallel()
	now := time.Now()
	r := Instance{Status: pipeline.Status{State: pipeline.Active, Since: now, CaughtUp: true, Unpublished: evidence.Unpublished{Tables: []string{"shop.outbox"}}}}
	limits := stallLimits
	if s := limits.status(r, now); s.Ready || !strings.Contains(s.Blocked, "shop.outbox") || !strings.Contains(s.Todo, "outboxd recover") {
		t.Errorf("status: %+v", s)
	}
	r.KafkaOutage = &Outage{Since: now, Err: errors.New("connection refused")}
	s := limits.status(r, now)
	if s.Ready || !strings.Contains(s.Headline, "Kafka") || !strings.Contains(s.Detail, "shop.outbox") || strings.Contains(s.Sentence, nothingLost) {
		t.Errorf("during an outage: %+v", s)
	}
}
