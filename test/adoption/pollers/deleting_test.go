package pollers

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// The settings are those of the section "A poller that deletes its rows" in docs/migrate/polling-relay.md.
func TestTakesOverFromAPollerThatDeletesItsRows(t *testing.T) {
	t.Parallel()
	s := newSite(t, poller{
		service: "postgres",
		table:   "outbox",
		schema:  "CREATE TABLE outbox (id bigserial PRIMARY KEY, aggregate_id text NOT NULL, payload text NOT NULL)",
		id:      "id",
		insert: func(e event) columns {
			return columns{"aggregate_id": fmt.Sprint("order-", e.aggregate), "payload": e.tag()}
		},
		mark:      "payload = ''", // until the rows are deleted below
		partition: java,
		record:    func(r row, _ time.Time) record { return record{key: r.bytes("aggregate_id"), value: r["payload"]} },
	})
	s.exec(t, "DELETE FROM outbox WHERE payload = ''")
	unsent := s.rows(t, "true")

	outboxd := settings{
		"OUTBOXD_SOURCE_URL":    s.db.URL("cdc"),
		"OUTBOXD_KAFKA_BROKERS": strings.Join(harness.Brokers(t), ","),
		"OUTBOXD_CHECKPOINT":    "kafka:" + harness.NewCheckpointTopic(t),
		"OUTBOXD_TOPIC":         s.topics[0],
		"OUTBOXD_START":         "snapshot",
		"OUTBOXD_PURGE_AFTER":   "0s",
	}.start(t, "run")
	outboxd.WaitActive(t)
	for _, e := range s.commit(t, history, later, time.Millisecond) {
		unsent[e.tag()] = row{}
	}
	harness.Eventually(t, "the table is empty", func() bool { return len(s.rows(t, "true")) == 0 })
	outboxd.Stop(t)

	records := harness.Records(t, s.topics...)
	s.requireEachOnce(t, unsent, slices.DeleteFunc(records, func(r checker.Record) bool { return s.sent[string(r.Value)] }))
}
