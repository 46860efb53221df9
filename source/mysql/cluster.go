package mysql

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/outboxd/outboxd/preflight"
)

// Cluster describes a server's membership in a Galera cluster or a multi-primary Group Replication group.
// Every node of those accepts writes and has its own GET_LOCK, so one node's lock is not enough for the lease.
type Cluster struct {
	multiPrimary bool
	GaleraUUID   string // wsrep_cluster_state_uuid; "" outside Galera
	size         int    // number of Galera nodes
	SharedGTIDs  bool   // MariaDB Galera: replicated transactions have a GTID domain of their own
	localDomain  string // gtid_domain_id
}

// ErrNotReady ends when the node rejoins.
var ErrNotReady = errors.New("the Galera node is not receiving the cluster's transactions (wsrep_ready is OFF)")

// Cluster returns errNotReady for a Galera node that is cut off from the others.
func (q *Session) Cluster(ctx context.Context) (Cluster, error) {
	v, err := q.showGlobal(ctx, "VARIABLES", "wsrep_on", "wsrep_provider", "wsrep_gtid_mode", "wsrep_gtid_domain_id", "gtid_domain_id", "group_replication_single_primary_mode")
	if err != nil || v["wsrep_on"] == "OFF" || v["wsrep_provider"] == "" || strings.EqualFold(v["wsrep_provider"], "none") {
		return Cluster{multiPrimary: v["group_replication_single_primary_mode"] == "OFF"}, err
	}
	status, err := q.showGlobal(ctx, "STATUS", "wsrep_ready", "wsrep_cluster_state_uuid", "wsrep_cluster_size")
	if err == nil && status["wsrep_ready"] != "ON" {
		err = ErrNotReady
	}
	size, _ := strconv.Atoi(status["wsrep_cluster_size"])
	return Cluster{
		multiPrimary: true, GaleraUUID: status["wsrep_cluster_state_uuid"], size: size, localDomain: v["gtid_domain_id"],
		SharedGTIDs: v["wsrep_gtid_mode"] == "ON" && v["wsrep_gtid_domain_id"] != v["gtid_domain_id"],
	}, err
}

// showGlobal returns those of the named VARIABLES or STATUS values that the server has.
func (q *Session) showGlobal(ctx context.Context, kind string, names ...string) (map[string]string, error) {
	r, err := q.Query(ctx, fmt.Sprintf("SHOW GLOBAL %s WHERE Variable_name IN ('%s')", kind, strings.Join(names, "', '")))
	if err != nil {
		return nil, fmt.Errorf("query the cluster state: %w", err)
	}
	values := make(map[string]string, len(names))
	for i := range r.RowNumber() {
		name, _ := r.GetString(i, 0)
		values[strings.ToLower(name)], _ = r.GetString(i, 1)
	}
	return values, nil
}

// peerTimeout bounds the wait for another node. It stays well below leaseTrust.
const peerTimeout = 3 * time.Second

// holderElsewhere names a connection that holds the lease's lock on another host of the URL, or returns "".
// A node that does not respond counts as free, or a dead one would prevent failover; the watch checks again later.
func (s *Source) holderElsewhere(ctx context.Context) string {
	if !s.server.cluster.multiPrimary {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	holders := make([]string, len(s.endpoint.addrs))
	var queries sync.WaitGroup
	for i, addr := range s.endpoint.addrs {
		if addr != s.held {
			queries.Go(func() { holders[i] = s.holderAt(ctx, addr) })
		}
	}
	queries.Wait()
	return cmp.Or(holders...)
}

func (s *Source) holderAt(ctx context.Context, addr string) string {
	q, err := s.ConnectTo(ctx, addr)
	if err != nil {
		return ""
	}
	defer q.Disconnect()
	if identity, err := q.QueryValue(ctx, "SELECT "+s.server.identitySQL()); err != nil || identity == s.server.identity {
		return ""
	}
	id, err := q.QueryValue(ctx, "SELECT IS_USED_LOCK(?)", s.lockName())
	if err != nil || id == "" {
		return ""
	}
	return "connection " + id + " on " + addr
}

// checkCluster reports whether standbys and failover work in this cluster.
func (s *Source) checkCluster() []preflight.Result {
	c := s.server.cluster
	if !c.multiPrimary {
		return nil
	}
	hosts := preflight.Result{Status: preflight.OK, ID: "mysql.cluster_hosts", Found: fmt.Sprintf("the lease is checked on all %d hosts of the URL", len(s.endpoint.addrs))}
	if len(s.endpoint.addrs) < cmp.Or(c.size, 2) {
		hosts.Status, hosts.Found = preflight.Warn, "the source URL omits nodes of a multi-primary cluster: two instances on different nodes could both publish"
		hosts.Fix = []string{"list every node in OUTBOXD_SOURCE_URL (mysql://user@node1,node2,node3/database), or run only one instance"}
	}
	if !s.server.MariaDB {
		return []preflight.Result{hosts}
	}
	gtids := preflight.Result{Status: preflight.OK, ID: "mysql.galera_gtid", Found: "this node uses cluster-wide GTIDs"}
	if !c.SharedGTIDs {
		domain := "1000"
		if c.localDomain == domain {
			domain = "1001"
		}
		gtids.Status = preflight.Warn
		gtids.Found = "wsrep_gtid_mode is OFF or wsrep_gtid_domain_id equals gtid_domain_id: if the nodes' GTIDs drift apart, outboxd stops instead of failing over"
		gtids.Fix = []string{"on every node, while nothing writes:", s.server.SetVariable("wsrep_gtid_domain_id", domain), s.server.SetVariable("wsrep_gtid_mode", "ON")}
	}
	return []preflight.Result{hosts, gtids}
}
