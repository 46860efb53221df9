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

// NewDatabase returns the configured database, for a caller that publishes nothing from the log. validate, if not nil, is
// called with the definition of each outbox table, and may reject it.
func (p *Parts) NewDatabase(validate func(*source.Table) error, log *zap.Logger) (database.Database, error) {
	cfg := p.databaseConfig(validate)
	cfg.Amending.Lenient = true
	return p.newDatabase(cfg, log)
}

// NewStreamingDatabase is NewDatabase for a caller that takes the lease and reads the log.
func (p *Parts) NewStreamingDatabase(validate func(*source.Table) error, o database.StreamOptions, log *zap.Logger) (database.Database, error) {
	cfg := p.databaseConfig(validate)
	cfg.StreamOptions = o
	return p.newDatabase(cfg, log)
}

func (p *Parts) newDatabase(cfg database.Config, log *zap.Logger) (db database.Database, err error) {
	switch p.Source.Scheme {
	case "mysql", "mariadb":
		db, err = mysql.New(p.mysqlConfig(cfg), log.Named("mysql"))
	case "postgres":
		db, err = postgres.New(p.postgresConfig(cfg), log.Named("postgres"))
	default:
		err = fmt.Errorf("unknown source %q", p.Source.Scheme)
	}
	if err != nil {
		return nil, err
	}
	return db, nil
}

// NewPostgres is NewDatabase for the commands that deal with slots and publications. The database must be Postgres.
func (p *Parts) NewPostgres(log *zap.Logger) (*postgres.Source, error) {
	db, err := p.NewDatabase(nil, log)
	if err != nil {
		return nil, err
	}
	return db.(*postgres.Source), nil
}

// NewTemporaryDatabase is NewDatabase for `outboxd dev`. It keeps no state on the server.
func (p *Parts) NewTemporaryDatabase(validate func(*source.Table) error, log *zap.Logger) (database.Database, error) {
	cfg := p.databaseConfig(validate)
	cfg.Amending.Lenient = true
	if p.Source.MySQL() {
		return mysql.NewTemporary(p.mysqlConfig(cfg), log.Named("mysql"))
	}
	return postgres.NewTemporary(p.postgresConfig(cfg), log.Named("postgres"))
}

// DescribePosition returns a position as the database's own tools show it: an LSN, a GTID set, or a file and offset.
// It returns an unrecognized position unchanged.
func DescribePosition(p source.Position) string {
	return cmp.Or(postgres.DescribePosition(p), mysql.DescribePosition(p), string(p))
}

func (p *Parts) databaseConfig(validate func(*source.Table) error) database.Config {
	cfg := database.Config{
		URL:      p.user.URL,
		Account:  p.user.account,
		IAMToken: p.iamToken(),
		Session:  p.user.session,

		Name:     p.Name,
		Validate: validate,
		Columns:  routing.IDColumns(p.Config),
		TimeZone: p.timeZone,

		New: source.Start(p.Start),
		Snapshot: database.SnapshotConfig{
			Where:      p.Snapshot.Where,
			OrderBy:    p.Snapshot.OrderBy,
			Aggregate:  p.aggregateColumns,
			Aggregates: p.aggregates,
			HostIDs:    p.hasHostIDs,
			Timestamp:  p.timestampColumn,
		},
		OnUpdate:          source.OnUpdate(p.OnUpdate),
		AddColumns:        p.FindNewColumns().AddTo,
		WaitForVisibility: p.WaitForVisibility,
		TablesWith:        p.TablesWith,
	}
	for _, t := range p.Tables {
		cfg.Tables = append(cfg.Tables, t.TableName)
	}
	if !p.IgnoresUpdates() {
		cfg.Amending.Columns = routing.EventColumns(p.Config)
	}
	return cfg
}

func (p *Parts) mysqlConfig(common database.Config) mysql.Config {
	return mysql.Config{Config: common, ServerID: p.MySQL.ServerID, Place: mysql.PositionMode(p.MySQL.Position), Hold: p.BufferBytes}
}

func (p *Parts) postgresConfig(common database.Config) postgres.Config {
	common.Amending.Hold = int(p.BufferBytes)
	return postgres.Config{
		Config:         common,
		Slot:           p.Postgres.Slot,
		Publication:    p.Postgres.Publication,
		AutoSetup:      p.AutoSetup,
		MessagePrefix:  p.Postgres.MessagePrefix,
		Failover:       p.Postgres.Failover,
		WaitForStandby: p.Postgres.WaitForStandby,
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
func WarnUnlessCurrent(ctx context.Context, db database.Database, log *zap.Logger) {
	if db, ok := db.(database.MySQL); ok {
		for _, warning := range db.CheckCurrent(ctx) {
			preflight.Log(log, warning)
		}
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
	db, err := p.NewDatabase(nil, log)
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

// aggregates implements database.SnapshotConfig.Aggregates. Consumers see the order of one topic and key.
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
