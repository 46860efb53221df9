package control

import (
	"errors"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/internal/server/admin"
	"github.com/outboxd/outboxd/sink"
)

func TestReportDescribesPositions(t *testing.T) {
	t.Parallel()
	s := pipeline.Status{Read: "pg1?system=7&timeline=1&database=shop&slot=orders&publication=2&lsn=0/1A2B3C8"}
	want := admin.Positions{Read: string(s.Read), ReadText: "0/1A2B3C8"}
	if got := report("n", "v", s, nil, false, time.Now()).Positions; got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestReportCarriesTheStatus(t *testing.T) {
	t.Parallel()
	now := time.Now()
	s := pipeline.Status{
		State: pipeline.Active, Since: now, Holder: "h", Err: errors.New("e"), Read: "r", Settled: "s", Saved: "v",
		Blocker: "w", BlockerFix: "f", InFlightEvents: 1, InFlightBytes: 2, UnsavedEvents: 3, OldestCommit: now.Add(-time.Minute), LastRead: now, BatchReceivedAt: now.Add(4), LastDelivered: now.Add(1),
		LastSaved: now.Add(2), SaveErr: errors.New("full"), EventsRead: 4, EventsDelivered: 5, Sessions: 6,
	}
	s.Paused = &checkpoint.Paused{By: "b", Why: "y", At: now}
	s.StoppedAt = &checkpoint.Refused{Tx: "x", Row: 7, ID: "i", Table: "t", Reason: "too_large"}
	s.NextRetryAt, s.OldestInFlight = now.Add(3), &sink.Unanswered{Topic: "o", Partition: 8, ID: "u", Since: now, Tries: 9, Err: "m"}
	r := report("n", "v", s, nil, false, now)
	if *r.Paused != (admin.Paused{By: "b", Reason: "y", Since: now}) || *r.StoppedAt != (admin.RejectedEvent{Table: "t", ID: "i", Transaction: "x", Row: 7, Reason: "too_large"}) || !r.RetryAt.Equal(s.NextRetryAt) {
		t.Errorf("%+v %+v %s", r.Paused, r.StoppedAt, r.RetryAt)
	}
	if o := r.Oldest; o.Topic != "o" || *o.Partition != 8 || o.ID != "u" || !o.Since.Equal(now) || o.Tries != 9 || o.Error != "m" {
		t.Errorf("%+v", o)
	}
	if r.State != "active" || r.Lag != time.Minute || r.Positions.Read != "r" || r.Positions.Settled != "s" || r.Blocker != "w" || r.BlockerFix != "f" || r.Positions.Saved != "v" || r.InFlightEvents != 1 ||
		r.InFlightBytes != 2 || r.UnsavedEvents != 3 || r.EventsRead != 4 || r.EventsDelivered != 5 || r.Sessions != 6 ||
		!r.BatchPendingSince.Equal(s.BatchReceivedAt) || !r.LastDelivered.Equal(s.LastDelivered) || !r.LastSaved.Equal(s.LastSaved) || r.SaveErr == nil || r.Err == nil || r.Name != "n" || r.Version != "v" {
		t.Errorf("%+v", r)
	}
}
