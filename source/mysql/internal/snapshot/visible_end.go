package snapshot

import (
	"context"
	"fmt"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/schema"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// VisibleEnd returns a position at the end of the binlog before which every outbox row is visible to other sessions.
//
// A transaction appears in the binlog a little before it becomes visible. A recovery takes the rows before the
// position from the tables, so it would miss a row that is logged but not yet visible.
func (s *Snapshotter) VisibleEnd(ctx context.Context, q *client.Session) (position.Position, error) {
	return locateAndDescribe(
		func() (*schema.Set, error) { return s.client.Catalog().Describe(ctx, s.tables.Names) },
		func() (position.Position, error) { return s.visibleEnd(ctx, q) })
}

func (s *Snapshotter) visibleEnd(ctx context.Context, q *client.Session) (position.Position, error) {
	at, err := s.provenVisibleEnd(ctx, q)
	if err == nil {
		return at, nil
	}
	if fault.As(err) == nil || q.Server().MariaDB {
		return position.Position{}, err
	}

	// On MySQL, provenVisibleEnd looks up the binlog's last row in its table. That gives a fault if a table has no key,
	// the current file has an unreadable transaction, or commits are not ordered.
	return s.endAfterWaitingForWriters(ctx, q)
}

// endAfterWaitingForWriters takes the current end of MySQL's binlog, and waits until the rows before it are visible.
func (s *Snapshotter) endAfterWaitingForWriters(ctx context.Context, q *client.Session) (position.Position, error) {
	at, err := s.tables.Locator().Current(ctx, q)
	if err != nil {
		return at, err
	}
	if at.ByGTID { // a transaction enters gtid_executed only once it is visible
		return at, nil
	}
	return at, awaitWriters(ctx, q, s.tables.Names)
}

// provenVisibleEnd is visibleEnd by the method that a snapshot uses; see boundaryFinder.
func (s *Snapshotter) provenVisibleEnd(ctx context.Context, q *client.Session) (position.Position, error) {
	finder, err := s.boundaryFinder(ctx, q)
	if err != nil {
		return position.Position{}, err
	}
	at, _, err := finder.lowerBound(ctx, q)
	return at, err
}

// awaitWriters waits for the transactions that have inserted into the tables. RAND() < 0 is never true, but the server
// must lock each row in turn to find that out. Under READ COMMITTED it releases a row that does not match at once.
func awaitWriters(ctx context.Context, q *client.Session, tables []sqltext.TableName) error {
	if _, err := q.Query(ctx, "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED"); err != nil {
		return fmt.Errorf("wait for open transactions: %w", err)
	}
	for _, t := range tables {
		if _, err := q.Query(ctx, fmt.Sprintf("SELECT 1 FROM %s WHERE RAND() < 0 LOCK IN SHARE MODE", t)); err != nil {
			return fmt.Errorf("wait for the open transactions that have written to %s: %w", t, err)
		}
	}
	return nil
}
