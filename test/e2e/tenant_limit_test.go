package e2e

import (
	"crypto/md5"
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// At the limit, tenants with long random names and a history fit in a checkpoint record of Kafka's default size.
//
//test:tier nightly
func TestTenantLimit(t *testing.T) {
	const limit = 1200
	variants := tenantVariants[2:] // MariaDB creates tables fastest
	if harness.Long() {
		variants = tenantVariants
	}
	eachExclusive(t, variants, func(t *testing.T, v variant) {
		v.store = inTopic
		f := newTenantFixture(newFixture(t, v)).withPublication()
		f.env["OUTBOXD_START"], f.env["OUTBOXD_LOG_LEVEL"] = "now", "warn"
		name := func(i int) string { return fmt.Sprintf("%x", md5.Sum(fmt.Append(nil, i))) }
		for i := range limit + 1 {
			f.create(name(i), 1)
		}
		f.expected = nil
		requireExit(t, f.start(), 2, "config_invalid", "more than 1200 tables")
		f.drop(name(limit))
		p := f.startActive()
		for i := range 2 * limit {
			f.write(f.outbox(name(i%limit)), 1)
		}
		f.waitAll(p)
		f.create("surplus", 2)
		f.waitProblem(p, f.outbox("surplus"), "more than 1200 tables")
		f.drop(name(0))
		f.waitAll(p)
		t.Logf("peak memory: %d MiB", p.PeakMemory(t)>>20)
		f.finish(p)

		last, size := map[string]string{}, 0
		for _, r := range harness.Records(t, f.checkpointTopic()) {
			last[string(r.Key)] = string(r.Value)
		}
		hasTally := false
		for _, value := range last {
			size += len(value)
			hasTally = hasTally || strings.Contains(value, `"tally1:`)
		}
		t.Logf("checkpoint: %d KiB", size>>10)
		if size > 1<<20 || !hasTally {
			t.Errorf("the checkpoint has %d bytes, and a tally: %t", size, hasTally)
		}
	})
}
