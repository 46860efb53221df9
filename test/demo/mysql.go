package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"

	driver "github.com/go-sql-driver/mysql"

	"github.com/outboxd/outboxd/test/demo/orders"
)

// mysql is the database "shop" on a running MySQL server.
type mysql struct {
	addr string
	db   *sql.DB
}

// openMySQL creates the database, its tables, and a user with the privileges that outboxd needs.
func openMySQL(ctx context.Context, addr string) (*mysql, error) {
	config := driver.NewConfig()
	config.User = "root"
	config.Net = "tcp"
	config.Addr = addr
	config.MultiStatements = true
	admin, err := driver.NewConnector(config)
	if err != nil {
		return nil, err
	}
	server := sql.OpenDB(admin)
	defer func() { _ = server.Close() }()
	_, err = server.ExecContext(ctx, `
		CREATE DATABASE shop;
		CREATE USER outboxd IDENTIFIED BY 'outboxd';
		GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO outboxd;
		GRANT SELECT ON shop.* TO outboxd`)
	if err != nil {
		return nil, fmt.Errorf("create database and user: %w", err)
	}
	config.DBName = "shop"
	shop, err := driver.NewConnector(config)
	if err != nil {
		return nil, err
	}
	m := &mysql{addr: addr, db: sql.OpenDB(shop)}
	if _, err := m.db.ExecContext(ctx, orders.MySQL.Schema); err != nil {
		return nil, errors.Join(fmt.Errorf("create tables: %w", err), m.stop())
	}
	return m, nil
}

func (m *mysql) url() string { return "mysql://outboxd:outboxd@" + m.addr + "/shop" }
func (m *mysql) clientCommand() string {
	return "mysql -uroot " + strings.Replace("-h"+m.addr, ":", " -P", 1) + " shop"
}
func (m *mysql) shop() *orders.Service { return orders.New(m.db, orders.MySQL) }
func (m *mysql) stop() error           { return m.db.Close() }

func (m *mysql) jdbc() (address, user, password string) {
	return "jdbc:mysql://" + m.addr + "/shop", "root", ""
}

func (m *mysql) exec(ctx context.Context, statement string) error {
	_, err := m.db.ExecContext(ctx, statement)
	return err
}

func (m *mysql) committed(ctx context.Context) (all []row, err error) {
	const query = `SELECT id, aggregate_id, event_type, CAST(payload AS CHAR) FROM outbox ORDER BY id`
	err = m.forEachRow(ctx, query, func(rows *sql.Rows) error {
		var r row
		err := rows.Scan(&r.ID, &r.AggregateID, &r.EventType, &r.Payload)
		all = append(all, r)
		return err
	})
	return all, err
}

// rolledBack returns the gaps between the ids in the table.
func (m *mysql) rolledBack(ctx context.Context) (ids []int64, err error) {
	next := int64(1)
	err = m.forEachRow(ctx, `SELECT id FROM outbox ORDER BY id`, func(rows *sql.Rows) error {
		var id int64
		err := rows.Scan(&id)
		for ; next < id; next++ {
			ids = append(ids, next)
		}
		next = id + 1
		return err
	})
	return ids, err
}

// sample reads the binlog position after the rows, so every row precedes it.
func (m *mysql) sample(ctx context.Context) (s sample, err error) {
	err = m.forEachRow(ctx, `SELECT id FROM outbox`, func(rows *sql.Rows) error {
		var id int64
		err := rows.Scan(&id)
		s.ids = append(s.ids, id)
		return err
	})
	if err != nil {
		return s, err
	}
	var file, rest sql.RawBytes
	err = m.forEachRow(ctx, `SHOW BINARY LOG STATUS`, func(rows *sql.Rows) error {
		var pos int64
		if err := rows.Scan(&file, &pos, &rest, &rest, &rest); err != nil {
			return err
		}
		s.position, err = binlogPosition(string(file), pos)
		return err
	})
	return s, err
}

// confirmed parses outboxd's checkpoint, because MySQL does not track the position of its readers.
func (m *mysql) confirmed(ctx context.Context, checkpoint func(context.Context) (string, error)) (int64, error) {
	position, err := checkpoint(ctx)
	if err != nil {
		return 0, err
	}
	_, fields, _ := strings.Cut(position, "?")
	values, err := url.ParseQuery(fields)
	if err != nil {
		return 0, fmt.Errorf("read position %q: %w", position, err)
	}
	pos, err := strconv.ParseInt(values.Get("pos"), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("read position %q: %w", position, err)
	}
	return binlogPosition(values.Get("file"), pos)
}

func (m *mysql) disconnectReader(ctx context.Context) error {
	for {
		var id int64
		err := m.db.QueryRowContext(ctx, `SELECT id FROM information_schema.processlist
			WHERE user = 'outboxd' AND (command LIKE 'Binlog Dump%' OR command = 'Killed')`).Scan(&id)
		if errors.Is(err, sql.ErrNoRows) {
			return nil
		}
		if err != nil {
			return err
		}
		_ = m.exec(ctx, fmt.Sprintf("KILL %d", id)) // it may have ended meanwhile
		if err := sleep(ctx, 10*time.Millisecond); err != nil {
			return err
		}
	}
}

func (m *mysql) discardLog(ctx context.Context) (string, error) {
	if err := m.exec(ctx, `FLUSH BINARY LOGS`); err != nil {
		return "", err
	}
	var file, rest string
	if err := m.db.QueryRowContext(ctx, `SHOW BINARY LOG STATUS`).Scan(&file, &rest, &rest, &rest, &rest); err != nil {
		return "", err
	}
	return "Purged the binlog", m.exec(ctx, `PURGE BINARY LOGS TO '`+file+`'`)
}

// binlogPosition combines a binlog file's sequence number and an offset into one comparable number.
func binlogPosition(file string, pos int64) (int64, error) {
	number, err := strconv.ParseInt(file[strings.LastIndexByte(file, '.')+1:], 10, 32)
	if err != nil {
		return 0, fmt.Errorf("binlog name %q has no sequence number: %w", file, err)
	}
	return number<<40 | pos, nil // no file reaches 1 TiB
}

func (m *mysql) forEachRow(ctx context.Context, query string, scan func(*sql.Rows) error) error {
	rows, err := m.db.QueryContext(ctx, query)
	if err != nil {
		return fmt.Errorf("%s: %w", query, err)
	}
	defer func() { _ = rows.Close() }()
	for rows.Next() {
		if err := scan(rows); err != nil {
			return fmt.Errorf("%s: %w", query, err)
		}
	}
	return rows.Err()
}
