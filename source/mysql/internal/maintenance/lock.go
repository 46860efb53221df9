package maintenance

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
)

// mariaDBLockWait is how long MariaDB queues for the table's lock. MySQL cannot wait for less than a second.
const mariaDBLockWait = 250 * time.Millisecond

// withTableLock runs work while no other session can use the table.
//
// While a request for that lock waits in the server's queue, the application's inserts wait behind it. So withTableLock
// queues at most once, and not at all if it sees a long transaction in the way. Only MySQL's performance schema shows
// who holds a table's lock.
func (t *maintained) withTableLock(ctx context.Context, work func() error) error {
	if t.server.MariaDB {
		return t.lockBlindly(ctx, work)
	}
	enabled, err := t.q.QueryValue(ctx, "SELECT CAST(@@performance_schema AS CHAR)")
	if err != nil {
		return fmt.Errorf("list the sessions that use %s: %w", t.name, err)
	}
	if enabled != "1" {
		return t.lockBlindly(ctx, work)
	}

	name := t.server.BinlogName(t.name)
	holders := func() ([]maintain.Holder, error) { return t.holders(ctx, metadataLocks, name.Schema, name.Name) }
	err = maintain.WhenFree(ctx, t.name.String(), holders, func() error {
		_, err := t.tryLock(ctx, t.lockStatement(), work)
		return err
	})
	if errors.Is(err, errHidden) { // the user may not read the performance schema
		return t.lockBlindly(ctx, work, t.metadataLockGrants()...)
	}
	return err
}

// lockBlindly is withTableLock for a server that does not show who holds a table's lock. The open transactions, if they
// are visible, then give a hint. grants are the statements, if any, that would let the user see the holders.
func (t *maintained) lockBlindly(ctx context.Context, work func() error, grants ...string) error {
	openBefore, err := t.holders(ctx, openTransactions, t.name.Schema)
	transactionsHidden := errors.Is(err, errHidden)
	if err != nil && !transactionsHidden {
		return err
	}
	// blameLongTransactions returns an error that names the transactions of openBefore that are still open, if any are.
	blameLongTransactions := func() error {
		if transactionsHidden {
			return nil
		}
		openNow, err := t.holders(ctx, openTransactions, t.name.Schema)
		if lasting := maintain.StillHolding(openBefore, openNow); len(lasting) > 0 {
			return maintain.InUseFault(t.name.String(), "another session, probably "+maintain.NameHolders(lasting))
		}
		return err
	}

	// MariaDB can ask for the lock without delaying any insert, so that comes first.
	queued := t.lockStatement()
	if t.server.MariaDB {
		locked, err := t.pollLock(ctx, work)
		if err != nil || locked {
			return err
		}
		if err := blameLongTransactions(); err != nil {
			return err
		}
		// Short transactions may overlap so that the table is never free. Only a queued request gets its turn then.
		queued = fmt.Sprintf("SET STATEMENT max_statement_time = %g FOR %s", mariaDBLockWait.Seconds(), queued)
	}

	_, err = t.tryLock(ctx, queued, work)
	if !errors.Is(err, database.ErrLockTimeout) {
		return err
	}

	// The request timed out. Name the session in the way, or say what would make that possible.
	if err := blameLongTransactions(); err != nil {
		return err
	}
	var fix fault.Advice
	switch {
	case len(grants) > 0:
		fix = fault.SQL("To have the session named, and to give way to it without delaying inserts:", grants...)
	case transactionsHidden:
		fix = fault.SQL("To have the session named:", "GRANT PROCESS ON *.* TO "+t.account)
	}
	return maintain.InUseFault(t.name.String(), "", fix)
}

// pollLock runs work if the table's lock becomes free within a short time. It never queues, which only MariaDB allows.
func (t *maintained) pollLock(ctx context.Context, work func() error) (locked bool, err error) {
	const attempts = int(maintain.HolderPatience / maintain.HolderPoll)
	for range attempts {
		locked, err := t.tryLock(ctx, t.lockStatement()+" NOWAIT", work)
		if locked || !errors.Is(err, database.ErrLockTimeout) {
			return locked, err
		}
		if err := retry.Sleep(ctx, maintain.HolderPoll); err != nil {
			return false, err
		}
	}
	return false, nil
}

func (t *maintained) lockStatement() string { return "LOCK TABLES " + t.name.String() + " WRITE" }

// tryLock runs work under the lock that statement takes, and reports whether it got the lock. It unlocks the table
// whether work succeeds or fails.
func (t *maintained) tryLock(ctx context.Context, statement string, work func() error) (locked bool, err error) {
	const unlock = "UNLOCK TABLES"
	err = t.bracket(ctx, []string{whileLocking, statement}, []string{unlock, whileIdle}, unlock, func() error {
		locked = true
		return work()
	})
	if client.ErrorCode(err) == mariaDBTimeout {
		err = database.ErrLockTimeout
	}
	return locked, t.explainDrop(err)
}

// These queries list the other sessions that may keep a request for the table's lock waiting. Each selects a text that
// identifies the transaction, and the id, user and host of its session. <=> is an equality that is false, not NULL, if
// only one side is NULL.
const (
	// metadataLocks lists the sessions that hold or await a metadata lock on one MySQL table.
	metadataLocks = `SELECT CONCAT_WS(' ', l.OWNER_THREAD_ID, l.OWNER_EVENT_ID, l.OBJECT_INSTANCE_BEGIN),
			COALESCE(CAST(t.PROCESSLIST_ID AS CHAR), ''),
			COALESCE(t.PROCESSLIST_USER, ''),
			COALESCE(t.PROCESSLIST_HOST, '')
		FROM performance_schema.metadata_locks l
		LEFT JOIN performance_schema.threads t ON t.THREAD_ID = l.OWNER_THREAD_ID
		WHERE l.OBJECT_TYPE = 'TABLE' AND l.OBJECT_SCHEMA = ? AND l.OBJECT_NAME = ?
			AND NOT t.PROCESSLIST_ID <=> CONNECTION_ID()`

	// openTransactions lists the transactions on any table, beginning with the sessions in one database.
	openTransactions = `SELECT CONCAT_WS(' ', x.trx_mysql_thread_id, x.trx_started),
			COALESCE(CAST(p.ID AS CHAR), ''), COALESCE(p.USER, ''), COALESCE(p.HOST, '')
		FROM information_schema.INNODB_TRX x
		LEFT JOIN information_schema.PROCESSLIST p ON p.ID = x.trx_mysql_thread_id
		WHERE x.trx_mysql_thread_id <> CONNECTION_ID()
		ORDER BY p.DB <=> ? DESC, x.trx_started`
)

var errHidden = errors.New("the user may not see other sessions")

// holders runs one of the queries above. It returns errHidden if the user lacks the privilege.
func (t *maintained) holders(ctx context.Context, query string, args ...any) (holders []maintain.Holder, _ error) {
	r, err := t.q.Query(ctx, query, args...)
	if client.IsSelectDenied(err) || client.ErrorCode(err) == mysql.ER_SPECIFIC_ACCESS_DENIED_ERROR {
		return nil, errHidden
	}
	if err != nil {
		return nil, fmt.Errorf("list the sessions that use %s: %w", t.name, err)
	}
	for i := range r.RowNumber() {
		holders = append(holders, maintain.Holder{
			Transaction: r.Text(i, 0),
			Session:     r.Text(i, 1),
			Details:     []string{r.Text(i, 2) + "@" + r.Text(i, 3)},
		})
	}
	return holders, nil
}

// metadataLockGrants returns the statements that allow the query metadataLocks, without showing the statements of
// other sessions.
func (t *maintained) metadataLockGrants() []string {
	return []string{
		fmt.Sprintf("GRANT SELECT ON performance_schema.metadata_locks TO %s;", t.account),
		fmt.Sprintf("GRANT SELECT (THREAD_ID, PROCESSLIST_ID, PROCESSLIST_USER, PROCESSLIST_HOST) ON performance_schema.threads TO %s;", t.account),
	}
}
