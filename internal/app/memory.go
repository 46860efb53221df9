package app

import (
	"os"
	"runtime/debug"
	"sync"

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
	if c.HasPatterns() { // patterns can match many tables, whose state makes each collection slow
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
	if c.Sink != "kafka" || need <= limit {
		return nil
	}
	const fix = "Lower OUTBOXD_KAFKA_MAX_MESSAGE_BYTES, or raise the container's memory limit, or GOMEMLIMIT if it is set."
	return fault.Config(fault.CodeConfig, fix, nil,
		"an event of OUTBOXD_KAFKA_MAX_MESSAGE_BYTES (%d MiB) can need %d MiB of memory; the limit is %d MiB",
		c.Kafka.MaxMessageBytes>>20, need>>20, limit>>20)
}
