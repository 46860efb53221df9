package app

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"time"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/heaplimit"
	"github.com/outboxd/outboxd/internal/config"
)

var adaptOnce sync.Once

// TuneMemory adapts the garbage collector to the load and to the container's memory limit. It affects the whole
// process. GOGC and GOMEMLIMIT take precedence.
func TuneMemory(c *config.Config, log *zap.Logger) {
	gogcFactor := 1
	if c.HasPatterns() {
		gogcFactor = gcTenantFactor
	}
	if os.Getenv("GOGC") == "" {
		adaptOnce.Do(func() { adaptGC(releaseDelay, gogcFactor) })
	}
	// Without a cgroup, or with one that has no limit, there is nothing to do.
	if _, err := memlimit.Set(memlimit.WithRatio(heaplimit.HeapShare)); err != nil {
		log.Debug("no container memory limit", zap.Error(err))
	}
}

// CheckMemory returns the fault with which a connector would refuse this process's memory limit. Call TuneMemory first.
func CheckMemory(c *config.Config) error {
	limit := debug.SetMemoryLimit(-1) // a negative argument only reads the limit
	return checkLargestEventFits(c, limit)
}

// checkLargestEventFits fails at startup if the largest allowed event would exceed the Go memory limit.
// Such an event would otherwise cause an out-of-memory kill at every restart.
func checkLargestEventFits(c *config.Config, limit int64) error {
	need := heaplimit.Copies * int64(c.Kafka.MaxMessageBytes)
	if !c.PublishesToKafka() || need <= limit {
		return nil
	}
	const fix = "Lower OUTBOXD_KAFKA_MAX_MESSAGE_BYTES, or raise the container's memory limit, or GOMEMLIMIT if it is set."
	return fault.Config(fault.CodeConfig, fix, nil,
		"an event of OUTBOXD_KAFKA_MAX_MESSAGE_BYTES (%d MiB) can need %d MiB of memory, but the limit is %d MiB",
		c.Kafka.MaxMessageBytes>>20, need>>20, limit>>20)
}

// The garbage collector is tuned to keep the process small without spending much CPU.
//
// GOGC lets the heap grow by a percentage between collections, and no fixed percentage suits outboxd. Its live heap is
// usually a few MiB, so a low one would run the collector a hundred times a second under load. A high one would waste
// memory when many batches are in flight. So GOGC is recomputed after each collection, to allow a fixed number of
// bytes, the headroom. For example, a live heap of 10 MiB gets GOGC=40, or 70 while collections are frequent.
const (
	gcHeadroom     = 4 << 20
	gcBusyHeadroom = 7 << 20
	gcBusyInterval = 50 * time.Millisecond // more frequent collections get gcBusyHeadroom
	// gcTenantFactor multiplies the headroom if there may be many tenants. The live heap is then mostly pointers, which make
	// each collection slow.
	gcTenantFactor = 3
)

// Limits of GOGC. It needs them because the runtime also scales its minimum heap size by GOGC, and because a value
// stays in effect until the next collection.
const (
	gcMinPercent     = 25
	gcMaxPercent     = 60 // keeps an idle process small
	gcBusyMaxPercent = 300
)

// gcPercentFor returns GOGC for the live heap size and the time since the previous collection. factor multiplies the
// headroom. It leaves the lower limit alone, which applies to a large heap such as that of purging.
func gcPercentFor(live uint64, since time.Duration, factor int) int {
	if live == 0 { // nothing was collected yet
		return factor * gcMaxPercent
	}
	headroom := uint64(gcHeadroom)
	limit := gcMaxPercent
	if since <= gcBusyInterval {
		headroom = gcBusyHeadroom
		limit = gcBusyMaxPercent
	}
	return min(max(gcMinPercent, factor*int(100*headroom/live)), factor*limit)
}

// A period of load begins when two collections are at most loadInterval apart, and ends after releaseDelay without one.
const (
	loadInterval = 250 * time.Millisecond
	releaseDelay = 3 * time.Second
)

// adaptGC sets GOGC after each collection, to the result of gcPercentFor.
//
// It also releases the unused heap to the operating system, which the runtime alone would take minutes to do. A release
// is due after startup and after each period of load, and happens once no collection has run for the duration quiet.
func adaptGC(quiet time.Duration, factor int) {
	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/cycles/automatic:gc-cycles"}}
	liveBytes := &samples[0].Value
	automaticCycles := &samples[1].Value
	lastCycleAt := time.Now()
	lastCycles := uint64(0)

	release := time.AfterFunc(quiet, func() {
		runtime.GC() // a sync.Pool takes two collections to empty
		debug.FreeOSMemory()
	})

	afterEachCollection(func() {
		metrics.Read(samples)
		interval := quiet // for a forced collection, such as a release, which must not look like load
		if cycles := automaticCycles.Uint64(); cycles > lastCycles {
			interval = time.Since(lastCycleAt)
			lastCycleAt = lastCycleAt.Add(interval)
			lastCycles = cycles
		}
		debug.SetGCPercent(gcPercentFor(liveBytes.Uint64(), interval, factor))

		// Any collection postpones a pending release, but only load schedules a new one.
		pending := release.Stop()
		if pending || interval <= loadInterval {
			release.Reset(quiet)
		}
	})
}

// afterEachCollection calls f now, and again after each garbage collection.
//
// The runtime has no hook for that. So each call allocates an unreachable object, the sentinel, whose cleanup makes the
// next call once the object has been collected.
func afterEachCollection(f func()) {
	type sentinel struct{ _ *sentinel } // the pointer keeps it from sharing its allocation with a live object
	var callAndRearm func(struct{})
	callAndRearm = func(struct{}) {
		f()
		runtime.AddCleanup(new(sentinel), callAndRearm, struct{}{})
	}
	callAndRearm(struct{}{})
}
