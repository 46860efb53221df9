package mysql

import (
	"context"
	"fmt"
	"sync"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// importLog collects the rows that EXCHANGE PARTITION, CONVERT TABLE and IMPORT TABLESPACE move into outbox tables.
// They have no row events and are never published, so they are reported as left out. So are the table's other current
// rows, because a source.TableStart vouches for every earlier row that it omits. It is safe for concurrent use.
type importLog struct {
	rows rowDescriber

	mu     sync.Mutex
	starts []source.TableStart
}

func (l *importLog) record(ctx context.Context, c *client.Client, t sqltext.TableName, partition string) error {
	q, err := c.Connect(ctx)
	if err != nil {
		return err
	}
	defer q.Disconnect()
	if _, found, err := findImported(ctx, q, t, partition); err != nil || !found {
		return err
	}
	start := source.TableStart{Table: publicName(t), LeftOut: l.rows.describe(ctx, idReader{session: q, name: t}, "", false)}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.starts = append(l.starts, start)
	return nil
}

func (l *importLog) take() (starts []source.TableStart) {
	l.mu.Lock()
	defer l.mu.Unlock()
	starts, l.starts = l.starts, nil
	return starts
}

// refuseImport fails unless the statement brought no rows, as when a partition is archived by exchanging it with an empty table.
func refuseImport(ctx context.Context, c *client.Client, t sqltext.TableName, partition string) error {
	q, err := c.Connect(ctx)
	if err != nil {
		return err
	}
	defer q.Disconnect()
	from, found, err := findImported(ctx, q, t, partition)
	if err != nil || !found {
		return err
	}
	return fault.Position(fault.CodePositionLost, "Run `outboxd recover` to publish them. To leave them unpublished, let `outboxd run` catch up, and try again.", nil,
		"a statement after the checkpoint may have moved rows into %s, and the binlog does not contain them", from)
}

// findImported returns the table or its partition in SQL, and whether that still exists and has rows.
func findImported(ctx context.Context, q *client.Session, t sqltext.TableName, partition string) (from string, found bool, err error) {
	if from = t.String(); partition != "" {
		from += " PARTITION (" + sqltext.QuoteName(partition) + ")"
	}
	ctx, cancel := context.WithTimeout(ctx, client.ConnectTimeout)
	defer cancel()
	r, err := q.Query(ctx, "SELECT 1 FROM "+from+" LIMIT 1")
	switch code := client.ErrorCode(err); {
	case client.IsMissingTable(err), code == mysql.ER_UNKNOWN_PARTITION, code == mysql.ER_PARTITION_CLAUSE_ON_NONPARTITIONED:
		return from, false, nil
	case err != nil:
		return from, false, fmt.Errorf("check whether rows were moved into %s: %w", from, err)
	}
	return from, r.RowNumber() > 0, nil
}
