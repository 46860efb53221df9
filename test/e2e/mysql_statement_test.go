package e2e

import (
	"context"
	"regexp"
	"testing"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

var skipCommand = regexp.MustCompile(`outboxd skip --id '([^']+)'`)

// An insert that is logged as a statement stops the connector. The printed skip command skips only that insert, whether
// the connector has exited or is held.
func TestLoggedStatementCanBeSkipped(t *testing.T) {
	t.Parallel()
	for _, held := range []bool{false, true} {
		for _, v := range []variant{{"mysql", inTopic, harness.Plain}, on("mariadb")} {
			name := v.service + "/stopped"
			if held {
				name = v.service + "/held"
			}
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				harness.Exclusive(t, v.service) // the statement puts every outbox of the server in doubt
				f := newFixture(t, v).withTopics()
				f.enableCommands()
				p := f.startActive()
				if held {
					p.Stop(t)
					p = f.startActive("OUTBOXD_ON_STOP=hold")
				}
				f.commit(50)
				before := f.committedEvents()
				f.insertAsStatement()
				lost := without(f.committedEvents(), before)
				f.commit(50)
				if !held {
					requireExit(t, p, 4, "statement_logged", "logged as a statement", "outboxd skip --id")
				} else {
					f.waitHeld(p, "statement_logged")
				}
				match := skipCommand.FindStringSubmatch(p.Log())
				if match == nil {
					t.Fatal("no skip command in the log")
				}
				f.run(0, "skip", "--yes", "--id", match[1], "--reason", "published by hand")
				if !held {
					p = f.startActive()
				}
				expected := without(f.committedEvents(), lost)
				f.tail.WaitEvents(t, len(expected))
				p.Stop(t)
				checker.Require(t, f.compare("a statement was skipped", expected), 0)
			})
		}
	}
}

// insertAsStatement inserts an event with binlog_format=STATEMENT.
func (f *fixture) insertAsStatement() {
	f.t.Helper()
	f.execAsStatement("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('" + f.types[0] + "', 'text', 'made', '{\"seq\": 1}')")
}

// execAsStatement runs a statement with binlog_format=STATEMENT.
func (f *fixture) execAsStatement(text string) {
	f.t.Helper()
	ctx, cancel := context.WithTimeout(f.t.Context(), harness.Patience)
	defer cancel()
	c, err := f.db.SQL().Conn(ctx)
	if err != nil {
		f.t.Fatal(err)
	}
	defer c.Close()
	for _, statement := range []string{
		"SET SESSION binlog_format = 'STATEMENT'",
		text,
		"SET SESSION binlog_format = 'ROW'",
	} {
		if _, err := c.ExecContext(ctx, statement); err != nil {
			f.t.Fatalf("%s: %v", statement, err)
		}
	}
}

// A position after the statement would also skip the rest of an interrupted snapshot.
func TestLoggedStatementInSnapshotRequiresRecovery(t *testing.T) {
	t.Parallel()
	harness.Exclusive(t, "mariadb")
	f := newFixture(t, on("mariadb")).smallWindow()
	f.startAndStallInSnapshot(4000, "OUTBOXD_START=snapshot").Kill()
	f.insertAsStatement()
	p := f.start()
	requireExit(t, p, 4, "statement_logged", "`outboxd recover`")
	if skipCommand.MatchString(p.Log()) {
		t.Fatal("the fix skips the rest of the snapshot")
	}
	harness.CreateTopics(t, partitions, f.topics[1])
	f.tail = harness.NewTail(t, f.topics...)
	f.run(0, "recover", "--yes")
	f.finish(f.startActive(), "a recovered snapshot", 0)
}
