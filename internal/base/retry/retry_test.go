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
