package admin

import (
	"context"
	"errors"
	"math/rand/v2"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/login"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/maintenance"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
)

// Maintainer opens the sessions in which delivered rows are marked and purged.
type Maintainer struct {
	Config    *session.Config
	Aggregate func(*source.Table) (columns []string, known bool)
	Dialer    *session.Dialer
	Tables    *session.Tables
}

// Open opens a session, for a source that also reads the log.
func (m *Maintainer) Open(ctx context.Context) (database.Maintenance, error) {
	return m.openSession(ctx, nil)
}

// OpenBeside opens a session, for a source that connects with OUTBOXD_MAINTENANCE_URL. reader belongs to the source
// that streams, and must reach the same database. It is nil if that source is not a Postgres one.
func (m *Maintainer) OpenBeside(ctx context.Context, reader *session.Dialer) (database.Maintenance, error) {
	return m.openSession(ctx, func(db *catalog.Conn) error { return requireSameDatabase(ctx, db, reader) })
}

// openSession takes a verify function if, and only if, the session uses OUTBOXD_MAINTENANCE_URL.
func (m *Maintainer) openSession(ctx context.Context, verify func(*catalog.Conn) error) (_ database.Maintenance, err error) {
	if m.Config.Columns == nil {
		return nil, errors.New("maintenance needs Config.Columns")
	}
	db, err := m.Dialer.Connect(ctx, maintenance.Settings())
	if err != nil {
		if verify != nil { // say which of the two URLs has failed
			err = login.AboutURL("maintenance", err)
		}
		return nil, err
	}
	defer func() {
		if err != nil {
			db.Close()
		}
	}()
	if verify != nil {
		if err := verify(db); err != nil {
			return nil, err
		}
	}

	cfg := maintenance.Config{
		Tables:     m.Tables.Resolve,
		Columns:    m.Config.Columns,
		ColumnZone: m.Config.ZoneOf,
		Aggregate:  m.Aggregate,
	}
	cfg.TimeZone, err = m.Dialer.Client.DefaultTimeZone(ctx)
	if err != nil {
		return nil, err
	}
	return maintenance.Open(ctx, db, cfg)
}

// CheckURL connects once. It reports only a parameter that the server rejects, which no retry can fix, and leaves other
// errors to OpenBeside.
func (m *Maintainer) CheckURL(ctx context.Context) error {
	db, err := m.Dialer.Connect(ctx, nil)
	if err == nil {
		db.Close()
		return nil
	}
	if client.RejectedParameter(err) {
		return login.AboutURL("maintenance", err)
	}
	return nil
}

// requireSameDatabase tests whether reader sees an advisory lock that db holds. Such a lock belongs to one database of
// one running server. The system identifier would not do: a restored backup or a promoted clone has the same.
func requireSameDatabase(ctx context.Context, db *catalog.Conn, reader *session.Dialer) error {
	if reader == nil {
		return maintain.OtherDatabaseError()
	}
	other, err := reader.Connect(ctx, nil)
	if err != nil {
		return err
	}
	defer other.Close()

	const operation = "compare the maintenance database with the source"
	key := rand.Int64()
	if _, err := db.Exec(ctx, "SELECT pg_advisory_lock($1)", key); err != nil {
		return client.Wrap(err, operation)
	}
	var free bool
	if err := other.QueryRow(ctx, "SELECT pg_try_advisory_lock($1)", key).Scan(&free); err != nil {
		return client.Wrap(err, operation)
	}
	if _, err := db.Exec(ctx, "SELECT pg_advisory_unlock($1)", key); err != nil {
		return client.Wrap(err, operation)
	}
	if free {
		return maintain.OtherDatabaseError()
	}
	return nil
}
