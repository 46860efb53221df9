package snapshot

import (
	"context"
	"fmt"
	"strconv"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/session"
	"github.com/outboxd/outboxd/source/mysql/internal/table"
	"github.com/outboxd/outboxd/source/snapshot"
)

// counter implements snapshot.Counter.
type counter struct {
	view *client.Session
	late *snapshot.LateRows // may be nil
	cfg  Config
}

// Counter returns a counter for a session that has no late rows, or whose late rows are unknown.
func (cfg Config) Counter(q *client.Session) snapshot.Counter { return counter{view: q, cfg: cfg} }

func (c counter) CountLast(ctx context.Context, t snapshot.Table) (int64, error) {
	c.late = nil
	return c.Count(ctx, t, table.AtEnd(t))
}

func (c counter) Count(ctx context.Context, t snapshot.Table, where string) (n int64, err error) {
	name := session.CursorName(t)
	selected := "COUNT(*)"
	visit := func(_ []client.ResultColumn, row [][]byte) (err error) {
		n, err = strconv.ParseInt(string(row[0]), 10, 64)
		return err
	}
	if c.late != nil && !c.late.IsEmpty() { // only their keys tell the late rows from the others
		schema, err := loadSchema(ctx, c.view, name)
		if err != nil {
			return 0, err
		}
		selected = table.SelectList(schema.key...)
		visit = func(_ []client.ResultColumn, key [][]byte) error {
			if !c.late.Contains(t.Schema, t.Name, key) {
				n++
			}
			return nil
		}
	}
	err = c.view.QueryRows(ctx, fmt.Sprintf("SELECT %s FROM %s WHERE %s", selected, name, table.Remaining(t, where)), visit)
	if client.ErrorCode(err) == mysql.ER_TABLE_DEF_CHANGED { // only a newer view can read the table
		_ = c.view.Close()
	}
	if err != nil {
		return 0, c.cfg.queryError(c.view, name, err)
	}
	return n, nil
}
