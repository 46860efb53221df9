package stream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"os"
	"regexp"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source/lease"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
)

// Acquire checks the prerequisites for streaming, and then waits for the lease. All later connections go to the server
// that has it.
//
// Until Open is called or the lease's session ends, the source's calls share one more session. A standby opens it while
// it waits.
func (s *Streamer) Acquire(ctx context.Context, waiting func(holder string)) (*lease.Lease, error) {
	s.lease = nil
	s.Dialer.Client.PinnedAddr = "" // undo PinHost: another host may be the primary by now
	checking, cancel := context.WithTimeout(ctx, lease.CheckTimeout)
	defer cancel()
	db, err := s.Dialer.ConnectForLease(checking)
	if err != nil {
		return nil, err
	}
	s.Dialer.PinHost(db)
	warnings, err := s.Inspector.CheckStreaming(checking, db)
	if err != nil {
		db.Close()
		return nil, err
	}

	s.stopKeeping = s.Dialer.Kept.Keep()
	locker := &leaseSession{
		db:          db,
		name:        s.Config.Name,
		key:         lockKey(s.Config.Name),
		labelKeys:   s.labelKeys,
		signature:   signature(),
		onContended: s.Snapshots.CloseView, // a standby must not keep a snapshot's transaction, which blocks vacuum
		prepare:     s.openIdleSession,
		onClose:     s.stopKeeping,
	}
	server := serverOf(db) // the lease's goroutine owns db once it is granted
	held, err := lease.Acquire(ctx, locker, waiting, s.Config.Offer)
	if err != nil {
		return nil, err
	}
	s.lease = &heldLease{Lease: held, server: server, log: s.Log}
	if locker.stoodBy {
		if err := s.requireAddress(ctx); err != nil {
			return nil, errors.Join(err, held.Release(ctx))
		}
	}
	s.Bypasses.LeaseAcquired()
	for _, w := range warnings {
		s.Inspector.Warnings.Log(s.Log, w)
	}
	return held, nil
}

// requireAddress fails if the address has moved while this instance waited for the lease. That is then why the previous
// holder has left, and it may be active on the new primary already. Open would notice too, but only after this instance
// had fenced that one.
func (s *Streamer) requireAddress(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, lease.QueryTimeout)
	defer cancel()
	db, err := s.lease.login(ctx, *s.Dialer)
	if err == nil {
		db.Close()
	}
	if errors.Is(err, errMoved) {
		return err
	}
	return nil // a server that has no free session can still stream, because Open borrows the standby's
}

var errMoved = errors.New("gave up the lease")

// heldLease is a lease and the server that granted it. A nil one accepts any server.
type heldLease struct {
	*lease.Lease
	server string
	log    *zap.Logger
}

func serverOf(db *catalog.Conn) string { return "started at " + client.SessionOf(db.PgConn()).Server }

// login opens a new session. If the address no longer leads to the lease's server, it ends the lease instead.
func (l *heldLease) login(ctx context.Context, d session.Dialer) (*catalog.Conn, error) {
	db, err := d.Connect(ctx, nil)
	if err != nil {
		if l != nil && d.Client.PinnedAddrIsStale(ctx) {
			err = l.giveUp(fmt.Errorf("no host of the URL leads to %s any more, which holds the lease", d.Client.PinnedAddr))
		}
		return nil, err
	}
	if err := l.cancelIfMoved(db); err != nil {
		db.Close()
		return nil, err
	}
	return db, nil
}

// cancelIfMoved ends the lease, and returns the reason, if db is a session of another server.
func (l *heldLease) cancelIfMoved(db *catalog.Conn) error {
	if l == nil {
		return nil
	}
	if err := lease.RequireServer(serverOf(db), l.server); err != nil {
		return l.giveUp(err)
	}
	return nil
}

func (l *heldLease) giveUp(reason error) error {
	if l.Valid() {
		l.log.Warn("giving up the lease", zap.Error(reason))
	}
	l.Cancel()
	return fmt.Errorf("%w: %w", errMoved, reason)
}

// openIdleSession opens the session that Open will borrow. If that fails, Open connects by itself.
func (s *Streamer) openIdleSession(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, lease.QueryTimeout)
	defer cancel()
	if db, err := s.Dialer.Borrow(ctx); err == nil {
		db.Close()
	}
}

// AcquireUnchecked is like Acquire, but does not check the prerequisites for streaming. It is for a command that must
// work without the outbox tables.
func (s *Streamer) AcquireUnchecked(ctx context.Context, waiting func(holder string)) (*lease.Lease, error) {
	db, err := s.Dialer.ConnectForLease(ctx)
	if err != nil {
		return nil, err
	}
	s.Dialer.PinHost(db)
	return lease.Acquire(ctx, &leaseSession{db: db, name: s.Config.Name, key: lockKey(s.Config.Name), onContended: func() {}}, waiting, nil)
}

// leaseSession implements lease.Session with an advisory lock. The slot is a second guard, because it allows only one
// reader.
type leaseSession struct {
	db          *catalog.Conn
	name        string // of the connector
	key         int64
	labelKeys   []int64
	signature   string // ends each statement
	onContended func() // called when another session holds the lock

	// These may be nil.
	prepare func(context.Context) // called once, before the first wait
	onClose func()

	lastHolder struct{ pid, description string }
	watched    string // the pid that the last attempt has found, or ""
	holderLeft bool   // the last request has found that session ended
	stoodBy    bool   // an attempt has found another holder
	locked     bool
	borrowed   bool      // the last request was not made, because another session borrows the lease
	sent       time.Time // when the lock was last requested
}

var _ lease.Watcher = (*leaseSession)(nil)

func (l *leaseSession) ID() string { return fmt.Sprint(client.SessionOf(l.db.PgConn()).PID) }

// TryLock tries once to take the lock. holder is "" on success, and sent is when the request was sent.
func (l *leaseSession) TryLock(ctx context.Context) (holder string, sent time.Time, err error) {
	ctx, cancel := context.WithTimeout(ctx, lease.QueryTimeout)
	defer cancel()
	if locked, err := l.lock(ctx); locked || err != nil {
		return "", l.sent, err
	}
	l.stoodBy = true
	holder = l.holder(ctx)
	l.onContended()
	return holder, l.sent, nil
}

// Watch implements lease.Watcher. It avoids the blocking pg_advisory_lock, which would hold a snapshot and so delay
// vacuum, and whose timeout the server would log as an error.
func (l *leaseSession) Watch(ctx context.Context) func(context.Context) (bool, error) {
	if l.prepare != nil {
		l.prepare(ctx)
		l.prepare = nil
	}
	wasBorrowed := l.borrowed
	return func(ctx context.Context) (bool, error) {
		locked, err := l.lock(ctx)
		return locked || l.borrowed != wasBorrowed || l.holderLeft, err // the latter two let TryLock name the new holder
	}
}

// lock takes the lock together with the labels, unless the session has it already.
func (l *leaseSession) lock(ctx context.Context) (locked bool, _ error) {
	if l.locked {
		return true, nil
	}
	query := `SELECT CASE WHEN ` + l.otherBorrows() + ` THEN NULL WHEN pg_try_advisory_lock($1)
		THEN (SELECT count(pg_try_advisory_lock_shared(key)) >= 0 FROM unnest($2::bigint[]) key) ELSE false END`
	args := []any{l.key, l.labelKeys}
	var granted pgtype.Bool
	results := []any{&granted}
	// Another standby may take the lock between two polls. pg_locks would show that, but reading it stalls every session.
	l.holderLeft = false
	if l.watched != "" {
		query += `, NOT EXISTS (SELECT FROM pg_stat_get_activity($3::text::int))`
		args, results = append(args, l.watched), append(results, &l.holderLeft)
	}
	l.sent = time.Now()
	if err := l.db.QueryRow(ctx, query+l.signature, args...).Scan(results...); err != nil {
		return false, client.Wrap(err, "try the lease")
	}
	l.locked, l.borrowed = granted.Bool, !granted.Valid
	return l.locked, nil
}

// Idle watches the connection for d, and reports whether it is still open. It waits for a notification that never
// comes, to notice immediately when the server ends the session.
func (l *leaseSession) Idle(ctx context.Context, d time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	err := l.db.PgConn().WaitForNotification(ctx)
	return err == nil || pgconn.Timeout(err) || errors.Is(err, context.Canceled)
}

func (l *leaseSession) Heartbeat(ctx context.Context) (wanted bool, _ error) {
	result, err := l.db.Exec(ctx, "SELECT WHERE "+l.otherBorrows()+l.signature)
	return result.RowsAffected() > 0, err
}

func (l *leaseSession) Close() {
	l.db.Close()
	if l.onClose != nil {
		l.onClose()
	}
}

// holder describes the instance that holds the lock or the command that borrows it, as far as the role's privileges allow.
func (l *leaseSession) holder(ctx context.Context) string {
	key, describe := l.key, lease.Holder
	if l.borrowed {
		key, describe = l.borrowingKey(), lease.Borrower
	}
	// pg_locks shows a 64-bit key in two halves, classid and objid, with objsubid = 1.
	var pid, address, statement string
	err := l.db.QueryRow(ctx, `
		SELECT l.pid::text, coalesce(host(a.client_addr), ''), coalesce(a.query, '')
		FROM pg_locks l LEFT JOIN pg_stat_activity a ON a.pid = l.pid
		WHERE l.locktype = 'advisory' AND l.granted AND l.mode = 'ExclusiveLock' AND l.objsubid = 1 AND l.classid = $1 AND l.objid = $2
		  AND l.database = (SELECT oid FROM pg_database WHERE datname = current_database())`,
		uint32(uint64(key)>>32), uint32(key)).Scan(&pid, &address, &statement)
	l.watched = pid
	// A holder that has just let go, or whose session is ending, must not look like a new one.
	if err != nil || pid == l.lastHolder.pid {
		return cmp.Or(l.lastHolder.description, "an unknown instance")
	}
	instance := ""
	if match := signedBy.FindStringSubmatch(statement); match != nil {
		instance = match[1]
	}
	l.lastHolder.pid = pid
	l.lastHolder.description = describe(instance, address, pid)
	return l.lastHolder.description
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
