package pipeline

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/sink/sinktest"
)

// While no stream is open that would tell, what the server keeps grows, and is asked for:
// paused, held, and while something else than the database is waited for.
func TestKeptIsToldWhileItStandsStill(t *testing.T) {
	t.Parallel()
	for name, stop := range map[string]func(t *testing.T, r *rig){
		"paused": func(t *testing.T, r *rig) {
			if err := r.pause(); err != nil {
				t.Fatal(err)
			}
		},
		"held": func(_ *testing.T, r *rig) { r.append("unroutable") },
		"waiting": func(_ *testing.T, r *rig) {
			r.mu.Lock()
			r.openErr = func() error { return errors.New("no broker") }
			r.mu.Unlock()
			r.sink().Fail(errors.New("no broker"))
			r.append("a")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				r.hold = true
				r.start()
				r.append("a")
				time.Sleep(5 * time.Second)
				if s := r.engine.Status(); !s.Retention.AskedAt.IsZero() {
					t.Errorf("this stream tells nothing: %+v", s.Retention)
				}
				stop(t, r)
				for range 100 {
					r.append("a")
				}
				time.Sleep(time.Hour)
				s := r.engine.Status()
				if string(s.State) != name || s.Retention.Bytes < 100 || time.Since(s.Retention.AskedAt) > 2*retentionInterval {
					t.Errorf("%s: %+v, asked %v ago", s.State, s.Retention, time.Since(s.Retention.AskedAt))
				}
				r.source.FailKept(errors.New("no database"))
				time.Sleep(2 * maxHeldDelay)
				if s := r.engine.Status(); !s.Retention.AskedAt.IsZero() {
					t.Errorf("an old answer is told: %+v", s.Retention)
				}
				_ = r.end(true)
			})
		})
	}
}

// What an instance read and owed when it was active is not told by a standby: another one sees to it.
func TestStandbyOwesNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.prepare = func(s *sinktest.Fake) { s.Hold() }
		r.start()
		r.append("a", "b")
		time.Sleep(time.Minute)
		if s := r.engine.Status(); s.InFlightEvents != 2 || s.Lag(time.Now()) < time.Minute {
			t.Errorf("%d in flight, lag %s", s.InFlightEvents, s.Lag(time.Now()))
		}
		r.source.LoseLease(true)
		time.Sleep(time.Hour)
		if s := r.engine.Status(); s.State != Standby || s.InFlightEvents != 0 || s.UnsavedEvents != 0 || s.Lag(time.Now()) != 0 || s.Oldest != nil || s.EventsRead != 2 {
			t.Errorf("%+v, lag %s", s, s.Lag(time.Now()))
		}
		r.source.FreeLease()
		time.Sleep(time.Minute)
		r.sink().ReleaseAll()
		_ = r.end(true)
	})
}
