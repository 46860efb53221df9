package database

import (
	"context"
	"time"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/login"
)

// Config has the settings that every Database takes.
type Config struct {
	// URL is in the form of the database's own clients.
	URL string
	// Account, if not nil, replaces the URL's user and password with ones that can be rotated.
	Account *login.Account
	// IAMToken, if not nil, replaces the password with an Amazon RDS authentication token for user at addr (host:port).
	// It is called for each connection, possibly concurrently. Connections then require TLS.
	IAMToken func(ctx context.Context, addr, user string) (string, error)
	// Session, if not nil, is borrowed for brief reads by all the Databases that are given it.
	Session *login.Kept

	// Name is the connector's name. It identifies the lease and the sessions.
	Name string
	// Tables are the outbox tables and patterns.
	Tables []source.TableName
	// TablesWith, if not nil, returns the value of OUTBOXD_TABLES with some of Tables replaced, for advice.
	TablesWith func(replacements map[source.TableName]source.TableName) string
	// Validate, if not nil, is called with the current definition of each outbox table before anything is read. An error
	// prevents the start.
	Validate func(*source.Table) error
	// Columns applies wherever a caller passes none, as to the rows that a start leaves out, and to maintenance. Those need
	// it.
	Columns ColumnsFunc
	// TimeZone, if not nil, returns the zone of a table's timestamps that have none, or nil if that must be assumed.
	TimeZone func(*source.Table) *time.Location

	// New says what happens to the existing rows of a table that the checkpoint does not cover yet.
	New source.Start
	// Snapshot configures the initial snapshot, and those of tables that are added later.
	Snapshot SnapshotConfig
	// OnUpdate says how an UPDATE of an outbox row is handled, if the log shows it.
	OnUpdate source.OnUpdate
	// Amending applies to the streams, and to every other read of the log.
	Amending Amending
	// AddColumns, if not nil, extends in place the rows of LogReader.ScanLog by the columns that they predate, as the
	// engine does with the rows of a stream.
	AddColumns func(context.Context, []source.Row) error
	// WaitForVisibility makes a stream hold back each transaction until other sessions on the server can see it.
	WaitForVisibility bool
	// IdleInterval is how often a stream reports its position while the log advances without outbox rows.
	// The default is a minute.
	IdleInterval time.Duration

	StreamOptions
}

// ZoneOf returns the result of TimeZone, or nil.
func (c Config) ZoneOf(t *source.Table) *time.Location {
	if c.TimeZone == nil {
		return nil
	}
	return c.TimeZone(t)
}

// WithNewColumns returns a function that passes rows to AddColumns, and then to take.
func (c Config) WithNewColumns(ctx context.Context, take func([]source.Row) error) func([]source.Row) error {
	if c.AddColumns == nil {
		return take
	}
	return func(rows []source.Row) error {
		if err := c.AddColumns(ctx, rows); err != nil {
			return err
		}
		return take(rows)
	}
}

// SnapshotConfig says which existing rows a snapshot publishes, and in which order. Each function may be nil.
type SnapshotConfig struct {
	// Where is an SQL condition that selects the rows. If it is empty, all rows are published.
	Where string
	// OrderBy is a comma-separated list of SQL expressions. If it is empty, the order is derived from the table's key.
	OrderBy string
	// Aggregate returns the columns that identify a row's aggregate. It returns no columns and true if each row is its own
	// aggregate. It returns false if the aggregate's id is not a column, but inside JSON, say.
	Aggregate func(*source.Table) (columns []string, known bool)
	// Aggregates returns a function that identifies the aggregate of a table's row, or returns "" for a row that has
	// none. A snapshot needs it if no column has the key. The result is nil if the table's own key orders the rows that
	// have one creation time.
	Aggregates func(*source.Table) func(*source.Row) string
	// HostIDs reports whether a table's ids begin with the number of a host, which a snapshot must not sort by, and
	// whether only CAP's header gives a row a key.
	HostIDs func(*source.Table) (hostIDs, headerKeys bool)
	// Timestamp returns the column that the records take their time from, or "".
	Timestamp func(*source.Table) string
	// BestEffort means that neither an unknown commit order nor a lost row is an error, as in `outboxd dev`.
	BestEffort bool
}

// ForListings returns the settings that order a TableReader's listings. Only a snapshot examines the rows for the ids of
// several hosts, or for ties within an aggregate.
func (c SnapshotConfig) ForListings() SnapshotConfig {
	c.HostIDs, c.Aggregates = nil, nil
	return c
}

// StreamOptions are the options of a source that takes the lease and reads the log. Each may be nil.
type StreamOptions struct {
	// Labels are given to each lease; see Checker.HeldLabels.
	Labels []string
	// Offer returns the signal that the source gives while it waits for the lease. It is called often, and must not block.
	Offer func() Signal
	// Updates watches the streams. The log of Postgres does not show what an update has changed, so there it learns only
	// of the rows that a transaction has updated after they were passed on.
	Updates UpdateWatcher
	// Awaited makes the streams report their position every second while it returns true, even without outbox rows. It is
	// called often, and must not block.
	Awaited func() bool
	// UsedTopic lets a first start on MySQL notice that it may be none. If it is nil, the start is taken to be the first.
	UsedTopic UsedTopic
}

// UsedTopic returns a topic whose records a connector without a checkpoint may have published itself, or "".
type UsedTopic func(context.Context) (string, error)

// UpdateWatcher learns of the updates in a stream that change a published column. The stream calls it from one
// goroutine at a time, before it returns a position after the update.
type UpdateWatcher interface {
	// Columns returns a table's row id column, or "", and the columns that its records depend on.
	Columns(*source.Table) (id string, published []string)
	// Altered receives the ids of the changed rows. An id is nil if the log does not show it.
	Altered(table string, ids [][]byte)
}
