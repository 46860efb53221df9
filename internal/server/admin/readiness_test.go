package admin

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/fault"
)

var now = time.Date(2026, 11, 30, 12, 0, 0, 0, time.UTC)

func ago(d time.Duration) time.Time { return now.Add(-d) }

// limits differ, so that a test can detect which one was applied.
var limits = Limits{Source: 30 * time.Second, Sink: 20 * time.Second, Save: 10 * time.Second}

func TestReadiness(t *testing.T) {
	t.Parallel()
	const hour = time.Hour
	tests := []struct {
		name   string
		report Report
		ready  bool
		role   string
		reason string // a substring
	}{
		{"starting", Report{State: starting}, false, "", "starting"},
		{"starting after a failure", Report{State: starting, Err: errors.New("no route")}, false, "", "no route"},
		{"standby", Report{State: standby, Since: ago(hour)}, true, "standby", ""},
		{"waiting", Report{State: waiting, Err: errors.New("no broker")}, false, "", "no broker"},
		{"draining", Report{State: draining}, false, "active", "draining"},
		{"stopped", Report{State: stopped, Err: fault.Position(fault.CodePositionLost, "", nil, "slot is gone")}, false, "", "position_lost: slot is gone"},
		{"held", Report{State: held, Err: fault.Position(fault.CodePositionLost, "", nil, "slot is gone")}, false, "", "held: position_lost: slot is gone"},
		{"paused", Report{State: paused, Paused: &Paused{By: "ann@box"}}, true, "", "paused by ann@box"},
		{"unknown state", Report{State: "dancing"}, false, "", "dancing"},

		{"just started", Report{State: active, Since: ago(29 * time.Second)}, true, "active", ""},
		{"idle, heartbeats arrive", Report{State: active, Since: ago(hour), LastReceived: ago(29 * time.Second), LastRead: ago(hour)}, true, "active", ""},
		{"idle, batches arrive", Report{State: active, Since: ago(hour), LastRead: ago(29 * time.Second)}, true, "active", ""},
		{"source silent", Report{State: active, Since: ago(hour), LastReceived: ago(31 * time.Second)}, false, "active", "no data from the source for 31s"},
		{"reader is stuck, heartbeats arrive", Report{State: active, Since: ago(hour), LastReceived: now, LastRead: ago(hour), BatchPendingSince: ago(31 * time.Second)}, false, "active", "read 31s ago has not reached the sink"},
		{"an ack is not data from the source", Report{State: active, Since: ago(hour), LastDelivered: ago(time.Second)}, false, "active", "source"},

		{"acks arrive", Report{State: active, Since: ago(hour), InFlightEvents: 9, OldestCommit: ago(hour), LastRead: ago(hour), LastDelivered: ago(19 * time.Second)}, true, "active", ""},
		{"no ack", Report{State: active, Since: ago(hour), InFlightEvents: 9, OldestCommit: ago(hour), LastRead: ago(0), LastReceived: ago(0), LastDelivered: ago(21 * time.Second)}, false, "active", "no acknowledgement from the sink for 21s, 9 events"},
		{"first event after an idle hour", Report{State: active, Since: ago(hour), InFlightEvents: 1, OldestCommit: ago(time.Second), LastRead: ago(0), LastDelivered: ago(hour)}, true, "active", ""},
		{"backlog, just started", Report{State: active, Since: ago(19 * time.Second), InFlightEvents: 1, OldestCommit: ago(hour), LastRead: ago(0)}, true, "active", ""},
		{"blocked briefly", Report{State: active, Since: ago(hour), InFlightEvents: 9, OldestCommit: now, LastRead: now, LastDelivered: now, Blocker: "no topic"}, true, "active", "9 events waiting: no topic"},
		{"blocked", Report{State: active, Since: ago(hour), InFlightEvents: 9, OldestCommit: ago(hour), LastRead: now, LastDelivered: ago(21 * time.Second), Blocker: "no topic"}, false, "active", "for 21s, 9 events in flight: no topic"},
		{"names the oldest event", Report{State: active, Since: ago(hour), InFlightEvents: 9, OldestCommit: ago(hour), LastRead: now, LastDelivered: ago(21 * time.Second), Oldest: &InFlightEvent{Topic: "orders", Partition: new(int32), ID: "e7", Tries: 5, Error: "not\nenough"}}, false, "active", `in flight; the oldest is event "e7" for orders/0, 5 failed attempts, last error: not enough`},
		{"draining and blocked", Report{State: draining, InFlightEvents: 9, Blocker: "no topic"}, false, "active", "draining before it stops; 9 events waiting: no topic"},
		{"database clock is ahead", Report{State: active, Since: ago(hour), InFlightEvents: 1, OldestCommit: now.Add(hour), LastRead: ago(21 * time.Second), LastDelivered: ago(hour)}, false, "active", "sink"},

		{"saves fail briefly", Report{State: active, Since: ago(hour), LastReceived: now, SaveErr: errors.New("disk full"), UnsavedEvents: 3, LastSaved: ago(9 * time.Second)}, true, "active", ""},
		{"saves fail", Report{State: active, Since: ago(hour), LastReceived: now, SaveErr: errors.New("disk full"), UnsavedEvents: 3, LastSaved: ago(11 * time.Second)}, false, "active", "11s, 3 events unsaved: disk full"},
		{"saves fail and the window is full", Report{State: active, Since: ago(hour), LastReceived: now, SaveErr: errors.New("disk full"), UnsavedEvents: 3, WindowFull: true, LastSaved: ago(time.Second)}, false, "active", "1s, 3 events unsaved: disk full"},
		{"saves fail, nothing to save", Report{State: active, Since: ago(hour), LastReceived: now, SaveErr: errors.New("disk full"), LastSaved: ago(hour)}, true, "active", ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			got := limits.readiness(tt.report, now)
			if got.Ready != tt.ready || got.Role != tt.role || got.State != tt.report.State {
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
		wait := &SourceWait{For: "the standbys", Fix: "Start one.", Since: ago(waited)}
		s := limits.status(Report{State: active, Since: ago(time.Hour), LastReceived: ago(waited), SourceWait: wait}, now)
		checkHeadline(t, s.Headline)
		if s.Ready != ready || !strings.Contains(s.Headline, wait.For) || !strings.Contains(s.Blocked, wait.For) || !strings.HasPrefix(s.Todo, wait.Fix) {
			t.Errorf("after %s: %+v", waited, s)
		}
	}
}
