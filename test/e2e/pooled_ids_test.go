package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// withAssignedIDs leaves the ids to the application.
func (f *fixture) withAssignedIDs() *fixture {
	if f.isPostgres() {
		f.exec("ALTER TABLE outbox ALTER id DROP DEFAULT; DROP SEQUENCE outbox_id_seq")
	} else {
		f.exec("ALTER TABLE outbox MODIFY id BIGINT NOT NULL")
	}
	return f
}

// commitIDs commits one event of an aggregate for each id. They are a second apart and a minute old.
func (f *fixture) commitIDs(aggregate string, ids ...int) {
	for i, id := range ids {
		f.exec(fmt.Sprintf(`INSERT INTO outbox (id, aggregate_type, aggregate_id, event_type, payload, created_at)
			VALUES (%d, '%s', '%s', 'created', '{}', now() - INTERVAL '%d' SECOND)`, id, f.types[0], aggregate, 60-i))
	}
}

func (f *fixture) requireIDs(want string) {
	f.t.Helper()
	var ids []string
	for _, r := range harness.Records(f.t, f.topics[0]) {
		ids = append(ids, string(r.ID()))
	}
	if got := strings.Join(ids, " "); got != want {
		f.t.Errorf("published %s, want %s", got, want)
	}
}

func TestRecoverOrdersPooledIDsByTime(t *testing.T) {
	eachExclusive(t, []variant{on("postgres"), on("mysql")}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics().withAssignedIDs()
		f.startActive().Stop(t)
		f.commitIDs("a", 1, 51, 2, 52)
		f.losePosition()
		f.run(0, "recover", "--yes")
		f.requireIDs("1 51 2 52")
		if counts := f.verify(0).Report.Counts; counts["suspect"] > 0 {
			t.Errorf("verify doubts the right order: %v", counts)
		}

		f.exec("DELETE FROM outbox")
		f.commitIDs("b", 61, 63, 62)
		requireExit(t, f.runProcess(2, "replay", "--yes", "--aggregate", "b"), 2, "snapshot_order_needed", "OUTBOXD_SNAPSHOT_ORDER_BY=created_at outboxd replay --yes --aggregate b")
	})
}

func TestVerifyFindsPooledIDsPublishedByID(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).withTopics()
	f.exec("ALTER SEQUENCE outbox_id_seq CACHE 50")
	f.commitIDs("a", 1, 51, 2, 52)
	p := f.startActive("OUTBOXD_START=snapshot", "OUTBOXD_SNAPSHOT_ORDER_BY=id")
	f.tail.WaitEvents(t, 4)
	p.Stop(t)
	f.requireIDs("1 2 51 52")
	f.verify(1).requireCounts(t, "sorted by id", map[string]int{"out_of_order": 1})
}
