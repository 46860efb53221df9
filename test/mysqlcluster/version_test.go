package mysqlcluster

import "testing"

func TestMySQL57IsRefused(t *testing.T) {
	c := newConnector(t, "mysql57")
	for _, command := range []string{"check", "run"} {
		c.wantExit(c.start(hosts(c.db), command), 2, "MySQL 5.7", "MySQL 8.0 or later")
	}
}
