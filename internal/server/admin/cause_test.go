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

	"github.com/outboxd/outboxd/fault"
)

var errRefused = &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}

func TestServerIsNamedAsTheCause(t *testing.T) {
	t.Parallel()
	brief, long := &Outage{ago(3 * time.Second), errRefused}, &Outage{ago(32 * time.Second), errRefused}
	throttle := &Throttle{"broker:9092", 5 * time.Second}
	database := func(err error) Report { return Report{State: waiting, Err: err, ErrFromDatabase: true} }
	const kafkaDown, for32s = "Kafka is unreachable", "; nothing has been published for 32s."
	for name, tt := range map[string]struct {
		report   Report
		ready    bool
		headline string
	}{
		"saves fail":          {Report{State: active, KafkaOutage: long, SaveErr: errRefused, UnsavedEvents: 3, InFlightEvents: 9}, false, kafkaDown + for32s},
		"no acknowledgements": {Report{State: active, KafkaOutage: long, InFlightEvents: 9}, false, kafkaDown + for32s},
		"a commit waits":      {Report{State: active, KafkaOutage: long, UnsavedEvents: 3, CaughtUp: true}, false, kafkaDown + for32s},
		"brief outage": {Report{State: active, KafkaOutage: brief, InFlightEvents: 9, LastDelivered: ago(4 * time.Second)},
			true, kafkaDown + "; nothing has been published for 3s."},
		"idle":               {Report{State: active, KafkaOutage: long, CaughtUp: true, SaveErr: errRefused}, true, kafkaDown + "; no events are waiting."},
		"the sink is closed": {Report{State: waiting, KafkaOutage: long, Err: errRefused}, false, kafkaDown + for32s},
		"throttled": {Report{State: active, Throttle: throttle, InFlightEvents: 9, Lag: time.Minute, LastDelivered: now},
			true, "Kafka is throttling outboxd; publishing is 1m0s behind."},
		"paused by a quota for long": {Report{State: active, Throttle: throttle, InFlightEvents: 9, Lag: time.Minute},
			false, "Kafka is throttling outboxd; publishing is 1m0s behind."},
		"throttled fetch":   {Report{State: starting, FetchThrottle: throttle}, false, "Kafka is throttling outboxd while it reads its checkpoint or dead letters."},
		"database down":     {database(errRefused), false, "The database is unreachable" + for32s},
		"database frozen":   {database(fmt.Errorf("connect: %w", context.DeadlineExceeded)), false, "The database does not respond" + for32s},
		"database starting": {database(errors.New("FATAL: wait (SQLSTATE 57P03)")), false, "The database is starting up or shutting down" + for32s},
		"Postgres is full":  {database(errors.New("FATAL: sorry (SQLSTATE 53300)")), false, "The database has too many connections" + for32s},
		"MySQL is full":     {database(errors.New("ERROR 1040 (08004): Too many connections")), false, "The database has too many connections" + for32s},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := tt.report
			r.Since, r.InactiveSince, r.LastReceived = ago(time.Hour), ago(32*time.Second), now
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
	outage, throttle := &Outage{ago(time.Minute), errRefused}, &Throttle{"broker:9092", time.Second}
	for want, r := range map[string]Report{
		"Publishing is paused.": {State: paused, Paused: &Paused{}, KafkaOutage: outage},
		"authentication failed": {State: waiting, Err: fault.Config(fault.CodeAccessDenied, "", errRefused, "no"), ErrFromDatabase: true},
		"because of an error":   {State: waiting, Err: errors.New("syntax error"), ErrFromDatabase: true},
		"Caught up":             {State: active, CaughtUp: true, Throttle: throttle},
		"No topic":              {State: active, Throttle: throttle, Blocker: "no topic"},
		"Fix the checkpoint":    {State: active, Throttle: throttle, SaveErr: syscall.ENOSPC},
		"holds the checkpoint":  {State: active, SaveErr: errRefused},
		"are not published":     {State: active, KafkaOutage: outage, Unpublished: Unpublished{Tables: []string{"outbox"}}},
		"will delete log":       {State: active, KafkaOutage: outage, SecondsToLimit: new(60.0)},
	} {
		r.Since, r.LastReceived = now, now
		if got := limits.status(r, now).Sentence; !strings.Contains(got, want) {
			t.Errorf("got %s\nwant %q in it", got, want)
		}
	}
}
