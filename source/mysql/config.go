package mysql

import (
	"cmp"
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/session"
	mysnapshot "github.com/outboxd/outboxd/source/mysql/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/mysql/internal/txn"
)

// Config configures a Source.
type Config struct {
	// URL is mysql://user@host[:port][,host…]/database?ssl-mode=…, or mariadb://….
	// Its parameters are named as in the mysql client: ssl-mode, ssl-ca, ssl-cert, ssl-key, socket.
	URL string
	// User overrides the URL's user if not empty.
	User string
	// Password is called for each connection, so that a rotated secret takes effect.
	Password func() (string, error)
	// IAMToken, if not nil, replaces the password with an Amazon RDS authentication token for user at addr (host:port).
	// It is called for each connection, possibly concurrently. Connections then require TLS.
	IAMToken func(ctx context.Context, addr, user string) (string, error)
	// Name is the connector's name. It identifies the lease.
	Name string
	// Tables are the outbox tables. An empty schema means the URL's database.
	Tables []TableName
	// ServerID identifies outboxd among the server's replicas. If 0, it is derived from Name and URL.
	ServerID uint32
	// Place selects the kind of the first position. PositionAuto uses GTIDs if the server has them.
	// Later positions keep the kind of the checkpoint.
	Place PositionMode
	// Hold is how many bytes of one transaction's outbox rows are buffered until its commit.
	// A larger transaction is read twice. The default is 32 MiB.
	Hold int64
	// Silence is how long the server may send nothing, not even a heartbeat, before the stream fails.
	// The default is 9 s.
	Silence time.Duration
	// IdleInterval is how often a stream reports its position while the log advances without outbox rows.
	// The default is a minute.
	IdleInterval time.Duration
	// New says what happens to the existing rows of a table that is added after the first start.
	New source.Start
	// Snapshot configures the initial snapshot.
	Snapshot Snapshot
	// OnUpdate says how an UPDATE of an outbox table is handled.
	OnUpdate source.OnUpdate
	// WaitForVisibility makes a stream hold back each transaction until other sessions on the server can see it.
	WaitForVisibility bool
	// Columns is as in database.Listing. If it is nil, the Source cannot describe rows for database.StartReporter.
	Columns func(*source.Table) (id, created string, err error)
	// TimeZone returns the zone of a table's timestamps that have none, or nil if it must be assumed. It may be nil.
	TimeZone func(*source.Table) *time.Location
	// Validate, if not nil, is called with each outbox table's current definition before anything is read.
	// An error prevents the start.
	Validate func(*source.Table) error
}

func (c Config) client() client.Config {
	return client.Config{
		URL:      c.URL,
		User:     c.User,
		Password: c.Password,
		IAMToken: c.IAMToken,
		Name:     c.Name,
		ServerID: c.ServerID,
	}
}

func (c Config) tables() session.Config {
	cfg := session.Config{RequireGTIDs: c.Place == PositionGTID, ForceFile: c.Place == PositionFile}
	for _, t := range c.Tables {
		cfg.Tables = append(cfg.Tables, sqltext.TableName(t))
	}
	return cfg
}

func (c Config) snapshot() mysnapshot.Config {
	return mysnapshot.Config{
		Where:      c.Snapshot.Where,
		OrderBy:    c.Snapshot.OrderBy,
		Aggregate:  c.Snapshot.Aggregate,
		Timestamp:  c.Snapshot.Timestamp,
		BestEffort: c.Snapshot.bestEffort,
	}
}

func (c Config) decoder(log *zap.Logger) txn.Config {
	return txn.Config{
		Connector:   c.Name,
		OnUpdate:    c.OnUpdate,
		Amending:    new(database.Amending),
		BufferLimit: int(cmp.Or(c.Hold, defaultHold)),
		Logger:      log,
	}
}

// timeZone returns the result of TimeZone, or nil.
func (c Config) timeZone(t *source.Table) *time.Location {
	if c.TimeZone == nil {
		return nil
	}
	return c.TimeZone(t)
}

const defaultHold = 32 << 20

// PositionMode selects the kind of the first position.
type PositionMode string

// The values of OUTBOXD_MYSQL_POSITION.
const (
	PositionAuto PositionMode = "auto"
	PositionGTID PositionMode = "gtid"
	PositionFile PositionMode = "file"
)

// Snapshot says which rows the initial snapshot publishes, and in which order.
type Snapshot struct {
	// Where is an SQL condition on the rows. If empty, all rows are published.
	Where string
	// OrderBy is a list of SQL expressions. If empty, the order is derived from the table's key.
	OrderBy string
	// Aggregate returns the columns that identify a row's aggregate. It returns none if each row is its own
	// aggregate, and known is false if no column identifies it. It may be nil.
	Aggregate func(*source.Table) (columns []string, known bool)
	// Timestamp returns the column that the records take their time from, or "". It may be nil.
	Timestamp func(*source.Table) string

	bestEffort bool // neither an unknown commit order nor a lost row is an error; see NewTemporary
}

// TableName is an unquoted table name.
type TableName struct{ Schema, Name string }

// String returns the name quoted for SQL.
func (t TableName) String() string { return sqltext.TableName(t).String() }
