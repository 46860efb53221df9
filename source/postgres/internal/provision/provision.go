package provision

import (
	"context"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/replconn"
	"github.com/outboxd/outboxd/source/postgres/internal/resume"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
)

// Provisioner creates and alters the publication and the slot, or reports the SQL to do so if
// autoSetup is off. It lives as long as its connection.
type Provisioner struct {
	DB        *catalog.Conn
	Tables    []pgsql.Table
	AutoSetup bool
	client    client.Client
	Log       *zap.Logger
}

// Factory makes the Provisioners of a source.
type Factory struct {
	Dialer    *session.Dialer
	Tables    *session.Tables
	AutoSetup bool
	Log       *zap.Logger
}

// On returns a Provisioner that uses db, for the source's tables as they are now.
func (f Factory) On(db *catalog.Conn) Provisioner {
	return Provisioner{DB: db, Tables: f.Tables.All(), AutoSetup: f.AutoSetup, client: f.Dialer.Client, Log: f.Log}
}

// FirstPosition ensures that the publication exists and returns a position that lacks only its LSN.
func (p Provisioner) FirstPosition(ctx context.Context, id replconn.Identity) (position.Position, error) {
	pub, _, err := p.EnsurePublication(ctx)
	if err != nil {
		return position.Position{}, err
	}
	return resume.ValidatedPosition(ctx, p.DB, id, pub, p.Tables)
}

// setupNeeded returns the fault for a missing object that the operator must create with statement.
func setupNeeded(kind, name, statement string) error {
	return fault.Config(fault.CodeSetupNeeded, statement, nil,
		"%s %q does not exist and OUTBOXD_AUTO_SETUP is false", kind, name)
}
