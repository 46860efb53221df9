package e2e

import (
	"fmt"
	"testing"

	"github.com/outboxd/outboxd/test/harness"
)

// Running check repeatedly next to an instance under load changes nothing on the servers and causes no restart, loss or
// duplicate.
func TestCheckUnderLoadChangesNothing(t *testing.T) {
	variants := []variant{{"postgres", inTopic, harness.Plain}, {"mysql", inTopic, harness.Plain}}
	eachParallel(t, variants, func(t *testing.T, v variant) {
		for _, exactlyOnce := range []bool{false, true} {
			f := newFixture(t, v)
			if exactlyOnce {
				f.exactlyOnce()
			}
			f.withTopics()
			p := f.startActive()
			l := f.startLoad(300)
			f.waitRecords(50)
			before := f.serverObjects()
			for range harness.Repetitions(3, 100) {
				f.run(0, "check")
			}
			if after := f.serverObjects(); after != before {
				t.Errorf("check changed %s to %s", before, after)
			}
			f.waitRecords(50)
			if n, _ := p.Metric("outboxd_restarts_total"); n != 0 {
				t.Errorf("%v restarts while check was running, want 0", n)
			}
			f.stopLoad(l)
			f.finish(p, "check under load", 0)
		}
	})
}

// serverObjects describes the fixture's slots, publications, tables and topics.
func (f *fixture) serverObjects() string {
	f.t.Helper()
	found := ""
	if f.isPostgres() {
		for _, query := range []string{
			"SELECT coalesce(string_agg(slot_name || ' ' || plugin || ' ' || active, ',' ORDER BY slot_name), '') FROM pg_replication_slots WHERE database = current_database()",
			"SELECT coalesce(string_agg(pubname || ' ' || pubinsert || pubupdate, ',' ORDER BY pubname), '') FROM pg_publication",
			"SELECT coalesce(string_agg(tablename, ',' ORDER BY tablename), '') FROM pg_tables WHERE schemaname = 'public'",
		} {
			var got string
			if err := f.db.SQL().QueryRowContext(f.t.Context(), query).Scan(&got); err != nil {
				f.t.Fatal(err)
			}
			found += got + "; "
		}
	}
	for _, topic := range append([]string{f.checkpointTopic(), "outbox.dead-letter"}, f.topics...) {
		found += fmt.Sprintf("%s %t; ", topic, harness.TopicExists(f.t, topic))
	}
	return found
}
