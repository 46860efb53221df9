package session

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/lockguard"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/lease"
	"github.com/outboxd/outboxd/source/login"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/replconn"
)

// ApplicationPrefix precedes the connector's name in the application_name of its sessions.
const ApplicationPrefix = "outboxd/"

// Dialer opens a connector's connections. A source's Dialer changes after it is made: it may be given an account or a
// temporary slot, and each lease pins its address. It is a plain value, so a goroutine keeps its own copy.
type Dialer struct {
	Client       client.Client
	Objects      catalog.Objects // the names of the slot and the publication
	IdleInterval time.Duration
	Awaited      func() bool // see replconn.Options
	Amending     database.Amending
	Kept         *login.Kept // for Borrow; may be nil
}

// Connect opens an SQL session. params are further settings for it, and may be nil.
func (d Dialer) Connect(ctx context.Context, params map[string]string) (*catalog.Conn, error) {
	conn, err := d.Client.Connect(ctx, params)
	if err != nil {
		return nil, err
	}
	// If the address has moved, what this session reads must not be compared with what a borrower finds on the old server.
	server := client.SessionOf(conn.PgConn()).Server
	d.Kept.DropIf(func(s login.Session) bool { return s.(*keptSession).server != server })
	return catalog.NewConn(conn, d.Objects), nil
}

// BeginPooled is like Connect, for a server behind a pooler such as PgBouncer. It begins a transaction, and the session
// lasts only as long as that.
func (d Dialer) BeginPooled(ctx context.Context) (*catalog.Conn, error) {
	conn, err := d.Client.BeginPooled(ctx)
	if err != nil {
		return nil, err
	}
	return catalog.NewConn(conn, d.Objects), nil
}

// ConnectForLease opens a session that the server ends if this process freezes.
func (d Dialer) ConnectForLease(ctx context.Context) (*catalog.Conn, error) {
	timeout := fmt.Sprintf("%dms", lease.IdleTimeout.Milliseconds())
	return d.Connect(ctx, map[string]string{"idle_session_timeout": timeout})
}

// ConnectForReading opens a session for reading whole tables. It waits for locks without a limit, and the server waits
// without a limit for it to take more rows, unless that blocks another session.
func (d Dialer) ConnectForReading(ctx context.Context) (*catalog.Conn, error) {
	return d.ConnectGuarded(ctx, map[string]string{"lock_timeout": "0", "tcp_user_timeout": "0"})
}

// ConnectGuarded is Connect for a session whose transaction stays open while outboxd does something else. The session
// ends if it blocks another one meanwhile (I10).
func (d Dialer) ConnectGuarded(ctx context.Context, params map[string]string) (*catalog.Conn, error) {
	db, err := d.Connect(ctx, params)
	if err != nil {
		return nil, err
	}
	pid := client.SessionOf(db.PgConn()).PID
	client.Guard(db.PgConn(), func(ctx context.Context) (lockguard.Probe, error) {
		ctx, cancel := context.WithTimeout(ctx, lockProbeTimeout)
		defer cancel()
		other, err := d.Connect(ctx, nil)
		return lockProbe{Conn: other, holder: pid}, err
	})
	return db, nil
}

// ConnectBoth opens an SQL session and a replication connection.
func (d Dialer) ConnectBoth(ctx context.Context) (Conns, error) {
	db, err := d.Connect(ctx, nil)
	if err != nil {
		return Conns{}, err
	}
	repl, err := d.ConnectReplication(ctx)
	if err != nil {
		db.Close()
		return Conns{}, err
	}
	return Conns{db, repl}, nil
}

// ConnectReplication opens a replication connection for the slot.
func (d Dialer) ConnectReplication(ctx context.Context) (*replconn.Conn, error) {
	repl, err := replconn.Connect(ctx, d.Client, replconn.Options{
		Slot:         d.Objects.Slot,
		Publication:  d.Objects.Publication,
		Messages:     d.Objects.MessagePrefix != "",
		ReadsCopy:    d.Objects.Temporary,
		IdleInterval: d.IdleInterval,
		Awaited:      d.Awaited,
	})
	if f := fault.As(err); f != nil {
		if f.Code == fault.CodeGrantMissing || client.NoFreeWalsender(err) {
			d.rewordForProvider(ctx, f)
		}
	}
	return repl, err
}

// rewordForProvider changes f, the fault of a rejected replication connection, so that its fix works on a managed
// service such as RDS. It opens an SQL session, because the host name may not reveal the service. If that fails, f
// keeps its general fix.
func (d Dialer) rewordForProvider(ctx context.Context, f *fault.Error) {
	db, err := d.Connect(ctx, nil)
	if err != nil {
		return
	}
	defer db.Close()

	provider := db.Provider()
	if !provider.Managed() {
		return
	}
	if f.Code == fault.CodeGrantMissing {
		f.SetFix(provider.GrantReplication(db.Role()))
		return
	}
	var limit int
	if err := db.QueryRow(ctx, "SELECT current_setting('max_wal_senders')::int").Scan(&limit); err != nil {
		return // the general fix stays
	}
	f.SetFix(client.FreeWalsenderFix(provider.SetAndRestart("max_wal_senders", strconv.Itoa(limit+10))))
}

// PinHost makes later connections go to db's server, if the URL lists several hosts.
func (d *Dialer) PinHost(db *catalog.Conn) {
	if client.MultipleHosts(&db.Config().Config) {
		d.Client.PinnedAddr = db.PgConn().Conn().RemoteAddr().String()
	}
}

// ForScan returns a dialer for scanning the log beside a running instance. Its sessions have another application_name,
// so that the instance does not mistake them for stale ones of its own.
func (d Dialer) ForScan() Dialer {
	d.Client.Application = "scan by " + d.Client.Application
	d.Kept = nil
	return d
}

// IsOwn reports whether an application_name is that of this connector's instances or scans.
func (d Dialer) IsOwn(application string) bool {
	return application == d.Client.Application || application == d.ForScan().Client.Application
}

// BaseTypeLookup returns the function with which a decoder resolves the type of a column that was added after its
// stream was opened. The stream waits for it, so it must finish before the next status update is due.
func (d Dialer) BaseTypeLookup(log *zap.Logger) func(oid uint32) (uint32, error) {
	return func(oid uint32) (uint32, error) {
		ctx, cancel := context.WithTimeout(context.Background(), replconn.StatusInterval)
		defer cancel()
		db, err := d.Connect(ctx, nil)
		if err != nil {
			return 0, err
		}
		defer db.Close()
		bases, err := db.BaseTypes(ctx, []uint32{oid})
		if err != nil {
			return 0, err
		}
		if base, ok := bases[oid]; ok {
			return base, nil
		}
		log.Warn("a column's type has been dropped; treating its values as text", zap.Uint32("oid", oid))
		return oid, nil
	}
}

// Conns is an SQL session and a replication connection.
type Conns struct {
	DB   *catalog.Conn
	Repl *replconn.Conn
}

// Close closes both connections, except for a replication connection that a stream has taken over.
func (c Conns) Close() {
	c.Repl.Close()
	c.DB.Close()
}
