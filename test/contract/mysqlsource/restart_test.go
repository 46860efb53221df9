package mysqlsource

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
)

// planRestart plans as `outboxd recover` does: without the log if that cannot be read to its end.
func planRestart(t *testing.T, s *mysql.Source, lost source.Position) database.Restart {
	t.Helper()
	plan, err := s.PlanRestart(t.Context(), lost, true)
	if err != nil {
		t.Fatalf("plan a restart at %s: %v", lost, err)
	}
	_, err = sourcesuite.Unread(t, s, plan.From)
	if code := fault.ExitCode(err); code == fault.ExitPosition || code == fault.ExitRefused {
		plan, err = s.PlanRestart(t.Context(), lost, false)
	}
	if err != nil {
		t.Fatalf("plan a restart at %s: %v", lost, err)
	}
	return plan
}

// A usable position is kept, without its cursor and for all tables. Any other leads to the end of the binlog.
func TestPlansRestart(t *testing.T) {
	t.Parallel()
	each(t, narrowed(allServers, positionKinds...), func(t *testing.T, server string) {
		d := newKeyedDatabase(t, server, 2)
		d.exec(t, "CREATE TABLE more LIKE outbox")
		config := d.config()
		first := newSource(t, config)
		plain := sourcesuite.Begin(t, first, source.StartNow)
		inSnapshot, err := first.Begin(t.Context(), database.First{Mode: source.StartSnapshot})
		if closeViewOnCleanup(t, first); err != nil {
			t.Fatal(err)
		}
		d.exec(t, "INSERT INTO outbox (id, aggregate_id) VALUES (3, 'a')")
		d.exec(t, "INSERT INTO more (id, aggregate_id) VALUES (4, 'a')")
		one := newSource(t, config)
		config.Tables = append(config.Tables, source.TableName{Name: "more"})
		both := newSource(t, config)
		for name, c := range map[string]struct {
			s        *mysql.Source
			lost     source.Position
			complete bool
			unread   []string
		}{
			"valid":        {one, plain, true, []string{"3"}},
			"snapshot":     {one, inSnapshot, false, []string{"3"}},
			"a new table":  {both, plain, false, []string{"3", "4"}},
			"adding":       {both, sourcesuite.PairPosition(plain, inSnapshot), false, []string{"3", "4"}},
			"missing":      {both, "", false, nil},
			"unparsable":   {both, "my1?pos=x", false, nil},
			"another kind": {both, "pg1?lsn=0%2F1", false, nil},
		} {
			plan, err := c.s.PlanRestart(t.Context(), c.lost, true)
			if err != nil || plan.Complete != c.complete || strings.Contains(string(plan.From), "snapshot") {
				t.Fatalf("%s: %+v, %v", name, plan, err)
			}
			sourcesuite.RequireUnread(t, c.s, plan.From, c.unread...)
		}
		end, err := both.Restart(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		d.exec(t, "INSERT INTO more (id, aggregate_id) VALUES (5, 'a')")
		expectIDs(t, both, end, "5")
	})
}

// Without GTIDs, finding the end normally reads the current file, which a statement-logged insert prevents.
func TestRestartsAfterStatementLoggedInsert(t *testing.T) {
	t.Parallel()
	each(t, []string{"mysql", "mysql-nogtid", "mariadb"}, func(t *testing.T, server string) {
		exclusive(t, server)
		d := newKeyedDatabase(t, server, 0)
		s := newSource(t, d.config())
		at := begin(t, s)
		d.session(t, "SET SESSION binlog_format = 'STATEMENT'").exec(t, "INSERT INTO outbox (id, aggregate_id) VALUES (1, 'a')")
		if _, err := sourcesuite.Unread(t, s, at); !fault.Is(err, fault.CodeStatementLogged) {
			t.Fatalf("scan the log: %v", err)
		}
		plan := planRestart(t, s, at)
		d.exec(t, "INSERT INTO outbox (id, aggregate_id) VALUES (2, 'a')")
		expectIDs(t, s, plan.From, "2")
	})
}

// The server lacks the last transactions of the checkpoint, as after a failover. Its own later ones are still read.
func TestRestartsAfterLostTransactions(t *testing.T) {
	t.Parallel()
	t.Run("mysql", func(t *testing.T) {
		t.Parallel()
		d := newDatabase(t, "mysql", smallTable)
		s := newSource(t, d.config())
		at := d.afterRow(t, s, begin(t, s), "1")
		d.write(t, true, "2")
		sourcesuite.RequireUnread(t, s, planRestart(t, s, otherGTIDs.do(t, d, at)).From, "2")
	})
	t.Run("mariadb", func(t *testing.T) {
		t.Parallel()
		exclusive(t, "mariadb")
		d := newDatabase(t, "mariadb", smallTable)
		s := newSource(t, d.config())
		first := begin(t, s)
		d.session(t, "SET SESSION server_id = 4242").exec(t, "INSERT INTO outbox (id) VALUES (1)") // as if replicated
		at := expectIDs(t, s, first, "1")
		d.write(t, true, "2")
		at = withField(t, withField(t, at, "gtids", "0-4242-1000000"), "last", "0-4242-1000000")
		sourcesuite.RequireUnread(t, s, planRestart(t, s, at).From, "2")
	})
	t.Run("mysql-nogtid", func(t *testing.T) {
		t.Parallel()
		exclusive(t, "mysql-nogtid")
		d := newDatabase(t, "mysql-nogtid", smallTable)
		s := newSource(t, d.config())
		at := d.afterRow(t, s, begin(t, s), "1")
		d.exec(t, "FLUSH BINARY LOGS") // as the restart after a crash does
		d.write(t, true, "2")
		sourcesuite.RequireUnread(t, s, planRestart(t, s, pastTheEnd.do(t, d, at)).From, "2")
	})
}
