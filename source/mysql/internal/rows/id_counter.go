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
		counter, err := idCounter(ctx, q, column)
		if err != nil {
			return nil, fmt.Errorf("read the id counter of %s: %w", sqltext.TableName(column.Table.TableName), err)
		}
		counters = append(counters, counter)
	}
	return counters, nil
}

func idCounter(ctx context.Context, q *client.Session, column database.IDColumn) (counter database.IDCounter, _ error) {
	t := sqltext.TableName(column.Table.TableName)
	definition, err := q.Query(ctx, `SELECT EXTRA, COLUMN_DEFAULT FROM information_schema.COLUMNS
		WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? AND COLUMN_NAME = ?`, t.Schema, t.Name, column.Name)
	if err != nil || definition.RowNumber() == 0 {
		return counter, err
	}

	ids := numberedTable{table: t, id: sqltext.QuoteName(column.Name)}
	reached := fmt.Sprintf("SELECT COALESCE(MAX(%s), 0) FROM %s", ids.id, t)
	counter.Hidden = !strings.Contains(definition.Text(0, 0), "auto_increment")
	if !counter.Hidden {
		counter.Raise, counter.Renumber = ids.raise, ids.renumber
		reached = fmt.Sprintf("SELECT COALESCE(MAX(AUTO_INCREMENT) - 1, 0) FROM information_schema.TABLES WHERE TABLE_SCHEMA = %s AND TABLE_NAME = %s",
			sqltext.QuoteString([]byte(t.Schema)), sqltext.QuoteString([]byte(t.Name)))
	} else if call := mariaDBSequence.FindStringSubmatch(definition.Text(0, 1)); call != nil {
		ids.sequence = call[1]
		counter.Raise, counter.Renumber = ids.raise, ids.renumber
	}
	if counter.Hidden && column.WithoutRows {
		return counter, nil
	}
	result, err := q.Query(ctx, reached)
	if err != nil {
		return counter, err
	}
	counter.Reached = result.Int(0, 0)
	return counter, nil
}

// A numberedTable writes the statements for a table whose ids come from a counter. Its names are quoted.
type numberedTable struct {
	table    sqltext.TableName
	id       string
	sequence string // MariaDB's, or "" for AUTO_INCREMENT
}

// raise relies on InnoDB, which never sets the counter below the highest id in the table.
func (t numberedTable) raise(last int64) string {
	if t.sequence != "" {
		return fmt.Sprintf("SELECT SETVAL(%s, %d)", t.sequence, last)
	}
	return fmt.Sprintf("ALTER TABLE %s AUTO_INCREMENT = %d", t.table, last+1)
}

// renumber changes the rows in one statement, because a client may go on after an error.
func (t numberedTable) renumber(r database.Renumbering) (statements []string) {
	if r.LastOld > 0 {
		statements = []string{"SET time_zone = '+00:00'"}
	}
	rows := r.Condition(t.id, sqltext.QuoteName)
	if t.sequence != "" {
		return append(statements,
			fmt.Sprintf("LOCK TABLES %s WRITE, %s WRITE", t.table, t.sequence),
			t.raise(r.Published),
			fmt.Sprintf("SET @reused = (SELECT MIN(%s) <= %d FROM %s WHERE %s)", t.id, r.Published, t.table, rows),
			fmt.Sprintf("UPDATE %s SET %s = NEXTVAL(%s) WHERE %s AND @reused ORDER BY %[2]s", t.table, t.id, t.sequence, rows),
			"UNLOCK TABLES")
	}
	return append(statements,
		fmt.Sprintf("LOCK TABLES %s WRITE", t.table),
		fmt.Sprintf("SET @shift = (SELECT IF(MIN(%s) <= %d, GREATEST(MAX(%[1]s), %[2]d) + 1 - MIN(%[1]s), 0) FROM %[3]s WHERE %s)", t.id, r.Published, t.table, rows),
		fmt.Sprintf("UPDATE %s SET %s = %[2]s + @shift WHERE %s", t.table, t.id, rows),
		t.raise(r.Published),
		"UNLOCK TABLES")
}

// mariaDBSequence matches a column's default that draws from a sequence, whose name the server has quoted.
var mariaDBSequence = regexp.MustCompile("^nextval\\((`(?:[^`]|``)+`\\.`(?:[^`]|``)+`)\\)$")
