package e2e

import (
	"fmt"
	"testing"

	"github.com/outboxd/outboxd/test/harness"
)

// Running check repeatedly next to an instance under load changes nothing on the servers and causes no restart, loss or
// duplicate.
func TestCheckUnderLoad(t *testing.T) {
	stages := []variant{{"postgres", inTopic, harness.Plain}, {"mysql", inTopic, harness.Plain}}
	eachParallel(t, stages, func(t *testing.T, at variant) {
		for _, once := range []bool{false, true} {
			s := newFixture(t, at)
			if once {
				s.exactlyOnce()
			}
			s.withTopics()
			p := s.startActive()
			l := s.startLoad(300)
			s.waitRecords(50)
			before := s.objects()
			for range harness.Repetitions(3, 100) {
				s.run(0, "check")
			}
			if after := s.objects(); after != before {
				t.Errorf("check changed %s to %s", before, after)
			}
			s.waitRecords(50)
			if n, _ := p.Metric("outboxd_restarts_total"); n != 0 {
				t.Errorf("%v restarts while check was running, want 0", n)
			}
			s.stopLoad(l)
			s.finish(p, "check under load", 0)
		}
	})
}

// serverObjects describes the fixture's slots, publications, tables and topics.
func (s *fixture) objects() string {
	s.t.Helper()
	found := ""
	if s.isPostgres() {
		for _, query := range []string{
			"SELECT coalesce(string_agg(slot_name || ' ' || plugin || ' ' || active, ',' ORDER BY slot_name), '') FROM pg_replication_slots WHERE database = current_database()",
			"SELECT coalesce(string_agg(pubname || ' ' || pubinsert || pubupdate, ',' ORDER BY pubname), '') FROM pg_publication",
			"SELECT coalesce(string_agg(tablename, ',' ORDER BY tablename), '') FROM pg_tables WHERE schemaname = 'public'",
		} {
			var got string
			if err := s.db.SQL().QueryRowContext(s.t.Context(), query).Scan(&got); err != nil {
				s.t.Fatal(err)
			}
			found += got + "; "
		}
	}
	for _, topic := range append([]string{s.checkpointTopic(), "outbox.dead-letter"}, s.topics...) {
		found += fmt.Sprintf("%s %t; ", topic, harness.TopicExists(s.t, topic))
	}
	return found
}
