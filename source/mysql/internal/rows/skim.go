package rows

import (
	"context"
	"fmt"

	"github.com/outboxd/outboxd/source/creation"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/listing"
	"github.com/outboxd/outboxd/source/internal/ordering"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/session"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/mysql/internal/table"
)

// skimRows returns the condition for the rows that l.skim selects, or "" for all.
func (l tableLister) skimRows(ctx context.Context, t table.Outbox, clock creation.Clock) (string, error) {
	selection, err := l.skim(t.Table, func(columns []int, take func(*database.Listed) error) error {
		var definitions []binlog.ColumnDefinition
		for _, i := range columns {
			definitions = append(definitions, t.Definitions[i])
		}
		add := listing.ScanFunc(t.Table, columns, nil, clock.Instant, take)
		statement := fmt.Sprintf("SELECT %s, %s FROM %s", table.SelectList(definitions...), t.CreatedMicros(), l.name)
		return l.query(ctx, statement, ordering.Order{}, func(row [][]byte) error {
			created, err := t.ParseMicros(row[len(columns)])
			if err != nil {
				return err
			}
			return add(row, created)
		})
	})
	return selection.Condition(sqltext.QuoteName, table.TimeLiteral), err
}

// EstimateRows implements database.TableReader. MySQL's figures may be a day old.
func (r *Reader) EstimateRows(ctx context.Context) (map[string]int64, error) {
	q, tables, err := r.Tables.Connect(ctx, r.Client.Connect)
	if err != nil {
		return nil, err
	}
	defer q.Disconnect()
	estimates := map[string]int64{}
	for _, t := range tables {
		result, err := q.Query(ctx, "SELECT COALESCE(MAX(TABLE_ROWS), 0) FROM information_schema.TABLES WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ?", t.Schema, t.Name)
		if err != nil {
			return nil, fmt.Errorf("estimate the rows of %s: %w", t, client.Explain(err))
		}
		estimates[session.PublicName(q.Server().BinlogName(t))] = result.Int(0, 0)
	}
	return estimates, nil
}
