// Package components builds what a configuration describes.
package components

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/contract/capability"
	"github.com/outboxd/outboxd/internal/contract/creation"
	"github.com/outboxd/outboxd/internal/contract/finding"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql"
	"github.com/outboxd/outboxd/source/postgres"
)

// Database is a source with the abilities that operator commands and workers need. The Postgres and MySQL
// sources have them all.
type Database interface {
	source.Source
	source.PositionValidator
	source.StartReporter
	source.LogScanner
	source.Lister
	source.Sampler
	source.Restarter
	source.Maintainer

	// Capabilities returns the abilities that have no exported method.
	Capabilities() capability.Source
	// CreationZones returns, by table, the time zones that its creation times may be in.
	CreationZones(ctx context.Context) (map[string][]*time.Location, error)
	// Check verifies the prerequisites of every run. It is read-only and safe beside a running instance.
	Check(ctx context.Context) []preflight.Result
	// CheckFirst verifies the additional prerequisites of a first start. Call it after Check has passed.
	// It is read-only too.
	CheckFirst(ctx context.Context, first source.First) []preflight.Result
	// Locate parses and validates a position given by an operator. stored is the checkpoint's current position. The
	// caller must hold the lease.
	Locate(ctx context.Context, text string, stored source.Position) (source.Position, error)
	// Statements returns the SQL that Setup runs, without connecting.
	Statements() []string
	// Setup creates missing objects and reports whether it created any.
	Setup(ctx context.Context) (created bool, err error)
}

// NewSource returns the configured source, authenticated with credentials. validate, if not nil, is called with the
// definition of each outbox table, and may reject it.
func NewSource(c *config.Config, credentials config.Login, validate func(*source.Table) error, log *zap.Logger) (Database, error) {
	var db Database
	var err error
	switch c.Source.Scheme {
	case "mysql", "mariadb":
		s := mysqlSource{columns: FindNewColumns(c, credentials)}
		s.Source, err = mysql.New(mysqlConfig(c, credentials, validate), log.Named("mysql"))
		db = s
	case "postgres":
		s := postgresSource{columns: FindNewColumns(c, credentials)}
		s.Source, err = postgres.New(postgresConfig(c, credentials, validate), log.Named("postgres"))
		db = s
	default:
		err = fmt.Errorf("unknown source %q", c.Source.Scheme)
	}
	if err != nil {
		return nil, err
	}
	useAccount(db, credentials)
	return db, nil
}

// mysqlSource and postgresSource let the commands see the rows of the log as the engine does, with their new columns.
type (
	mysqlSource struct {
		*mysql.Source
		columns *NewColumns
	}
	postgresSource struct {
		*postgres.Source
		columns *NewColumns
	}
)

func (s mysqlSource) Unread(ctx context.Context, from source.Position, mark string, take func([]source.Row) error) error {
	return s.Source.Unread(ctx, from, mark, s.columns.before(ctx, take))
}

func (s postgresSource) Unread(ctx context.Context, from source.Position, mark string, take func([]source.Row) error) error {
	return s.Source.Unread(ctx, from, mark, s.columns.before(ctx, take))
}

// NewPostgres is NewSource for the commands that deal with slots and publications. The source must be Postgres.
func NewPostgres(c *config.Config, credentials config.Login, log *zap.Logger) (*postgres.Source, error) {
	db, err := postgres.New(postgresConfig(c, credentials, nil), log.Named("postgres"))
	if err != nil {
		return nil, err
	}
	useAccount(db, credentials)
	return db, nil
}

// NewTemporarySource is NewSource for `outboxd dev`. The source keeps no state on the server.
func NewTemporarySource(c *config.Config, validate func(*source.Table) error, log *zap.Logger) (Database, error) {
	credentials := c.Source.Login
	var temporary source.Source
	var err error
	if c.Source.MySQL() {
		temporary, err = mysql.NewTemporary(mysqlConfig(c, credentials, validate), log.Named("mysql"))
	} else {
		temporary, err = postgres.NewTemporary(postgresConfig(c, credentials, validate), log.Named("postgres"))
	}
	if err != nil {
		return nil, err
	}
	db := temporary.(Database) // both embed their usual source
	useAccount(db, credentials)
	return db, nil
}

// useAccount makes db reread its user and password for each connection, and share a session with their other users.
func useAccount(db Database, credentials config.Login) {
	if credentials.Account != nil {
		db.Capabilities().UseAccount(credentials.Account)
	}
	if credentials.Kept != nil {
		db.Capabilities().ShareSession(credentials.Kept)
	}
}

// ReuseConnections lets consecutive calls of db share a connection, until stop is called. stop may be called again.
func ReuseConnections(db Database) (stop func()) {
	return db.Capabilities().ReuseConnections()
}

// DescribePosition returns a position as the database's own tools show it: an LSN, a GTID set, or a file and offset.
// It returns an unrecognized position unchanged.
func DescribePosition(p source.Position) string {
	return cmp.Or(postgres.DescribePosition(p), mysql.DescribePosition(p), string(p))
}

func mysqlConfig(c *config.Config, credentials config.Login, validate func(*source.Table) error) mysql.Config {
	tables := make([]mysql.TableName, len(c.Tables))
	for i, t := range c.Tables {
		tables[i] = mysql.TableName{Schema: t.Schema, Name: t.Name}
	}
	return mysql.Config{
		URL:               credentials.URL,
		IAMToken:          iamToken(c, credentials),
		Name:              c.Name,
		Tables:            tables,
		ServerID:          c.MySQL.ServerID,
		Place:             mysql.PositionMode(c.MySQL.Position),
		Hold:              c.BufferBytes,
		OnUpdate:          source.OnUpdate(c.OnUpdate),
		New:               source.Start(c.Start),
		WaitForVisibility: c.WaitForVisibility,
		Snapshot: mysql.Snapshot{
			Where:     c.Snapshot.Where,
			OrderBy:   c.Snapshot.OrderBy,
			Aggregate: aggregateColumns(c),
			Timestamp: timestampColumn(c),
		},
		Validate: validate,
		Columns:  routing.IDColumns(c),
		TimeZone: timeZone(c),
	}
}

func postgresConfig(c *config.Config, credentials config.Login, validate func(*source.Table) error) postgres.Config {
	tables := make([]postgres.TableName, len(c.Tables))
	for i, t := range c.Tables {
		tables[i] = postgres.TableName{Schema: t.Schema, Name: t.Name}
	}
	return postgres.Config{
		URL:               credentials.URL,
		IAMToken:          iamToken(c, credentials),
		Name:              c.Name,
		Tables:            tables,
		Slot:              c.Postgres.Slot,
		Publication:       c.Postgres.Publication,
		AutoSetup:         c.AutoSetup,
		MessagePrefix:     c.Postgres.MessagePrefix,
		Failover:          c.Postgres.Failover,
		WaitForStandby:    c.Postgres.WaitForStandby,
		OnUpdate:          source.OnUpdate(c.OnUpdate),
		New:               source.Start(c.Start),
		WaitForVisibility: c.WaitForVisibility,
		Snapshot: postgres.Snapshot{
			Where:     c.Snapshot.Where,
			OrderBy:   c.Snapshot.OrderBy,
			Aggregate: aggregateColumns(c),
			Timestamp: timestampColumn(c),
		},
		Validate: validate,
		Columns:  routing.IDColumns(c),
		TimeZone: timeZone(c),
	}
}

// iamToken returns the function that creates an AWS IAM token, which replaces the password. It returns nil unless the
// credentials select IAM.
func iamToken(c *config.Config, credentials config.Login) func(ctx context.Context, addr, user string) (string, error) {
	if !credentials.IAM {
		return nil
	}
	return c.AWS.RDSToken
}

// WarnUnlessCurrent logs a warning if the database is a replica that no longer receives the application's commits.
func WarnUnlessCurrent(ctx context.Context, db Database, log *zap.Logger) {
	check := db.Capabilities().CheckCurrent
	if check == nil {
		return
	}
	for _, warning := range check(ctx) {
		finding.Log(log, warning)
	}
}

// CreationClocks returns a creation.Clock for each table, by source.Table.String, and logs the zones that it assumes.
// A row's creation time (source.Listed.Made or source.Candidate.Created) may be stored without a time zone. A command
// needs the table's clock to compare such a value with an instant:
//
//	clock.Instant(row.Made)              // when the row was created, in the configured or the most likely zone
//	!row.Made.Before(clock.Lower(since)) // it may have been created at since or later
//	!row.Made.Before(clock.Upper(since)) // it certainly was
func CreationClocks(ctx context.Context, c *config.Config, credentials config.Login, log *zap.Logger) (map[string]creation.Clock, error) {
	db, err := NewSource(c, credentials, nil, log) // nil: the tables are not validated
	if err != nil {
		return nil, err
	}
	zones, err := db.CreationZones(ctx)
	clocks := map[string]creation.Clock{}
	for table, candidates := range zones {
		clocks[table] = creation.FromCandidates(candidates)
	}
	return clocks, err
}

// aggregateColumns returns a function for the sources' Snapshot.Aggregate.
func aggregateColumns(c *config.Config) func(*source.Table) ([]string, bool) {
	return func(t *source.Table) ([]string, bool) {
		router, err := routing.NewRouter(c)
		if err != nil {
			return nil, false
		}
		return router.AggregateColumns(t)
	}
}

// timestampColumn returns a function for the sources' Snapshot.Timestamp.
func timestampColumn(c *config.Config) func(*source.Table) string {
	return func(t *source.Table) string {
		_, name, _ := routing.IDColumns(c)(t) // validation reports an unusable table
		return name
	}
}

// timeZone returns a function for the sources' Config.TimeZone.
func timeZone(c *config.Config) func(*source.Table) *time.Location {
	return func(t *source.Table) *time.Location {
		event, _ := c.EventOf(t.Schema, t.Name)
		return event.TimestampZone
	}
}
