package e2e

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/outboxd/outboxd/test/harness"
)

// In a container of 100 MiB a payload of 50 MB ends in an error that names it, and never
// in a kill: refused where it can be read, else waited for with what it takes.
func TestLargePayloadInLittleMemory(t *testing.T) {
	t.Parallel()
	for service, want := range map[string]string{"postgres": "too_large", "mysql": "a container needs"} {
		t.Run(service, func(t *testing.T) {
			t.Parallel()
			harness.Exclusive(t, service)
			s := newFixture(t, variant{service, inTopic, harness.Plain}).withTopics()
			command := s.command("OUTBOXD_ON_STOP=hold")
			command.Memory = 100 << 20
			p := harness.Start(t, command)
			p.WaitActive(t)
			s.commit(50)
			s.tail.WaitEvents(t, 50)
			s.event("large", 50e6)
			harness.Eventually(t, "the status names it", func() bool { return strings.Contains(fmt.Sprint(p.Status()), want) })
			if peak := p.PeakMemory(t); peak > 100<<20 {
				t.Errorf("took %d MiB of memory", peak>>20)
			}
			p.Signal(syscall.SIGTERM)
			p.Wait(t)
		})
	}
}

// allocationBudget is for an event of a backlog, all the way from the database's socket to
// the request for the broker. What a batch or a request costs is shared by many.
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
			s := newFixture(t, variant{service, inTopic, harness.Plain}).withTopics()
			p := s.startActive()
			before, _ := p.Metric("go_memstats_mallocs_total")
			const each, times = 1000, 100
			object := map[string]string{"postgres": "jsonb_build_object", "mysql": "JSON_OBJECT"}[service]
			for i := range times {
				s.exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) SELECT '" + s.types[0] + "', concat('agg-', n % 97), 'made', " +
					object + "('seq', n, 'fill', repeat('x', 250)) FROM (" + fmt.Sprintf(numbers, i*each+1, (i+1)*each) + ") numbers")
			}
			s.tail.WaitEvents(t, each*times)
			after, _ := p.Metric("go_memstats_mallocs_total")
			if got := (after - before) / (each * times); got > allocationBudget {
				t.Errorf("%.2f allocations for an event, the budget is %.1f", got, allocationBudget)
			}
			p.Stop(t)
		})
	}
}
