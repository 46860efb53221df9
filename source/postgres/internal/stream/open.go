package stream

import (
	"context"
	"slices"

	"github.com/jackc/pglogrepl"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/hidden"
	"github.com/outboxd/outboxd/source/postgres/internal/pgoutput"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/provision"
	"github.com/outboxd/outboxd/source/postgres/internal/replconn"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	pgsnapshot "github.com/outboxd/outboxd/source/postgres/internal/snapshot"
	"github.com/outboxd/outboxd/source/postgres/internal/validate"
	"github.com/outboxd/outboxd/source/snapshot"
	"github.com/outboxd/outboxd/source/tenant"
)

// Open returns the stream that continues from a saved position. The position lists the tables that it covers, which may
// no longer be the configured ones. The first case that applies decides what the stream does:
//
//	the tenants have changed          yields an updated position
//	tables were being added           resumes adding them
//	the position has a snapshot       finishes the snapshot
//	tables were added to the config   begins adding them
//	tables were only removed          yields a position without them
//	nothing has changed               reads the WAL
//
// The stream that only yields a position is follow.MoveTo. The engine saves that position, and calls Open again.
func (s *Streamer) Open(ctx context.Context, from source.Position) (database.Stream, error) {
	c, err := s.Dialer.BorrowBoth(ctx)
	s.stopKeeping() // the stream's monitor opens the next one
	if err != nil {
		return nil, err
	}
	defer c.Close()
	if err := s.lease.cancelIfMoved(c.DB); err != nil {
		return nil, err
	}
	if err := s.Inspector.StandbyNames().RequireUnmatched(ctx, c.DB); err != nil {
		return nil, err
	}
	if err := (hidden.Updates{Dialer: s.Dialer}).RequireUnmarkedOn(ctx, c.DB, from); err != nil {
		return nil, err
	}
	o := opener{
		Streamer:    s,
		Conns:       c,
		dialer:      *s.Dialer,
		tables:      s.Tables.All(),
		gates:       s.gates(),
		validator:   s.Positions.Validator(c),
		provisioner: s.Provision.On(c.DB),
	}

	var updated source.Position // from with the current tenants, if they have changed
	if c.DB.Tenants != nil {
		o.tenants = s.newTenantWatch()
		updated, err = tenantUpdater{&o}.update(ctx, from)
		if err != nil {
			return nil, err
		}
		o.provisioner.Tables = slices.DeleteFunc(slices.Clone(o.tables), o.tenants.isGone)
	}
	if err := o.noteUncaptured(ctx, from); err != nil {
		return nil, err
	}

	if updated != "" {
		return follow.MoveTo(updated), nil
	}
	if pair, ok := snapshot.ParsePair(from); ok {
		return o.resumeAddingTables(ctx, pair)
	}
	return o.open(ctx, from)
}

// opener assembles one stream. It lives for one call to Open.
type opener struct {
	*Streamer
	session.Conns
	dialer      session.Dialer // a copy for the stream's goroutines, because Acquire changes the Streamer's
	tables      []pgsql.Table  // all configured tables; a position may cover fewer
	gates       gates
	validator   validate.Validator
	provisioner provision.Provisioner
	tenants     *tenantWatch // nil without patterns
	onlyWAL     bool         // no snapshot and no addition of tables is in progress
}

// open handles the last four cases of Open, in which the position is not a pair.
func (o *opener) open(ctx context.Context, from source.Position) (database.Stream, error) {
	pos, added, err := o.loadRestricted(ctx, from)
	if err != nil {
		return nil, err
	}
	restricted := pos.Encode() // the saved position without the removed tables, before validation updates it
	onlyRemoves := len(added) == 0 && len(session.ListedTables(pos)) < len(contentsOf(from).Tables)
	pos, err = o.validateAndClaim(ctx, pos)
	if err != nil {
		return nil, err
	}
	if pos.Snapshot != nil {
		return o.streamSnapshot(ctx, pos, added)
	}
	// A removal is saved at once. While the checkpoint lists a table, standbys and commands assume that it is read.
	if onlyRemoves {
		return follow.MoveTo(restricted), nil
	}

	o.Snapshots.Progress().Store(nil) // another process may have finished a snapshot that this one began
	if len(added) > 0 {
		return o.addTables(ctx, pos, added)
	}
	o.Snapshots.CloseView()
	o.onlyWAL = true
	wal, err := o.openLog(ctx, pos.WithSnapshot(nil), pos.LSN)
	if err != nil {
		return nil, err
	}
	return wal, nil
}

// loadRestricted parses a stored position and removes the tables that are no longer configured. It also returns the
// configured tables that the position does not cover.
func (o *opener) loadRestricted(ctx context.Context, stored source.Position) (pos position.Position, added []pgsql.Table, err error) {
	pos, err = validate.Load(ctx, o.DB, stored, o.tables)
	if err != nil {
		return pos, nil, err
	}
	pos.Patterns = o.DB.Tenants.Within(pos.Patterns).Encode() // keep only those that are still configured
	pos, added, removed := pos.Restrict(o.tables)
	for _, t := range removed {
		o.Log.Warn(snapshot.MsgTableRemoved, zap.Stringer("table", t), zap.Stringer("lsn", pos.LSN))
	}
	return pos, added, nil
}

// validateAndClaim validates pos and frees the slot for this process, which holds the lease. It ignores an
// interruption, which tenantUpdater has recorded and reported.
func (o *opener) validateAndClaim(ctx context.Context, pos position.Position) (position.Position, error) {
	pos, err := o.validator.Position(ctx, pos, pos.Tables(o.tables))
	if tenant.ExceptInterruption(err) != nil {
		return pos, err
	}
	return pos, o.provisioner.ClaimSlot(ctx, o.Repl)
}

// openLog streams the tables that pos covers, starting at pos. The server may release the WAL before confirmed.
func (o *opener) openLog(ctx context.Context, pos position.Position, confirmed pglogrepl.LSN) (*walStream, error) {
	info, err := o.DB.DecodingInfo(ctx, o.tables)
	if err != nil {
		return nil, err
	}
	if err := o.Inspector.RequireVisibility(ctx, o.DB); err != nil {
		return nil, err
	}
	if err := o.Inspector.RequireStandbyPrivilege(ctx, o.DB); err != nil {
		return nil, err
	}

	pos.UpdatedTable = "" // if it is set, the operator has chosen to ignore updates
	visible := o.gates.newVisibilityGate()
	mon := newMonitor(o.dialer, pos, pos.Tables(o.tables), o.validator.WALEnd, o.Bypasses, &o.Inspector.Warnings, o.Log)
	mon.lease = o.lease
	mon.standbyNames = o.Inspector.StandbyNames()
	var admit pgoutput.AdmitFunc
	if o.tenants != nil { // the configuration has patterns, so further tables can join the stream
		mon.tenants = o.tenants
		admit = admitter{dialer: o.dialer, listed: o.tenants.listed, roster: o.tenants.roster}.admitFunc(mon.tables)
	}
	stream, err := o.Repl.Stream(ctx, replconn.StreamConfig{
		Confirmed: confirmed,
		WALEnd:    o.validator.WALEnd,
		Abort:     mon.abort,
		Skippable: o.onlyWAL,
		Decoder: pgoutput.Config{
			Start:          pos,
			Tables:         mon.tables,
			Admit:          admit,
			MessagePrefix:  o.DB.MessagePrefix,
			OnUpdate:       o.Config.OnUpdate,
			Amending:       o.dialer.Amending,
			Updates:        o.Config.Updates,
			HasUpdates:     info.HasUpdates,
			BaseTypes:      info.BaseTypes,
			LookupBaseType: o.dialer.BaseTypeLookup(o.Log),
			NotNull:        info.NotNull,
			Validations:    mon.validations,
			Logger:         o.Log,
			XIDs:           visible.queue(),
		},
	})
	if err != nil {
		return nil, err
	}

	mon.disconnect = stream.Disconnect
	return &walStream{
		Stream:         stream,
		retention:      mon.retention,
		stopMonitor:    session.InBackground(mon.run),
		standbyGate:    o.gates.newStandbyGate(stream),
		visibilityGate: visible,
	}, nil
}

// streamSnapshot returns the stream of the rest of pos's snapshot, followed by the WAL. If there are tables to add, it
// ends after the snapshot instead, and the next call to Open adds them.
func (o *opener) streamSnapshot(ctx context.Context, pos position.Position, added []pgsql.Table) (database.Stream, error) {
	if err := o.resumeSnapshot(ctx, pos, pos.LSN); err != nil {
		return nil, err
	}
	wal, err := o.openLog(ctx, pos.WithSnapshot(nil), pos.LSN)
	if err != nil {
		return nil, err
	}
	cfg := o.Snapshots.StreamConfig(ctx, o.DB, pos)
	cfg.Log = wal
	cfg.LogEnded = wal.Ended()
	cfg.Reopen = len(added) > 0
	return snapshot.Start(cfg), nil
}

// resumeSnapshot provides a view for the rest of the snapshot at pos. If the original one has ended, a scan of the WAL
// finds the late rows of a newer one. That moves the slot no further than confirmed.
func (o *opener) resumeSnapshot(ctx context.Context, pos position.Position, confirmed pglogrepl.LSN) error {
	findLateRows := func(view *catalog.Conn) (*pgsnapshot.LateRows, error) {
		// Report the rows that the snapshot's filter omits in the newer view, so that they do not count as delivered.
		omitted, err := o.LeftOut.OnResume(ctx, view, pos.Snapshot)
		if err != nil {
			return nil, err
		}
		o.starts.Add(omitted...)
		late, err := pgsnapshot.ScanLateRows(ctx, o.dialer, o.DB, pos, confirmed)
		if err != nil {
			return nil, err
		}
		return late, o.provisioner.FreeSlotAfterScan(ctx)
	}
	return o.Snapshots.Resume(ctx, o.dialer, pos, o.snapshotTables(pos), findLateRows)
}

// snapshotTables returns the configured tables that pos covers and that still have their names.
func (o *opener) snapshotTables(pos position.Position) []pgsql.Table {
	if o.tenants == nil {
		return o.tables
	}
	return slices.DeleteFunc(pos.Tables(o.tables), o.tenants.isGone)
}

// noteUncaptured tells the capture tracker which tables and tenants are missing from the position being opened. Call it
// after tenantUpdater.update, which lists the tenants.
func (o *opener) noteUncaptured(ctx context.Context, from source.Position) error {
	// Load follows renames, so a renamed table is not new.
	pos, err := validate.Load(ctx, o.DB, snapshot.KnownPosition(from), o.tables)
	if err != nil {
		return err
	}

	addedEntries := o.capture.CompareTables(pos.Encode()).Added // tables and patterns of OUTBOXD_TABLES
	o.capture.AwaitEntries(addedEntries)
	if o.tenants != nil {
		newTenants := pgsql.Except(o.tenants.listed.Names(), session.ListedTables(pos))
		o.capture.AwaitTenants(follow.Names(newTenants))
	}
	return nil
}
