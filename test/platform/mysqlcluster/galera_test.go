package mysqlcluster

import (
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
)

// galera returns a connector and the three nodes.
func galera(t *testing.T) (c *connector, a, b, third *harness.MySQL) {
	t.Helper()
	c = newConnector(t, "mariadb-galera1")
	a, b, third = c.db.On(t, "mariadb-galera2"), c.db, c.db.On(t, "mariadb-galera3")
	b.Exec(t, "CREATE TABLE unreplicated (n INT) ENGINE = MyISAM")
	// An earlier test may have left the nodes with different GTIDs. Local writes even them out.
	sequence := func(node *harness.MySQL) int {
		n, err := strconv.Atoi(value(t, node, "SET STATEMENT wsrep_sync_wait = 1 FOR SELECT SUBSTRING_INDEX(SUBSTRING_INDEX(@@gtid_binlog_pos, ',', 1), '-', -1)"))
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	highest := max(sequence(a), sequence(b), sequence(third))
	for _, node := range []*harness.MySQL{a, b, third} {
		writeLocally(t, node, highest-sequence(node))
	}
	return c, a, b, third
}

// writeLocally uses up n GTIDs on one node: Galera does not replicate MyISAM.
func writeLocally(t *testing.T, node *harness.MySQL, n int) {
	t.Helper()
	for range n {
		node.Exec(t, "INSERT INTO unreplicated VALUES (1)")
	}
}

func TestGaleraFailover(t *testing.T) {
	c, a, b, _ := galera(t)
	harness.RestartOnCleanup(t, a.Service())
	p := c.active(hosts(a, b))
	c.insert(b, 10)
	c.awaitPublished(p, 10)
	harness.Ctl(t, "stop", a.Service())
	c.insert(b, 10)
	c.wantEvents(p, 1)
}

// After local writes on one node, the checkpoint's GTID names a later transaction on the others.
func TestGaleraStopsWhereGTIDsDiffer(t *testing.T) {
	c, a, b, _ := galera(t)
	writeLocally(t, a, 5)
	proxy := proxyTo(t, a)
	addrs := hosts(proxy, b)
	p := c.active(addrs)
	c.insert(b, 10)
	c.awaitPublished(p, 10)
	proxy.Stall(faultproxy.ToClient)
	c.insert(b, 10)
	proxy.Refuse()
	proxy.Cut()
	c.wantExit(p, 3, "diverged", proxy.Addr(), "A recovery needs Kafka as the sink", "outboxd teardown --abandon")
	if r := c.check(addrs, "checkpoint.place"); r.Status != preflight.StatusFail {
		t.Errorf("check: %+v", r)
	}

	// The original node works. Without Kafka there is no recovery, but the other node's whole binlog can be read.
	proxy.Heal()
	c.wantEvents(c.start(addrs), 11)
	proxy.Refuse()
	c.wantExit(c.start(addrs, "checkpoint", "set", "--yes", "--to", "oldest"), 0)
	c.wantEvents(c.start(addrs), 1)
}

// Earlier releases stored nothing that another node could validate.
func TestGaleraCheckpointOfEarlierRelease(t *testing.T) {
	c, a, b, _ := galera(t)
	writeLocally(t, a, 5)
	p := c.active(hosts(a))
	c.insert(b, 10)
	c.wantEvents(p, 1)
	c.insert(b, 10)
	position := c.savedPosition(hosts(a))
	position = regexp.MustCompile(`&(galera|node|addr|xid|xidgtid)=[^&]*`).ReplaceAllString(position, "")
	c.wantExit(c.start(hosts(a), "checkpoint", "set", "--yes", "--to", position), 0)
	c.wantExit(c.start(hosts(b, a)), 3, "diverged")
	c.wantEvents(c.start(hosts(a, b)), 11)
}

// With the settings that check prints, local writes no longer prevent a failover.
func TestGaleraSettings(t *testing.T) {
	c, a, b, third := galera(t)
	for _, node := range []*harness.MySQL{a, b, third} {
		cleanup(t, node, "SET GLOBAL wsrep_gtid_mode = OFF, GLOBAL wsrep_gtid_domain_id = 0")
		r := c.check(hosts(node), "mysql.galera_gtid")
		if r.Status != preflight.StatusWarn {
			t.Fatalf("with the default settings: %+v", r)
		}
		for _, fix := range r.Fix {
			if strings.HasPrefix(fix, "SET ") {
				node.Exec(t, fix)
			}
		}
	}
	if r := c.check(hosts(a), "mysql.galera_gtid"); r.Status != preflight.StatusOK {
		t.Fatalf("after the fix: %+v", r)
	}
	p := c.active(hosts(a, b))
	writeLocally(t, a, 5)
	c.insert(b, 10)
	c.wantEvents(p, 1)
	c.insert(b, 10)
	c.wantEvents(c.start(hosts(b, a)), 11)
}

func TestGaleraOneActiveInstance(t *testing.T) {
	c, a, b, _ := galera(t)
	c.oneActive(a, b)
}

// An instance cannot see a lease on a node that its URL omits, so it does not take over from that node.
func TestGaleraNodeMissingFromURL(t *testing.T) {
	c, a, b, third := galera(t)
	p := c.active(hosts(a))
	c.insert(b, 5)
	c.wantEvents(p, 1)
	c.insert(b, 5)
	c.wantExit(c.start(hosts(b)), 2, "OUTBOXD_SOURCE_URL", a.Addr())
	for addrs, want := range map[string]preflight.Status{hosts(b): preflight.StatusWarn, hosts(b, a, third): preflight.StatusOK} {
		if r := c.check(addrs, "mysql.cluster_hosts"); r.Status != want {
			t.Errorf("with %s: %+v", addrs, r)
		}
	}
	c.wantEvents(c.start(hosts(b, a, third)), 6)
}

// A node that has left the cluster keeps its connections and sends heartbeats, but gets no more transactions.
func TestGaleraNodeLeavesCluster(t *testing.T) {
	c, a, b, _ := galera(t)
	p := c.active(hosts(a, b))
	c.insert(b, 5)
	c.awaitPublished(p, 5)
	t.Cleanup(func() {
		harness.Ctl(t, "kill", a.Service())
		harness.Ctl(t, "start", a.Service())
	})
	a.Exec(t, "SET GLOBAL wsrep_provider_options = 'gmcast.isolate=1'")
	harness.Eventually(t, "the cluster continues without the node", func() bool {
		return value(t, b, "SELECT VARIABLE_VALUE FROM information_schema.GLOBAL_STATUS WHERE VARIABLE_NAME = 'wsrep_cluster_size'") == "2"
	})
	c.insert(b, 5)
	c.wantEvents(p, 1)
}

func TestGaleraNodeWithoutLogSlaveUpdates(t *testing.T) {
	c, _, b, third := galera(t)
	for _, first := range []int{1, 11} {
		p := c.active(hosts(third))
		c.insert(b, 5)
		c.insert(third, 5)
		c.wantEvents(p, first)
	}
}
