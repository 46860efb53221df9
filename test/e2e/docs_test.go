package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/checker"
	"github.com/outboxd/outboxd/test/harness"
)

// fenced gives the blocks of one language that a section of a page has; no section: the whole page.
func fenced(t *testing.T, page, section, language string) []string {
	t.Helper()
	raw, err := os.ReadFile(filepath.Join("..", "..", page))
	if err != nil {
		t.Fatal(err)
	}
	text, found := string(raw), true
	if section != "" {
		_, text, found = strings.Cut(text, "\n"+section+"\n")
		level := len(section) - len(strings.TrimLeft(section, "#"))
		if end := regexp.MustCompile(fmt.Sprintf(`(?m)^#{2,%d} `, level)).FindStringIndex(text); end != nil {
			text = text[:end[0]]
		}
	}
	var blocks []string
	for _, m := range regexp.MustCompile("(?ms)^ *```(\\w*)\n(.*?)^ *```$").FindAllStringSubmatch(text, -1) {
		if m[1] == language {
			blocks = append(blocks, m[2])
		}
	}
	if !found || len(blocks) == 0 {
		t.Fatalf("%s has no %s in %q", page, language, section)
	}
	return blocks
}

// each statement of a block, as a client runs it.
func (s *fixture) script(block string) {
	s.t.Helper()
	for statement := range strings.SplitSeq(block, ";\n") {
		if statement = strings.TrimSpace(statement); statement != "" {
			s.exec(statement)
		}
	}
}

// The way of README.md from a server to the first event, word by word but for
// addresses, database and password.
func TestReadme(t *testing.T) {
	t.Parallel()
	const topic = "outbox.event.order"
	for _, service := range []string{"postgres", "mysql", "mariadb"} { // one by one: they share names
		t.Run(service, func(t *testing.T) {
			harness.Exclusive(t, service) // the user's name is fixed
			db := harness.NewDatabase(t, service)
			s := &fixture{variant: on(service), t: t, db: db, dir: t.TempDir(), env: map[string]string{}}
			section, kind, drop := "### Postgres", "Postgres", "DROP OWNED BY outboxd; DROP ROLE outboxd"
			if !s.isPostgres() {
				section, kind, drop = "### MySQL and MariaDB", "MySQL", "DROP USER outboxd"
			}
			t.Cleanup(func() {
				if _, err := db.SQL().ExecContext(context.Background(), drop); err != nil {
					t.Errorf("%s: %v", drop, err)
				}
			})
			harness.DeleteTopicsLater(t, topic)
			url := db.URL("cdc")
			name := url[strings.LastIndexByte(url, '/')+1:]
			here := strings.NewReplacer("localhost:5432/shop", db.Addr()+"/"+name, "localhost:3306/shop", db.Addr()+"/"+name,
				"shop.outbox", name+".outbox", "localhost:9092", harness.Brokers(t)[0], "secret", "of-the-readme").Replace

			for _, block := range fenced(t, "README.md", section, "sql") {
				s.script(here(block))
			}
			settings := fenced(t, "README.md", "### The settings", "sh")
			for _, m := range regexp.MustCompile(`(?m)^export (\w+)='?(.*?)'?$`).FindAllStringSubmatch(here(fenced(t, "README.md", section, "sh")[0]+settings[0]), -1) {
				s.env[m[1]] = m[2]
			}
			if len(s.env) != 3 {
				t.Fatalf("settings: %v", s.env)
			}
			for line := range strings.Lines(here(settings[1])) {
				line, whose, _ := strings.Cut(line, " # ")
				if whose != "" && !strings.Contains(whose, kind) {
					continue
				}
				c := s.command()
				words := strings.Fields(line)
				if name, value, set := strings.Cut(words[0], "="); set {
					c.Env[name], words = strings.Trim(value, "'"), words[1:]
				}
				if c.Args = words[1:]; words[0] != "outboxd" {
					t.Fatalf("%q is no command of outboxd", line)
				}
				p := harness.Start(t, c)
				if code := p.Wait(t); code != 0 && (c.Args[0] != "check" || !strings.Contains(p.Stdout(), "fix: ")) {
					t.Errorf("%s: exit code %d\n%s%s", line, code, p.Stdout(), p.Log())
				}
			}
			s.run(0, "check")
			p := s.startActive()
			s.script(fenced(t, "README.md", "### The settings", "sql")[0])
			harness.NewTail(t, topic).WaitEvents(t, 1)
			r := harness.Records(t, topic)[0]
			var headers []string
			for _, h := range r.Headers {
				headers = append(headers, h.Name+":"+string(h.Value))
			}
			got := fmt.Sprintf("%s\t%s\t%s\n", strings.Join(headers, ","), r.Key, r.Value)
			if want := fenced(t, "README.md", "### The settings", "")[0]; got != want {
				t.Errorf("the record is %q, README.md says %q", got, want)
			}
			p.Stop(t)
			s.run(0, "checkpoint", "delete", "--yes")
		})
	}
}

// Each statement of the runbook is one that its server takes.
func TestStatementsOfTheRunbook(t *testing.T) {
	t.Parallel()
	all := []variant{on("postgres"), on("mysql"), on("mariadb")}
	for _, block := range fenced(t, "docs/operations.md", "", "sql") {
		var where []variant
		switch {
		case strings.Contains(block, "rds_"), // there alone
			strings.Contains(block, "shop_outbox"): // TestSkippedByHand runs these
			continue
		case strings.Contains(block, "pg_"):
			where = all[:1]
		case regexp.MustCompile(`SHOW |binlog`).MatchString(block):
			where = all[1:]
		default:
			where = all
		}
		for _, at := range where {
			t.Run(fmt.Sprintf("%s/%.40s", at.service, block), func(t *testing.T) {
				t.Parallel()
				s, block := newFixture(t, at), block // each server has its own
				if strings.Contains(block, "SHOW BINLOG EVENTS") {
					_, newest := s.db.(*harness.MySQL).LogFiles(t)
					block = strings.NewReplacer("binlog.000014", newest, "314389017", "4").Replace(block)
				}
				for line := range strings.Lines(block) { // what is one server's alone says so behind it
					if _, whose, _ := strings.Cut(line, "-- "); whose != "" && strings.HasPrefix(whose, "MySQL") != (at.service == "mysql") {
						block = strings.Replace(block, line, "", 1)
					}
				}
				s.script(regexp.MustCompile(`;   *-- .*`).ReplaceAllString(block, ";"))
			})
		}
	}
}

// Something that no setting and no skip can get past is taken off the slot by hand, and
// the connector is removed afterwards, both as docs/operations.md tells it.
func TestSkippedByHand(t *testing.T) {
	t.Parallel()
	s := newFixture(t, on("postgres")).withTopics()
	s.env["OUTBOXD_NAME"], s.env["OUTBOXD_POSTGRES_MESSAGE_PREFIX"] = "shop-outbox", "orders"
	p := s.startActive()
	s.commit(20)
	s.waitDelivered()
	row := func(aggregate string) string { // old enough for verify to know that it is not on its way
		return "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, created_at) VALUES ('" + s.types[0] + "', '" + aggregate + `', 'made', '{"seq": 1}', now() - interval '1 hour')`
	}
	s.exec("BEGIN; " + row("before") + "; SELECT pg_logical_emit_message(true, 'orders', 'no event'); " + row("behind") + "; COMMIT")
	s.exec(row("later"))
	requireExit(t, p, 4, "event_refused")
	confirmed := func() bool {
		place := s.queryString("SELECT confirmed_flush_lsn::text FROM pg_replication_slots WHERE slot_name = 'shop_outbox'")
		return strings.Contains(s.run(0, "checkpoint", "show"), "lsn="+strings.ReplaceAll(place, "/", "%2F")) || strings.Contains(s.run(0, "checkpoint", "show"), "lsn="+place)
	}
	if !confirmed() {
		requireExit(t, s.start(), 4, "event_refused")
		if !confirmed() {
			t.Fatalf("the slot does not stand where the checkpoint is: %s", s.run(0, "checkpoint", "show"))
		}
	}
	peek := strings.Replace(fenced(t, "docs/operations.md", "## Skipping an event by hand", "sql")[0], "'shop_outbox');", "'shop_outbox', 'messages', 'true');", 1)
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
				t.Errorf("the message is told as %s", data)
			}
		}
		return all
	}
	for _, query := range []string{peek, strings.Replace(peek, "peek_binary", "get_binary", 1)} {
		if got := kinds(query); strings.Count(got, "I") != 2 || strings.Count(got, "M") != 1 || strings.Count(got, "C") != 1 {
			t.Errorf("the next transaction is told as %s", got)
		}
	}
	s.run(0, "checkpoint", "set", "--to", "slot", "--yes")
	p = s.startActive()
	var lost []checker.Event
	for _, e := range s.committedEvents() {
		if key := string(e.Key); key == "before" || key == "behind" {
			lost = append(lost, e)
		}
	}
	s.tail.WaitEvents(t, 21)
	harness.Eventually(t, "verify names what was taken off as missing", func() bool { // others write to this log too, and what is behind the saved place is pending
		s.commit(1)
		c := s.command()
		c.Args = []string{"verify", "--json"}
		look := harness.Start(t, c)
		return look.Wait(t) == 1 && s.parseVerifyOutput(look.Stdout()).Report.Counts["missing"] == len(lost)
	})
	s.exec(row("before")) // again, as the last step says
	s.exec(row("behind"))
	s.commit(20)
	truth := without(s.committedEvents(), lost)
	s.tail.WaitEvents(t, len(truth))
	p.Stop(t)
	checker.Require(t, s.compare("skipped by hand", truth), 0)

	s.run(0, "checkpoint", "delete", "--yes")
	s.script(fenced(t, "docs/operations.md", "## Removing a connector", "sql")[0])
	if left := s.queryString("SELECT count(*)::text FROM pg_replication_slots WHERE database = current_database()"); left != "0" {
		t.Errorf("%s slots are left", left)
	}
}
