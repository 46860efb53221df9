package client

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"math"
	"math/rand/v2"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"
	"github.com/google/uuid"

	"github.com/outboxd/outboxd/source/internal/readahead"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
)

// DumpRequest says where a dump starts.
type DumpRequest struct {
	ByGTID bool
	GTIDs  string // with ByGTID: the server sends every transaction that is not in this set
	File   string // without ByGTID
	Offset uint64

	Auxiliary bool // the dump ends at the end of the binlog instead of waiting for more
}

// packetHeaderSize is the size of a packet's length and sequence number. WritePacket fills them in, so a command
// leaves room for them.
const packetHeaderSize = 4

// command returns COM_BINLOG_DUMP, or COM_BINLOG_DUMP_GTID for MySQL's GTIDs.
func (r DumpRequest) command(mariaDB bool, serverID uint32) ([]byte, error) {
	le := binary.LittleEndian
	b := make([]byte, packetHeaderSize, 128)
	flags := uint16(0)
	if r.Auxiliary {
		flags = 1 // BINLOG_DUMP_NON_BLOCK
	}

	if r.ByGTID && !mariaDB {
		parsed, err := mysql.ParseMysqlGTIDSet(r.GTIDs)
		if err != nil {
			return nil, err
		}
		set := parsed.Encode()
		b = le.AppendUint16(append(b, mysql.COM_BINLOG_DUMP_GTID), flags)
		b = le.AppendUint32(b, serverID)
		b = le.AppendUint32(b, 0) // no file name
		b = le.AppendUint64(b, binlog.FirstOffset)
		b = le.AppendUint32(b, uint32(len(set)))
		return append(b, set...), nil
	}

	if r.ByGTID { // MariaDB takes its GTIDs from @slave_connect_state, which configureDump has set
		r.File = ""
		r.Offset = binlog.FirstOffset
	}
	b = le.AppendUint32(append(b, mysql.COM_BINLOG_DUMP), uint32(r.Offset))
	b = le.AppendUint16(b, flags)
	b = le.AppendUint32(b, serverID)
	return append(b, r.File...), nil
}

// OpenDump starts a dump on a connection of its own. checksummed says whether its first events end in a checksum. For later
// events, the format description event that precedes them says so.
func (c *Client) OpenDump(ctx context.Context, from DumpRequest) (conn net.Conn, checksummed bool, err error) {
	q, err := c.Connect(ctx)
	if err != nil {
		return nil, false, err
	}
	checksummed, err = q.startDump(ctx, from)
	if err != nil {
		_ = q.Close()
		return nil, false, err
	}
	return q.dumpConn(), checksummed, nil
}

// startDump sets the session up as a replica would, and requests the binlog.
func (q *Session) startDump(ctx context.Context, from DumpRequest) (checksummed bool, err error) {
	q.useUp()
	checksummed, locked, err := q.configureDump(ctx, from)
	if err != nil {
		return false, fmt.Errorf("set up the dump: %w", err)
	}

	serverID, err := q.dumpServerID(ctx, from, locked)
	if err != nil {
		return false, err
	}
	if err := q.register(serverID); err != nil {
		return false, err
	}

	command, err := from.command(q.Server().MariaDB, serverID)
	if err != nil {
		return false, err
	}
	q.ResetSequence()
	if err := q.WritePacket(command); err != nil {
		return false, fmt.Errorf("request the binlog: %w", err)
	}
	return checksummed, nil
}

// replicaVariables continues sessionSettings with the user variables through which a replica tells the server what to
// send. They affect only a dump, but setting them in every session saves each dump a round trip.
func replicaVariables() string {
	// Each variable has a new and an old name, and the server's version decides which one it reads.
	return ", @source_binlog_checksum = @@global.binlog_checksum, @master_binlog_checksum = @@global.binlog_checksum" +
		fmt.Sprintf(", @source_heartbeat_period = %d, @master_heartbeat_period = %[1]d", HeartbeatInterval.Nanoseconds()) +
		fmt.Sprintf(", @replica_uuid = '%s', @slave_uuid = '%[1]s'", uuid.NewString()) +
		" /*M! , @mariadb_slave_capability = 4 */" // it understands GTID events
}

// configureDump fails if the session is on another server than the client's Server. For the stream's dump, it also tries
// to take the dump lock, which makes the dump visible to IsDumping. On the wrong server that does no harm, because the
// session then ends.
func (q *Session) configureDump(ctx context.Context, from DumpRequest) (checksummed, locked bool, err error) {
	server := q.Server()
	query := "SELECT " + server.identitySQL() + ", @source_binlog_checksum"
	if !from.Auxiliary {
		query += ", GET_LOCK('" + q.client.dumpLock + "', 0)"
	}
	if server.MariaDB {
		query += ", GET_LOCK(" + fmt.Sprintf(dumpMark, "CONNECTION_ID()") + ", 0)"
	}
	r, err := q.Query(ctx, query)
	if err != nil {
		return false, false, err
	}
	if err := server.requireIdentity(q.Addr, r.Text(0, 0)); err != nil {
		return false, false, err
	}
	if server.MariaDB && from.ByGTID {
		_, err = q.Query(ctx, "SET @slave_connect_state = ?, @slave_gtid_strict_mode = 1", from.GTIDs)
	}
	return r.Text(0, 1) != "NONE", !from.Auxiliary && r.Text(0, 2) == "1", err
}

// replicaHost is the host name under which a server lists a dump of outboxd among its replicas.
const replicaHost = "outboxd"

// register announces the session as a replica, with COM_REGISTER_SLAVE.
func (q *Session) register(serverID uint32) error {
	q.reusable = false // the server lists the session as a replica, and gives it that server_id
	b := make([]byte, packetHeaderSize, 64)
	b = append(b, mysql.COM_REGISTER_SLAVE)
	b = binary.LittleEndian.AppendUint32(b, serverID)
	b = appendShortString(b, replicaHost)
	b = appendShortString(b, q.user)
	b = append(b, 0)                            // no password: the server would show it to other users
	b = append(b, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0) // port (2 bytes), rank (4), source ID (4)

	_ = q.SetDeadline(time.Now().Add(ConnectTimeout))
	defer func() { _ = q.SetDeadline(time.Time{}) }()
	q.ResetSequence()
	err := q.WritePacket(b)
	if err == nil {
		_, err = q.ReadOKPacket()
	}
	if err != nil {
		return q.Server().privilegeError(Explain(fmt.Errorf("register as a replica: %w", err)), replicaPrivilege)
	}
	return nil
}

// appendShortString appends a length of one byte, and as much of text as that allows.
func appendShortString(b []byte, text string) []byte {
	text = text[:min(len(text), math.MaxUint8)]
	b = append(b, byte(len(text)))
	return append(b, text...)
}

// mergingConn is a TLS connection whose Read returns the data of all TLS records that have arrived, instead of one.
type mergingConn struct {
	net.Conn
	below *readahead.Conn // the connection that carries the TLS records
}

func (c mergingConn) Read(b []byte) (int, error) { return c.below.ReadArrived(c.Conn, b) }

// dumpConn returns the session's connection, prepared for reading the binlog.
func (q *Session) dumpConn() net.Conn {
	secure, ok := q.NetConn().(*tls.Conn)
	if !ok {
		return q.NetConn()
	}
	below := secure.NetConn().(*readahead.Conn) // Client.dial wraps every socket in one
	below.Start()
	return mergingConn{secure, below}
}

// dumpServerID returns the server ID for a dump on this session. A dump identifies itself with one, as a replica does,
// and the server allows one dump for each ID.
//
// The stream first ends the connector's previous dump, unless locked says that the session has the dump lock already.
// A server keeps the dump of a stopped instance until a write to it fails, and counts it against the user's limit.
//
// MariaDB makes a dump wait until an older one with the same ID has ended, and cannot end one that is blocked in a
// write to a frozen or unreachable instance. So on MariaDB the stream uses the configured ID only if it is sure that no
// other dump has it, and otherwise a spare one.
func (q *Session) dumpServerID(ctx context.Context, from DumpRequest, locked bool) (uint32, error) {
	configured := q.client.serverID
	if from.Auxiliary {
		return spareServerID(configured), nil
	}
	if !locked {
		var err error
		locked, err = q.seizeDumpLock(ctx)
		if err != nil {
			return 0, fmt.Errorf("end the connector's previous dump: %w", err)
		}
	}
	if !q.Server().MariaDB {
		return configured, nil
	}
	if !locked {
		return spareServerID(configured), nil
	}

	// Another connector may have the same ID, because its settings were copied from this one's. The server would then
	// end that connector's dump. A second lock, named after the ID, shows whether the ID is in use.
	free, err := q.QueryValue(ctx, "SELECT GET_LOCK(?, 0)", fmt.Sprintf("outboxd/server-id/%d", configured))
	if err != nil {
		return 0, fmt.Errorf("claim the server ID: %w", err)
	}
	if free != "1" {
		return spareServerID(configured), nil
	}
	return configured, nil
}

// spareServerID returns another ID than the configured one. It is random, because several auxiliary dumps may run at
// once.
func spareServerID(configured uint32) uint32 {
	const alwaysFlipped = 1 << 30 // so the result differs; the bits below it are flipped at random
	return configured ^ (alwaysFlipped | rand.Uint32N(alwaysFlipped))
}

// seizeDumpLock kills the session that has the dump lock, and takes the lock. It reports false if the lock stays taken,
// for example because the session belongs to another user.
func (q *Session) seizeDumpLock(ctx context.Context) (bool, error) {
	// The session's id is looked up inside the statement. A proxy could mistake KILL with a literal id for a request to
	// end one of its own sessions.
	_, err := q.Query(ctx, "KILL CONNECTION IS_USED_LOCK(?)", q.client.dumpLock)
	if err != nil && !fromServer(err) { // the server refuses if the session has ended, or this user may not end it
		return false, err
	}
	granted, err := q.QueryValue(ctx, "SELECT GET_LOCK(?, 1)", q.client.dumpLock) // the killed session needs a moment
	return granted == "1", err
}

// IsDumping reports whether some instance's session holds the connector's dump lock.
func (q *Session) IsDumping(ctx context.Context) (bool, error) {
	holder, err := q.QueryValue(ctx, "SELECT IS_USED_LOCK(?)", q.client.dumpLock)
	return holder != "", err
}

// dumpLockName returns the name of the dump lock: a GET_LOCK that the session of the connector's stream holds, so that
// another instance can find that session. The name is hashed, because MySQL allows only 64 characters.
func dumpLockName(connector, database string) string {
	sum := sha256.Sum256([]byte(connector + " " + database))
	return fmt.Sprintf("outboxd/dump/%x", sum[:16])
}

// deriveServerID returns an ID in the upper half of the range, which manually configured replicas rarely use.
func deriveServerID(name string, e endpoint) uint32 {
	h := fnv.New32a()
	fmt.Fprintf(h, "%s %s %s", name, strings.Join(e.addrs, ","), e.database)
	return h.Sum32() | 1<<31
}

const maxSeekTimeout = time.Hour

// SeekTimeout is the read timeout of a MariaDB binlog dump that starts at a GTID. To find the GTID, the server reads
// the file from its start, and it sends no heartbeats until it reaches the end of the binlog. It starts over on each
// connection, so with a fixed timeout a long search would never finish. The timeout therefore doubles whenever it
// expires.
//
// It is safe for concurrent use. A nil *SeekTimeout never extends a timeout.
type SeekTimeout struct{ extended atomic.Int64 }

// SeekTimeout returns the timeout for a dump, or nil if the dump needs no such search.
func (c *Client) SeekTimeout(from DumpRequest) *SeekTimeout {
	if from.ByGTID && c.Server.MariaDB {
		return c.endpoint.seek
	}
	return nil
}

// Extend returns the timeout to use instead of base.
func (t *SeekTimeout) Extend(base time.Duration) time.Duration {
	if t == nil {
		return base
	}
	return max(base, time.Duration(t.extended.Load()))
}

// Expired records that a read timed out after the given time.
func (t *SeekTimeout) Expired(after time.Duration) {
	if t != nil {
		t.extended.Store(int64(min(2*after, maxSeekTimeout)))
	}
}

// Reset restores the normal timeout.
func (t *SeekTimeout) Reset() {
	if t != nil {
		t.extended.Store(0)
	}
}
