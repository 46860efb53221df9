package accounting

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/sr"
	"github.com/twmb/franz-go/pkg/sr/srfake"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// removeTempDir makes the connector run as in a read-only container.
func removeTempDir(f *e2e.Fixture) { f.Env["TMPDIR"] = filepath.Join(f.Dir, "absent") }

func TestRowsOfARecreatedTopicStayWithoutATemporaryDirectory(t *testing.T) {
	eachPurging(t, "postgres mysql", "mysql", func(_ *testing.T, f purging) {
		removeTempDir(f.Fixture)
		f.deliver("lost", 30)
		f.recreateTopic()
		f.deliver("later", 2)
		f.purge(e2e.RowCounts{"lost": 30}, e2e.RowCounts{"missing": 30})
	})
}

// The rows belong to one transaction and one aggregate. They fill several windows, or with Avro have payloads that alone
// exceed the budget.
//
// How often a record is fetched depends on where the windows end, which goes by time. So a row of JSON takes 3,900 to
// 5,500 bytes of allocations.
//
//test:tier nightly
func TestBacklogIsComparedWithinTheMemoryBudget(t *testing.T) {
	const memoryBudget = 128 << 20
	for format, c := range map[string]struct{ rows, payloadBytes, allocatedPerRow int }{
		"json": {rows: 300_000, payloadBytes: 100, allocatedPerRow: 6500},
		"avro": {rows: 60_000, payloadBytes: 2500, allocatedPerRow: 45_000},
	} {
		t.Run(format, func(t *testing.T) {
			t.Parallel()
			f := withOneTopic(e2e.NewFixture(t, e2e.On("postgres")))
			if format == "avro" {
				registry := srfake.New()
				t.Cleanup(registry.Close)
				_, _, err := registry.RegisterSchema(f.Topics[0]+"-value", sr.Schema{Schema: `{"type":"record","name":"R","fields":[{"name":"fill","type":"string"}]}`})
				require.NoError(t, "register the schema", err)
				f.Set("OUTBOXD_PAYLOAD_FORMAT=avro", "OUTBOXD_SCHEMA_REGISTRY_URL="+registry.URL())
			}
			p := f.StartActive()
			f.Exec(fmt.Sprintf(`INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, created_at)
				SELECT '%s', 'busy', 'made', jsonb_build_object('fill', n || repeat('x', %d)), '%s' FROM generate_series(1, %d) n`, f.Types[0], c.payloadBytes, e2e.PurgeOld, c.rows))
			harness.Eventually(t, "the events are published", func() bool { return harness.Retained(t, f.Topics[0]) == c.rows })
			p.Stop(t)
			f.Exec(fmt.Sprintf(`UPDATE outbox SET payload = '{"fill": "second"}' WHERE id %% %d = 0`, c.rows/3))
			removeTempDir(f.Fixture)

			p = harness.Start(t, f.CommandWithArgs("purge", "--older-than", "1d", "--dry-run"))
			var peak int64
			for memory := int64(1); memory > 0; memory = harness.PeakMemory(p.PID()) { // it is 0 after the exit
				peak = memory
				time.Sleep(10 * time.Millisecond)
			}
			expect.Equal(t, "exit code", p.Wait(t), 0)
			expect.Contains(t, "the output", p.Stdout(), "3 old rows")
			expect.AtMost(t, "peak RSS of the command", peak, memoryBudget)

			p = f.StartActive("OUTBOXD_PURGE_AFTER=1d")
			f.WaitRows(e2e.RowCounts{"busy": 3})
			t.Logf("peak RSS: the command %d MiB, the instance %d MiB", peak>>20, p.PeakMemory(t)>>20)
			expect.AtMost(t, "peak RSS of the instance", p.PeakMemory(t), memoryBudget)
			allocated, _ := p.Metric("go_memstats_alloc_bytes_total")
			t.Logf("%d bytes allocated for a row", int(allocated)/c.rows)
			expect.AtMost(t, "bytes allocated for a row", int(allocated)/c.rows, c.allocatedPerRow)
			failures, _ := p.Metric("outboxd_purge_errors_total")
			expect.Equal(t, "failed passes", failures, 0)
			p.Stop(t)
		})
	}
}

// The key says nothing about the rows' age, and they fill more than a window.
//
//test:tier nightly
func TestBacklogWithRandomIDsIsMarkedWithinTheMemoryBudget(t *testing.T) {
	const rows, memoryBudget = 150_000, 128 << 20
	for name, created := range map[string]string{"dated": "now() - random() * interval '1 second'", "undated": "NULL"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := withOneTopic(e2e.NewFixture(t, e2e.On("postgres")))
			f.Exec("ALTER TABLE outbox DROP id, ADD id uuid PRIMARY KEY DEFAULT gen_random_uuid(), ALTER created_at DROP NOT NULL")
			p := f.StartActive()
			f.Exec(fmt.Sprintf(`INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, created_at)
				SELECT '%s', n %% 1000, 'made', '{}', %s FROM generate_series(1, %d) n`, f.Types[0], created, rows))
			harness.Eventually(t, "the events are published", func() bool { return harness.Retained(t, f.Topics[0]) == rows })
			p.Stop(t)

			p = f.StartActive("OUTBOXD_MARK_DELIVERED=published_at = now()")
			harness.Eventually(t, "the rows are marked", func() bool {
				marked, _ := p.Metric("outboxd_rows_marked_total")
				return marked == rows
			})
			t.Logf("peak RSS: %d MiB", p.PeakMemory(t)>>20)
			expect.AtMost(t, "peak RSS", p.PeakMemory(t), memoryBudget)
			p.Stop(t)
		})
	}
}
