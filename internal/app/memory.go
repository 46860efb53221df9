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
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/heaplimit"
)

// gcPercent is what GOGC is where nobody set it, while little is allocated: an idle process stays small.
const gcPercent = 60

// While much is allocated, the heap may grow by gcRoom until the next collection. What lives are a few MiB then,
// and by a percentage of that the collector would run a hundred times a second, on a quarter of the processor time.
const (
	gcRoom = 7 << 20
	gcMost = 300                    // the runtime takes it for a small heap's least size too, and it holds until the next collection
	gcOnce = 250 * time.Millisecond // a heap that was collected less long ago is under load
)

// gcPercentFor gives GOGC for a heap of which live bytes were left after a collection, since after the one before.
func gcPercentFor(live uint64, since time.Duration) int {
	if since > gcOnce || live == 0 {
		return gcPercent
	}
	return min(max(gcPercent, int(100*gcRoom/live)), gcMost)
}

// adapt sets GOGC after each collection.
func adapt() {
	type sentinel struct{ _ *sentinel } // is collected each time
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	last := time.Now()
	var collected func(struct{})
	collected = func(struct{}) {
		now := time.Now()
		metrics.Read(live)
		debug.SetGCPercent(gcPercentFor(live[0].Value.Uint64(), now.Sub(last)))
		last = now
		runtime.AddCleanup(new(sentinel), collected, struct{}{})
	}
	collected(struct{}{})
}

var adapting sync.Once

// TuneMemory has the collector work harder before a container's limit is reached.
// GOGC and GOMEMLIMIT, where they are set, win.
func TuneMemory(log *zap.Logger) {
	if os.Getenv("GOGC") == "" {
		adapting.Do(adapt)
	}
	// Without a cgroup, or with one that has no limit, there is nothing to do.
	if _, err := memlimit.Set(memlimit.WithRatio(heaplimit.HeapShare)); err != nil {
		log.Debug("no memory limit of a container", zap.Error(err))
	}
}

// checkLargestEventFits tells at the start what would end in a kill, again and again, once
// such an event is committed. limit is the soft one of the heap.
func checkLargestEventFits(c *config.Config, limit int64) error {
	need := heaplimit.Copies * int64(c.Kafka.MaxMessageBytes)
	if c.Sink != "kafka" || need <= limit {
		return nil
	}
	return fault.Config(fault.CodeConfig, "Lower OUTBOXD_KAFKA_MAX_MESSAGE_BYTES, or raise the container's memory limit, or GOMEMLIMIT where it is set.", nil,
		"an event of OUTBOXD_KAFKA_MAX_MESSAGE_BYTES (%d MiB) may take %d MiB of memory on its way, and there are %d MiB",
		c.Kafka.MaxMessageBytes>>20, need>>20, limit>>20)
}
