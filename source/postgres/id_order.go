package postgres

import (
	"context"
	"fmt"

	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// idOrder returns snapshot.TableInfo.IDs. from and where are as for its ExamineIDs. No rows are read for an ordinary
// serial or identity column.
func (c Snapshot) idOrder(ctx context.Context, db *catalog.Conn, t pgsql.Table, info snapshot.TableInfo, from, where string) (snapshot.IDOrder, error) {
	key, ok := info.IntegerKey()
	if !ok || c.OrderBy != "" {
		return snapshot.IDsInOrder, nil
	}
	sequence, found, err := db.SequenceOf(ctx, t, key.Name)
	switch {
	case err != nil:
		return snapshot.IDsInOrder, err
	case !found:
		return info.ExamineIDs(from, where, func(sql string) (pairs [][2]string, err error) {
			result := db.PgConn().ExecParams(ctx, sql, nil, nil, nil, nil).Read()
			for _, row := range result.Rows {
				pairs = append(pairs, [2]string{string(row[0]), string(row[1])})
			}
			return pairs, result.Err
		})
	case sequence.Cache > 1: // each session has its own cache
		return snapshot.IDsPooled, nil
	case sequence.Increment <= 1:
		return snapshot.IDsInOrder, nil
	}
	// An application that reserves a block with each value also uses the ids between the values.
	var between bool
	query := fmt.Sprintf("SELECT coalesce(min(%s %% %d) <> max(%[1]s %% %[2]d), false) FROM %[3]s", key.Expr, sequence.Increment, from)
	if err := db.QueryRow(ctx, query).Scan(&between); err != nil || !between {
		return snapshot.IDsInOrder, err
	}
	return snapshot.IDsPooled, nil
}
