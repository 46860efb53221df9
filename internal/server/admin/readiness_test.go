package admin

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source/database"
)

var now = time.Date(2026, 11, 30, 12, 0, 0, 0, time.UTC)

func ago(d time.Duration) time.Time { return now.Add(-d) }

// limits differ, so that a test can detect which one was applied.
var limits = Limits{Source: 30 * time.Second, Sink: 20 * time.Second, Save: 10 * time.Second}

func TestReadiness(t *testing.T) {
	t.Parallel()
	const hour = time.Hour
	tests := []struct {
		name     string
		instance Instance
		ready    bool
		role     string
		reason   string // a substring
	}{
		{"starting", Instance{Status: pipeline.Status{State: pipeline.Starting}}, false, "", "starting"},
		{"starting after a failure", Instance{Status: pipeline.Status{State: pipeline.Starting, Err: errors.New("no route")}}, false, "", "no route"},
		{"standby", Instance{Status: pipeline.Status{State: pipeline.Standby, Since: ago(hour)}}, true, "standby", ""},
		{"waiting", Instance{Status: pipeline.Status{State: pipeline.Waiting, Err: errors.New("no broker")}}, false, "", "no broker"},
		{"draining", Instance{Status: pipeline.Status{State: pipeline.Draining}}, false, "active", "draining"},
		{"stopped", Instance{Status: pipeline.Status{State: pipeline.Stopped, Err: fault.Position(fault.CodePositionLost, "", nil, "slot is gone")}}, false, "", "position_lost: slot is gone"},
		{"held", Instance{Status: pipeline.Status{State: pipeline.Held, Err: fault.Position(fault.CodePositionLost, "", nil, "slot is gone")}}, false, "", "held: position_lost: slot is gone"},
		{"paused", Instance{Status: pipeline.Status{State: pipeline.Paused, Paused: &checkpoint.Paused{By: "ann@box"}}}, true, "", "paused by ann@box"},
		{"unknown state", Instance{Status: pipeline.Status{State: "dancing"}}, false, "", "dancing"},

		{"just started", Instance{Status: pipeline.Status{State: pipeline.Active, Since: ago(29 * time.Second)}}, true, "active", ""},
		{"idle, batches or heartbeats arrive", Instance{Status: pipeline.Status{State: pipeline.Active, Since: ago(hour), LastRead: ago(29 * time.Second)}}, true, "active", ""},
		{"source silent", Instance{Status: pipeline.Status{State: pipeline.Active, Since: ago(hour), LastRead: ago(31 * time.Second)}}, false, "active", "no data from the source for 31s"},
		{"reader is stuck, heartbeats arrive", Instance{Status: pipeline.Status{State: pipeline.Active, Since: ago(hour), LastRead: now, BatchReceivedAt: ago(31 * time.Second)}}, false, "active", "read 31s ago has not reached the sink"},
		{"an ack is not data from the source", Instance{Status: pipeline.Status{State: pipeline.Active, Since: ago(hour), LastDelivered: ago(time.Second)}}, false, "active", "source"},

		{"acks arrive", Instance{Status: pipeline.Status{State: pipeline.Active, Since: ago(hour), InFlightEvents: 9, OldestCommit: ago(hour), LastRead: ago(hour), LastDelivered: ago(19 * time.Second)}}, true, "active", ""},
		{"no ack", Instance{Status: pipeline.Status{State: pipeline.Active, Since: ago(hour), InFlightEvents: 9, OldestCommit: ago(hour), LastRead: ago(0), LastDelivered: ago(21 * time.Second)}}, false, "active", "no acknowledgement from the sink for 21s, 9 events"},
		{"first event after an idle hour", Instance{Status: pipeline.Status{State: pipeline.Active, Since: ago(hour), InFlightEvents: 1, OldestCommit: ago(time.Second), LastRead: ago(0), LastDelivered: ago(hour)}}, true, "active", ""},
		{"backlog, just started", Instance{Status: pipeline.Status{State: pipeline.Active, Since: ago(19 * time.Second), InFlightEvents: 1, OldestCommit: ago(hour), LastRead: ago(0)}}, true, "active", ""},
		{"blocked briefly", Instance{Status: pipeline.Status{State: pipeline.Active, Since: ago(hour), InFlightEvents: 9, OldestCommit: now, LastRead: now, LastDelivered: now, Blocker: "no topic"}}, true, "active", "9 events waiting: no topic"},
		{"blocked", Instance{Status: pipeline.Status{State: pipeline.Active, Since: ago(hour), InFlightEvents: 9, OldestCommit: ago(hour), LastRead: now, LastDelivered: ago(21 * time.Second), Blocker: "no topic"}}, false, "active", "for 21s, 9 events in flight: no topic"},
		{"names the oldest event", Instance{Status: pipeline.Status{State: pipeline.Active, Since: ago(hour), InFlightEvents: 9, OldestCommit: ago(hour), LastRead: now, LastDelivered: ago(21 * time.Second), OldestInFlight: &sink.Unanswered{Topic: "orders", ID: "e7", Tries: 5, Err: "not\nenough"}}}, false, "active", `in flight; the oldest is event "e7" for orders/0, 5 failed attempts, last error: not enough`},
		{"draining and blocked", Instance{Status: pipeline.Status{State: pipeline.Draining, InFlightEvents: 9, Blocker: "no topic"}}, false, "active", "draining before it stops; 9 events waiting: no topic"},
		{"database clock is ahead", Instance{Status: pipeline.Status{State: pipeline.Active, Since: ago(hour), InFlightEvents: 1, OldestCommit: now.Add(hour), LastRead: ago(21 * time.Second), LastDelivered: ago(hour)}}, false, "active", "sink"},

		{"saves fail briefly", Instance{Status: pipeline.Status{State: pipeline.Active, Since: ago(hour), LastRead: now, SaveErr: errors.New("disk full"), UnsavedEvents: 3, LastSaved: ago(9 * time.Second)}}, true, "active", ""},
		{"saves fail", Instance{Status: pipeline.Status{State: pipeline.Active, Since: ago(hour), LastRead: now, SaveErr: errors.New("disk full"), UnsavedEvents: 3, LastSaved: ago(11 * time.Second)}}, false, "active", "11s, 3 events unsaved: disk full"},
		{"saves fail and the window is full", Instance{Status: pipeline.Status{State: pipeline.Active, Since: ago(hour), LastRead: now, SaveErr: errors.New("disk full"), UnsavedEvents: 3, WindowFull: true, LastSaved: ago(time.Second)}}, false, "active", "1s, 3 events unsaved: disk full"},
		{"saves fail, nothing to save", Instance{Status: pipeline.Status{State: pipeline.Active, Since: ago(hour), LastRead: now, SaveErr: errors.New("disk full"), LastSaved: ago(hour)}}, true, "active", ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			got := limits.readiness(tt.instance, now)
			if got.Ready != tt.ready || got.Role != tt.role || got.State != string(tt.instance.State) {
				t.Errorf("got %+v, want ready %v as %q", got, tt.ready, tt.role)
			}
			if !strings.Contains(got.Reason, tt.reason) || got.Ready && tt.reason == "" && got.Reason != "" {
				t.Errorf("reason %q, want %q", got.Reason, tt.reason)
			}
		})
	}
}

func TestSourceWaitIsReported(t *testing.T) {
	t.Parallel()
	for waited, ready := range map[time.Duration]bool{2 * time.Second: true, time.Minute: false} {
		wait := &database.Wait{For: "the standbys", Fix: "Start one.", Since: ago(waited)}
		s := limits.status(Instance{Status: pipeline.Status{State: pipeline.Active, Since: ago(time.Hour), LastRead: ago(waited), SourceWait: wait}}, now)
		checkHeadline(t, s.Headline)
		if s.Ready != ready || !strings.Contains(s.Headline, wait.For) || !strings.Contains(s.Blocked, wait.For) || !strings.HasPrefix(s.Todo, wait.Fix) {
			t.Errorf("after %s: %+v", waited, s)
		}
	}
}
