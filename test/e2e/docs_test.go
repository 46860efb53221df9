package e2e

import (
	"context"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/checker"
	"github.com/outboxd/outboxd/test/harness"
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

// TestReadme follows the quickstart that the README links to, first without Kafka and then with it.
// Only the addresses, the database name and the password are substituted.
func TestReadme(t *testing.T) {
	t.Parallel()
	const page, topic = "quickstart.md", "outbox.event.order"
	for _, service := range []string{"postgres", "mysql", "mariadb"} { // sequential: they share the topic and connector names
		t.Run(service, func(t *testing.T) {
			harness.Exclusive(t, service) // the user name is fixed
			db := harness.NewDatabase(t, service)
			s := &fixture{variant: on(service), t: t, db: db, dir: t.TempDir(), env: map[string]string{}}
			prepare, dropUser := "Prepare Postgres", "DROP OWNED BY outboxd; DROP ROLE outboxd"
			if !s.isPostgres() {
				prepare, dropUser = "Or prepare MySQL or MariaDB", "DROP USER outboxd"
			}
			t.Cleanup(func() {
				if _, err := db.SQL().ExecContext(context.Background(), dropUser); err != nil {
					t.Errorf("%s: %v", dropUser, err)
				}
			})
			harness.DeleteTopicsLater(t, topic)
			name := path.Base(db.URL("cdc"))
			local := strings.NewReplacer("localhost:5432/shop", db.Addr()+"/"+name, "localhost:3306/shop", db.Addr()+"/"+name,
				"shop.outbox", name+".outbox", "localhost:9092", harness.Brokers(t)[0], "secret", "quickstart-password",
				"OUTBOXD_HTTP_ADDR=off", "OUTBOXD_HTTP_ADDR="+harness.FreeAddr(t))
			block := func(heading, language string) string { return local.Replace(codeBlocks(t, page, heading, language)[0]) }

			s.execScript(block(prepare, "sql"))
			s.pasteShell(block(prepare, "sh"))
			insert := block("Publish to Kafka", "sql")

			p := s.pasteShell(block("Without Kafka", "sh"))
			p.WaitActive(t)
			s.execScript(insert)
			harness.Eventually(t, "the event is printed", func() bool {
				n, _ := p.Metric("outboxd_events_delivered_total")
				return n == 1
			})
			p.Stop(t)
			if !strings.Contains(p.Stdout(), `"eventType":"OrderPlaced"`) {
				t.Errorf("stdout = %q, want the inserted event", p.Stdout())
			}
			if s.isPostgres() {
				harness.Eventually(t, "the slot is released", func() bool {
					return s.queryString("SELECT active::text FROM pg_replication_slots WHERE slot_name = 'try'") == "false"
				})
				s.execScript(block("Without Kafka", "sql"))
				s.exec("TRUNCATE outbox RESTART IDENTITY")
			} else {
				s.exec("TRUNCATE outbox")
			}

			p = s.pasteShell(block("Publish to Kafka", "sh"))
			p.WaitActive(t)
			s.execScript(insert)
			harness.NewTail(t, topic).WaitEvents(t, 1)
			r := harness.Records(t, topic)[0]
			var headers []string
			for _, h := range r.Headers {
				headers = append(headers, h.Name+":"+string(h.Value))
			}
			got := fmt.Sprintf("%s\t%s\t%s\n", strings.Join(headers, ","), r.Key, r.Value)
			if want := block("Publish to Kafka", "text"); got != want {
				t.Errorf("record = %q, but %s shows %q", got, page, want)
			}
			p.Stop(t)
			s.run(0, "checkpoint", "delete", "--yes")
		})
	}
}

// TestStatementsOfTheRunbook executes the SQL of the operating pages on each server that it applies to.
func TestStatementsOfTheRunbook(t *testing.T) {
	t.Parallel()
	var blocks []string
	for _, page := range []string{"runbooks.md", "postgres.md", "mysql.md"} {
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
	peek := codeBlocks(t, "runbooks.md", "Skipping a transaction", "sql")[1]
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
