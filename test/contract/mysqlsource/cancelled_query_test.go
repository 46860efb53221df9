package mysqlsource

import (
	"context"
	"sync/atomic"
	"testing"

	protocol "github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/test/support/mysqlproxy"
)

// KILL QUERY hits each statement of a resume in turn. The source must read its row or fail with an error that is retried.
func TestCancelledStatementIsNoFault(t *testing.T) {
	t.Parallel()
	each(t, []string{"mysql", "mariadb"}, func(t *testing.T, service string) {
		d := newDatabase(t, service, smallTable)
		from := begin(t, newSource(t, d.config()))
		d.write(t, true, "1")
		var countdown atomic.Int64
		var cancelled atomic.Value
		d.addr = mysqlproxy.Start(t, d.addr, mysqlproxy.Rules{Handle: func(c *mysqlproxy.Command) *protocol.MyError {
			if c.SQL == "" || countdown.Add(-1) != 0 {
				return nil
			}
			cancelled.Store(c.SQL)
			return protocol.NewError(protocol.ER_QUERY_INTERRUPTED, "Query execution was interrupted")
		}})
		config := d.config()
		config.Name += "-resumed" // begin keeps its lease
		for n := int64(1); countdown.Load() <= 0; n++ {
			countdown.Store(n)
			err := readOneRow(t.Context(), newSource(t, config), from)
			if hit := countdown.Load() <= 0; fault.As(err) != nil || (err != nil && !hit) {
				t.Fatalf("statement %d, %q: %v", n, cancelled.Load(), err)
			}
		}
	})
}

func readOneRow(ctx context.Context, s database.Database, from source.Position) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	lease, err := s.Acquire(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = lease.Release(ctx) }()
	stream, err := s.Open(ctx, from)
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close(ctx) }()
	for {
		if b, err := stream.Next(ctx); err != nil || len(b.Rows) > 0 {
			return err
		}
	}
}
