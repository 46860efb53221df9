package mysql

import (
	"context"
	"fmt"
	"time"

	"github.com/outboxd/outboxd/fault"
)

// describe reads the columns as they are now, in the order of the log.
func describe(ctx context.Context, q *Session, t TableName) ([]ColumnDefinition, error) {
	r, err := q.Query(ctx, `SELECT COLUMN_NAME, DATA_TYPE, COLUMN_TYPE, COALESCE(CHARACTER_SET_NAME, 'binary'),
		CHARACTER_OCTET_LENGTH, NUMERIC_PRECISION, NUMERIC_SCALE, DATETIME_PRECISION, IS_NULLABLE FROM information_schema.COLUMNS
		WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? ORDER BY ORDINAL_POSITION`, t.Schema, t.Name)
	if err != nil {
		return nil, fmt.Errorf("read the columns of %s: %w", t, err)
	}
	columns := make([]ColumnDefinition, r.RowNumber())
	for i := range columns {
		text := func(c int) string { v, _ := r.GetString(i, c); return v }
		number := func(c int) int { v, _ := r.GetInt(i, c); return int(v) }
		columns[i] = ColumnDefinition{
			name: text(0), dataType: text(1), columnType: text(2), charset: text(3),
			octets: number(4), precision: number(5), scale: number(6), fraction: number(7), notNull: text(8) == "NO",
		}
	}
	return columns, nil
}

// hashColumns are the columns that MariaDB adds behind the others, one for each unique key that no index has room
// for, as on a TEXT. The log has them, and nothing else shows them.
func hashColumns(ctx context.Context, q *Session, t TableName) ([]ColumnDefinition, error) {
	r, err := q.Query(ctx, `SELECT DISTINCT INDEX_NAME FROM information_schema.STATISTICS
		WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? AND NON_UNIQUE = 0 AND INDEX_TYPE = 'HASH'`, t.Schema, t.Name)
	if err != nil {
		return nil, fmt.Errorf("read the indexes of %s: %w", t, err)
	}
	columns := make([]ColumnDefinition, r.RowNumber())
	for i := range columns {
		columns[i] = hashColumn(i + 1)
	}
	return columns, nil
}

func hashColumn(n int) ColumnDefinition {
	return ColumnDefinition{name: fmt.Sprintf("DB_ROW_HASH_%d", n), dataType: "bigint", columnType: "bigint unsigned", charset: "binary", hash: true}
}

// BinlogColumns reads a table's columns, as the log has them, while that is read. A table that was made or rebuilt
// after the rows were written can't tell their names; written is zero to skip that check. It is always skipped
// on MariaDB, whose CREATE_TIME is the change time of a file and moves with chmod or chown.
func (s *Source) BinlogColumns(t TableName, written time.Time) ([]ColumnDefinition, error) {
	ctx, cancel := context.WithTimeout(context.Background(), ConnectTimeout)
	defer cancel()
	q, err := s.Connect(ctx)
	if err != nil {
		return nil, err
	}
	defer q.Disconnect()
	r, err := q.Query(ctx, "SELECT UNIX_TIMESTAMP(CREATE_TIME) FROM information_schema.TABLES WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ?", t.Schema, t.Name)
	if err != nil {
		return nil, fmt.Errorf("look at table %s: %w", t, err)
	}
	if r.RowNumber() == 0 { // or it is not shown to an account that has lost its right
		if _, err := q.Query(ctx, fmt.Sprintf("SELECT 1 FROM %s LIMIT 0", t)); err != nil && ErrorCode(err) != 1146 && ErrorCode(err) != 1049 {
			return nil, fmt.Errorf("look at table %s: %w", t, err)
		}
		return nil, SchemaUnknownError(t, "it is gone")
	}
	if made, _ := r.GetInt(0, 0); !s.server.MariaDB && !written.IsZero() && made > written.Unix() {
		return nil, SchemaUnknownError(t, "it was created or rebuilt at "+time.Unix(made, 0).UTC().Format(time.RFC3339)+" by a statement that is not in the binlog")
	}
	columns, err := describe(ctx, q, t)
	if err != nil || !s.server.MariaDB {
		return columns, err
	}
	hidden, err := hashColumns(ctx, q, t)
	return append(columns, hidden...), err
}

func SchemaUnknownError(t TableName, why string) error {
	return fault.Position(fault.CodeSchemaUnknown, "Set binlog_row_metadata=FULL to have future rows logged with their column names.", nil,
		"the binlog does not fully describe the columns of unread rows, and table %s cannot be used instead: %s", t, why)
}
