package maintenance

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/database"
)

// Parts of the queries for the sessions that may be in the way.
const (
	holdersOfOutbox   = "WHERE l.OBJECT_TYPE = 'TABLE' AND l.OBJECT_SCHEMA = 'shop' AND l.OBJECT_NAME = 'outbox' AND NOT t.PROCESSLIST_ID <=> CONNECTION_ID()"
	otherTransactions = "WHERE x.trx_mysql_thread_id <> CONNECTION_ID()"
)

func looksForHolders(statement string) bool {
	return strings.Contains(statement, "performance_schema") || strings.Contains(statement, otherTransactions)
}

func TestTheTableLockDelaysInsertsAtMostOnce(t *testing.T) {
	const (
		poll          = lockOutbox + " NOWAIT"
		mariaDBQueued = "SET STATEMENT max_statement_time = 0.25 FOR " + lockOutbox
		named         = "session 7 (app@web)"
	)
	var (
		long     = rows(row{"first", 7, "app", "web"})
		next     = rows(row{"second", 7, "app", "web"})
		timeout  = refusal(mysql.ER_LOCK_WAIT_TIMEOUT)
		off      = rows(row{0})
		denied   = refusal(mysql.ER_TABLEACCESS_DENIED_ERROR)
		noAccess = refusal(mysql.ER_SPECIFIC_ACCESS_DENIED_ERROR)
	)
	type script map[string][]reply
	for _, test := range []struct {
		name, version string
		script        script
		queued        int    // requests that wait for the lock, and so delay inserts
		inUse         string // what the fault says; "" if the partition is dropped
	}{
		{"a free table", mysql84, nil, 1, ""},
		{"short transactions", mysql84, script{holdersOfOutbox: {long, next}}, 1, ""},
		{"a long transaction", mysql84, script{holdersOfOutbox: {long}}, 0, "in use by " + named},
		{"a transaction that has just begun", mysql84, script{holdersOfOutbox: {rows(), long}, lockOutbox: {timeout}}, 1, "in use by " + named},
		{"no performance schema", mysql84, script{"@@performance_schema": {off}, holdersOfOutbox: {broken}}, 1, ""},
		{"no performance schema, and a long transaction", mysql84, script{"@@performance_schema": {off}, otherTransactions: {long}, lockOutbox: {timeout}}, 1, "probably " + named},
		{"hidden holders", mysql84, script{holdersOfOutbox: {denied}, otherTransactions: {noAccess}}, 1, ""},
		{"a hidden long transaction", mysql84, script{holdersOfOutbox: {denied}, otherTransactions: {noAccess}, lockOutbox: {timeout}}, 1, "GRANT SELECT ON performance_schema.metadata_locks"},

		{"a free table", mariaDB114, nil, 0, ""},
		{"a table that becomes free", mariaDB114, script{poll: {timeout, timeout, {}}}, 0, ""},
		{"short transactions that overlap", mariaDB114, script{poll: {timeout}, otherTransactions: {long, next}}, 1, ""},
		{"a long transaction", mariaDB114, script{poll: {timeout}, otherTransactions: {long}}, 0, "probably " + named},
		{"an unknown holder", mariaDB114, script{poll: {timeout}, mariaDBQueued: {refusal(1969)}}, 1, "in use by another session"},
		{"a hidden long transaction", mariaDB114, script{poll: {timeout}, otherTransactions: {noAccess}, mariaDBQueued: {refusal(1969)}}, 1, "GRANT PROCESS"},
	} {
		t.Run(test.version+"/"+test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, drop := newDrop(t, test.version)
				for statement, replies := range test.script {
					s.on(statement, replies...)
				}
				err := drop()

				if queued := len(s.sentWith(lockOutbox)) - len(s.sentWith(poll)); queued != test.queued {
					t.Errorf("%d requests waited for the lock, want %d", queued, test.queued)
				}
				if limited := len(s.sentWith(mariaDBQueued)); test.version == mariaDB114 && limited != test.queued {
					t.Errorf("%d requests had MariaDB's short time limit, want %d", limited, test.queued)
				}
				if test.inUse == "" {
					must(t, err)
					s.wantSentWith("ALTER", dropP1)
					s.wantReleased("UNLOCK TABLES")
					return
				}
				s.wantSentWith("ALTER")
				wantError(t, err, database.ErrLockTimeout)
				wantFault(t, err, fault.CodeNotReached, test.inUse)
			})
		})
	}
}

func TestTheTableLockIsNotRequestedAfterAnError(t *testing.T) {
	for statement, version := range map[string]string{"@@performance_schema": mysql84, holdersOfOutbox: mysql84, otherTransactions: mariaDB114} {
		s, drop := newDrop(t, version)
		s.on(statement, broken)
		wantError(t, drop(), errBroken)
		s.wantSentWith(lockOutbox)
	}
}

func TestATimeoutUnderTheLockIsNotRetried(t *testing.T) {
	s, drop := newDrop(t, mariaDB114)
	s.on(dropP1, refusal(mysql.ER_LOCK_WAIT_TIMEOUT))
	wantError(t, drop(), database.ErrLockTimeout)
	s.wantSentWith("ALTER", dropP1)
	s.wantReleased("UNLOCK TABLES")
}
