package mysqlcluster

import (
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/harness"
)

func group(t *testing.T) (c *connector, primary, second, third *harness.MySQL) {
	t.Helper()
	c = newConnector(t, "mysql-group1")
	return c, c.db, c.db.On(t, "mysql-group2"), c.db.On(t, "mysql-group3")
}

func setAsPrimary(t *testing.T, member *harness.MySQL) string {
	t.Helper()
	return "SELECT group_replication_set_as_primary('" + value(t, member, "SELECT @@server_uuid") + "')"
}

// On a quiet group the last transaction before the checkpoint can be a view change, which each member timestamps itself.
func TestGroupReplicationSwitchAfterViewChange(t *testing.T) {
	c, a, b, third := group(t)
	cleanup(t, a, setAsPrimary(t, a))
	addrs := hosts(a, b, third)
	c.active(addrs).Stop(t)
	c.insert(a, 1)
	before := value(t, a, "SELECT @@gtid_executed")
	third.Exec(t, "STOP GROUP_REPLICATION")
	harness.Ctl(t, "start", third.Service())
	p := c.active(addrs) // saves the view change with the event, or after a minute of idling
	last := "last=" + url.QueryEscape(value(t, a, "SELECT GTID_SUBTRACT(@@gtid_executed, '"+before+"')")) + "&"
	for deadline := time.Now().Add(time.Minute + harness.Patience); !strings.Contains(c.savedPosition(addrs), last); time.Sleep(time.Second) {
		if time.Now().After(deadline) {
			t.Fatal("the checkpoint did not reach the view change")
		}
	}
	c.wantEvents(p, 1) // before the switch, because a stop without the lease is not clean
	a.Exec(t, setAsPrimary(t, b))
	c.insert(b, 5)
	p = c.start(addrs)
	c.awaitPublished(p, 5)

	a.Exec(t, setAsPrimary(t, third)) // and while running, after an ordinary transaction
	p.WaitLog(t, "giving up the lease", 0)
	c.insert(third, 5)
	c.wantEvents(p, 2)
}

func TestGroupReplicationMultiPrimary(t *testing.T) {
	c, a, b, _ := group(t)
	cleanup(t, a, "SELECT group_replication_switch_to_single_primary_mode('"+value(t, a, "SELECT @@server_uuid")+"')")
	a.Exec(t, "SELECT group_replication_switch_to_multi_primary_mode()")
	c.oneActive(a, b)
}
