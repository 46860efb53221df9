package app

import (
	"math"
	"runtime/debug"
	"runtime/metrics"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/config"
)

// A memory limit that the largest event would exceed is reported at startup.
func TestLargestEventMustFitInMemory(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		sink           string
		message, limit int64
		refused        bool
	}{
		"the defaults in a small container": {"kafka", 1 << 20, 50 << 20, false},
		"no limit":                          {"kafka", 1 << 30, math.MaxInt64, false},
		"events of 50 MB in 100 MiB":        {"kafka", 50e6, 80 << 20, true},
		"the same without Kafka":            {"stdout", 50e6, 80 << 20, false},
	} {
		err := checkLargestEventFits(&config.Config{Sink: c.sink, Kafka: config.Kafka{MaxMessageBytes: int(c.message)}}, c.limit)
		if !c.refused {
			if err != nil {
				t.Errorf("%s: error = %v, want none", name, err)
			}
			continue
		}
		f := fault.As(err)
		if f == nil {
			t.Errorf("%s: error = %v, want a fault", name, err)
			continue
		}
		if f.Exit != fault.ExitConfig {
			t.Errorf("%s: exit code = %d, want %d", name, f.Exit, fault.ExitConfig)
		}
		if want := "190 MiB of memory, but the limit is 80 MiB"; !strings.Contains(f.Summary(), want) {
			t.Errorf("%s: finding %q lacks %q", name, f.Summary(), want)
		}
	}
}

// The collector runs less often under load and keeps an idle process small.
func TestCollectorAdapts(t *testing.T) {
	for _, c := range []struct {
		live  uint64
		since time.Duration
		want  int
	}{
		{4 << 20, 20 * time.Millisecond, 175},
		{1 << 20, 20 * time.Millisecond, gcBusyMaxPercent},
		{4 << 20, time.Second, gcMaxPercent},
		{10 << 20, time.Second, 40},
		{200 << 20, 20 * time.Millisecond, gcMinPercent}, // the collector's work stays proportional to the garbage
		{0, 0, gcMaxPercent},
	} {
		if got := gcPercentFor(c.live, c.since, 1); got != c.want {
			t.Errorf("%d bytes after %s: %d, want %d", c.live, c.since, got, c.want)
		}
	}
	expect.Equal(t, "GOGC for 1,000 idle tenants", gcPercentFor(16<<20, time.Second, gcTenantFactor), 75)
	expect.Equal(t, "GOGC while they are purged", gcPercentFor(70<<20, 20*time.Millisecond, gcTenantFactor), 30)

	before := debug.SetGCPercent(100)
	t.Cleanup(func() { debug.SetGCPercent(before) })
	const quiet = 2 * loadInterval
	adaptOnce.Do(func() { adaptGC(quiet, 1) })
	const percent, forced = "/gc/gogc:percent", "/gc/cycles/forced:gc-cycles"
	for range 2 {
		waitUntil(t, "GOGC rises under load", func() bool {
			for range 64 {
				garbage = make([]byte, 64<<10)
			}
			return runtimeMetric(percent) > gcMaxPercent && runtimeMetric(percent) != 100
		})
		loaded := runtimeMetric(forced)
		waitUntil(t, "the heap is released and GOGC falls", func() bool {
			return runtimeMetric(forced) >= loaded+2 && runtimeMetric(percent) <= gcMaxPercent
		})
	}
	released := runtimeMetric(forced)
	time.Sleep(2 * quiet)
	if n := runtimeMetric(forced) - released; n > 0 {
		t.Errorf("the idle process released its heap %d more times", n)
	}
}

var garbage []byte

func runtimeMetric(name string) uint64 {
	sample := []metrics.Sample{{Name: name}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

func waitUntil(t *testing.T, what string, done func() bool) {
	t.Helper()
	for deadline := time.Now().Add(30 * time.Second); !done(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting until %s", what)
		}
	}
}
