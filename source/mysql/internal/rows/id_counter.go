package rows

import (
	"context"
	"fmt"
	"regexp"
	"strings"

	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// IDCounters implements database.TableReader.
func (r *Reader) IDCounters(ctx context.Context, columns []database.IDColumn) (counters []database.IDCounter, _ error) {
	q, err := r.Client.Refresh(ctx)
	if err != nil {
		return nil, err
	}
	defer q.Disconnect()
	if !r.Client.Server.MariaDB { // MySQL would show a counter that is up to a day old
		if _, err := q.Query(ctx, "SET information_schema_stats_expiry = 0"); err != nil {
			return nil, fmt.Errorf("read the id counters: %w", err)
		}
	}
	for _, column := range columns {
		t := sqltext.TableName(column.Table.TableName)
		counter, err := idCounter(ctx, q, t, column.Name)
		if err != nil {
			return nil, fmt.Errorf("read the id counter of %s: %w", t, err)
		}
		counters = append(counters, counter)
	}
	return counters, nil
}

func idCounter(ctx context.Context, q *client.Session, t sqltext.TableName, column string) (counter database.IDCounter, _ error) {
	definition, err := q.Query(ctx, `SELECT EXTRA, COLUMN_DEFAULT FROM information_schema.COLUMNS
		WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? AND COLUMN_NAME = ?`, t.Schema, t.Name, column)
	if err != nil || definition.RowNumber() == 0 {
		return counter, err
	}

	reached := fmt.Sprintf("SELECT COALESCE(MAX(%s), 0) FROM %s", sqltext.QuoteName(column), t)
	counter.Hidden = !strings.Contains(definition.Text(0, 0), "auto_increment")
	if !counter.Hidden {
		counter.Raise = func(last int64) string { return fmt.Sprintf("ALTER TABLE %s AUTO_INCREMENT = %d", t, last+1) }
		reached = fmt.Sprintf("SELECT COALESCE(MAX(AUTO_INCREMENT) - 1, 0) FROM information_schema.TABLES WHERE TABLE_SCHEMA = %s AND TABLE_NAME = %s",
			sqltext.QuoteString([]byte(t.Schema)), sqltext.QuoteString([]byte(t.Name)))
	} else if call := mariaDBSequence.FindStringSubmatch(definition.Text(0, 1)); call != nil {
		counter.Raise = func(last int64) string { return fmt.Sprintf("SELECT SETVAL(%s, %d)", call[1], last) }
	}
	result, err := q.Query(ctx, reached)
	if err != nil {
		return counter, err
	}
	counter.Reached = result.Int(0, 0)
	return counter, nil
}

// mariaDBSequence matches a column's default that draws from a sequence, whose name the server has quoted.
var mariaDBSequence = regexp.MustCompile("^nextval\\((`(?:[^`]|``)+`\\.`(?:[^`]|``)+`)\\)$")
