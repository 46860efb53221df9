// Package resume connects positions with the server's current state.
//
// An LSN alone does not show that it is safe to resume, because the server, the publication or a table may have been
// replaced meanwhile. So a position also records those, and [NewPosition] and [ValidatedPosition] make such a record.
//
// [Positions] goes the other way, for a caller without the lease. It loads a stored position, brings its tables up to
// date with the settings and the catalog, and has package validate test it.
package resume

import (
	"cmp"
	"context"
	"sync/atomic"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/replconn"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	"github.com/outboxd/outboxd/source/postgres/internal/validate"
	"github.com/outboxd/outboxd/source/snapshot"
	"github.com/outboxd/outboxd/source/tenant"
)

// Positions compares stored positions with the server as it is now.
type Positions struct {
	dialer *session.Dialer
	tables *session.Tables
	walEnd *replconn.WALEnd
	log    *zap.Logger

	// The server on which Validate has last succeeded. A primary keeps its identity until it is restarted.
	server   string // as in client.Session
	identity replconn.Identity

	timeline atomic.Int32 // of the server of the last Validator
}

// NewPositions returns the Positions of a source.
func NewPositions(d *session.Dialer, tables *session.Tables, log *zap.Logger) *Positions {
	return &Positions{dialer: d, tables: tables, walEnd: &replconn.WALEnd{}, log: log}
}

// WALEnd returns the record of the end of the WAL that the validators share with the streams.
func (p *Positions) WALEnd() *replconn.WALEnd { return p.walEnd }

// Validator returns a validator that uses c.
func (p *Positions) Validator(c session.Conns) validate.Validator {
	p.timeline.Store(c.Repl.Identity.Timeline)
	return validate.Validator{DB: c.DB, Repl: c.Repl, WALEnd: p.walEnd, Logger: p.log}
}

// ServerChanged implements database.Positions. A promotion begins a new timeline.
func (p *Positions) ServerChanged(at source.Position) bool {
	saved, err := position.Parse(snapshot.KnownPosition(at))
	return err == nil && saved.Timeline < p.timeline.Load()
}

// Validate checks that a stream could resume at from.
func (p *Positions) Validate(ctx context.Context, from source.Position) error {
	if p.passesOnKnownServer(ctx, from) {
		return nil
	}
	c, err := p.dialer.BorrowBoth(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	p.server = ""
	if _, err := p.ValidateOn(ctx, c, from); err != nil {
		return err
	}
	p.server, p.identity = c.Repl.Session().Server, c.Repl.Identity
	return nil
}

// passesOnKnownServer spares a repeated validation the replication connection, which is needed only to identify the
// server and to explain a failure.
func (p *Positions) passesOnKnownServer(ctx context.Context, from source.Position) bool {
	if p.server == "" {
		return false
	}
	db, err := p.dialer.Borrow(ctx)
	if err != nil {
		return false
	}
	defer db.Close()
	if client.SessionOf(db.PgConn()).Server != p.server {
		return false
	}
	_, err = p.ValidateOn(ctx, session.Conns{DB: db, Repl: replconn.Unconnected(p.identity)}, from)
	return err == nil
}

// ValidateOn is Validate on the given connections. Another instance may be reading the slot meanwhile. It returns the
// position as Load does.
func (p *Positions) ValidateOn(ctx context.Context, c session.Conns, stored source.Position) (position.Position, error) {
	if pair, ok := snapshot.ParsePair(stored); ok {
		return p.validatePair(ctx, c, pair)
	}

	pos, err := p.Load(ctx, c.DB, stored)
	if err != nil {
		return pos, err
	}
	v := p.Validator(c)
	v.Peer = p.dialer.Client.Application // an instance with this name may have moved the slot past the position
	_, err = v.Position(ctx, pos, pos.Tables(p.tables.All()))
	return pos, err
}

// validatePair is ValidateOn for both parts of a pair. It returns the Known one. Callers tolerate an interruption, so
// it must not hide a worse error: it is returned only if neither part has one.
func (p *Positions) validatePair(ctx context.Context, c session.Conns, pair snapshot.Pair) (position.Position, error) {
	known, knownErr := p.ValidateOn(ctx, c, pair.Known)
	if tenant.ExceptInterruption(knownErr) != nil {
		return known, knownErr
	}
	_, addedErr := p.ValidateOn(ctx, c, pair.New)
	if tenant.ExceptInterruption(addedErr) != nil {
		return known, addedErr
	}
	return known, cmp.Or(knownErr, addedErr)
}

// Load parses a stored position, or the Known part of a pair, and removes the tables that are no longer configured. It
// first brings the source's tables up to date.
func (p *Positions) Load(ctx context.Context, db *catalog.Conn, stored source.Position) (pos position.Position, err error) {
	// An unfinished command, such as a teardown, is checked first, so that it is reported even if the tables are gone.
	if err := stored.Unfinished(); err != nil {
		return pos, err
	}
	if p.tables.All() == nil || db.Tenants != nil { // tenants come and go, so an earlier list may be stale
		if err := p.tables.Refresh(ctx, db); err != nil {
			return pos, err
		}
	}
	pos, err = validate.Load(ctx, db, snapshot.KnownPosition(stored), p.tables.All())
	if err != nil {
		return pos, err
	}

	survey, err := SurveyTenants(ctx, db, pos)
	if err != nil {
		return pos, err
	}
	stillConfigured := survey.NamedAndTenants(session.WithoutTenants(db, p.tables.All()))
	pos, _, _ = survey.Pos.Restrict(stillConfigured)
	return pos, nil
}

// NewPosition returns a position without an LSN. pub may be nil.
func NewPosition(id replconn.Identity, objects catalog.Objects, pub *catalog.Publication) position.Position {
	pos := position.Position{
		System:        id.System,
		Timeline:      id.Timeline,
		Database:      id.Database,
		Slot:          objects.Slot,
		Patterns:      objects.Tenants.Encode(),
		MessagePrefix: objects.MessagePrefix,
	}
	if pub != nil {
		pos.Publication = pub.OID
		pos.Fingerprint = pub.Fingerprint.String()
	}
	return pos
}

// ValidatedPosition is like NewPosition, but also records the current state of tables in the catalog: their OIDs, the
// traces of earlier DDL and the attached partitions. A later validation reports what has changed since then.
func ValidatedPosition(
	ctx context.Context,
	db *catalog.Conn,
	id replconn.Identity,
	pub *catalog.Publication,
	tables []pgsql.Table,
) (position.Position, error) {
	pos := NewPosition(id, db.Objects, pub)
	found, err := db.FindTables(ctx, tables, nil) // by name only
	if err != nil {
		return pos, err
	}
	pos.Validation, _, err = db.InspectDDL(ctx, pub.OID, found)
	if err != nil {
		return pos, err
	}
	attachments, err := db.Attachments(ctx, tables)
	if err != nil {
		return pos, err
	}
	pos.Attached = catalog.EncodeAttachments(attachments)
	return pos, nil
}

// Describe returns the LSN of p in PostgreSQL's notation, such as 0/2D9DE80, with a note if a snapshot is in progress.
// It returns "" if p is not a PostgreSQL position.
func Describe(p source.Position) string {
	pair, addingTables := snapshot.ParsePair(p)
	if addingTables {
		p = pair.Known
	}
	pos, err := position.Parse(p)
	switch {
	case err != nil:
		return ""
	case addingTables:
		return pos.LSN.String() + " (adding tables)"
	case pos.Snapshot != nil:
		return pos.LSN.String() + " (snapshot in progress)"
	}
	return pos.LSN.String()
}

// Coordinates returns the LSN from which another reader of the slot can continue: everything committed before it has
// been published. It fails for a position that an LSN alone cannot represent.
func Coordinates(pos source.Position) (lsn uint64, err error) {
	if err := pos.Unfinished(); err != nil {
		return 0, err
	}
	p, err := position.Parse(pos)
	if err == nil && p.Snapshot != nil {
		return uint64(p.LSN), fault.Config(fault.CodeStartChoice, "Let the snapshot finish first.", nil,
			"the initial snapshot is in progress")
	}
	return uint64(p.LSN), err
}

// InSameSlot reports whether two positions belong to the same slot of the same database and cluster.
func InSameSlot(a, b position.Position) bool {
	return a.System == b.System && a.Database == b.Database && a.Slot == b.Slot
}
