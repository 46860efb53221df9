package mysql

import (
	"context"
	"strings"

	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// idOrder returns snapshot.TableInfo.IDs. condition selects the rows to be sorted, or is "". No rows are read if the
// server generates the ids: AUTO_INCREMENT and MariaDB's sequences have one counter for all sessions.
func (cfg Snapshot) idOrder(ctx context.Context, q *client.Session, t sqltext.TableName, info snapshot.TableInfo, condition string) (snapshot.IDOrder, error) {
	key, ok := info.IntegerKey()
	if !ok || cfg.OrderBy != "" {
		return snapshot.IDsInOrder, nil
	}
	definition, err := q.QueryValue(ctx, "SELECT LOWER(CONCAT_WS(' ', EXTRA, COLUMN_DEFAULT)) FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? AND COLUMN_NAME = ?",
		t.Schema, t.Name, key.Name)
	if err != nil || strings.Contains(definition, "auto_increment") || strings.Contains(definition, "nextval(") {
		return snapshot.IDsInOrder, err
	}
	// Hibernate reserves its blocks of ids in a table or sequence of this name.
	generator, err := q.TableProperty(ctx, sqltext.TableName{Schema: t.Schema, Name: t.Name + "_seq"}, "TABLE_NAME")
	if err != nil {
		return snapshot.IDsInOrder, err
	}
	order, err := info.ExamineIDs(t.String(), snapshot.WhereClause(condition), func(sql string) (pairs [][2]string, err error) {
		err = q.QuerySorted(ctx, sql, func(_ []client.ResultColumn, row [][]byte) error {
			pairs = append(pairs, [2]string{string(row[0]), string(row[1])})
			return nil
		})
		return pairs, err
	})
	if order == snapshot.IDsDisputed && generator != "" {
		order = snapshot.IDsPooled
	}
	return order, err
}
