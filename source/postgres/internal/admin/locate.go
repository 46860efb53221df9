package admin

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/resume"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	"github.com/outboxd/outboxd/source/postgres/internal/validate"
	"github.com/outboxd/outboxd/source/snapshot"
)

// Locator turns what an operator has typed into a position. That holds more than an LSN: it also identifies the server,
// the publication and the tables.
type Locator struct{ Parts }

// Locate builds and validates the position for text. stored is the checkpoint's position, which may be empty.
//
//   - "current" is the stored position, with later changes of the tables and the publication accepted.
//   - "slot" is the slot's confirmed position, for taking a slot over from another reader.
//   - "slot:LSN" is the same, but fails if the slot is past LSN, the last one that its reader processed.
//   - Any other text is an LSN such as 16/B374D848, or an encoded position.
func (l *Locator) Locate(ctx context.Context, text string, stored source.Position) (source.Position, error) {
	if err := l.awaitSlot(ctx); err != nil {
		return "", err
	}
	if text == "current" {
		return l.revalidate(ctx, stored)
	}
	target := text // an LSN or an encoded position
	if keyword, limit, _ := strings.Cut(text, ":"); keyword == "slot" {
		lsn, err := confirmedLSN(ctx, *l.Dialer, limit)
		if err != nil {
			return "", err
		}
		target = lsn.String()
	}

	if _, ok := snapshot.ParsePair(source.Position(target)); ok {
		return source.Position(target), l.Positions.Validate(ctx, source.Position(target))
	}
	// A single position cannot replace a stored pair. But an operator who types one of the pair's own LSNs, as
	// `checkpoint show` prints them, means "current".
	if pair, ok := snapshot.ParsePair(stored); ok {
		if pairHasLSN(pair, text) {
			return l.revalidate(ctx, stored)
		}
		return "", fault.Config(fault.CodeStartChoice,
			"Let that finish first. Or remove the new tables from OUTBOXD_TABLES and start outboxd once.", nil,
			"new tables are being added, and that position would skip their remaining rows")
	}
	return l.locateSingle(ctx, target, stored)
}

// awaitSlot waits until no other program is reading the slot, and so moving it.
func (l *Locator) awaitSlot(ctx context.Context) error {
	db, err := l.Dialer.Connect(ctx, nil)
	if err != nil {
		return err
	}
	defer db.Close()
	_, err = awaitInactive(ctx, l.Dialer, db, db.Slot)
	return err
}

// Behind returns by how many bytes the slot's confirmed position precedes lsn, once its reader has stopped.
func (l *Locator) Behind(ctx context.Context, lsn uint64) (int64, error) {
	if err := l.awaitSlot(ctx); err != nil {
		return 0, err
	}
	confirmed, err := confirmedLSN(ctx, *l.Dialer, "")
	if err != nil {
		return 0, err
	}
	return max(0, int64(lsn-uint64(confirmed))), nil
}

// pairHasLSN reports whether one of the pair's two positions is at the LSN in text.
func pairHasLSN(pair snapshot.Pair, text string) bool {
	for _, part := range []source.Position{pair.Known, pair.New} {
		pos, err := position.Parse(part)
		if err == nil && pos.LSN.String() == text {
			return true
		}
	}
	return false
}

// locateSingle returns the validated position for text, which is an LSN or an encoded position other than a pair.
func (l *Locator) locateSingle(ctx context.Context, text string, stored source.Position) (source.Position, error) {
	lsn, lsnErr := pglogrepl.ParseLSN(text)
	pos, posErr := position.Parse(source.Position(text))
	if lsnErr != nil && posErr != nil {
		return "", fault.Config(fault.CodeConfig,
			"Use the form that `outboxd checkpoint show` prints, or an LSN such as 16/B374D848.", nil,
			"%q is not a position", text)
	}
	c, err := l.Dialer.ConnectBoth(ctx)
	if err != nil {
		return "", err
	}
	defer c.Close()
	if posErr != nil { // text is an LSN
		pos, err = l.positionAt(ctx, c, lsn, stored)
		if err != nil {
			return "", err
		}
	}
	pos, err = l.Positions.Validator(c).Position(ctx, pos, l.Tables.All())
	if err != nil {
		return "", err
	}
	return pos.Encode(), nil
}

// positionAt builds the position at lsn. stored may be empty or unusable, since it is about to be replaced, so a
// failure to read it is no error. If it has the same LSN, the operator is not moving the position, and two things carry
// over: an unfinished snapshot, and, within the same database, the OIDs by which renamed tables are still followed.
func (l *Locator) positionAt(ctx context.Context, c session.Conns, lsn pglogrepl.LSN, stored source.Position) (pos position.Position, err error) {
	pub, err := c.DB.ReadPublication(ctx, l.Tables.All())
	if err != nil {
		return pos, err
	}
	pos = resume.NewPosition(c.Repl.Identity, l.Dialer.Objects, pub)
	pos.LSN = lsn

	if previous, err := validate.Load(ctx, c.DB, stored, l.Tables.All()); err == nil {
		if previous.System == pos.System && previous.Database == pos.Database && previous.LSN == lsn {
			stillConfigured, _, _ := previous.Restrict(l.Tables.All())
			pos.OIDs = stillConfigured.OIDs
			pos.InUse = stillConfigured.InUse // the renamed tables that have received inserts under their new names
		}
	}

	// An unfinished snapshot must be noticed even if Load, which also queries the catalog, has failed.
	if old, err := position.Parse(stored); err == nil && old.Snapshot != nil {
		if old.LSN != lsn {
			return pos, fault.New(fault.CodeStartChoice, fault.ExitConfig, nil,
				fmt.Sprintf("the initial snapshot is in progress and is tied to position %s", old.LSN),
				fault.Do("Let the snapshot finish first."),
				fault.Run("Or, to skip its remaining rows, run this command first:", "outboxd checkpoint delete"))
		}
		pos.Snapshot = old.Snapshot
	}
	return pos, nil
}

// revalidate returns stored with the tables and the publication accepted as they are now.
func (l *Locator) revalidate(ctx context.Context, stored source.Position) (source.Position, error) {
	if stored == "" {
		return "", fault.Config(fault.CodeConfig, "Check OUTBOXD_NAME and OUTBOXD_CHECKPOINT.", nil,
			"no checkpoint is stored, so there is no current position")
	}
	if pair, ok := snapshot.ParsePair(stored); ok {
		var err error
		pair.Known, err = l.revalidate(ctx, pair.Known)
		if err != nil {
			return "", err
		}
		pair.New, err = l.revalidate(ctx, pair.New)
		if err != nil {
			return "", err
		}
		return pair.Position(), nil
	}

	c, err := l.Dialer.ConnectBoth(ctx)
	if err != nil {
		return "", err
	}
	defer c.Close()
	pos, err := l.Positions.Load(ctx, c.DB, stored)
	if err != nil {
		return "", err
	}
	tables := pos.Tables(l.Tables.All())
	pub, err := c.DB.ReadPublication(ctx, tables)
	if err != nil {
		return "", err
	}
	// The validator refuses a position if the publication or the tables have changed since it was last validated. To
	// accept such changes, take the publication's current fingerprint, and clear the position's record of that
	// validation. A dropped or recreated publication is still refused.
	if pub != nil && pub.OID == pos.Publication {
		pos.Fingerprint = pub.Fingerprint.String()
		pos.DDL = ""
		pos.Validated = 0
	}
	pos, err = l.Positions.Validator(c).Position(ctx, pos, tables)
	if err != nil {
		return "", err
	}
	return pos.Encode(), nil
}

// confirmedLSN returns the slot's confirmed position. limit is "" or the last LSN that the previous reader processed; a
// slot past that was moved or recreated without the reader's knowledge.
func confirmedLSN(ctx context.Context, d session.Dialer, limit string) (pglogrepl.LSN, error) {
	db, err := d.Connect(ctx, nil)
	if err != nil {
		return 0, err
	}
	defer db.Close()
	var confirmed pglogrepl.LSN
	var plugin string
	var pastLimit bool
	err = db.QueryRow(ctx, `SELECT coalesce(confirmed_flush_lsn, '0/0')::text, plugin,
		       coalesce(confirmed_flush_lsn > nullif($2, '')::pg_lsn, false)
		FROM pg_replication_slots
		WHERE slot_name = $1 AND database = current_database()`,
		db.Slot, limit).Scan(&confirmed, &plugin, &pastLimit)
	beingCreated := err == nil && confirmed == 0
	switch {
	case errors.Is(err, pgx.ErrNoRows), beingCreated:
		return 0, fault.Config(fault.CodeConfig, "Set OUTBOXD_POSTGRES_SLOT to the slot to take over.", nil,
			"there is no slot %q with a confirmed position in this database", db.Slot)
	case err != nil:
		return 0, client.Wrap(err, "look up slot %q", db.Slot)
	case plugin != "pgoutput":
		return 0, fault.New(fault.CodeNameTaken, fault.ExitConfig, nil,
			fmt.Sprintf("slot %q uses the plugin %q, but outboxd reads only pgoutput", db.Slot, plugin),
			fault.Do("If it is Debezium's, use `outboxd import-debezium` with that plugin.name and follow the steps that it prints."),
			fault.Do("Otherwise pause writes to the outbox, let the other relay publish the remaining events, and stop it."),
			fault.Run("Before writes resume, set another OUTBOXD_POSTGRES_SLOT and run:", "outboxd setup --start now"))
	case pastLimit:
		return 0, fault.New(fault.CodePositionLost, fault.ExitPosition, nil,
			fmt.Sprintf("slot %q is at %s, past the last position that its reader processed (%s)", db.Slot, confirmed, limit),
			fault.Detail("If it was moved or recreated, rows committed in between may never have been published."),
			fault.Do("If Debezium has only just been stopped, wait until it has saved its offset, and run this command again."),
			fault.Do("Otherwise compare the rows committed since then with the topics, for example with `outboxd verify --since 24h`, and insert the missing ones again."),
			fault.Run("Then this command resumes from the slot anyway:", "outboxd checkpoint set --to slot"))
	}
	return confirmed, nil
}
