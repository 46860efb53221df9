package e2e

import (
	"context"
	"regexp"
	"testing"

	"github.com/outboxd/outboxd/test/checker"
	"github.com/outboxd/outboxd/test/harness"
)

var skipCommand = regexp.MustCompile(`outboxd skip --id '([^']+)'`)

// An insert that is logged as a statement stops the connector. The printed skip command skips only that insert, whether
// the connector has exited or is held.
func TestStatementIsSkipped(t *testing.T) {
	t.Parallel()
	for _, held := range []bool{false, true} {
		for _, at := range []variant{{"mysql", inTopic, harness.Plain}, on("mariadb")} {
			name := at.service + "/stopped"
			if held {
				name = at.service + "/held"
			}
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				s := newFixture(t, at).withTopics()
				s.steerable()
				p := s.startActive()
				if held {
					p.Stop(t)
					p = s.startActive("OUTBOXD_ON_STOP=hold")
				}
				s.commit(50)
				before := s.committedEvents()
				s.asText()
				lost := without(s.committedEvents(), before)
				s.commit(50)
				if !held {
					requireExit(t, p, 4, "statement_logged", "logged as text", "outboxd skip --id")
				} else {
					s.held(p, "statement_logged")
				}
				way := skipCommand.FindStringSubmatch(p.Log())
				if way == nil {
					t.Fatal("no skip command in the log")
				}
				s.run(0, "skip", "--yes", "--id", way[1], "--reason", "published by hand")
				if !held {
					p = s.startActive()
				}
				truth := without(s.committedEvents(), lost)
				s.tail.WaitEvents(t, len(truth))
				p.Stop(t)
				checker.Require(t, s.compare("a statement was skipped", truth), 0)
			})
		}
	}
}

// insertAsStatement inserts an event with binlog_format=STATEMENT.
func (s *fixture) asText() {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), harness.Patience)
	defer cancel()
	c, err := s.db.SQL().Conn(ctx)
	if err != nil {
		s.t.Fatal(err)
	}
	defer c.Close()
	for _, statement := range []string{
		"SET SESSION binlog_format = 'STATEMENT'",
		"INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('" + s.types[0] + "', 'text', 'made', '{\"seq\": 1}')",
		"SET SESSION binlog_format = 'ROW'",
	} {
		if _, err := c.ExecContext(ctx, statement); err != nil {
			s.t.Fatalf("%s: %v", statement, err)
		}
	}
}

// A position after the statement would also skip the rest of an interrupted snapshot.
func TestStatementLoggedDuringSnapshot(t *testing.T) {
	t.Parallel()
	s := newFixture(t, on("mariadb")).smallWindow()
	s.amidSnapshot(4000, "OUTBOXD_START=snapshot").Kill()
	s.asText()
	p := s.start()
	requireExit(t, p, 4, "statement_logged", "outboxd checkpoint delete", "OUTBOXD_START=snapshot")
	if skipCommand.MatchString(p.Log()) {
		t.Fatal("the fix skips the rest of the snapshot")
	}
	s.run(0, "checkpoint", "delete", "--yes")
	harness.CreateTopics(t, partitions, s.topics[1])
	s.tail = harness.NewTail(t, s.topics...)
	s.finish(s.start("OUTBOXD_START=snapshot"), "a restarted snapshot", 4000)
}
