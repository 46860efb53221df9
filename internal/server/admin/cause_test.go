package admin

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source/database"
)

var errRefused = &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}

func TestOutageNamesAPendingPause(t *testing.T) {
	t.Parallel()
	s := kafkaOutage(Instance{KafkaOutage: &Outage{now, errRefused}, Status: pipeline.Status{State: pipeline.Waiting, PausePending: true}}, now)
	if todo := s.todo.String(); !strings.Contains(todo, "outboxd resume") || strings.Contains(todo, "continues automatically") {
		t.Errorf("the advice is %q", todo)
	}
}

func TestServerIsNamedAsTheCause(t *testing.T) {
	t.Parallel()
	brief, long := &Outage{ago(3 * time.Second), errRefused}, &Outage{ago(32 * time.Second), errRefused}
	throttle := &sink.Throttle{Broker: "broker:9092", Pause: 5 * time.Second}
	database := func(err error) Instance {
		return Instance{Status: pipeline.Status{State: pipeline.Waiting, Err: err, ErrFromDatabase: true}}
	}
	const kafkaDown, for32s = "Kafka is unreachable", "; nothing has been published for 32s."
	for name, tt := range map[string]struct {
		instance Instance
		ready    bool
		headline string
	}{
		"saves fail":          {Instance{KafkaOutage: long, Status: pipeline.Status{State: pipeline.Active, SaveErr: errRefused, UnsavedEvents: 3, InFlightEvents: 9}}, false, kafkaDown + for32s},
		"no acknowledgements": {Instance{KafkaOutage: long, Status: pipeline.Status{State: pipeline.Active, InFlightEvents: 9}}, false, kafkaDown + for32s},
		"a commit waits":      {Instance{KafkaOutage: long, Status: pipeline.Status{State: pipeline.Active, UnsavedEvents: 3, CaughtUp: true}}, false, kafkaDown + for32s},
		"brief outage": {Instance{KafkaOutage: brief, Status: pipeline.Status{State: pipeline.Active, InFlightEvents: 9, LastDelivered: ago(4 * time.Second)}},
			true, kafkaDown + "; nothing has been published for 3s."},
		"idle":               {Instance{KafkaOutage: long, Status: pipeline.Status{State: pipeline.Active, CaughtUp: true, SaveErr: errRefused}}, true, kafkaDown + "; no events are pending."},
		"the sink is closed": {Instance{KafkaOutage: long, Status: pipeline.Status{State: pipeline.Waiting, Err: errRefused}}, false, kafkaDown + for32s},
		"throttled": {Instance{Status: pipeline.Status{State: pipeline.Active, Throttle: throttle, InFlightEvents: 9, CaughtUpAt: ago(time.Minute), LastDelivered: now}},
			true, "Kafka is throttling outboxd; publishing is 1m0s behind."},
		"paused by a quota for long": {Instance{Status: pipeline.Status{State: pipeline.Active, Throttle: throttle, InFlightEvents: 9, CaughtUpAt: ago(time.Minute)}},
			false, "Kafka is throttling outboxd; publishing is 1m0s behind."},
		"throttled fetch":   {Instance{FetchThrottle: throttle, Status: pipeline.Status{State: pipeline.Starting}}, false, "Kafka is throttling outboxd while it reads its checkpoint or dead letters."},
		"database down":     {database(errRefused), false, "The database is unreachable" + for32s},
		"database frozen":   {database(fmt.Errorf("connect: %w", context.DeadlineExceeded)), false, "The database does not respond" + for32s},
		"database starting": {database(errors.New("FATAL: wait (SQLSTATE 57P03)")), false, "The database is starting up or shutting down" + for32s},
		"Postgres is full":  {database(errors.New("FATAL: sorry (SQLSTATE 53300)")), false, "The database has too many connections" + for32s},
		"MySQL is full":     {database(errors.New("ERROR 1040 (08004): Too many connections")), false, "The database has too many connections" + for32s},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := tt.instance
			r.Since, r.InactiveSince, r.LastRead = ago(time.Hour), ago(32*time.Second), now
			s := limits.status(r, now)
			checkHeadline(t, s.Headline)
			if s.Headline != tt.headline || s.Ready != tt.ready || !strings.HasPrefix(s.Blocked, tt.headline) {
				t.Errorf("got %q, ready %t, reason %q; want %q, ready %t", s.Headline, s.Ready, s.Blocked, tt.headline, tt.ready)
			}
			if !strings.HasPrefix(s.Detail, nothingLost) || s.Todo == "" || strings.Contains(s.Sentence, "checkpoint store") {
				t.Errorf("the advice is wrong: %s", s.Sentence)
			}
		})
	}
}

func TestServerDoesNotHideAnotherCause(t *testing.T) {
	t.Parallel()
	outage, throttle := &Outage{ago(time.Minute), errRefused}, &sink.Throttle{Broker: "broker:9092", Pause: time.Second}
	for want, r := range map[string]Instance{
		"Publishing is paused.": {KafkaOutage: outage, Status: pipeline.Status{State: pipeline.Paused, Paused: &checkpoint.Paused{}}},
		"(access_denied)":       {Status: pipeline.Status{State: pipeline.Waiting, Err: fault.Config(fault.CodeAccessDenied, "", errRefused, "no"), ErrFromDatabase: true}},
		"because of an error":   {Status: pipeline.Status{State: pipeline.Waiting, Err: errors.New("syntax error"), ErrFromDatabase: true}},
		"Caught up":             {Status: pipeline.Status{State: pipeline.Active, CaughtUp: true, Throttle: throttle}},
		"No topic":              {Status: pipeline.Status{State: pipeline.Active, Throttle: throttle, Blocker: "no topic"}},
		"Fix the checkpoint":    {Status: pipeline.Status{State: pipeline.Active, Throttle: throttle, SaveErr: syscall.ENOSPC}},
		"holds the checkpoint":  {Status: pipeline.Status{State: pipeline.Active, SaveErr: errRefused}},
		"are not published":     {KafkaOutage: outage, Status: pipeline.Status{State: pipeline.Active, Unpublished: evidence.Unpublished{Tables: []string{"outbox"}}}},
		"will delete log":       {KafkaOutage: outage, Status: pipeline.Status{State: pipeline.Active, Retention: database.Retention{Limit: &database.Limit{Left: 60, Shrink: 1}}}},
	} {
		r.Since, r.LastRead = now, now
		if got := limits.status(r, now).Sentence; !strings.Contains(got, want) {
			t.Errorf("got %s\nwant %q in it", got, want)
		}
	}
}

func TestWaitIsTimedFromTheFirstAttempt(t *testing.T) {
	t.Parallel()
	s := limits.status(Instance{Status: pipeline.Status{State: pipeline.Waiting, Err: errRefused, Since: ago(time.Second), InactiveSince: ago(time.Minute)}}, now)
	if !s.Since.Equal(ago(time.Minute)) {
		t.Errorf("waiting since %v, want a minute ago", s.Since)
	}
}
