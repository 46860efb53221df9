package mysql

import (
	"cmp"
	"context"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/contract/tenant"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/mysql/internal/txn"
)

// shared is what the three parts of a Source (streamer, tableReader and admin) have in common: the configuration, the
// client and the tables. They all point to the same value, so each sees what another has learned about the server or
// the tenants. A tenant is a table that matches a pattern in OUTBOXD_TABLES.
type shared struct {
	cfg    Config
	log    *zap.Logger
	client *client.Client

	named  []sqltext.TableName // cfg.Tables without the patterns
	tables position.TableSet   // named, followed by the tenants that refreshTables last found
	roster *follow.Roster      // what is known about each tenant

	labelLocks []string // the user locks that accompany the lease; see leaseLabels

	// omitted are the tenants that a recovery leaves waiting; see tenant.Omitter.
	omitted []sqltext.TableName

	// Each of these has its own copy of the table list, which refreshTables keeps up to date.
	locator   position.Locator
	reader    binlogReader
	snapshots *snapshotter
}

func newShared(cfg Config, c *client.Client, log *zap.Logger) *shared {
	configured := make([]sqltext.TableName, len(cfg.Tables))
	for i, t := range cfg.Tables {
		configured[i] = sqltext.TableName{Schema: cmp.Or(t.Schema, c.Database()), Name: t.Name}
	}
	named, patterns := tenant.Select(configured)
	tables := position.TableSet{Names: named, Tenants: patterns, Server: &c.Server}

	locator := position.Locator{
		Tables:       tables,
		RequireGTIDs: cfg.Place == PositionGTID,
		ForceFile:    cfg.Place == PositionFile,
	}
	reader := binlogReader{
		client:            c,
		log:               log,
		silence:           cmp.Or(cfg.Silence, client.ReadTimeout),
		idleInterval:      cfg.IdleInterval,
		waitForVisibility: cfg.WaitForVisibility,
		unlogged:          new(unloggedTables),
		decoder: txn.Config{
			Tables:      named,
			Connector:   cfg.Name,
			OnUpdate:    cfg.OnUpdate,
			BufferLimit: int(cmp.Or(cfg.Hold, defaultHold)),
			Logger:      log,
		},
	}
	return &shared{
		cfg:     cfg,
		log:     log,
		client:  c,
		named:   named,
		tables:  tables,
		roster:  follow.NewRoster(cfg.Validate, cfg.Columns, log),
		locator: locator,
		reader:  reader,
		snapshots: &snapshotter{
			cfg:     cfg.Snapshot,
			log:     log,
			client:  c,
			tables:  named,
			locator: locator,
			reader:  reader,
			rows:    rowDescriber{columns: cfg.Columns, log: log},
			starts:  new(follow.Starts),
		},
	}
}

// currentTables returns the named tables, followed by the tenants that the catalog shows to this user.
func (s *shared) currentTables(ctx context.Context, q *client.Session) ([]sqltext.TableName, error) {
	tenants, err := q.ListTenants(ctx, s.tables.Tenants)
	return slices.Concat(s.named, except(tenants, s.omitted)), err
}

// refreshTables lists the tenants again, and updates every copy of the table list. Without patterns it does nothing.
func (s *shared) refreshTables(ctx context.Context) error {
	if s.tables.Tenants == nil {
		return nil
	}
	q, err := s.client.Refresh(ctx)
	if err != nil {
		return err
	}
	defer q.Disconnect()
	tables, err := s.currentTables(ctx, q)
	if err != nil {
		return err
	}

	s.tables.Names = tables
	s.locator.Tables.Names = tables
	s.reader.decoder.Tables = tables
	s.snapshots.tables = tables
	s.snapshots.locator = s.locator
	s.snapshots.reader = s.reader
	return nil
}

// catalogTenants returns the tenants that refreshTables has found.
func (s *shared) catalogTenants() []sqltext.TableName { return s.tables.Names[len(s.named):] }

// listedTables returns the configured tables that a stream opened at a position reads from the binlog.
func (s *shared) listedTables(at position.Position) []sqltext.TableName {
	at, _ = s.tables.Prune(at)          // without the tables that are no longer configured
	listed, _ := s.tables.Partition(at) // without those that are new in the configuration
	return listed
}

// configuredZone returns the result of Config.TimeZone, or nil.
func (s *shared) configuredZone(t *source.Table) *time.Location {
	if s.cfg.TimeZone == nil {
		return nil
	}
	return s.cfg.TimeZone(t)
}

// publicName returns a table's name as other packages see it, in source.Table.String. t must be spelled as in the
// binlog.
func publicName(t sqltext.TableName) string {
	return (&source.Table{Schema: t.Schema, Name: t.Name}).String()
}

// cursorTableName returns the name of a table in a snapshot's cursor.
func cursorTableName(t snapshot.Table) sqltext.TableName {
	return sqltext.TableName{Schema: t.Schema, Name: t.Name}
}

func nameOf(t *source.Table) sqltext.TableName {
	return sqltext.TableName{Schema: t.Schema, Name: t.Name}
}

// except returns a copy of tables without those in excluded.
func except(tables, excluded []sqltext.TableName) []sqltext.TableName {
	return slices.DeleteFunc(slices.Clone(tables), func(t sqltext.TableName) bool {
		return slices.Contains(excluded, t)
	})
}
