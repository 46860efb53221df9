package mysqlsource

import (
	"strings"
	"testing"

	protocol "github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/mysqlproxy"
)

// withBinlogEngine returns rules that add MariaDB 12.3's binlog_storage_engine, a global string, to an older server.
func withBinlogEngine(engine string) mysqlproxy.Rules {
	return mysqlproxy.Rules{Handle: func(c *mysqlproxy.Command) *protocol.MyError {
		if strings.HasPrefix(c.SQL, "SHOW GLOBAL VARIABLES") && strings.Contains(c.SQL, "'binlog_storage_engine'") {
			c.SQL = "SELECT 'binlog_storage_engine', '" + engine + "'"
		}
		return nil
	}}
}

func TestBinlogInInnoDBIsRefused(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, "mariadb", smallTable)
	s := d.proxied(t, withBinlogEngine("innodb"))
	lease, err := s.Acquire(t.Context(), nil)
	if err == nil {
		_ = lease.Release(t.Context())
	}
	f := fault.As(err)
	if f == nil || f.Code != fault.CodeServerSetting || !strings.Contains(f.Summary(), "binlog_storage_engine") {
		t.Fatalf("acquire: %v", err)
	}
	if r := resultOf(t, s, "mysql.binlog"); !hasFix([]preflight.Result{r}, f.Fix.String()) {
		t.Errorf("check: %+v", r)
	}

	fixed := d.proxied(t, withBinlogEngine(""))
	stream := sourcesuite.Open(t, fixed, begin(t, fixed))
	d.write(t, true, "1")
	got, _ := rows(t, stream, 1)
	equal(t, sourcesuite.IDs(got), "1")
}
