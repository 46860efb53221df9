package operations

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// TestStatementsOfTheRunbook executes the SQL of the operating pages on each server that it applies to.
//
//test:tier databases nightly=mysql,mariadb
func TestStatementsOfTheRunbook(t *testing.T) {
	t.Parallel()
	var blocks []string
	for _, page := range []string{"operate/troubleshooting.md", "reference/checkpoint.md", "events/logical-messages.md", "connect/postgres.md", "connect/mysql.md"} {
		blocks = append(blocks, e2e.CodeBlocks(t, page, "", "sql")...)
	}
	applicable := map[string][]string{}
	for _, block := range blocks {
		services := []string{"postgres", "mysql", "mariadb"}
		switch {
		case strings.Contains(block, "shop_outbox"): // covered by TestSkippedByHand
			continue
		case strings.Contains(block, "outbox_default"): // covered by TestRowsCanBeMovedOutOfTheDefaultPartition
			continue
		case strings.Contains(block, "ALTER SYSTEM"): // it would change a shared server; the production page has it too
			continue
		case strings.Contains(block, "pg_"):
			services = services[:1]
		case strings.Contains(block, "binlog"), strings.Contains(block, " AFTER "), strings.Contains(block, "InnoDB"):
			services = services[1:]
		}
		for _, service := range services {
			applicable[service] = append(applicable[service], block)
		}
	}
	for service, blocks := range applicable {
		t.Run(service, func(t *testing.T) {
			t.Parallel()
			f := e2e.NewFixture(t, e2e.On(service))
			for _, block := range blocks {
				t.Logf("block:\n%s", block)
				f.ExecScript(scriptFor(f, block))
				f.Exec("DROP TABLE outbox")
				f.DB.CreateOutbox(t, f.Shape)
			}
		})
	}
}

// scriptFor returns the statements of a block that apply to the fixture's server.
func scriptFor(f *e2e.Fixture, block string) (script string) {
	f.T.Helper()
	for line := range strings.Lines(block) {
		// A trailing comment names the only server that a statement applies to.
		statement, server, _ := strings.Cut(line, "-- ")
		if server == "" || strings.HasPrefix(strings.ToLower(server), f.Service) {
			script += strings.TrimSpace(statement) + "\n"
		}
	}
	if strings.Contains(script, "SHOW BINLOG EVENTS") {
		_, newest := f.DB.(*harness.MySQL).LogFiles(f.T)
		script = strings.NewReplacer("binlog.000042", newest, "4711", "4").Replace(script)
	}
	return script
}

// TestSkippedByHand follows the manual's steps for skipping a Postgres transaction.
func TestSkippedByHand(t *testing.T) {
	t.Parallel()
	s := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	s.Env["OUTBOXD_NAME"], s.Env["OUTBOXD_POSTGRES_MESSAGE_PREFIX"] = "shop-outbox", "orders"
	s.Env["OUTBOXD_POSTGRES_PUBLICATION"] = "outbox"
	p := s.StartActive()
	s.Commit(20)
	s.WaitDelivered()
	row := func(aggregate string) string { // old enough that verify cannot consider it pending
		return "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, created_at) VALUES ('" + s.Types[0] + "', '" + aggregate + `', 'made', '{"seq": 1}', now() - interval '1 hour')`
	}
	s.Exec("BEGIN; " + row("before") + "; SELECT pg_logical_emit_message(true, 'orders', 'no event'); " + row("after") + "; COMMIT")
	s.Exec(row("later"))
	e2e.RequireExit(t, p, 4, "event_refused")
	confirmed := func() bool {
		lsn := s.QueryString("SELECT confirmed_flush_lsn::text FROM pg_replication_slots WHERE slot_name = 'shop_outbox'")
		return strings.Contains(s.Run(0, "checkpoint", "show"), "lsn="+strings.ReplaceAll(lsn, "/", "%2F")) || strings.Contains(s.Run(0, "checkpoint", "show"), "lsn="+lsn)
	}
	if !confirmed() {
		e2e.RequireExit(t, s.Start(), 4, "event_refused")
		if !confirmed() {
			t.Fatalf("the slot is not confirmed up to the checkpoint: %s", s.Run(0, "checkpoint", "show"))
		}
	}
	peek := e2e.CodeBlocks(t, "reference/checkpoint.md", "Skipping a transaction", "sql")[1]
	kinds := func(query string) (all string) {
		rows, err := s.DB.SQL().QueryContext(t.Context(), query)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = rows.Close() }()
		for rows.Next() {
			var lsn, xid, kind, data string
			if err := rows.Scan(&lsn, &xid, &kind, &data); err != nil {
				t.Fatal(err)
			}
			if all += kind; kind == "M" && !strings.Contains(data, "no event") {
				t.Errorf("message data = %s, want the malformed message", data)
			}
		}
		return all
	}
	for _, query := range []string{peek, strings.Replace(peek, "peek_binary", "get_binary", 1)} {
		if got := kinds(query); strings.Count(got, "I") != 2 || strings.Count(got, "M") != 1 || strings.Count(got, "C") != 1 {
			t.Errorf("next transaction has kinds %s, want two inserts, one message and one commit", got)
		}
	}
	s.Run(0, "checkpoint", "set", "--to", "slot", "--yes")
	p = s.StartActive()
	var lost []checker.Event
	for _, e := range s.CommittedEvents() {
		if key := string(e.Key); key == "before" || key == "after" {
			lost = append(lost, e)
		}
	}
	s.Tail.WaitEvents(t, 21)
	harness.Eventually(t, "verify reports the skipped rows as missing", func() bool { // rows stay pending until the checkpoint reaches the end of the WAL
		s.Commit(1)
		c := s.Command()
		c.Args = []string{"verify", "--json"}
		verify := harness.Start(t, c)
		return verify.Wait(t) == 1 && s.ParseVerifyOutput(verify.Stdout()).Report.Counts["missing"] == len(lost)
	})
	p.Stop(t)
	s.Run(0, "recover", "--accept-gap", "malformed message", "--yes")
	s.RequireDelivered("skipped by hand", s.CommittedEvents(), 0)
}
