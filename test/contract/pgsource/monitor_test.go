package pgsource

import (
	"context"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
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
