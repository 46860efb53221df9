package simulation

import (
	"context"
	"flag"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"runtime/pprof"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/internal/selftest/simulation/history"
	"github.com/outboxd/outboxd/source"
)

const (
	// fixedHistories take about 30 s of one core, and are enough for every fault to occur.
	fixedHistories = 9000
	fewHistories   = 50
)

var (
	firstSeed = flag.Uint64("seed", 1, "the first seed")
	histories = flag.Int("histories", 0, "the number of consecutive seeds; 0 means the fixed list")
	repeat    = flag.Int("repeat", 1, "how often to run each seed, for a failure that depends on Go's scheduling")
	maxFailed = flag.Int("failures", 1, "stop after this many histories have failed")
)

func TestSimulation(t *testing.T) {
	env, total, failed := newEnvironment(t), coverage{false: {}, true: {}}, 0
	n := historyCount(fixedHistories)
	for i := range n * *repeat {
		seed := *firstSeed + uint64(i / *repeat)
		w := simulate(t, env, seed)
		total.add(w)
		if violations := history.Check(&w.history); len(violations) > 0 {
			t.Errorf("seed %d violates %v\nreplay: go test ./internal/selftest/simulation -run TestSimulation -seed %[1]d -histories 1 -repeat 100\n%+[3]v\n%[4]v",
				seed, violations, w.scenario, &w.history)
			if failed++; failed == *maxFailed {
				return
			}
		} else if n == 1 && i == 0 {
			t.Logf("%+v\n%v", w.scenario, &w.history)
		}
	}
	if n > 1 && !t.Failed() {
		t.Logf("%d histories from seed %d\n%v", n, *firstSeed, total)
	}
	if missing := total.missing(); n >= fixedHistories && len(missing) > 0 {
		t.Errorf("these never occurred: %q", missing)
	}
}

// These seeds depend on a stop that interrupts a release, a stop after a lost lease, and overlapping freezes.
func TestRareHistories(t *testing.T) {
	env := newEnvironment(t)
	for _, seed := range []uint64{53030, 76608, 95345} {
		for range 8 {
			if violations := history.Check(&simulate(t, env, seed).history); len(violations) > 0 {
				t.Errorf("seed %d violates %v", seed, violations)
				break
			}
		}
	}
}

// A recovery that has lost its lease may have a request under way, which then replaces its successor's slot.
func TestRecoveryEndsIfItsSlotIsReplaced(t *testing.T) {
	env := newEnvironment(t)
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(env, 1)
		w.scenario = scenario{
			Start: source.StartSnapshot, OnReject: parking.Stop, Instances: 1, ExistingRows: 4, Transactions: 32,
			BufferEvents: 100, MaxUnsaved: 100, SaveInterval: time.Second,
		}
		w.history.ExactlyOnce, w.kafka.topicMissing = false, false
		go func() {
			time.Sleep(faultyTime / 3)
			w.strike(slotDropped, &dice{})
			for done := false; !done; time.Sleep(100 * time.Microsecond) {
				w.locked(func() {
					if done = w.over || w.db.slot != nil; done {
						w.db.createSlot()
					}
				})
			}
		}()
		w.run()
		if violations := history.Check(&w.history); len(violations) > 0 {
			t.Errorf("the history violates %v\n%v", violations, &w.history)
		}
		expect.Equal(t, "slots that recoveries have created", w.counts[slotReplaced], 1)
	})
}

// Go chooses at random among the ready cases of a select, so not every history can be repeated exactly.
func TestMostSeedsReplayExactly(t *testing.T) {
	env, same, n := newEnvironment(t), 0, historyCount(100)
	for i := range uint64(n) {
		first, second := simulate(t, env, *firstSeed+i), simulate(t, env, *firstSeed+i)
		if first.history.String() == second.history.String() {
			same++
		}
	}
	t.Logf("%d of %d seeds produced the same history twice", same, n)
	if same < n/2 && !raceDetector { // the race detector randomizes scheduling
		t.Error("something other than the seed decides the history")
	}
}

func historyCount(usual int) int {
	switch {
	case *histories > 0:
		return *histories
	case testing.Short(), raceDetector:
		return min(usual, fewHistories)
	}
	return usual
}

// newEnvironment also limits the test to one core, on which a history is faster and more repeatable.
func newEnvironment(t *testing.T) environment {
	t.Setenv("GODEBUG", "tracebacklabels=1") // see simulate
	// A snapshot's buffer pools outlive it by two collections, so a heap goal relative to the live heap would keep growing.
	cores, gcPercent, limit := runtime.GOMAXPROCS(1), debug.SetGCPercent(-1), debug.SetMemoryLimit(192<<20)
	t.Cleanup(func() {
		runtime.GOMAXPROCS(cores)
		debug.SetGCPercent(gcPercent)
		debug.SetMemoryLimit(limit)
	})
	go watchMemory(t.Context())
	// A recovery's plan is a temporary file for nearly each row, which on a disk would take most of the time.
	dir, err := os.MkdirTemp("/dev/shm", "outboxd-simulation-") //nolint:usetesting // t.TempDir is the fallback
	if err != nil {
		dir = t.TempDir()
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return environment{config: configtest.Load(t), tempDir: dir}
}

// watchMemory ends a history that loops before it exhausts the machine's memory. The tracebacks show its seed.
func watchMemory(ctx context.Context) {
	heap := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}}
	for sleep(ctx, 100*time.Millisecond) {
		if metrics.Read(heap); heap[0].Value.Uint64() > 1<<30 {
			debug.SetTraceback("all")
			panic("the simulation uses more than 1 GiB")
		}
	}
}

// simulate plays one history. The traceback of a panic shows the seed as a goroutine label.
func simulate(t *testing.T, env environment, seed uint64) (w *world) {
	pprof.SetGoroutineLabels(pprof.WithLabels(t.Context(), pprof.Labels("seed", strconv.FormatUint(seed, 10))))
	synctest.Test(t, func(*testing.T) {
		w = newWorld(env, seed)
		w.run()
	})
	return w
}
