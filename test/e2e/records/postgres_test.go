package records

import (
	"fmt"
	"net"
	"net/url"
	"path/filepath"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// One connector reads several outbox tables with different layouts and quoted names, one of them partitioned, and
// crashes in between.
func TestDeliversTablesWithDifferentLayouts(t *testing.T) {
	e2e.EachParallel(t, e2e.PostgresOnly, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		f.Exec(`CREATE SCHEMA "My Shop" AUTHORIZATION cdc`)
		f.Exec(`CREATE TYPE "My Shop"."Kind" AS ENUM ('created', 'paid')`)
		f.Exec(`CREATE DOMAIN "My Shop"."Key" AS text CHECK (VALUE <> '')`)
		f.Exec(`CREATE TABLE "My Shop"."Outbox.Events" (payload json NOT NULL, type "My Shop"."Kind", aggregateid uuid NOT NULL, aggregatetype text NOT NULL, id uuid PRIMARY KEY DEFAULT gen_random_uuid())`)
		f.Exec(`CREATE TABLE "発信箱" (event_id bigint GENERATED ALWAYS AS IDENTITY (START WITH 1000001), event_type char(10), aggregate_type varchar, aggregate_id "My Shop"."Key", payload text, made timestamptz DEFAULT now()) PARTITION BY RANGE (event_id)`)
		f.Exec(`CREATE TABLE p1 PARTITION OF "発信箱" FOR VALUES FROM (1000001) TO (1000050)`)
		for _, table := range []string{`"My Shop"."Outbox.Events"`, `"発信箱"`} {
			f.Exec("ALTER TABLE " + table + " OWNER TO cdc")
		}
		f.Env["OUTBOXD_TABLES"] = `public.outbox,"My Shop"."Outbox.Events","発信箱"`
		f.Env["OUTBOXD_NAME"] = harness.Unique("shapes-")
		write := func(from, to int) {
			f.Exec(fmt.Sprintf(`INSERT INTO "My Shop"."Outbox.Events" (payload, type, aggregateid, aggregatetype)
				SELECT format('{"seq":  %%s, "seq2": 1.0}', i)::json, 'paid', 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', '%s' FROM generate_series(%d, %d) i`, f.Types[0], from, to))
			f.Exec(fmt.Sprintf(`INSERT INTO "発信箱" (event_type, aggregate_type, aggregate_id, payload)
				SELECT 'created', '%s', 'k', format('{ "seq" : %%s}', i) FROM generate_series(%d, %d) i`, f.Types[1], from, to))
		}
		p := f.StartActive()
		f.Commit(50)
		write(1, 40)
		f.Tail.WaitEvents(t, 130)
		p.Kill()
		f.Exec(`CREATE TABLE p2 PARTITION OF "発信箱" FOR VALUES FROM (1000050) TO (1000500)`)
		write(41, 100)
		f.Commit(50)
		p = f.StartActive()
		expected := append(f.CommittedEvents(), f.DB.CommittedEvents(t, checker.Table{
			Name: `"My Shop"."Outbox.Events"`, ID: "id", AggregateType: "aggregatetype", AggregateID: "aggregateid", EventType: "type", Payload: "payload", Topic: "outbox.event.",
		})...)
		expected = append(expected, f.DB.CommittedEvents(t, checker.Table{
			// A cast to text strips the padding of char(n), but the type's output function keeps it.
			Name: `"発信箱"`, ID: "event_id", AggregateType: "aggregate_type", AggregateID: "aggregate_id", EventType: "concat(event_type)", Payload: "payload::json", Topic: "outbox.event.",
		})...)
		f.Tail.WaitEvents(t, len(expected))
		p.Stop(t)
		checker.Require(t, f.Compare("tables of different shapes", expected), e2e.MaxDuplicates)
	})
}

// The source URL can name a Unix socket, as in libpq.
func TestConnectsThroughUnixSocket(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	dir := t.TempDir()
	forwardUnixSocket(t, filepath.Join(dir, ".s.PGSQL.5432"), f.DB.Addr())
	u, err := url.Parse(f.DB.URL("cdc"))
	if err != nil {
		t.Fatal(err)
	}
	u.Host, u.RawQuery = "", url.Values{"host": {dir}, "port": {"5432"}}.Encode()
	f.Env["OUTBOXD_SOURCE_URL"] = u.String()
	p := f.StartActive()
	f.Commit(50)
	f.WaitDelivered()
	p.Stop(t)
	f.CommitBacklog(3000) // more than the socket buffers
	p = f.StartActive()
	f.Finish(p, "through a Unix socket", 0)
}

// forwardUnixSocket listens on a Unix socket and forwards connections to addr.
func forwardUnixSocket(t *testing.T, path, addr string) {
	t.Helper()
	listener, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			server, err := net.Dial("tcp", addr)
			if err != nil {
				_ = client.Close()
				continue
			}
			pipe := func(to, from net.Conn) {
				buf := make([]byte, 64<<10)
				for {
					n, err := from.Read(buf)
					if n > 0 {
						if _, err := to.Write(buf[:n]); err != nil {
							break
						}
					}
					if err != nil {
						break
					}
				}
				_ = to.Close()
				_ = from.Close()
			}
			go pipe(server, client)
			go pipe(client, server)
		}
	}()
}
