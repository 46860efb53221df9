package snapshot

import (
	"context"
	"fmt"
	"strconv"

	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	"github.com/outboxd/outboxd/source/postgres/internal/table"
	"github.com/outboxd/outboxd/source/snapshot"
)

// counter implements snapshot.Counter.
type counter struct {
	db   *catalog.Conn
	late *LateRows // may be nil
	cfg  Config
}

// Counter returns a counter for a session that has no late rows, or whose late rows are unknown.
func (c Config) Counter(db *catalog.Conn) snapshot.Counter { return counter{db: db, cfg: c} }

func (c counter) CountLast(ctx context.Context, t snapshot.Table) (int64, error) {
	c.late = nil
	return c.Count(ctx, t, table.AtEnd(t))
}

func (c counter) Count(ctx context.Context, t snapshot.Table, where string) (n int64, err error) {
	name := session.TableOf(t)
	from, err := c.db.PublishedRows(ctx, name, session.WithoutSystemColumns)
	if err != nil {
		return 0, err
	}
	selected := "count(*)"
	visit := func(row [][]byte) (err error) {
		n, err = strconv.ParseInt(string(row[0]), 10, 64)
		return err
	}
	if c.late != nil && !c.late.rows.IsEmpty() { // only their keys tell the late rows from the others
		selected, err = c.late.selectKey(ctx, c.db, name)
		if err != nil {
			return 0, err
		}
		visit = func(key [][]byte) error {
			if !c.late.rows.Contains(t.Schema, t.Name, key) {
				n++
			}
			return nil
		}
	}
	query := fmt.Sprintf("SELECT %s FROM %s WHERE %s", selected, from, table.Remaining(t, where))
	if err := session.ForEachRow(ctx, c.db, query, visit); err != nil {
		return 0, c.cfg.explain(c.db, name, err)
	}
	return n, nil
}
