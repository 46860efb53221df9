package postgres

import (
	"context"
	"fmt"
	"hash/fnv"
	"os"
	"regexp"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source/internal/lease"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
)

// acquire implements Source.Acquire. It waits for the lease, which makes this instance the active one. On Postgres the
// lease is an advisory lock, held by a dedicated session.
func (s *streamer) acquire(ctx context.Context, waiting func(holder string)) (*lease.Lease, error) {
	s.dialer.client.PinnedAddr = "" // undo pinHost: another host may be the primary by now
	checking, cancel := context.WithTimeout(ctx, lease.CheckTimeout)
	defer cancel()
	db, err := s.connectForLease(checking)
	if err != nil {
		return nil, err
	}
	s.pinHost(db)
	warnings, err := s.checkStreaming(checking, db)
	if err != nil {
		db.Close()
		return nil, err
	}

	session := &leaseSession{
		db:          db,
		key:         lockKey(s.cfg.Name),
		labelKeys:   s.labelKeys,
		signature:   signature(),
		onContended: s.snapshots.closeView, // a standby must not keep a snapshot's transaction, which blocks vacuum
	}
	held, err := lease.Acquire(ctx, session, waiting)
	if err != nil {
		return nil, err
	}
	s.watch.leaseAcquired()
	for _, w := range warnings {
		s.log.Warn(w.Found, zap.String("fix", w.Fix[0]))
	}
	return held, nil
}

// checkStreaming checks the prerequisites for streaming. It runs before the lease is requested.
func (s *streamer) checkStreaming(ctx context.Context, db *catalog.Conn) (warnings []preflight.Result, err error) {
	warnings, err = s.checkServerAndLoadTables(ctx, db)
	if err != nil {
		return nil, err
	}
	if err := checkReplication(ctx, s.dialer); err != nil {
		return nil, err
	}
	if err := requireVisibility(ctx, &s.cfg, db, s.dialer); err != nil {
		return nil, err
	}
	return warnings, nil
}

// pinHost makes later connections go to db's server, if the URL lists several hosts.
func (c *connector) pinHost(db *catalog.Conn) {
	if client.MultipleHosts(db.Config()) {
		c.dialer.client.PinnedAddr = db.PgConn().Conn().RemoteAddr().String()
	}
}

// connectForLease opens a session that the server ends if this process freezes.
func (c *connector) connectForLease(ctx context.Context) (*catalog.Conn, error) {
	timeout := fmt.Sprintf("%dms", lease.IdleTimeout.Milliseconds())
	return c.dialer.connect(ctx, map[string]string{"idle_session_timeout": timeout})
}

// lockKey returns a connector's advisory lock key. Advisory locks are per database.
func lockKey(name string) int64 {
	h := fnv.New64a()
	h.Write([]byte("outboxd lease " + name))
	return int64(h.Sum64())
}

// The statements of a lease's session end with a signature: an SQL comment that names the instance. A waiting instance
// reads the holder's last statement from pg_stat_activity, to say who has the lease. The client address there may be
// only that of a proxy or a node.
var (
	signedBy   = regexp.MustCompile(`/\* outboxd, (process \d+ on [\w.-]+) \*/$`)
	notInAName = regexp.MustCompile(`[^\w.-]`)
)

func signature() string {
	host, err := os.Hostname()
	if err != nil {
		return ""
	}
	return fmt.Sprintf(" /* outboxd, process %d on %s */", os.Getpid(), notInAName.ReplaceAllString(host, "_"))
}

// leaseSession implements lease.Session with an advisory lock. The slot is a second guard, because
// it allows only one reader.
type leaseSession struct {
	db          *catalog.Conn
	key         int64
	labelKeys   []int64
	signature   string // ends each statement
	onContended func() // called when another session holds the lock
}

// TryLock tries once to take the lock. holder is "" on success, and sent is when the request was sent. It avoids the
// blocking pg_advisory_lock, which would hold a snapshot and so delay vacuum.
func (l *leaseSession) TryLock(ctx context.Context) (holder string, sent time.Time, err error) {
	ctx, cancel := context.WithTimeout(ctx, lease.QueryTimeout)
	defer cancel()
	sent = time.Now()
	var locked bool
	if err := l.db.QueryRow(ctx, "SELECT pg_try_advisory_lock($1)"+l.signature, l.key).Scan(&locked); err != nil {
		return "", sent, client.Wrap(err, "try the lease")
	}
	if locked {
		return "", sent, l.lockLabels(ctx)
	}
	holder = l.holder(ctx)
	l.onContended()
	return holder, sent, nil
}

// holder describes the instance that holds the lock, as far as the role's privileges allow.
func (l *leaseSession) holder(ctx context.Context) string {
	// pg_locks shows a 64-bit key in two halves, classid and objid, with objsubid = 1.
	var session, address, statement string
	err := l.db.QueryRow(ctx, `
		SELECT l.pid::text, coalesce(host(a.client_addr), ''), coalesce(a.query, '')
		FROM pg_locks l LEFT JOIN pg_stat_activity a ON a.pid = l.pid
		WHERE l.locktype = 'advisory' AND l.granted AND l.objsubid = 1 AND l.classid = $1 AND l.objid = $2
		  AND l.database = (SELECT oid FROM pg_database WHERE datname = current_database())`,
		uint32(uint64(l.key)>>32), uint32(l.key)).Scan(&session, &address, &statement)
	if err != nil {
		return "an unknown instance"
	}
	instance := ""
	if match := signedBy.FindStringSubmatch(statement); match != nil {
		instance = match[1]
	}
	return lease.Holder(instance, address, session)
}

// Idle watches the connection for d, and reports whether it is still open. It waits for a notification that never
// comes, to notice immediately when the server ends the session.
func (l *leaseSession) Idle(ctx context.Context, d time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	err := l.db.PgConn().WaitForNotification(ctx)
	return err == nil || pgconn.Timeout(err)
}

func (l *leaseSession) Heartbeat(ctx context.Context) error {
	_, err := l.db.Exec(ctx, "SELECT 1"+l.signature)
	return err
}

func (l *leaseSession) Close() { l.db.Close() }
