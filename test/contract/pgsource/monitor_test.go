package pgsource

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/pgproxy"
)

// A publication that stops including the table, even briefly, is detected although the server skips the rows silently.
func TestPublicationAlteredWhileReading(t *testing.T) {
	t.Parallel()
	harness.Exclusive(t, server)
	subtests := map[string]func(*testing.T){}
	for name, alter := range map[string][]string{
		"dropped":                     {`DROP PUBLICATION %`},
		"recreated":                   {`DROP PUBLICATION %`, ``, `CREATE PUBLICATION % FOR TABLE outbox WITH (publish = 'insert')`},
		"without the table":           {`ALTER PUBLICATION % DROP TABLE outbox`},
		"removed and added again":     {`ALTER PUBLICATION % DROP TABLE outbox`, ``, `ALTER PUBLICATION % ADD TABLE outbox`},
		"without inserts for a while": {`ALTER PUBLICATION % SET (publish = 'delete')`, ``, `ALTER PUBLICATION % SET (publish = 'insert')`},
		"with a row filter":           {`ALTER PUBLICATION % SET TABLE outbox WHERE (id > 2)`},
	} {
		subtests[name] = func(t *testing.T) {
			if name == "with a row filter" {
				harness.RequireVersion(t, server, "15")
			}
			d := newDatabase(t)
			s := newSource(t, d.config())
			stream, err := s.Open(t.Context(), begin(t, s))
			if err != nil {
				t.Fatal(err)
			}
			d.write(t, true, "1")
			_, at := readUntil(t, stream, "1")
			for _, statement := range append(alter, ``) {
				if statement == "" { // a row that is skipped
					d.write(t, true, "2")
					continue
				}
				d.Exec(t, strings.ReplaceAll(statement, "%", d.slot))
			}
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			for err == nil {
				_, err = stream.Next(ctx)
			}
			if !fault.Is(err, fault.CodePublicationLost) {
				t.Fatalf("next: %v", err)
			}
			if err := stream.Close(ctx); err != nil {
				t.Error(err)
			}
			// The monitor may have checked in the middle of the change. Open sees all of it.
			if _, err = s.Open(ctx, at); !fault.Is(err, fault.CodePublicationLost) {
				t.Fatalf("open: %v", err)
			}
			d.repair(t, s, at, fault.As(err))
		}
	}
	sourcesuite.Concurrently(t, len(subtests), subtests)
}

// The monitor validates the tables in the round after any DDL that could hide rows, even if it was undone, and spares
// the server that work after anything else.
func TestMonitorValidatesOnlyAfterDDL(t *testing.T) {
	t.Parallel()
	harness.Exclusive(t, server)
	const (
		plain       = `CREATE TABLE app.outbox ` + smallTable
		partitioned = plain + ` PARTITION BY RANGE (id);
			CREATE TABLE app.low PARTITION OF app.outbox FOR VALUES FROM (0) TO (100) PARTITION BY RANGE (id);
			CREATE TABLE app.leaf PARTITION OF app.low FOR VALUES FROM (0) TO (10)`
		byName, bySchema, all = "TABLE app.outbox", "TABLES IN SCHEMA app", "ALL TABLES"
	)
	subtests := map[string]func(*testing.T){}
	for name, c := range map[string]struct{ table, published, ddl string }{
		"publication's options": {plain, byName, `ALTER PUBLICATION % SET (publish = 'delete'); ALTER PUBLICATION % SET (publish = 'insert')`},
		"table's entry":         {plain, byName, `ALTER PUBLICATION % DROP TABLE app.outbox; ALTER PUBLICATION % ADD TABLE app.outbox`},
		"schema's entry":        {plain, bySchema, `ALTER PUBLICATION % DROP TABLES IN SCHEMA app; ALTER PUBLICATION % ADD TABLES IN SCHEMA app`},
		"table's schema":        {plain, bySchema, `ALTER TABLE app.outbox SET SCHEMA public; ALTER TABLE public.outbox SET SCHEMA app`},
		"schema's name":         {plain, all, `ALTER SCHEMA app RENAME TO other; ALTER SCHEMA other RENAME TO app`},
		"unlogged":              {plain, all, `ALTER TABLE app.outbox SET UNLOGGED; ALTER TABLE app.outbox SET LOGGED`},
		"column":                {plain, all, `ALTER TABLE app.outbox ALTER aggregate_id TYPE varchar`},
		"swap":                  {plain, all, `ALTER TABLE app.outbox RENAME TO old; ` + plain},
		"child":                 {plain, byName, `CREATE TABLE child () INHERITS (app.outbox)`},
		"unlogged leaf":         {partitioned, byName, `ALTER TABLE app.leaf SET UNLOGGED; ALTER TABLE app.leaf SET LOGGED`},
		"attached leaf":         {partitioned, byName, `CREATE TABLE more (LIKE app.leaf); ALTER TABLE app.low ATTACH PARTITION more FOR VALUES FROM (10) TO (20)`},
	} {
		subtests[name] = func(t *testing.T) {
			if c.published == bySchema {
				harness.RequireVersion(t, server, "15")
			}
			d := emptyDatabase(t)
			d.Exec(t, `CREATE SCHEMA app AUTHORIZATION cdc; `+c.table+`; ALTER TABLE app.outbox OWNER TO cdc`)
			d.Exec(t, `CREATE PUBLICATION `+d.slot+` FOR `+c.published+` WITH (publish = 'insert', publish_via_partition_root = true)`)

			var rounds, validations atomic.Int64
			proxy := pgproxy.Neon()
			proxy.OnExecute = func(statement string) {
				if strings.Contains(statement, "safe_wal_size") {
					rounds.Add(1)
				} else if strings.Contains(statement, "puballtables") {
					validations.Add(1)
				}
			}
			s := newSource(t, d.through(proxy.Start(t, d.Addr())))
			stream := sourcesuite.Open(t, s, begin(t, s))
			reading, stop := context.WithCancel(t.Context())
			stopped := make(chan struct{})
			go func() {
				defer close(stopped)
				for err := error(nil); err == nil; {
					_, err = stream.Next(reading)
				}
			}()
			defer func() { stop(); <-stopped }()

			harness.Eventually(t, "the first round has ended", func() bool { return rounds.Load() >= 2 })
			before, round := validations.Load(), rounds.Load()
			d.Exec(t, `INSERT INTO app.outbox VALUES (1, 'a', '{}'); CREATE TABLE app.unrelated (id int)`)
			d.Exec(t, `VACUUM ANALYZE app.outbox`)
			harness.Eventually(t, "a whole round has followed", func() bool { return rounds.Load() >= round+2 })
			const periodic = 12 // the rounds after which there is a validation anyway
			if n := validations.Load() - before; rounds.Load() <= periodic {
				expect.Equal(t, "validations without DDL", n, 0)
			}

			before = validations.Load()
			d.Exec(t, strings.ReplaceAll(c.ddl, "%", d.slot))
			round = rounds.Load()
			harness.Eventually(t, "a validation, or two rounds", func() bool { return validations.Load() > before || rounds.Load() >= round+2 })
			expect.AtLeast(t, "validations after the DDL", validations.Load()-before, 1)
		}
	}
	sourcesuite.Concurrently(t, len(subtests), subtests)
}
