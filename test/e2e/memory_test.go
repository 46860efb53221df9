package e2e

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/outboxd/outboxd/test/harness"
)

// With 100 MiB of memory, a 50 MB payload causes an error instead of an OOM kill. The event is rejected if it can be
// read; otherwise the connector waits and reports how much memory it needs.
func TestHugePayloadStaysWithinMemoryLimit(t *testing.T) {
	t.Parallel()
	for service, want := range map[string]string{"postgres": "too_large", "mysql": "the container needs"} {
		t.Run(service, func(t *testing.T) {
			t.Parallel()
			harness.Exclusive(t, service)
			f := newFixture(t, variant{service, inTopic, harness.Plain}).withTopics()
			command := f.command("OUTBOXD_ON_STOP=hold")
			command.Memory = 100 << 20
			p := harness.Start(t, command)
			p.WaitActive(t)
			f.commit(50)
			f.tail.WaitEvents(t, 50)
			f.commitEvent("large", 50e6)
			harness.Eventually(t, "the status reports the large event", func() bool { return strings.Contains(fmt.Sprint(p.Status()), want) })
			if peak := p.PeakMemory(t); peak > 100<<20 {
				t.Errorf("peak memory is %d MiB, want at most 100", peak>>20)
			}
			p.Signal(syscall.SIGTERM)
			p.Wait(t)
		})
	}
}

// allocationBudget is the number of allocations allowed per event of a backlog, from the database socket to the produce
// request. Allocations per batch and per request are amortized over many events.
const allocationBudget = 0.5

func TestAllocationsPerEvent(t *testing.T) {
	t.Parallel()
	for service, numbers := range map[string]string{
		"postgres": "SELECT generate_series(%d, %d) n",
		"mysql":    "WITH RECURSIVE g(n) AS (SELECT %d UNION ALL SELECT n + 1 FROM g WHERE n < %d) SELECT n FROM g",
	} {
		t.Run(service, func(t *testing.T) {
			t.Parallel()
			harness.Exclusive(t, service)
			f := newFixture(t, variant{service, inTopic, harness.Plain}).withTopics()
			p := f.startActive()
			before, _ := p.Metric("go_memstats_mallocs_total")
			const each, times = 1000, 100
			object := map[string]string{"postgres": "jsonb_build_object", "mysql": "JSON_OBJECT"}[service]
			for i := range times {
				f.exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) SELECT '" + f.types[0] + "', concat('agg-', n % 97), 'made', " +
					object + "('seq', n, 'fill', repeat('x', 250)) FROM (" + fmt.Sprintf(numbers, i*each+1, (i+1)*each) + ") numbers")
			}
			f.tail.WaitEvents(t, each*times)
			after, _ := p.Metric("go_memstats_mallocs_total")
			if got := (after - before) / (each * times); got > allocationBudget {
				t.Errorf("%.2f allocations per event, want at most %.1f", got, allocationBudget)
			}
			p.Stop(t)
		})
	}
}
