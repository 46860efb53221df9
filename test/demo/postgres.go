package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	embeddedpostgres "github.com/fergusstrange/embedded-postgres"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/outboxd/outboxd/test/demo/orders"
)

// postgres is a Postgres server in the demo's working directory.
type postgres struct {
	address string
	port    uint32
	server  *embeddedpostgres.EmbeddedPostgres
	pool    *pgxpool.Pool
	db      *sql.DB
}

// startPostgres unpacks Postgres into work, starts it and creates the tables. It
// downloads the archive from repository (Maven Central if empty) and keeps it in
// cache. The server logs to a file in work.
func startPostgres(ctx context.Context, work, cache, repository string) (_ *postgres, err error) {
	unsetLibpqEnv()
	port, err := freePort()
	if err != nil {
		return nil, err
	}
	log, err := os.Create(filepath.Join(work, "postgres.log"))
	if err != nil {
		return nil, err
	}
	config := embeddedpostgres.DefaultConfig().
		Version(embeddedpostgres.V18).
		Port(port).
		Database("shop").
		CachePath(cache).
		RuntimePath(filepath.Join(work, "postgres")).
		Locale("C").Encoding("UTF8").
		Logger(log).
		StartParameters(map[string]string{
			"wal_level":               "logical", // the one setting that outboxd needs
			"listen_addresses":        "localhost",
			"unix_socket_directories": "",
		})
	if repository != "" {
		config = config.BinaryRepositoryURL(repository)
	}
	p := &postgres{
		address: fmt.Sprintf("postgres://postgres:postgres@localhost:%d/shop?sslmode=disable", port),
		port:    port,
		server:  embeddedpostgres.NewDatabase(config),
	}
	started := make(chan error, 1)
	go func() { started <- p.server.Start() }()
	select {
	case err := <-started:
		if err != nil {
			return nil, err
		}
		if err := p.open(ctx); err != nil {
			return nil, errors.Join(err, p.stop())
		}
		return p, nil
	case <-ctx.Done():
	}

	// A download can be abandoned, but a server that is starting must be stopped.
	if _, err := os.Stat(filepath.Join(work, "postgres", "bin", "pg_ctl")); err != nil {
		return nil, context.Cause(ctx)
	}
	if err := <-started; err == nil {
		return nil, errors.Join(context.Cause(ctx), p.stop())
	}
	return nil, context.Cause(ctx)
}

func (p *postgres) open(ctx context.Context) (err error) {
	p.pool, err = pgxpool.New(ctx, p.address)
	if err != nil {
		return err
	}
	p.db = stdlib.OpenDBFromPool(p.pool)
	if _, err := p.db.ExecContext(ctx, orders.Postgres.Schema); err != nil {
		return fmt.Errorf("create tables: %w", err)
	}
	return nil
}

func (p *postgres) url() string           { return p.address }
func (p *postgres) clientCommand() string { return "psql '" + p.address + "'" }
func (p *postgres) shop() *orders.Service { return orders.New(p.db, orders.Postgres) }

func (p *postgres) jdbc() (address, user, password string) {
	return fmt.Sprintf("jdbc:postgresql://localhost:%d/shop", p.port), "postgres", "postgres"
}

func (p *postgres) stop() error {
	if p.db != nil {
		_ = p.db.Close()
	}
	if p.pool != nil {
		p.pool.Close()
	}
	if err := p.server.Stop(); err != nil {
		return fmt.Errorf("stop Postgres: %w", err)
	}
	return nil
}

func (p *postgres) exec(ctx context.Context, statement string) error {
	_, err := p.db.ExecContext(ctx, statement)
	return err
}

func (p *postgres) committed(ctx context.Context) ([]row, error) {
	rows, err := p.pool.Query(ctx, `SELECT id, aggregate_id, event_type, payload::text FROM outbox ORDER BY id`)
	if err != nil {
		return nil, fmt.Errorf("read the outbox: %w", err)
	}
	return pgx.CollectRows(rows, pgx.RowToStructByPos[row])
}

func (p *postgres) rolledBack(ctx context.Context) ([]int64, error) {
	rows, err := p.pool.Query(ctx, `
		SELECT allocated FROM outbox_id_seq, generate_series(1, last_value) AS allocated
		WHERE NOT EXISTS (SELECT FROM outbox WHERE id = allocated)`)
	if err != nil {
		return nil, fmt.Errorf("read the sequence of the outbox: %w", err)
	}
	return pgx.CollectRows(rows, pgx.RowTo[int64])
}

// sample reads the WAL position after the rows, so every row precedes it.
func (p *postgres) sample(ctx context.Context) (s sample, err error) {
	err = p.pool.QueryRow(ctx, `
		WITH seen AS MATERIALIZED (SELECT array_agg(id) AS ids FROM outbox)
		SELECT coalesce(ids, '{}'), (pg_current_wal_insert_lsn() - '0/0')::bigint FROM seen`).Scan(&s.ids, &s.position)
	if err != nil {
		return s, fmt.Errorf("read the WAL position: %w", err)
	}
	return s, nil
}

// confirmed waits until the server's only replication slot is inactive and returns its confirmed LSN.
func (p *postgres) confirmed(ctx context.Context, _ func(context.Context) (string, error)) (int64, error) {
	for {
		var active bool
		var lsn int64
		err := p.pool.QueryRow(ctx, `
			SELECT active, (confirmed_flush_lsn - '0/0')::bigint FROM pg_replication_slots`).Scan(&active, &lsn)
		if err != nil {
			return 0, fmt.Errorf("read the replication slot: %w", err)
		}
		if !active {
			return lsn, nil
		}
		if err := sleep(ctx, 10*time.Millisecond); err != nil {
			return 0, err
		}
	}
}

func (p *postgres) disconnectReader(ctx context.Context) error {
	return p.exec(ctx, `SELECT pg_terminate_backend(active_pid, 60000) FROM pg_replication_slots`)
}

func (p *postgres) discardLog(ctx context.Context) (string, error) {
	const drop = `SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots`
	return "Dropped the replication slot", p.exec(ctx, drop)
}

// unsetLibpqEnv removes the PG* variables, which could point clients at another server.
func unsetLibpqEnv() {
	for _, entry := range os.Environ() {
		if name, _, _ := strings.Cut(entry, "="); strings.HasPrefix(name, "PG") {
			_ = os.Unsetenv(name)
		}
	}
}

// freePort returns an unused TCP port.
func freePort() (uint32, error) {
	l, err := net.Listen("tcp", "localhost:0")
	if err != nil {
		return 0, fmt.Errorf("find a free port: %w", err)
	}
	defer l.Close()
	return uint32(l.Addr().(*net.TCPAddr).Port), nil
}
