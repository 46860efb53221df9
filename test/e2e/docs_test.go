package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// codeBlocks returns the fenced blocks of one language in a section of a page in docs/.
// An empty heading selects the whole page.
func codeBlocks(t *testing.T, page, heading, language string) []string {
	t.Helper()
	raw, err := os.ReadFile(filepath.Join("..", "..", "docs", page))
	if err != nil {
		t.Fatal(err)
	}
	text := string(raw)
	if heading != "" {
		_, text, _ = strings.Cut(text, "\n## "+heading+"\n")
		text, _, _ = strings.Cut(text, "\n## ")
	}
	var blocks []string
	for _, m := range regexp.MustCompile("(?ms)^ *```(\\w*)\n(.*?)^ *```$").FindAllStringSubmatch(text, -1) {
		if m[1] == language {
			blocks = append(blocks, m[2])
		}
	}
	if len(blocks) == 0 {
		t.Fatalf("%s has no %s block in section %q", page, language, heading)
	}
	return blocks
}

// execScript executes the statements of an SQL block one at a time.
func (f *fixture) execScript(block string) {
	f.t.Helper()
	for statement := range strings.SplitSeq(block, ";\n") {
		if statement = strings.TrimSpace(statement); statement != "" {
			f.exec(statement)
		}
	}
}

// pasteShell interprets a block of exports and outboxd commands, each of which must succeed.
// It stops at "outboxd run" and returns that process, or nil if the block has no such line.
func (f *fixture) pasteShell(block string) *harness.Process {
	f.t.Helper()
	for line := range strings.Lines(block) {
		words := strings.Fields(strings.ReplaceAll(line, "'", ""))
		if words[0] == "export" {
			name, value, _ := strings.Cut(words[1], "=")
			f.env[name] = value
			continue
		}
		program := slices.Index(words, "outboxd")
		if program < 0 {
			f.t.Fatalf("%q is not an outboxd command", line)
		}
		c := f.command(words[:program]...)
		c.Args = words[program+1:]
		p := harness.Start(f.t, c)
		if c.Args[0] == "run" {
			return p
		}
		if code := p.Wait(f.t); code != 0 {
			f.t.Fatalf("%s: exit code %d\n%s%s", line, code, p.Stdout(), p.Log())
		}
	}
	return nil
}

// TestStatementsOfTheRunbook executes the SQL of the operating pages on each server that it applies to.
//
//test:tier databases
func TestStatementsOfTheRunbook(t *testing.T) {
	t.Parallel()
	var blocks []string
	for _, page := range []string{"operate/runbooks.md", "connect/postgres.md", "connect/mysql.md"} {
		blocks = append(blocks, codeBlocks(t, page, "", "sql")...)
	}
	for _, block := range blocks {
		services := []string{"postgres", "mysql", "mariadb"}
		switch {
		case strings.Contains(block, "shop_outbox"): // covered by TestSkippedByHand
			continue
		case strings.Contains(block, "outbox_default"): // covered by TestRowsCanBeMovedOutOfTheDefaultPartition
			continue
		case strings.Contains(block, "pg_"):
			services = services[:1]
		case strings.Contains(block, "binlog"), strings.Contains(block, " AFTER "):
			services = services[1:]
		}
		for _, service := range services {
			t.Run(fmt.Sprintf("%s/%.40s", service, strings.TrimSpace(block)), func(t *testing.T) {
				t.Parallel()
				s := newFixture(t, on(service))
				var script string
				for line := range strings.Lines(block) {
					// A trailing comment names the only server that a statement applies to.
					statement, server, _ := strings.Cut(line, "-- ")
					if server == "" || strings.HasPrefix(strings.ToLower(server), service) {
						script += strings.TrimSpace(statement) + "\n"
					}
				}
				if strings.Contains(script, "SHOW BINLOG EVENTS") {
					_, newest := s.db.(*harness.MySQL).LogFiles(t)
					script = strings.NewReplacer("binlog.000042", newest, "4711", "4").Replace(script)
				}
				s.execScript(script)
			})
		}
	}
}

// TestSkippedByHand follows the runbook for skipping a Postgres transaction.
func TestSkippedByHand(t *testing.T) {
	t.Parallel()
	s := newFixture(t, on("postgres")).withTopics()
	s.env["OUTBOXD_NAME"], s.env["OUTBOXD_POSTGRES_MESSAGE_PREFIX"] = "shop-outbox", "orders"
	p := s.startActive()
	s.commit(20)
	s.waitDelivered()
	row := func(aggregate string) string { // old enough that verify cannot consider it pending
		return "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, created_at) VALUES ('" + s.types[0] + "', '" + aggregate + `', 'made', '{"seq": 1}', now() - interval '1 hour')`
	}
	s.exec("BEGIN; " + row("before") + "; SELECT pg_logical_emit_message(true, 'orders', 'no event'); " + row("after") + "; COMMIT")
	s.exec(row("later"))
	requireExit(t, p, 4, "event_refused")
	confirmed := func() bool {
		lsn := s.queryString("SELECT confirmed_flush_lsn::text FROM pg_replication_slots WHERE slot_name = 'shop_outbox'")
		return strings.Contains(s.run(0, "checkpoint", "show"), "lsn="+strings.ReplaceAll(lsn, "/", "%2F")) || strings.Contains(s.run(0, "checkpoint", "show"), "lsn="+lsn)
	}
	if !confirmed() {
		requireExit(t, s.start(), 4, "event_refused")
		if !confirmed() {
			t.Fatalf("the slot is not confirmed up to the checkpoint: %s", s.run(0, "checkpoint", "show"))
		}
	}
	peek := codeBlocks(t, "operate/runbooks.md", "Skipping a transaction", "sql")[1]
	kinds := func(query string) (all string) {
		rows, err := s.db.SQL().QueryContext(t.Context(), query)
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
	s.run(0, "checkpoint", "set", "--to", "slot", "--yes")
	p = s.startActive()
	var lost []checker.Event
	for _, e := range s.committedEvents() {
		if key := string(e.Key); key == "before" || key == "after" {
			lost = append(lost, e)
		}
	}
	s.tail.WaitEvents(t, 21)
	harness.Eventually(t, "verify reports the skipped rows as missing", func() bool { // rows stay pending until the checkpoint reaches the end of the WAL
		s.commit(1)
		c := s.command()
		c.Args = []string{"verify", "--json"}
		verify := harness.Start(t, c)
		return verify.Wait(t) == 1 && s.parseVerifyOutput(verify.Stdout()).Report.Counts["missing"] == len(lost)
	})
	p.Stop(t)
	s.run(0, "recover", "--accept-gap", "malformed message", "--yes")
	s.requireDelivered("skipped by hand", s.committedEvents(), 0)
}
