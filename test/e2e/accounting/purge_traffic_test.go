package accounting

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/kafkaproxy"
)

const (
	trafficPayload = 1000
	trafficRecord  = trafficPayload + 150 // with its key and headers
)

// commitIncompressible commits n events of seven aggregates in one transaction.
func commitIncompressible(f *e2e.Fixture, n int) {
	f.T.Helper()
	rows := make([]string, n)
	for i := range rows {
		f.NextSeq++
		fill := make([]byte, trafficPayload)
		for j := range fill {
			fill[j] = byte('a' + rand.IntN(26))
		}
		rows[i] = fmt.Sprintf(`('%s', 'a%d', 'made', '{"seq": %d, "fill": "%s"}')`, f.Types[0], f.NextSeq%7, f.NextSeq, fill)
	}
	f.Exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES " + strings.Join(rows, ", "))
}

// Purging may fetch twice the purged records, and 16 KiB for each partition and pass. The count includes everything
// else that the brokers send to the process, such as the list of all topics, so no other test may use them.
func TestPurgingFetchesLittleMoreThanItsRecords(t *testing.T) {
	t.Parallel()
	harness.Exclusive(t, "kafka")
	t.Run("on", testPurgingTraffic)
}

func testPurgingTraffic(t *testing.T) {
	e2e.EachParallel(t, e2e.PlainDatabases, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).AllowPurge().WithMarking().WithTopics()
		f.Set("OUTBOXD_TOPIC=" + f.Topics[0]) // a start samples every topic that matches
		proxy, err := kafkaproxy.New(harness.Brokers(t)[0])
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(proxy.Close)
		var counted int64
		requireBudget := func(what string, rows, passes int) {
			t.Helper()
			fetched := proxy.Forwarded(faultproxy.ToClient) - counted
			counted += fetched
			budget := int64(2*rows*trafficRecord + passes*e2e.Partitions*16<<10)
			t.Logf("%s: %d bytes from Kafka, with a budget of %d", what, fetched, budget)
			if fetched > budget {
				t.Errorf("%s took %d bytes from Kafka, want at most %d", what, fetched, budget)
			}
		}

		// A batch is fetched as a whole. Those of the first and last rows are small.
		p := f.StartActive()
		published := 0
		for _, n := range []int{10, 10, 10, 14, 14, 1500, 28} {
			commitIncompressible(f, n)
			published += n
			f.Tail.WaitEvents(t, published)
		}
		f.WaitUnmarked(p, "every row is marked", "1 = 0")
		p.Stop(t)
		backdate := func(lastID int) { // so its record's timestamp is years later
			f.Exec(fmt.Sprintf("UPDATE outbox SET created_at = '%s' WHERE id <= %d", e2e.PurgeOld, lastID))
		}
		f.Env["OUTBOXD_KAFKA_BROKERS"] = proxy.Addr()

		backdate(10)
		f.RequirePurge(10, e2e.RowCounts{})
		requireBudget("the command", 10, 1)

		f.Exec(`UPDATE outbox SET payload = '{}' WHERE id = 12`)
		f.Exec(`UPDATE outbox SET published_at = NULL WHERE id <= 20`)
		p = f.StartActive()
		f.WaitUnmarked(p, "the sweep has marked the rows that Kafka has", "id = 12")
		p.Stop(t)
		requireBudget("marking, with an altered row", 9, 1)

		// A pass runs each second. The rows are younger than that age until they are backdated.
		f.Exec(fmt.Sprintf("UPDATE outbox SET created_at = '%s'", time.Now().AddDate(1, 0, 0).Format(time.DateTime)))
		p = f.StartActive("OUTBOXD_PURGE_AFTER=10s")
		steps := []int{15, 20, 25}
		for _, lastID := range steps {
			backdate(lastID)
			harness.Eventually(t, "the old rows are purged", func() bool { return f.MarkingCount(fmt.Sprint("id <= ", lastID)) == 1 })
		}
		p.Stop(t)
		requireBudget("continuous purging, with an altered row", 14, len(steps))
	})
}
