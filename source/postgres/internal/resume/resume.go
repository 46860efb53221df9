package resume

import (
	"cmp"
	"context"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/contract/tenant"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/replconn"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	"github.com/outboxd/outboxd/source/postgres/internal/validate"
)

// This file describes, validates and creates positions. An LSN alone does not show that it is safe to resume, because
// the server, the publication or a table may have been replaced meanwhile. So a position also records those.
//
// While a connector is adding tables, it stores a pair of positions (snapshot.Pair). Known is that of the tables that
// it already had, and New that of the added ones.
//
// A tenant is a table that matches a pattern in OUTBOXD_TABLES.

// Positions compares stored positions with the server as it is now.
type Positions struct {
	dialer *session.Dialer
	tables *session.Tables
	walEnd *replconn.WALEnd
	log    *zap.Logger
}

// NewPositions returns the Positions of a source.
func NewPositions(d *session.Dialer, tables *session.Tables, log *zap.Logger) *Positions {
	return &Positions{dialer: d, tables: tables, walEnd: &replconn.WALEnd{}, log: log}
}

// WALEnd returns the record of the end of the WAL that the validators share with the streams.
func (l *Positions) WALEnd() *replconn.WALEnd { return l.walEnd }

// Validator returns a validator that uses c.
func (l *Positions) Validator(c session.Conns) validate.Validator {
	return validate.Validator{DB: c.DB, Repl: c.Repl, WALEnd: l.walEnd, Logger: l.log}
}

// Validate checks that a stream could resume at from.
func (l *Positions) Validate(ctx context.Context, from source.Position) error {
	c, err := l.dialer.ConnectBoth(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	_, err = l.ValidateOn(ctx, c, from)
	return err
}

// ValidateOn validates a stored position without the lease, the lock of the active instance. Another instance
// may therefore be reading the slot. It returns the position as Load does.
func (l *Positions) ValidateOn(
	ctx context.Context,
	c session.Conns,
	stored source.Position,
) (position.Position, error) {
	if pair, ok := snapshot.ParsePair(stored); ok {
		return l.validatePair(ctx, c, pair)
	}

	pos, err := l.Load(ctx, c.DB, stored)
	if err != nil {
		return pos, err
	}
	v := l.Validator(c)
	v.Peer = l.dialer.Client.Application // an instance with this name may have moved the slot past the position
	_, err = v.Position(ctx, pos, pos.Tables(l.tables.All()))
	return pos, err
}

// validatePair is ValidateOn for both parts of a pair. It returns the Known one.
//
// A tenant.Interruption is an error that concerns only some tenants, and callers tolerate it. It must not hide a worse
// error, so it is returned only if neither part has one.
func (l *Positions) validatePair(ctx context.Context, c session.Conns, pair snapshot.Pair) (position.Position, error) {
	known, knownErr := l.ValidateOn(ctx, c, pair.Known)
	if tenant.ExceptInterruption(knownErr) != nil {
		return known, knownErr
	}
	_, addedErr := l.ValidateOn(ctx, c, pair.New)
	if tenant.ExceptInterruption(addedErr) != nil {
		return known, addedErr
	}
	return known, cmp.Or(knownErr, addedErr)
}

// Load parses a stored position, or the Known part of a pair, and removes the tables that are no longer
// configured. It first brings the source's tables up to date.
func (l *Positions) Load(
	ctx context.Context,
	db *catalog.Conn,
	stored source.Position,
) (pos position.Position, err error) {
	// An unfinished command, such as a teardown, is checked first, so that it is reported even if the tables are gone.
	if err := stored.Unfinished(); err != nil {
		return pos, err
	}
	neverResolved := l.tables.All() == nil
	hasPatterns := db.Tenants != nil // tenants come and go, so an earlier list may be stale
	if neverResolved || hasPatterns {
		if err := l.tables.Refresh(ctx, db); err != nil {
			return pos, err
		}
	}
	stored = snapshot.KnownPosition(stored)
	pos, err = validate.Load(ctx, db, stored, l.tables.All())
	if err != nil {
		return pos, err
	}

	// In survey.pos, renamed tenants have their current names, and dropped ones are removed.
	survey, err := SurveyTenants(ctx, db, pos)
	if err != nil {
		return pos, err
	}
	listedByName := session.WithoutTenants(db, l.tables.All())
	stillConfigured := survey.NamedAndTenants(listedByName)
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

// ValidatedPosition is like newPosition, but also records the current state of tables in the catalog: their OIDs, the
// traces of earlier DDL and the attached partitions. A later validation reports what has changed since then.
func ValidatedPosition(
	ctx context.Context,
	db *catalog.Conn,
	id replconn.Identity,
	pub *catalog.Publication,
	tables []pgsql.Table,
) (position.Position, error) {
	pos := NewPosition(id, db.Objects, pub)
	var noKnownOIDs position.TableOIDs // so the tables are found only by name
	found, err := db.FindTables(ctx, tables, noKnownOIDs)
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

// Describe returns the LSN of p in PostgreSQL's notation, such as 0/2D9DE80, with a note if a
// snapshot is in progress. It returns "" if p is not a PostgreSQL position.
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

// Coordinates returns the LSN from which another reader of the slot can continue: everything committed
// before it has been published. It fails for a position that an LSN alone cannot represent.
func Coordinates(pos source.Position) (lsn uint64, err error) {
	if err := pos.Unfinished(); err != nil {
		return 0, err
	}
	p, err := position.Parse(pos)
	if err == nil && p.Snapshot != nil {
		return uint64(p.LSN), fault.Config(fault.CodeStartChoice, "let the snapshot finish first", nil,
			"the initial snapshot is in progress")
	}
	return uint64(p.LSN), err
}

// InSameSlot reports whether two positions belong to the same slot of the same database and cluster.
func InSameSlot(a, b position.Position) bool {
	sameDatabase := a.System == b.System && a.Database == b.Database
	return sameDatabase && a.Slot == b.Slot
}
