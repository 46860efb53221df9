package maintenance

import (
	"context"
	"errors"
	"fmt"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
)

// Dropping a partition needs an exclusive lock on the table (see withTableLock), and while that request waits, so do
// the application's inserts. These queries list the other sessions that may keep it waiting. Each selects a text that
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
		account := r.Text(i, 2) + "@" + r.Text(i, 3)
		holders = append(holders, maintain.Holder{
			Transaction: r.Text(i, 0),
			Session:     r.Text(i, 1),
			Details:     []string{account},
		})
	}
	return holders, nil
}

// metadataLockGrants returns the statements that allow the query metadataLocks, without showing the statements of
// other sessions.
func (t *maintained) metadataLockGrants() string {
	return fmt.Sprintf("GRANT SELECT ON performance_schema.metadata_locks TO %s; GRANT SELECT (THREAD_ID, PROCESSLIST_ID, PROCESSLIST_USER, PROCESSLIST_HOST) ON performance_schema.threads TO %[1]s;", t.account)
}
