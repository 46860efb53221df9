package postgres

import (
	"cmp"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/silent"
	"github.com/outboxd/outboxd/source/login"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	"github.com/outboxd/outboxd/source/tenant"
)

// Config configures a Database. URL is a libpq connection URI. Tables may be empty if MessagePrefix is set. A table
// without a schema must be unique in the database. OnUpdate and Amending apply only if the publication includes updates.
// With Amending, a new publication does wherever that is safe.
type Config struct {
	database.Config

	// MessagePrefix selects the logical messages that are events. If it is empty, none are.
	MessagePrefix string
	// Slot and Publication are unquoted names.
	Slot, Publication string
	// Failover creates a slot that is synchronized to standbys (PostgreSQL 17 and newer).
	Failover bool
	// WaitForStandby makes a stream hold back each transaction until the synchronous standbys have flushed its commit.
	WaitForStandby bool
	// AutoSetup allows creating and altering the publication and the slot.
	AutoSetup bool
}

func (c Config) dialer(tenants *tenant.Selector, log *zap.Logger) *session.Dialer {
	return &session.Dialer{
		Client: client.Client{
			URL:         c.URL,
			Account:     c.Account,
			IAMToken:    c.IAMToken,
			Application: session.ApplicationPrefix + c.Name,
			Silent:      &silent.Hosts{},
			Log:         log,
		},
		Objects: catalog.Objects{
			Slot:           c.Slot,
			Publication:    c.Publication,
			Failover:       c.Failover,
			Tenants:        tenants,
			MessagePrefix:  c.MessagePrefix,
			AppliesUpdates: c.Amending.Columns != nil,
		},
		IdleInterval: c.IdleInterval,
		Awaited:      c.Awaited,
		Amending:     c.Amending,
		Kept:         cmp.Or(c.Session, new(login.Kept)),
	}
}

// splitTables separates the plain names from the patterns.
func (c Config) splitTables() (named []pgsql.Table, tenants *tenant.Selector) {
	for _, t := range c.Tables {
		named = append(named, pgsql.Table(t))
	}
	return tenant.Select(named)
}
