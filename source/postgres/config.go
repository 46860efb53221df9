package postgres

import (
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/silent"
	"github.com/outboxd/outboxd/source/login"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	pgsnapshot "github.com/outboxd/outboxd/source/postgres/internal/snapshot"
	"github.com/outboxd/outboxd/source/tenant"
)

// Config configures a Source.
type Config struct {
	// URL is a libpq connection URI: postgres://….
	URL string
	// User, if not empty, overrides the URL's user.
	User string
	// Password, if not nil, is called for each connection, so that a rotated secret takes effect.
	// A non-empty result overrides the URL's password.
	Password func() (string, error)
	// IAMToken, if not nil, replaces the password with an Amazon RDS authentication token for user at addr (host:port).
	// It is called for each connection, possibly concurrently. Connections then require TLS.
	IAMToken func(ctx context.Context, addr, user string) (string, error)
	// Name is the connector's name. It identifies the lease and the sessions.
	Name string
	// Tables are the outbox tables. It may be empty if MessagePrefix is set.
	Tables []TableName
	// MessagePrefix selects the logical messages that are events. If it is empty, none are.
	MessagePrefix string
	// Slot and Publication are unquoted names.
	Slot, Publication string
	// Failover creates a slot that is synchronized to standbys (PostgreSQL 17 and newer).
	Failover bool
	// WaitForStandby makes a stream hold back each transaction until the synchronous standbys have flushed its commit.
	WaitForStandby bool
	// WaitForVisibility makes a stream hold back each transaction until other sessions on the server can see it.
	WaitForVisibility bool
	// AutoSetup allows the Source to create and alter the publication and the slot.
	AutoSetup bool
	// OnUpdate says how to handle an UPDATE of an outbox row. It applies only if the publication
	// includes updates, which one created by outboxd does not.
	OnUpdate source.OnUpdate
	// IdleInterval is how often a stream reports its position while the log advances without outbox rows.
	// The default is a minute.
	IdleInterval time.Duration
	// New says what to do with the existing rows of a table that the checkpoint does not cover yet.
	New source.Start
	// Snapshot configures the initial snapshot and the snapshots of tables that are added later.
	Snapshot Snapshot
	// Columns returns the names of a table's id and creation time columns, as database.Listing.Columns does. If it is
	// nil, the Source cannot report which rows a start has left out (see database.StartReporter).
	Columns func(*source.Table) (id, created string, err error)
	// TimeZone, if not nil, returns the zone in which a table's timestamps without a time zone are written. A nil
	// result means that the zone is not known, and must be assumed.
	TimeZone func(*source.Table) *time.Location
	// Validate, if not nil, is called with the current definition of each outbox table before anything
	// is read. An error prevents the start.
	Validate func(*source.Table) error
}

func (c Config) dialer(tenants *tenant.Selector, log *zap.Logger) *session.Dialer {
	return &session.Dialer{
		Client: client.Client{
			URL:         c.URL,
			User:        c.User,
			Password:    c.Password,
			IAMToken:    c.IAMToken,
			Application: session.ApplicationPrefix + c.Name,
			Silent:      &silent.Hosts{},
			Log:         log,
		},
		Objects: catalog.Objects{
			Slot:          c.Slot,
			Publication:   c.Publication,
			Failover:      c.Failover,
			Tenants:       tenants,
			MessagePrefix: c.MessagePrefix,
		},
		IdleInterval: c.IdleInterval,
		Kept:         new(login.Kept),
	}
}

// splitTables separates the plain names from the patterns.
func (c Config) splitTables() (named []pgsql.Table, tenants *tenant.Selector) {
	for _, t := range c.Tables {
		named = append(named, pgsql.Table(t))
	}
	return tenant.Select(named)
}

func (c Config) settings() *session.Config {
	return &session.Config{
		Name:              c.Name,
		WaitForStandby:    c.WaitForStandby,
		WaitForVisibility: c.WaitForVisibility,
		AutoSetup:         c.AutoSetup,
		OnUpdate:          c.OnUpdate,
		New:               c.New,
		Columns:           c.Columns,
		TimeZone:          c.TimeZone,
		Validate:          c.Validate,
	}
}

// Snapshot says which existing rows a snapshot publishes, and in which order.
type Snapshot struct {
	// Where is an SQL condition that selects the rows. If it is empty, all rows are published.
	Where string
	// OrderBy is a comma-separated list of SQL expressions. If it is empty, the order is derived from the table's key.
	OrderBy string
	// Aggregate, if not nil, returns the columns that identify a row's aggregate. It returns no columns and true if
	// each row is its own aggregate. It returns false if the aggregate's id is not a column, but inside JSON, say.
	Aggregate func(*source.Table) (columns []string, known bool)
	// Timestamp returns the column that the records take their time from, or "". It may be nil.
	Timestamp func(*source.Table) string

	bestEffort bool // neither an unknown commit order nor a lost row is an error; see NewTemporary
}

func (s Snapshot) settings() pgsnapshot.Config {
	return pgsnapshot.Config{
		Where:      s.Where,
		OrderBy:    s.OrderBy,
		Aggregate:  s.Aggregate,
		Timestamp:  s.Timestamp,
		BestEffort: s.bestEffort,
	}
}

// TableName is the unquoted name of a table. If Schema is empty, Name must be unique in the database.
type TableName struct{ Schema, Name string }

// String returns the name quoted for SQL.
func (t TableName) String() string { return pgsql.Table(t).String() }
