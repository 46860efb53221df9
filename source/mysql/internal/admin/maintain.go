package admin

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/login"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/maintenance"
	"github.com/outboxd/outboxd/source/mysql/internal/session"
	"github.com/outboxd/outboxd/source/mysql/internal/table"
)

// Maintainer opens the sessions that purge or mark outbox rows. Its client's user must be allowed to change rows.
type Maintainer struct {
	Client   *client.Client
	Tables   *session.Tables
	Columns  table.Chooser
	TimeZone func(*source.Table) *time.Location // returns the configured zone of a table's timestamps, or nil

	inserts atomic.Pointer[insertOrigin] // see findOrigin
}

// Open opens a session. If the receiver has a separate maintenance user, reader belongs to the source with the
// connector's own user, which then reads the catalog. It must be a *Maintainer with the same server and tables.
// Otherwise reader is nil.
func (m *Maintainer) Open(ctx context.Context, reader *Maintainer) (_ database.Maintenance, err error) {
	if m.Columns == nil {
		return nil, errors.New("maintenance needs Config.Columns")
	}
	q, err := m.Client.Clone().Connect(ctx)
	if err != nil {
		if reader != nil { // there are two URLs, so say which one failed
			return nil, login.AboutURL("maintenance", err)
		}
		return nil, err
	}
	defer func() {
		if err != nil {
			q.Disconnect()
		}
	}()
	return m.openOn(ctx, q, reader, false)
}

// openOn is Open on a given connection, which it does not close if it fails. again says that it has been opened before.
func (m *Maintainer) openOn(ctx context.Context, q *client.Session, reader *Maintainer, again bool) (_ database.Maintenance, err error) {
	cfg := maintenance.Config{Tables: m.Tables.Named, Columns: m.Columns, ColumnZone: m.TimeZone, Catalog: q}
	cfg.Reopen = func(ctx context.Context) (database.Maintenance, error) { return m.openOn(ctx, q, reader, true) }
	catalogOwner := m // whose user has the replication privileges
	if reader != nil {
		if !slices.Equal(reader.Tables.Named, m.Tables.Named) {
			return nil, maintain.OtherDatabaseError()
		}
		catalogOwner = reader
		cfg.Catalog, err = reader.Client.Clone().Connect(ctx)
		if err != nil {
			return nil, err
		}
		defer cfg.Catalog.Disconnect()
		if err := requireSameServer(ctx, q, cfg.Catalog); err != nil {
			return nil, err
		}
	}

	cfg.Tenants, err = cfg.Catalog.ListTenants(ctx, m.Tables.Tenants)
	if err != nil {
		return nil, err
	}
	cfg.Doubt, err = catalogOwner.examineReplica(ctx, cfg.Catalog, cfg.Tenants, again)
	if err != nil {
		return nil, err
	}
	return maintenance.Open(ctx, q, cfg)
}

// requireSameServer fails unless both sessions are on one server. Comparing the servers' UUIDs would not do: MariaDB
// has none, and a copy of the data directory has the same.
func requireSameServer(ctx context.Context, q, other *client.Session) error {
	same, err := sharesLocks(ctx, q, other)
	if err != nil {
		return fmt.Errorf("compare the maintenance server with the source: %w", err)
	}
	if !same {
		return maintain.OtherDatabaseError()
	}
	return nil
}

// sharesLocks reports whether other sees a lock that q holds.
func sharesLocks(ctx context.Context, q, other *client.Session) (bool, error) {
	name := "outboxd/maintenance/" + rand.Text()
	if _, err := q.Query(ctx, "DO GET_LOCK(?, 0)", name); err != nil {
		return false, err
	}
	free, err := other.QueryValue(ctx, "SELECT IS_FREE_LOCK(?)", name)
	if err != nil {
		return false, err
	}
	if _, err := q.Query(ctx, "DO RELEASE_LOCK(?)", name); err != nil {
		return false, err
	}
	return free == "0", nil
}
