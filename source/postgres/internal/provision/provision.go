// Package provision creates, alters and drops the two objects that a connector has on the server: its publication and
// its replication slot.
//
// The publication always comes first, because a slot cannot use one that is newer than itself. Without
// OUTBOXD_AUTO_SETUP, a method that would create or alter an object returns a fault with the statement for the operator
// to run. The Check methods predict such a change or fault for `outboxd check`, and change nothing.
//
// A slot allows only one reader. Whoever holds the lease may therefore end a walsender that an earlier holder has left
// on it; see [Provisioner.ClaimSlot].
package provision

import (
	"context"
	"fmt"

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

// Provisioner works on the publication and the slot through one session, and lives as long as that. It is a plain
// value, so a caller may change its copy's Tables or AutoSetup.
type Provisioner struct {
	DB        *catalog.Conn
	Tables    []pgsql.Table
	AutoSetup bool
	Log       *zap.Logger

	client client.Client // set by Factory.On; only the methods for the slot need it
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

// setupNeeded returns the fault for a missing object that the operator must create with statements.
func setupNeeded(kind, name string, statements ...string) error {
	return fault.New(fault.CodeSetupNeeded, fault.ExitConfig, nil,
		fmt.Sprintf("%s %q does not exist and OUTBOXD_AUTO_SETUP is false", kind, name), fault.SQL("", statements...))
}
