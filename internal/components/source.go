// Package components builds the source, checkpoint store, router and Kafka settings that a configuration describes.
// The running connector and the operator commands share it. Nothing here opens a connection.
package components

import (
	"context"
	"fmt"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql"
	"github.com/outboxd/outboxd/source/postgres"
)

// Database is what the commands ask of a source beside reading.
type Database interface {
	source.Source
	// Check tries what any run needs. It changes nothing and is safe beside a running instance.
	Check(ctx context.Context) []preflight.Result
	// CheckFirst tries what a first start needs beside that, and decides by. It comes
	// behind a Check without a failure, and is as safe.
	CheckFirst(ctx context.Context, first source.First) []preflight.Result
	// Locate gives the position that text names, after judging it; the lease must be held.
	Locate(ctx context.Context, text string, held source.Position) (source.Position, error)
	// Statements is the SQL of Setup; it connects to nothing.
	Statements() []string
	// Setup makes what is missing, and reports whether anything was.
	Setup(ctx context.Context) (made bool, err error)
}

func NewSource(c *config.Config, login config.Login, validate func(*source.Table) error, log *zap.Logger) (Database, error) {
	switch c.Source.Scheme {
	case "mysql", "mariadb":
		cfg := mysqlConfig(c, login)
		cfg.Validate = validate
		return mysql.New(cfg, log.Named("mysql"))
	case "postgres":
		cfg := postgresConfig(c, login)
		cfg.Validate = validate
		return postgres.New(cfg, log.Named("postgres"))
	default:
		return nil, fmt.Errorf("build source: %q is not known", c.Source.Scheme)
	}
}

func mysqlConfig(c *config.Config, login config.Login) mysql.Config {
	tables := make([]mysql.TableName, len(c.Tables))
	for i, t := range c.Tables {
		tables[i] = mysql.TableName{Schema: t.Schema, Name: t.Name}
	}
	return mysql.Config{
		URL: login.URL, User: login.User, Password: login.Password, Name: c.Name, Tables: tables,
		ServerID: c.MySQL.ServerID, Place: mysql.PlaceMode(c.MySQL.Position), Hold: c.BufferBytes, OnUpdate: source.OnUpdate(c.OnUpdate),
		New:      source.Start(c.Start),
		Snapshot: mysql.Snapshot{Where: c.Snapshot.Where, OrderBy: c.Snapshot.OrderBy, Aggregate: aggregateOf(c)},
	}
}

func postgresConfig(c *config.Config, login config.Login) postgres.Config {
	tables := make([]postgres.TableName, len(c.Tables))
	for i, t := range c.Tables {
		tables[i] = postgres.TableName{Schema: t.Schema, Name: t.Name}
	}
	return postgres.Config{
		URL: login.URL, User: login.User, Password: login.Password, Name: c.Name, Tables: tables,
		Slot: c.Postgres.Slot, Publication: c.Postgres.Publication, AutoSetup: c.AutoSetup,
		MessagePrefix: c.Postgres.MessagePrefix,
		Failover:      c.Postgres.Failover, OnUpdate: source.OnUpdate(c.OnUpdate),
		New:      source.Start(c.Start),
		Snapshot: postgres.Snapshot{Where: c.Snapshot.Where, OrderBy: c.Snapshot.OrderBy, Aggregate: aggregateOf(c)},
	}
}

// DescribePosition returns a position as the database's own tools show it: an LSN, a GTID set, or a file and offset.
func DescribePosition(p source.Position) string { return string(p) }
