package mysqlsource

import (
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	protocol "github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	dblogin "github.com/outboxd/outboxd/source/login"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/mysqlproxy"
)

// information_schema leaves out a table whose user or which itself was dropped, and reports no error. That must not be
// taken for a table without columns, a key or an engine.
func TestVanishedTableIsNotCalledUnusable(t *testing.T) {
	t.Parallel()
	queries := map[string]string{
		"columns": "information_schema.COLUMNS",
		"indexes": "INDEX_TYPE = 'BTREE'",
		"engine":  "SELECT ENGINE FROM",
	}
	each(t, flavors, func(t *testing.T, server string) {
		for name, query := range queries {
			t.Run(name+"/user", func(t *testing.T) {
				err := startAfterDropping(t, server, query, "USER")
				if retried := fault.As(err) == nil || fault.Is(err, fault.CodeGrantMissing) || fault.Is(err, fault.CodeAccessDenied); err == nil || !retried {
					t.Errorf("got %v, want an error after which a standby reconnects", err)
				}
			})
			if server == "mariadb" && name != "columns" && !harness.ExtraCases() { // a missing table looks the same on both
				continue
			}
			t.Run(name+"/table", func(t *testing.T) {
				if err := startAfterDropping(t, server, query, "TABLE"); !fault.Is(err, fault.CodeTableMissing) {
					t.Errorf("got %v, want %s", err, fault.CodeTableMissing)
				}
			})
			t.Run(name+"/recreated", func(t *testing.T) {
				if err := startWhileRecreating(t, server, query); fault.As(err) != nil {
					t.Errorf("the new table is refused: %v", err)
				}
			})
		}
	})
}

// startWhileRecreating makes a first start with a snapshot. One query finds no table, as if a migration had dropped it
// just before, and created it again just after.
func startWhileRecreating(t *testing.T, server, query string) error {
	t.Helper()
	var missed atomic.Bool
	s := newKeyedDatabase(t, server, 1).proxied(t, mysqlproxy.Rules{Handle: func(c *mysqlproxy.Command) *protocol.MyError {
		if strings.Contains(c.SQL, query) && !missed.Swap(true) {
			c.Replace("WHERE ", "WHERE FALSE AND ")
		}
		return nil
	}})
	closeViewOnCleanup(t, s)
	_, err := sourcesuite.TryBegin(t, s, source.StartSnapshot)
	if !missed.Load() {
		t.Errorf("no query contains %q", query)
	}
	return err
}

// startAfterDropping makes a first start with a snapshot, and drops the USER or the TABLE just before a query.
func startAfterDropping(t *testing.T, server, query, object string) error {
	t.Helper()
	d := newDatabase(t, server, "CREATE TABLE outbox (id BIGINT AUTO_INCREMENT PRIMARY KEY, aggregate_id VARCHAR(255), payload JSON)")
	user := harness.Unique("user_")
	d.exec(t, "CREATE USER "+user+" IDENTIFIED BY 'cdc-pw'")
	t.Cleanup(func() { _, _ = d.db.Exec("DROP USER IF EXISTS " + user) })
	d.exec(t, "GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO "+user)
	d.exec(t, "GRANT SELECT ON "+d.name+".* TO "+user)

	statement := map[string]string{"USER": "DROP USER " + user, "TABLE": "DROP TABLE outbox"}[object]
	drop := sync.OnceFunc(func() {
		if _, err := d.db.Exec(statement); err != nil {
			t.Error(err)
		}
	})
	d.addr = mysqlproxy.Start(t, d.addr, mysqlproxy.Rules{Handle: func(c *mysqlproxy.Command) *protocol.MyError {
		if strings.Contains(c.SQL, query) {
			drop()
		}
		return nil
	}})
	c := d.config()
	c.Account = dblogin.Plain(user, nil)
	c.Validate = func(table *source.Table) error {
		if len(table.Columns) == 0 {
			return fault.Config(fault.CodeTableUnusable, "add some", nil, "the table has no columns")
		}
		return nil
	}
	s := newSource(t, c)
	lease, err := s.Acquire(t.Context(), nil)
	if err != nil {
		return err
	}
	defer func() { _ = lease.Release(t.Context()) }()
	_, err = s.Begin(t.Context(), database.First{Mode: source.StartSnapshot})
	return err
}
