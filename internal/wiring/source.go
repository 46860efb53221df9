package wiring

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/config/preset"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/creation"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql"
	"github.com/outboxd/outboxd/source/postgres"
)

// Database is a source with the abilities that operator commands and workers need. The Postgres and MySQL
// sources have them all.
type Database interface {
	database.Source
	database.PositionValidator
	database.StartReporter
	database.LogScanner
	database.Lister
	database.Sampler
	database.Restarter
	database.Maintainer

	// Capabilities returns the abilities that have no exported method.
	Capabilities() database.Capabilities
	// CreationZones returns, by table, the time zones that its creation times may be in.
	CreationZones(ctx context.Context) (map[string][]*time.Location, error)
	// Check verifies the prerequisites of every run. It is read-only and safe beside a running instance.
	Check(ctx context.Context) []preflight.Result
	// CheckFirst verifies the additional prerequisites of a first start. Call it after Check has passed.
	// It is read-only too.
	CheckFirst(ctx context.Context, first database.First) []preflight.Result
	// Locate parses and validates a position given by an operator. stored is the checkpoint's current position. The
	// caller must hold the lease.
	Locate(ctx context.Context, text string, stored source.Position) (source.Position, error)
	// Statements returns the SQL that Setup runs, without connecting.
	Statements() []string
	// Setup creates missing objects and reports whether it created any.
	Setup(ctx context.Context) (created bool, err error)
}

// NewSource returns the configured source, for a caller that publishes nothing from the log. validate, if not nil, is
// called with the definition of each outbox table, and may reject it.
func (p *Parts) NewSource(validate func(*source.Table) error, log *zap.Logger) (Database, error) {
	return p.NewStreamSource(validate, database.StreamOptions{Amending: database.Amending{Lenient: true}}, log)
}

// NewStreamSource is NewSource for a source that takes the lease and reads the log.
func (p *Parts) NewStreamSource(validate func(*source.Table) error, o database.StreamOptions, log *zap.Logger) (Database, error) {
	var db Database
	var err error
	switch p.Source.Scheme {
	case "mysql", "mariadb":
		s := mysqlSource{columns: p.FindNewColumns()}
		s.Source, err = mysql.New(p.mysqlConfig(validate), log.Named("mysql"))
		db = s
	case "postgres":
		s := postgresSource{columns: p.FindNewColumns()}
		s.Source, err = postgres.New(p.postgresConfig(validate), log.Named("postgres"))
		db = s
	default:
		err = fmt.Errorf("unknown source %q", p.Source.Scheme)
	}
	if err != nil {
		return nil, err
	}
	o.HostIDs, o.Aggregates = p.hasHostIDs, p.aggregates
	if !p.IgnoresUpdates() {
		o.Amending.Columns = routing.EventColumns(p.Config)
	}
	db.Capabilities().Init(p.user.account, p.user.session, o)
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
func (p *Parts) NewPostgres(log *zap.Logger) (*postgres.Source, error) {
	db, err := p.NewSource(nil, log)
	if err != nil {
		return nil, err
	}
	return db.(postgresSource).Source, nil
}

// NewTemporarySource is NewSource for `outboxd dev`. The source keeps no state on the server.
func (p *Parts) NewTemporarySource(validate func(*source.Table) error, log *zap.Logger) (Database, error) {
	var temporary database.Source
	var err error
	if p.Source.MySQL() {
		temporary, err = mysql.NewTemporary(p.mysqlConfig(validate), log.Named("mysql"))
	} else {
		temporary, err = postgres.NewTemporary(p.postgresConfig(validate), log.Named("postgres"))
	}
	if err != nil {
		return nil, err
	}
	db := temporary.(Database) // both embed their usual source
	db.Capabilities().Init(p.user.account, p.user.session, database.StreamOptions{
		HostIDs:    p.hasHostIDs,
		Aggregates: p.aggregates,
		Amending:   database.Amending{Columns: routing.EventColumns(p.Config), Lenient: true},
	})
	return db, nil
}

// DescribePosition returns a position as the database's own tools show it: an LSN, a GTID set, or a file and offset.
// It returns an unrecognized position unchanged.
func DescribePosition(p source.Position) string {
	return cmp.Or(postgres.DescribePosition(p), mysql.DescribePosition(p), string(p))
}

func (p *Parts) mysqlConfig(validate func(*source.Table) error) mysql.Config {
	tables := make([]mysql.TableName, len(p.Tables))
	for i, t := range p.Tables {
		tables[i] = mysql.TableName{Schema: t.Schema, Name: t.Name}
	}
	return mysql.Config{
		URL:               p.user.URL,
		IAMToken:          p.iamToken(),
		Name:              p.Name,
		Tables:            tables,
		ServerID:          p.MySQL.ServerID,
		Place:             mysql.PositionMode(p.MySQL.Position),
		Hold:              p.BufferBytes,
		OnUpdate:          source.OnUpdate(p.OnUpdate),
		New:               source.Start(p.Start),
		WaitForVisibility: p.WaitForVisibility,
		Snapshot: mysql.Snapshot{
			Where:     p.Snapshot.Where,
			OrderBy:   p.Snapshot.OrderBy,
			Aggregate: p.aggregateColumns,
			Timestamp: p.timestampColumn,
		},
		Validate: validate,
		Columns:  routing.IDColumns(p.Config),
		TimeZone: p.timeZone,
	}
}

func (p *Parts) postgresConfig(validate func(*source.Table) error) postgres.Config {
	tables := make([]postgres.TableName, len(p.Tables))
	for i, t := range p.Tables {
		tables[i] = postgres.TableName{Schema: t.Schema, Name: t.Name}
	}
	return postgres.Config{
		URL:               p.user.URL,
		IAMToken:          p.iamToken(),
		Name:              p.Name,
		Tables:            tables,
		Slot:              p.Postgres.Slot,
		Publication:       p.Postgres.Publication,
		AutoSetup:         p.AutoSetup,
		MessagePrefix:     p.Postgres.MessagePrefix,
		Failover:          p.Postgres.Failover,
		WaitForStandby:    p.Postgres.WaitForStandby,
		OnUpdate:          source.OnUpdate(p.OnUpdate),
		New:               source.Start(p.Start),
		WaitForVisibility: p.WaitForVisibility,
		Snapshot: postgres.Snapshot{
			Where:     p.Snapshot.Where,
			OrderBy:   p.Snapshot.OrderBy,
			Aggregate: p.aggregateColumns,
			Timestamp: p.timestampColumn,
		},
		Validate: validate,
		Columns:  routing.IDColumns(p.Config),
		TimeZone: p.timeZone,
	}
}

// iamToken returns the function that creates an AWS IAM token, which replaces the password. It returns nil unless the
// user has IAM.
func (p *Parts) iamToken() func(ctx context.Context, addr, user string) (string, error) {
	if !p.user.IAM {
		return nil
	}
	return p.signer.RDSToken
}

// WarnUnlessCurrent logs a warning if the database is a replica that no longer receives the application's commits.
func WarnUnlessCurrent(ctx context.Context, db Database, log *zap.Logger) {
	check := db.Capabilities().CheckCurrent
	if check == nil {
		return
	}
	for _, warning := range check(ctx) {
		preflight.Log(log, warning)
	}
}

// CreationClocks returns a creation.Clock for each table, by source.Table.String, and logs the zones that it assumes.
// A row's creation time (database.Listed.Made or database.Candidate.Created) may be stored without a time zone. A command
// needs the table's clock to compare such a value with an instant:
//
//	clock.Instant(row.Made)              // when the row was created, in the configured or the most likely zone
//	!row.Made.Before(clock.Lower(since)) // it may have been created at since or later
//	!row.Made.Before(clock.Upper(since)) // it certainly was
func (p *Parts) CreationClocks(ctx context.Context, log *zap.Logger) (map[string]creation.Clock, error) {
	db, err := p.NewSource(nil, log)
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

func (p *Parts) aggregateColumns(t *source.Table) ([]string, bool) {
	router, err := routing.NewRouter(p.Config)
	if err != nil {
		return nil, false
	}
	return router.AggregateColumns(t)
}

// aggregates implements database.StreamOptions.Aggregates. Consumers see the order of one topic and key.
func (p *Parts) aggregates(t *source.Table) func(*source.Row) string {
	event, _ := p.EventOf(t.Schema, t.Name)
	router, err := routing.NewRouter(p.Config)
	if err != nil || preset.Named(event.Preset).OrderedIDs {
		return nil
	}
	return func(row *source.Row) string {
		if !router.Selects(row) {
			return ""
		}
		messages, err := router.Route([]source.Row{*row}, nil)
		if err != nil || messages[0].Key == nil {
			return ""
		}
		return messages[0].Topic + "/" + string(messages[0].Key)
	}
}

func (p *Parts) timestampColumn(t *source.Table) string {
	mapping, _ := routing.Describe(p.Config, t) // validation reports an unusable table
	return mapping.TimestampColumn
}

func (p *Parts) hasHostIDs(t *source.Table) (hostIDs, headerKeys bool) {
	event, _ := p.EventOf(t.Schema, t.Name)
	framework := preset.Named(event.Preset)
	return framework.HostIDs, strings.EqualFold(event.Columns.AggregateID, framework.Settings["COLUMN_AGGREGATE_ID"])
}

func (p *Parts) timeZone(t *source.Table) *time.Location {
	event, _ := p.EventOf(t.Schema, t.Name)
	return event.TimestampZone
}
