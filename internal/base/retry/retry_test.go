package retry

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestDelaysDoubleUpToTheLimit(t *testing.T) {
	t.Parallel()
	b := NewBackoff(time.Second, 5*time.Second)
	for range 100 {
		for _, seconds := range []int{1, 2, 4, 5, 5} {
			nominal := time.Duration(seconds) * time.Second
			if d := b.Next(); d < nominal/2 || d > nominal {
				t.Fatalf("delay %v, want %v to %v", d, nominal/2, nominal)
			}
		}
		b.Reset()
	}
}

func TestJitterDependsOnlyOnTheClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := NewBackoff(time.Second, time.Second), NewBackoff(time.Second, time.Second)
		tenths := map[time.Duration]bool{}
		for range 100 {
			d := a.Next()
			if other := b.Next(); other != d {
				t.Fatalf("delays %v and %v at the same time", d, other)
			}
			tenths[d.Truncate(100*time.Millisecond)] = true
			time.Sleep(time.Microsecond)
		}
		if len(tenths) < 5 {
			t.Errorf("delays a microsecond apart cover only %v", tenths)
		}
	})
}

func TestWaitEndsWithItsContext(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	b := NewBackoff(time.Hour, time.Hour)
	if err := b.Wait(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("Wait = %v, want context.Canceled", err)
	}
}

func TestDoEndsWithTheLastAttemptsResult(t *testing.T) {
	t.Parallel()
	errAttempt, errPrepare := errors.New("attempt"), errors.New("prepare")
	const succeedsAt = 5
	for name, c := range map[string]struct {
		policy   Policy
		attempts int
		errs     []error
	}{
		"success":            {Policy{Delay: time.Second}, succeedsAt, nil},
		"no attempt is left": {Policy{Temporary: Is(errPrepare, errAttempt), Attempts: 3}, 3, []error{errAttempt}},
		"a permanent error":  {Policy{Temporary: Is(errPrepare)}, 1, []error{errAttempt}},
		"the context ends":   {Policy{Delay: 25 * time.Second}, 3, []error{errAttempt}},
		"preparing fails":    {Policy{Prepare: func() error { return errPrepare }}, 1, []error{errAttempt, errPrepare}},
		"the delays grow":    {Policy{Delay: 9 * time.Second, MaxDelay: time.Hour}, 4, []error{errAttempt}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), 64*time.Second)
				defer cancel()
				n := 0
				got, err := Do(ctx, c.policy, func() (int, error) {
					if n++; n == succeedsAt {
						return n, nil
					}
					return n, errAttempt
				})
				if got != c.attempts || (err == nil) != (c.errs == nil) {
					t.Errorf("got %d, %v; want %d, %v", got, err, c.attempts, c.errs)
				}
				for _, want := range c.errs {
					if !errors.Is(err, want) {
						t.Errorf("error %v lacks %v", err, want)
					}
				}
			})
		})
	}
}
