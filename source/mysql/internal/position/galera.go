package position

import (
	"fmt"
	"hash/crc32"
	"net/url"
	"strconv"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/source/mysql/internal/client"
)

// Galera is the part of a position that other nodes of a MariaDB Galera cluster can validate. It is zero on any other
// server.
//
// A GTID is not enough there, because two nodes can give one GTID to different transactions. But all nodes commit
// replicated transactions in one order, and log a transaction's cluster-wide sequence number as its XID, the number in
// the commit event. So a position records both the GTID and the XID of its last commit.
type Galera struct {
	cluster string // wsrep_cluster_state_uuid
	node    string // hash of the identity of the node that was read
	addr    string // address of that node in the source URL
	commit  galeraCommit
}

// galeraCommit is the last transaction with an XID event at or before a position; zero if unknown.
type galeraCommit struct {
	gtid mysql.MariadbGTID
	xid  uint64
}

// galeraNode returns a position's Galera fields for the server of q. They are zero unless it is a Galera node.
func galeraNode(q *client.Session) Galera {
	server := q.Server()
	if !server.MariaDB || server.Cluster.GaleraUUID == "" {
		return Galera{}
	}
	return Galera{cluster: server.Cluster.GaleraUUID, node: serverHash(server), addr: q.Addr}
}

// serverHash returns a short form of a server's identity, for storing.
func serverHash(server *client.Server) string {
	return fmt.Sprintf("%08x", crc32.ChecksumIEEE([]byte(server.Identity)))
}

// inCluster reports whether the position belongs to a Galera node.
func (g *Galera) inCluster() bool { return g.cluster != "" }

// RecordCommit records a transaction that has ended. It ignores one without an XID, such as DDL or a MyISAM write.
func (g *Galera) RecordCommit(gtid mysql.MariadbGTID, xid uint64) {
	if g.inCluster() && xid != 0 {
		g.commit = galeraCommit{gtid, xid}
	}
}

// ForgetCommit clears the last commit, for a position that may precede it.
func (g *Galera) ForgetCommit() { g.commit = galeraCommit{} }

// encode returns the text to append to a position.
func (g Galera) encode() string {
	if !g.inCluster() {
		return ""
	}
	text := fmt.Sprintf("&galera=%s&node=%s&addr=%s",
		url.QueryEscape(g.cluster), url.QueryEscape(g.node), url.QueryEscape(g.addr))
	if c := g.commit; c.xid != 0 {
		text += fmt.Sprintf("&xid=%d&xidgtid=%d-%d-%d", c.xid, c.gtid.DomainID, c.gtid.ServerID, c.gtid.SequenceNumber)
	}
	return text
}

// parseGalera is the inverse of Galera.encode.
func parseGalera(fields url.Values) (Galera, error) {
	g := Galera{cluster: fields.Get("galera"), node: fields.Get("node"), addr: fields.Get("addr")}
	if !fields.Has("xid") {
		return g, nil
	}
	xid, err := strconv.ParseUint(fields.Get("xid"), 10, 64)
	if err != nil {
		return g, fmt.Errorf("xid: %w", err)
	}
	gtid, err := mysql.ParseMariadbGTID(fields.Get("xidgtid"))
	if err != nil {
		return g, fmt.Errorf("xidgtid: %w", err)
	}
	g.RecordCommit(*gtid, xid)
	return g, nil
}
