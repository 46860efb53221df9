package delivery

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// With 100 MiB of memory, a trickle of large events is delivered, although together they are larger than that. A 50 MB
// payload causes an error instead of an OOM kill. The event is rejected if it can be read; otherwise the connector waits
// and reports how much memory it needs.
//
//test:tier nightly=postgres
func TestLargePayloadsStayWithinMemoryLimit(t *testing.T) {
	t.Parallel()
	for service, want := range map[string]string{"postgres": "too_large", "mysql": "the container needs"} {
		t.Run(service, func(t *testing.T) {
			t.Parallel()
			harness.Exclusive(t, service)
			f := e2e.NewFixture(t, e2e.Variant{Service: service, Store: e2e.InTopic, Shape: harness.Plain}).WithTopics()
			command := f.Command("OUTBOXD_ON_STOP=hold")
			command.Memory = 100 << 20
			p := harness.Start(t, command)
			p.WaitActive(t)
			for i := range 130 {
				f.CommitEvent("trickle", 900e3)
				f.Tail.WaitEvents(t, i+1)
			}
			t.Logf("peak memory after the trickle is %d MiB", p.PeakMemory(t)>>20)
			f.CommitEvent("large", 50e6)
			harness.Eventually(t, "the status reports the large event", func() bool { return strings.Contains(fmt.Sprint(p.Status()), want) })
			if peak := p.PeakMemory(t); peak > 100<<20 {
				t.Errorf("peak memory is %d MiB, want at most 100", peak>>20)
			}
			p.Signal(syscall.SIGTERM)
			p.Wait(t)
		})
	}
}

// With IAM and TLS in use, the connector starts, publishes and idles under a memory limit of 28 MiB that includes the
// pages of its binary. Without a limit, RSS also counts unused pages that the kernel happened to map, so the test bounds
// the rest of it, which the kernel cannot reclaim.
//
//test:tier nightly=mysql
func TestIdleMemory(t *testing.T) {
	const limit, anonymousBudget = 28 * mebibyte, 12 * mebibyte
	if harness.Race {
		t.Skip("the race detector multiplies memory use")
	}
	e2e.EachParallel(t, []e2e.Variant{{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}, {Service: "mysql", Store: e2e.InTopic, Shape: harness.Plain}}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics().WithIAM(time.Hour)
		f.Types, f.Env["OUTBOXD_TOPIC"] = f.Types[:1], f.Topics[0]   // or else the start samples the topics of other tests
		command := f.Command("GOMAXPROCS=2", "GODEBUG=disablethp=1") // the same heap on every machine
		command.Binary, command.Memory = uncachedCopy(t, harness.BinaryPath(t)), limit
		p := harness.Start(t, command)
		p.WaitActive(t)
		f.CommitBacklog(1000)
		f.WaitDelivered()
		harness.Eventually(t, "anonymous memory is within its budget", func() bool { return p.AnonymousMemory(t) <= anonymousBudget })
		t.Logf("RSS is %.1f MiB, of which %.1f MiB is anonymous", float64(p.Memory(t))/mebibyte, float64(p.AnonymousMemory(t))/mebibyte)
		f.Commit(10)
		f.Finish(p, "under a memory limit", 0)
	})
}

// uncachedCopy returns a copy of a file that is not in the page cache, so that its pages count towards the memory limit
// of the process that reads them.
func uncachedCopy(t *testing.T, file string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), filepath.Base(file))
	const script = `cp "$0" "$1" && sync "$1" && dd if="$1" iflag=nocache count=0`
	if out, err := exec.CommandContext(t.Context(), "sh", "-c", script, file, path).CombinedOutput(); err != nil {
		t.Fatalf("copy %s: %v\n%s", file, err, out)
	}
	return path
}

// allocationBudget is the number of allocations allowed per event of a backlog, from the database socket to the produce
// request. Allocations per batch and per request are amortized over many events.
const allocationBudget = 0.5

//test:tier nightly=mysql
func TestAllocationsPerEvent(t *testing.T) {
	t.Parallel()
	for service, numbers := range map[string]string{
		"postgres": "SELECT generate_series(%d, %d) n",
		"mysql":    "WITH RECURSIVE g(n) AS (SELECT %d UNION ALL SELECT n + 1 FROM g WHERE n < %d) SELECT n FROM g",
	} {
		t.Run(service, func(t *testing.T) {
			t.Parallel()
			harness.Exclusive(t, service)
			f := e2e.NewFixture(t, e2e.Variant{Service: service, Store: e2e.InTopic, Shape: harness.Plain}).WithTopics()
			p := f.StartActive()
			before, _ := p.Metric("go_memstats_mallocs_total")
			const each, times = 1000, 100
			object := map[string]string{"postgres": "jsonb_build_object", "mysql": "JSON_OBJECT"}[service]
			for i := range times {
				f.Exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) SELECT '" + f.Types[0] + "', concat('agg-', n % 97), 'made', " +
					object + "('seq', n, 'fill', repeat('x', 250)) FROM (" + fmt.Sprintf(numbers, i*each+1, (i+1)*each) + ") numbers")
			}
			f.Tail.WaitEvents(t, each*times)
			after, _ := p.Metric("go_memstats_mallocs_total")
			if got := (after - before) / (each * times); got > allocationBudget {
				t.Errorf("%.2f allocations per event, want at most %.1f", got, allocationBudget)
			}
			p.Stop(t)
		})
	}
}
