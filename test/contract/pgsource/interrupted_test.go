package pgsource

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
)

func TestFirstStartContinuesAfterACut(t *testing.T) {
	t.Parallel()
	sourcesuite.FirstStartContinuesAfterACut(t, backend, func(d sourcesuite.Subject) {
		harness.Eventually(t, "the slot is dropped", func() bool {
			_, err := d.SQL.Exec(`SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE database = current_database()`)
			return err == nil
		})
	})
}

// Rows that are committed while the first start is interrupted are in the slot and in the next view, and arrive once.
func TestInterruptedFirstSnapshotKeepsItsSlot(t *testing.T) {
	t.Parallel()
	d := keyed(t)
	d.Exec(t, `INSERT INTO outbox VALUES (1, 'a'), (5, 'a')`)
	beginSnapshot(t, newSource(t, d.config())) // its position is never saved
	d.Exec(t, `INSERT INTO outbox VALUES (3, 'a'), (6, 'a'), (7, 'a'); DELETE FROM outbox WHERE id = 6`)
	s := newProcess(t, d.config())
	at, err := s.Begin(t.Context(), database.First{Mode: source.StartSnapshot, Intended: true})
	if err != nil {
		t.Fatal(err)
	}
	rows, _ := sourcesuite.Follow(t, s, at, 5, nil)
	sourcesuite.Same(t, "published", rows["outbox"], []string{"1", "5", "3", "6", "7"})
}

func TestAddingATableContinuesAfterACut(t *testing.T) {
	t.Parallel()
	d := keyed(t)
	proxy := sourcesuite.Proxy(t, d.Addr())
	c := d.config()
	c.URL = strings.Replace(c.URL, d.Addr(), proxy.Addr(), 1)
	c.New, c.Snapshot.Where, c.Columns = source.StartSnapshot, "id > 1", sourcesuite.EventColumns
	at := begin(t, newSource(t, c))
	tables := 0
	add := func(t *testing.T, after int64) int64 {
		tables++
		name := fmt.Sprint("added", tables)
		d.Exec(t, fmt.Sprintf(`CREATE TABLE %s (LIKE outbox INCLUDING ALL); ALTER TABLE %[1]s OWNER TO cdc; INSERT INTO %[1]s VALUES (1, 'a'), (2, 'a')`, name))
		c.Tables = []source.TableName{{Name: "outbox"}, {Name: name}}
		s := newProcess(t, c)
		before := proxy.Forwarded(faultproxy.ToServer)
		proxy.CutAfter(faultproxy.ToServer, after)
		defer proxy.Heal()
		harness.Eventually(t, "its row is published", func() bool {
			published, err := readRow(t.Context(), s, &at)
			sourcesuite.RequireNoFault(t, err)
			if published != "" && published != "2" {
				t.Errorf("row %s is published", published)
			}
			return published != ""
		})
		if start := sourcesuite.OnlyStart(t, s, name); sourcesuite.Members(start.LeftOut, 2) != "yn" {
			t.Errorf("left out: %+v", start)
		}
		return proxy.Forwarded(faultproxy.ToServer) - before
	}
	var total int64
	t.Run("no cut", func(t *testing.T) { total = add(t, -1) })
	for _, after := range sourcesuite.Cuts(total) {
		t.Run(fmt.Sprintf("cut after %d bytes", after), func(t *testing.T) { add(t, after) })
	}
}

// readRow opens a stream at a position, which it advances, and returns the id of the first row.
func readRow(ctx context.Context, s database.Database, at *source.Position) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	stream, err := s.Open(ctx, *at)
	if err != nil {
		return "", err
	}
	defer func() { _ = stream.Close(ctx) }()
	for {
		b, err := stream.Next(ctx)
		if err != nil {
			return "", err
		}
		if b.Position != "" {
			*at = b.Position
		}
		if len(b.Rows) > 0 {
			return text(b.Rows[0], "id"), nil
		}
	}
}
