package stream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/lease"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// Acquire waits for the lease. While the lease is held, the client is pinned to the address that granted it.
func (s *Streamer) Acquire(ctx context.Context, waiting func(holder string)) (database.Lease, error) {
	s.lease.endSpareSessions() // they may be on a former primary
	s.Client.Pinned = ""
	s.lease = nil
	q, err := s.Client.Connect(ctx)
	if err != nil {
		return nil, err
	}
	s.Client.Pinned = q.Addr

	checkCtx, cancel := context.WithTimeout(ctx, lease.CheckTimeout)
	defer cancel()
	if err := s.Inspector.RequireStartable(checkCtx, q); err != nil {
		q.Disconnect()
		s.Client.Pinned = ""
		return nil, err
	}

	if !s.Client.Server.ReadOnly {
		s.primary = s.Client.Server.Identity
	}

	s.lease, err = acquireLease(ctx, s.newLockSession(q), waiting, s.Offer)
	if err != nil {
		s.Client.Pinned = ""
		return nil, err
	}
	return s.lease, nil
}

// isOnFormerPrimary reports whether the server is read-only, but was writable when this instance used it before.
func (s *Streamer) isOnFormerPrimary() bool {
	return s.Client.Server.ReadOnly && s.Client.Server.Identity == s.primary
}

// YieldToConnector calls that method of the lease that Acquire has returned.
func (s *Streamer) YieldToConnector(reject func(context.Context) error) {
	s.lease.YieldToConnector(reject)
}

// LeaseHolder returns the id of the connection to q's server that holds the lease of a connector with the same URL and
// tables, or "". Any goroutine may call it.
func (s *Streamer) LeaseHolder(ctx context.Context, q *client.Session, connector string) (string, error) {
	return newLeaseLocks(connector, s.Client.Database(), s.Tables.Configured).holder(ctx, q)
}

// heldLease consists of user locks (GET_LOCK) on one server. Package lease has the polling and the heartbeats, and
// lockSession has their statements.
type heldLease struct {
	*lease.Lease
	lock *lockSession
}

// cancelIfUnfit ends the lease if its address now leads to another server, or if its server is no longer the primary or
// no longer logs as required. c.Server must be current. l may be nil.
func (l *heldLease) cancelIfUnfit(c *client.Client) error {
	if l == nil {
		return nil
	}
	err := l.lock.requireUnchanged(c)
	if err != nil {
		l.Cancel()
	}
	return err
}

// endSpareSessions ends the sessions that were prepared when the lease was granted, and are unused. l may be nil.
func (l *heldLease) endSpareSessions() {
	if l != nil {
		l.lock.stopReuse()
	}
}

// lockSession implements lease.Session: it takes the locks on one connection, and watches that connection.
type lockSession struct {
	session *client.Session
	log     *zap.Logger
	locks   leaseLocks
	labels  []string // further locks, which are no part of the lease; see HeldLabels
	lockOf  func(label string) string

	// These serve only to acquire the lease.
	client    *client.Client
	onStandby func()              // called after each attempt that finds another holder
	unchecked []sqltext.TableName // the tables that standBy has yet to check
	blocker   string              // the lock that the last attempt was refused, or "" if the holder is on another node
	holder    struct{ connection, description string }

	stoodBy       bool   // an attempt has found another holder
	formerPrimary bool   // see Streamer.isOnFormerPrimary
	stopReuse     func() // ends the sessions of prepareSessions

	// Set by acquireLease.
	identity    string // of the server
	galera      bool
	wasWritable atomic.Bool // the server has been seen without read_only; see observeReadOnly
}

func (s *Streamer) newLockSession(q *client.Session) *lockSession {
	return &lockSession{
		session:   q,
		log:       s.Log,
		locks:     newLeaseLocks(s.Name, s.Client.Database(), s.Tables.Configured),
		labels:    s.labelLocks,
		lockOf:    s.lockOf,
		client:    s.Client,
		onStandby: s.Snapshots.CloseView, // a standby must not keep a snapshot's transaction open
		unchecked: s.Tables.Named,

		formerPrimary: s.isOnFormerPrimary(),
		stopReuse:     func() {},
	}
}

// acquireLease waits for the locks on lock.session, which it owns from then on.
func acquireLease(ctx context.Context, lock *lockSession, waiting func(holder string), offer func() database.Signal) (*heldLease, error) {
	// The server ends the session, and so frees the locks, if the holder stops sending heartbeats.
	setTimeout := fmt.Sprintf("SET wait_timeout = %d", int(lease.IdleTimeout.Seconds()))
	queryCtx, cancel := context.WithTimeout(ctx, client.ConnectTimeout)
	defer cancel()
	if _, err := lock.session.Query(queryCtx, setTimeout); err != nil {
		lock.session.Disconnect()
		return nil, fmt.Errorf("set the lease's idle timeout: %w", err)
	}

	server := &lock.client.Server
	lock.identity = server.Identity
	lock.galera = server.Cluster.GaleraUUID != ""
	lock.wasWritable.Store(!server.ReadOnly)
	held, err := lease.Acquire(ctx, lock, waiting, offer)
	if err != nil {
		return nil, err
	}
	return &heldLease{Lease: held, lock: lock}, nil
}

func (l *lockSession) ID() string { return fmt.Sprint(l.session.GetConnectionID()) }

func (l *lockSession) TryLock(ctx context.Context) (holder string, sent time.Time, err error) {
	holder, sent, err = l.tryLock(ctx)
	if err != nil {
		return "", sent, fmt.Errorf("try the lease: %w", err)
	}
	if holder == "" {
		l.prepareSessions()
		if err := lockLabels(ctx, l.session, l.labels); err != nil {
			return "", sent, err
		}
		return "", sent, l.requireAddress(ctx)
	}
	l.stoodBy = true
	return holder, sent, l.standBy(ctx)
}

// requireAddress fails if the address has moved away from the server that has granted the lock. That is why the previous
// holder has left, and it may be active on the new primary already. Open would notice too, but only after this instance
// had fenced that one. The session that shows it has logged in after the grant; see prepareSessions.
func (l *lockSession) requireAddress(ctx context.Context) error {
	if !l.stoodBy && !l.formerPrimary { // the lock's own session has only just connected
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, lease.QueryTimeout)
	defer cancel()
	c := l.client.Clone()
	q, err := c.Connect(ctx)
	if err != nil {
		return err
	}
	defer q.Disconnect()
	if _, err := c.Server.Identify(ctx, q); err != nil {
		return err
	}
	return l.requireUnchanged(c)
}

// sessionsForOpen is how many sessions a stream uses up before its first row: one to validate the position and dump the
// binlog, one to look up the columns, and on MariaDB one to compare the position's timestamp.
const sessionsForOpen = 3

// prepareSessions has the sessions for Open log in while the engine loads the checkpoint. A standby keeps none in
// advance: only a login after the lease was granted shows that the address still leads to the server that granted it.
func (l *lockSession) prepareSessions() {
	l.stopReuse = l.client.ReuseSessions()
	time.AfterFunc(client.MaxSpareAge, l.stopReuse)
	l.session.PrepareSessions(sessionsForOpen)
}

// Watch implements lease.Watcher. It polls, because a GET_LOCK that waits would show up as load in the server's
// monitoring, and in its slow query log. The poll also ends when the holder has changed.
func (l *lockSession) Watch(context.Context) func(context.Context) (bool, error) {
	if l.blocker == "" {
		return nil
	}
	return func(ctx context.Context) (bool, error) {
		connection, err := l.session.QueryValue(ctx, "SELECT IS_USED_LOCK(?)", l.blocker)
		if err != nil {
			return false, fmt.Errorf("try the lease: %w", err)
		}
		return connection == "" || connection != l.holder.connection, nil
	}
}

// standBy fails if the server's binlog filters exclude a table, because this instance could then not take over. The
// active instance finds that out when it validates its position. The filters change only at a restart of the server.
func (l *lockSession) standBy(ctx context.Context) error {
	l.onStandby()
	if len(l.unchecked) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, lease.QueryTimeout)
	defer cancel()
	err := l.session.RequireLogged(ctx, l.unchecked...)
	l.unchecked = nil
	return err
}

// tryLock returns the other holder, or "" if it got the locks. sent is when it asked for them. A standby never waits
// on the server, and keeps no lock of the lease.
//
// In a multi-primary cluster, a lock exists only on its node. If A locks node 1 while B locks node 2, each then checks
// the other node. Whichever checks last sees the other's lock, so at least one of them backs off.
func (l *lockSession) tryLock(ctx context.Context) (holder string, sent time.Time, err error) {
	l.blocker = ""
	// A standby must not lock its node even briefly: the active instance would see that and step down.
	holder = holderElsewhere(ctx, l.client, l.locks)
	if holder == "" {
		sent = time.Now()
		holder, err = l.lockHere(ctx)
		if err != nil {
			return "", sent, err
		}
	}
	if holder == "" { // another instance may have locked its node meanwhile
		holder = holderElsewhere(ctx, l.client, l.locks)
	}
	if holder == "" {
		return "", sent, ctx.Err() // if ctx has ended, the other nodes only seemed free
	}

	// Another instance holds the lease, so give back any lock that was granted. Even if none was, this query keeps a
	// standby's session from timing out.
	ctx, cancel := context.WithTimeout(ctx, lease.QueryTimeout)
	defer cancel()
	return holder, sent, l.release(ctx, l.locks...)
}

// release releases those of the locks that the session has, the last one first.
func (l *lockSession) release(ctx context.Context, locks ...string) error {
	locks = slices.Clone(locks)
	slices.Reverse(locks)
	_, err := l.session.Query(ctx, selectForEach("RELEASE_LOCK(%s)", locks))
	return err
}

// lockHere takes the locks on this node. It stops at the first one that it cannot have, and names its holder.
func (l *lockSession) lockHere(ctx context.Context) (holder string, _ error) {
	granted, err := l.lockInOrder(ctx)
	if err != nil || granted == len(l.locks) {
		return "", err
	}
	describe := lease.Holder
	if granted == borrowed {
		l.blocker, describe = l.borrowingLock(), lease.Borrower
	} else {
		l.blocker = l.locks[granted]
	}
	connection, err := l.query(ctx, "SELECT IS_USED_LOCK(?)", l.blocker)
	return l.describeHolder(ctx, connection, describe), err
}

// borrowed is the result of lockInOrder while another session borrows the lease.
const borrowed = -1

// lockInOrder takes locks up to the first that is refused, and returns how many it got. It fails if the server has been
// demoted: a standby would otherwise take the lease that the active instance gives up for that very reason.
func (l *lockSession) lockInOrder(ctx context.Context) (granted int, _ error) {
	var query strings.Builder
	query.WriteString("SELECT CASE") // which evaluates no condition after the first that is true
	fmt.Fprintf(&query, " WHEN %s THEN %d", l.otherBorrows(), borrowed)
	for i, name := range l.locks {
		fmt.Fprintf(&query, " WHEN GET_LOCK(%s, 0) IS NOT TRUE THEN %d", sqltext.QuoteString([]byte(name)), i)
	}
	fmt.Fprintf(&query, " ELSE %d END, %s", len(l.locks), client.ReadOnlyColumns)

	ctx, cancel := context.WithTimeout(ctx, lease.QueryTimeout)
	defer cancel()
	r, err := l.session.Query(ctx, query.String())
	if err != nil {
		return 0, err
	}
	if l.observeReadOnly(r.ReadOnly(1)) {
		return 0, errDemoted
	}
	return int(r.Int(0, 0)), nil
}

// describeHolder names the instance that has a connection. The server shows its address only to the same user.
func (l *lockSession) describeHolder(ctx context.Context, connection string, describe func(instance, address, session string) string) string {
	// No connection means that the holder has just let go, so the next attempt will do better.
	if l.holder.description != "" && (connection == l.holder.connection || connection == "") {
		return l.holder.description
	}
	// If this fails, the connection's id suffices.
	address, _ := l.query(ctx, "SELECT MAX(HOST) FROM information_schema.PROCESSLIST WHERE ID = ?", connection)
	if colon := strings.LastIndexByte(address, ':'); colon >= 0 {
		address = address[:colon]
	}
	l.holder.connection = connection
	l.holder.description = describe("", address, connection)
	return l.holder.description
}

func (l *lockSession) query(ctx context.Context, statement, argument string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, lease.QueryTimeout)
	defer cancel()
	return l.session.QueryValue(ctx, statement, argument)
}

// demotionInterval is how often the holder of the lease asks whether its server has become read_only.
const demotionInterval = time.Second

// Idle implements lease.Session. It returns after demotionInterval, so that the next heartbeat comes early and notices a
// switchover. That question has to be a heartbeat: as a query of its own, a slow answer would delay the next one.
// A Galera node keeps the usual interval, because its heartbeat is costly, and the cluster has no primary to switch.
func (l *lockSession) Idle(ctx context.Context, d time.Duration) bool {
	if !l.galera {
		d = min(d, demotionInterval)
	}
	return l.session.Watch(ctx, d)
}

func (l *lockSession) Heartbeat(ctx context.Context) (wanted bool, err error) {
	wanted, err = l.requirePrimary(ctx)
	if errors.Is(err, client.ErrNotReady) || errors.Is(err, errDemoted) {
		l.log.Warn("giving up the lease", zap.Error(err))
	}
	return wanted, err
}

// requirePrimary fails if the server does not answer, is a Galera node that is not ready, or was demoted. Its statement
// also tells whether a command wants the lease.
func (l *lockSession) requirePrimary(ctx context.Context) (wanted bool, _ error) {
	r, err := l.session.Query(ctx, "SELECT "+client.ReadOnlyColumns+", "+l.otherBorrows())
	if err != nil {
		return false, fmt.Errorf("query read_only: %w", err)
	}
	if l.galera {
		if _, err := l.session.Cluster(ctx); err != nil {
			return false, err
		}
	}
	if l.observeReadOnly(r.ReadOnly(0)) {
		return false, errDemoted
	}
	return r.Text(0, 2) == "1", nil
}

func (l *lockSession) Close() {
	l.stopReuse()
	l.session.Disconnect()
}

var errDemoted = errors.New("the server has become read_only, so it is no longer the primary")

// observeReadOnly records the server's current read_only, and reports whether the server has become read-only.
// A server that has been read-only all along is not demoted: it is a replica that the operator chose.
func (l *lockSession) observeReadOnly(readOnly bool) (demoted bool) {
	if !readOnly {
		l.wasWritable.Store(true)
	}
	return readOnly && l.wasWritable.Load()
}

// requireUnchanged returns the reason why c.Server is no longer fit for the lease, or nil.
func (l *lockSession) requireUnchanged(c *client.Client) error {
	if err := lease.RequireServer(c.Server.Identity, l.identity); err != nil {
		return err
	}
	if l.observeReadOnly(c.Server.ReadOnly) {
		return errDemoted
	}
	return c.Server.RequireLogging()
}

// peerTimeout bounds the wait for another node. It stays well below lease.Validity.
const peerTimeout = 3 * time.Second

// holderElsewhere names a connection that holds the lease on another host of the URL, or returns "".
// A node that does not respond counts as free, or a dead one would prevent failover; the monitor checks again later.
func holderElsewhere(ctx context.Context, c *client.Client, locks leaseLocks) string {
	if !c.Server.Cluster.MultiPrimary {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	holders := make([]string, len(c.Addrs()))
	var queries sync.WaitGroup
	for i, addr := range c.Addrs() {
		if addr != c.Pinned {
			queries.Go(func() { holders[i] = holderAt(ctx, c, addr, locks) })
		}
	}
	queries.Wait()
	return cmp.Or(holders...)
}

// holderAt is holderElsewhere for one address.
func holderAt(ctx context.Context, c *client.Client, addr string, locks leaseLocks) string {
	q, err := c.ConnectTo(ctx, addr)
	if err != nil {
		return ""
	}
	defer q.Disconnect()
	identity, err := q.QueryIdentity(ctx)
	if err != nil {
		return ""
	}
	if identity == c.Server.Identity { // another address of this instance's own node
		return ""
	}

	if id, _ := locks.holder(ctx, q); id != "" {
		return lease.Holder("", "", id+" on "+addr)
	}
	return ""
}
