package temporary

import (
	"context"
	"fmt"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/lease"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/prereq"
	"github.com/outboxd/outboxd/source/postgres/internal/provision"
	"github.com/outboxd/outboxd/source/postgres/internal/replconn"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	pgsnapshot "github.com/outboxd/outboxd/source/postgres/internal/snapshot"
	"github.com/outboxd/outboxd/source/postgres/internal/stream"
)

// Source has the methods in which a temporary source differs from an ordinary one. Its slot belongs to a connection
// that does nothing else. Each stream reads a temporary copy of the slot, so the engine can reopen a stream as usual,
// for example to pass an event that Kafka has rejected.
type Source struct {
	Dialer        *session.Dialer
	Tables        *session.Tables
	Streamer      *stream.Streamer
	Inspector     *prereq.Inspector
	Provision     provision.Factory
	Snapshots     *pgsnapshot.Snapshotter
	Log           *zap.Logger
	ConnectorSlot string // the one that `outboxd run` would use

	lease              *lease.Lease
	mayHavePublication bool   // set before Begin creates the publication, so that cleanUp drops it
	dropSlot           func() // nil while there is no slot
}

// Acquire returns a lease whose release removes what Begin has created.
func (s *Source) Acquire(ctx context.Context, waiting func(holder string)) (database.Lease, error) {
	held, err := s.Streamer.Acquire(ctx, waiting)
	if err != nil {
		return nil, err
	}
	s.lease = held
	return lease.WithCleanUp(held, s.cleanUp), nil
}

// Begin creates the publication and the temporary slot, and returns the first position. If it succeeds, the replication
// connection stays open, because the slot lives only as long as that connection.
func (s *Source) Begin(ctx context.Context, first database.First) (_ source.Position, err error) {
	c, err := s.Dialer.ConnectBoth(ctx)
	if err != nil {
		return "", err
	}
	defer c.DB.Close()
	defer func() {
		if err != nil {
			c.Repl.Close() // which drops the slot
		}
	}()

	// A process that was killed, or lost its lease, leaves its publication behind. That publication would lack any
	// table that was recreated since, so it is dropped here and created again below.
	if err := provision.DropPublication(ctx, c.DB); err != nil {
		return "", explainDenial(err, c.DB)
	}
	if err := s.rejectConnector(ctx, c.DB, s.Tables.All()); err != nil {
		return "", err
	}
	if err := prereq.RejectUnpublishedChildren(ctx, c.DB, s.Tables.All(), s.Tables.Configured()); err != nil {
		return "", err
	}
	if err := s.Inspector.RequireUsableTenants(ctx, c.DB); err != nil {
		return "", err
	}
	plan, err := s.Snapshots.PlanFirstStart(ctx, c.DB, s.Tables.All(), first)
	if err != nil {
		return "", err
	}

	s.mayHavePublication = true
	pos, err := s.Provision.On(c.DB).FirstPosition(ctx, c.Repl.Identity) // creates the publication
	if err != nil {
		return "", explainDenial(err, c.DB)
	}
	slot, err := s.createSlot(ctx, c)
	if err != nil {
		return "", err
	}
	pos.LSN = slot.Start
	// Begin the snapshot of the existing rows, if the plan has one. The list of the rows left out is not needed.
	pos.Snapshot, _, err = plan.Apply(ctx, *s.Dialer, c.DB, slot)
	if err != nil {
		return "", err
	}
	s.dropSlot = session.InBackground(func(ctx context.Context) { s.keepSlot(ctx, c.Repl) })
	s.watchConnectors(s.Tables.All())
	return pos.Encode(), nil
}

// explainDenial rewrites the fault for a missing privilege. The usual advice is to have an administrator create the
// publication. That would not help a temporary source, which drops and creates its publication in every Begin.
func explainDenial(err error, db *catalog.Conn) error {
	if !fault.Is(err, fault.CodeGrantMissing) {
		return err
	}
	return fault.Config(fault.CodeGrantMissing,
		"Set OUTBOXD_SOURCE_URL to a superuser, or to the table's owner if that role has REPLICATION and may create objects in the database.", nil,
		"role %q may not create and drop the publication that outboxd dev needs", db.Role())
}

// watchConnectors gives up the lease, and with it the slot, if a real connector starts to publish the tables. The next
// Begin reports that connector.
func (s *Source) watchConnectors(tables []pgsql.Table) {
	d := *s.Dialer // a copy, because Acquire changes it
	s.lease.YieldToConnector(func(ctx context.Context) error {
		db, err := d.Connect(ctx, nil)
		if err != nil {
			return err
		}
		defer db.Close()
		return s.rejectConnector(ctx, db, tables)
	})
}

// rejectConnector returns a fault if the tables seem to be published through a permanent slot.
func (s *Source) rejectConnector(ctx context.Context, db *catalog.Conn, tables []pgsql.Table) error {
	slot, err := db.PermanentSlotFor(ctx, s.ConnectorSlot, tables)
	if err != nil {
		return err
	}
	if slot == "" {
		return nil
	}
	return database.Published(fmt.Sprintf("it has replication slot %q", slot))
}

func (s *Source) createSlot(ctx context.Context, c session.Conns) (replconn.CreatedSlot, error) {
	stopLogging := provision.LogBlockers(ctx, c.DB, c.Repl.PID(), s.Log)
	defer stopLogging()
	slot, err := c.Repl.OwnSlot(ctx, lease.IdleTimeout)
	return slot, client.Wrap(err, "create a temporary slot (this waits for open transactions)")
}

// keepSlot advances the slot as far as the streams have confirmed their copies of it, so that the server can release
// WAL. When ctx ends or advancing fails, it closes owner, which drops the slot. The next Open reports the loss.
func (s *Source) keepSlot(ctx context.Context, owner *replconn.Conn) {
	defer owner.Close()
	for retry.Sleep(ctx, stream.TemporaryInterval) == nil {
		if err := owner.FollowCopies(ctx); err != nil {
			s.Log.Debug("giving up the temporary slot", zap.Error(err))
			return
		}
	}
}

// cleanUp removes what Begin has created. Without the lease it keeps the publication, because another `outboxd dev` may
// have created it again.
func (s *Source) cleanUp(ctx context.Context, leased bool) error {
	s.Snapshots.CloseView() // ends the snapshot's transaction, whose locks would block a schema migration
	if s.dropSlot != nil {
		s.dropSlot()
		s.dropSlot = nil
	}
	if !s.mayHavePublication || !leased {
		return nil
	}
	s.mayHavePublication = false
	db, err := s.Dialer.Connect(ctx, nil)
	if err != nil {
		return err
	}
	defer db.Close()
	return provision.DropPublication(ctx, db)
}
