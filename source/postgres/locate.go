package postgres

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/snapshot"
	"github.com/outboxd/outboxd/source"
)

// confirmedPlace is the word for the slot's own place.
const confirmedPlace = "slot"

// storedPlace is the word for the LSN of the stored checkpoint, which a running stream can't know in advance.
const storedPlace = "current"

// errJoining refuses one place for tables that stand at two.
var errJoining = fault.Config(fault.CodeStartChoice, "let that end first; or take the new tables out of OUTBOXD_TABLES, and start it once", nil,
	"new tables are being taken in, and that place is without what is left of them")

// confirmed asks for the slot's own place. limit is "", or the LSN of the last that its reader before us dealt with:
// a slot past that was moved, or made anew, behind the reader's back.
func (s *Source) confirmed(ctx context.Context, limit string) (string, error) {
	conn, err := s.connect(ctx, nil)
	if err != nil {
		return "", err
	}
	defer closeConn(conn)
	var lsn, plugin string
	var past bool
	err = conn.QueryRow(ctx, `SELECT coalesce(confirmed_flush_lsn::text, ''), plugin, coalesce(confirmed_flush_lsn > nullif($2, '')::pg_lsn, false)
		FROM pg_replication_slots WHERE slot_name = $1 AND database = current_database()`, s.cfg.Slot, limit).Scan(&lsn, &plugin, &past)
	switch {
	case errors.Is(err, pgx.ErrNoRows) || err == nil && lsn == "":
		return "", fault.Config(fault.CodeConfig, "Set OUTBOXD_POSTGRES_SLOT to the slot whose place is to be taken over.", nil, "there is no slot %q with a place in this database", s.cfg.Slot)
	case err != nil:
		return "", s.explain(fmt.Errorf("look at slot %q: %w", s.cfg.Slot, err))
	case plugin != "pgoutput":
		return "", fault.Config(fault.CodeNameTaken, "Stop the writers of the outbox for a moment, let the other relay publish the rest, stop it, and run `outboxd setup --start now` with another OUTBOXD_POSTGRES_SLOT before the writers go on.", nil,
			"slot %q has the plugin %q, and outboxd reads pgoutput alone", s.cfg.Slot, plugin)
	case past:
		return "", fault.Position(fault.CodePositionLost, "compare what was committed since then with the topics, `outboxd verify --since 24h` say, and insert anew what is missing; `outboxd checkpoint set --to slot` then goes on from the slot all the same", nil,
			"slot %q stands at %s, past the last that its reader dealt with, at %s: it was moved or made anew, and what was committed in between may never have been published", s.cfg.Slot, lsn, limit)
	}
	return lsn, nil
}

// Behind is how much of the log, in bytes, is between the slot's own place and an LSN; 0: the slot is past it.
func (s *Source) Behind(ctx context.Context, lsn uint64) (int64, error) {
	text, err := s.confirmed(ctx, "")
	if err != nil {
		return 0, err
	}
	at, err := pglogrepl.ParseLSN(text)
	if err != nil {
		return 0, fmt.Errorf("parse the place of slot %q: %w", s.cfg.Slot, err)
	}
	return max(0, int64(lsn-uint64(at))), nil
}

// Locate gives the position that text names, which is one as `checkpoint show`
// prints it, an LSN of this server with the publication as it is now, or "slot": the
// place that the slot was confirmed up to, whoever read it before; "slot:LSN" refuses one past that; "current" is held's LSN. It is
// judged as Open would judge it, and nothing is read. held is the position that is stored
// now, or "": what a first snapshot has left at that LSN stays left. The lease must be held.
func (s *Source) Locate(ctx context.Context, text string, held source.Position) (source.Position, error) {
	if text == storedPlace {
		return s.accept(ctx, held)
	}
	asked := text
	if word, limit, _ := strings.Cut(text, ":"); word == confirmedPlace {
		var err error
		if text, err = s.confirmed(ctx, limit); err != nil {
			return "", err
		}
	}
	if _, joining := snapshot.PairOf(source.Position(text)); joining {
		return source.Position(text), s.Judge(ctx, source.Position(text))
	}
	if pair, joining := snapshot.PairOf(held); joining {
		for _, side := range []source.Position{pair.Known, pair.New} {
			if at, err := parsePlace(side); err == nil && at.lsn.String() == asked { // as a fix prints it
				return s.accept(ctx, held)
			}
		}
		return "", errJoining
	}
	lsn, err := pglogrepl.ParseLSN(text)
	at, perr := parsePlace(source.Position(text))
	if err != nil && perr != nil {
		return "", fault.Config(fault.CodeConfig, "Give it as outboxd checkpoint show prints it, or as an LSN: 16/B374D848.", nil, "%q is no position", text)
	}
	conn, err := s.connect(ctx, nil)
	if err != nil {
		return "", err
	}
	defer closeConn(conn)
	rep, err := s.connectReplication(ctx)
	if err != nil {
		return "", err
	}
	defer closePgConn(rep)
	if perr != nil {
		id, err := s.identify(ctx, rep)
		if err != nil {
			return "", err
		}
		at = place{system: id.system, timeline: id.timeline, database: id.database, slot: s.cfg.Slot, lsn: lsn}
		p, err := s.publication(ctx, conn)
		if err != nil {
			return "", err
		}
		if p != nil {
			at.publication, at.marks = p.oid, p.marks.String()
		}
		if old, err := s.load(ctx, conn, held); err == nil && old.system == at.system && old.database == at.database && old.lsn == lsn {
			old, _, _ = s.compare(old)
			at.oids, at.inUse = old.oids, old.inUse
		}
		if now, err := parsePlace(held); err == nil && now.snapshot != nil {
			if now.lsn != lsn {
				return "", fault.Config(fault.CodeStartChoice, "let the snapshot end first; or, to leave out its rest, run `outboxd checkpoint delete` before", nil,
					"a first snapshot is under way, and goes with the slot's place %s", now.lsn)
			}
			at.snapshot = now.snapshot
		}
	}
	if at, err = s.judge(ctx, conn, rep, at, true); err != nil {
		return "", err
	}
	return at.position(), nil
}

// accept returns held with the tables and the publication as they are now.
func (s *Source) accept(ctx context.Context, held source.Position) (source.Position, error) {
	if held == "" {
		return "", fault.Config(fault.CodeConfig, "check OUTBOXD_NAME and OUTBOXD_CHECKPOINT", nil, "no checkpoint is stored, so there is no current position")
	}
	if pair, joining := snapshot.PairOf(held); joining {
		var err error
		if pair.Known, err = s.accept(ctx, pair.Known); err == nil {
			pair.New, err = s.accept(ctx, pair.New)
		}
		return pair.Position(), err
	}
	conn, err := s.connect(ctx, nil)
	if err != nil {
		return "", err
	}
	defer closeConn(conn)
	at, err := s.load(ctx, conn, held)
	if err != nil {
		return "", err
	}
	at, _, _ = s.compare(at)
	known := s.partOf(at)
	p, err := known.publication(ctx, conn)
	if err != nil {
		return "", err
	}
	if p != nil && p.oid == at.publication {
		at.marks, at.validation = p.marks.String(), validation{oids: at.oids}
	}
	return known.Locate(ctx, string(at.position()), "")
}

// Coordinates are what every other reader of the slot takes for a place: all that was committed before that LSN is
// published. A place that needs more is refused.
func Coordinates(pos source.Position) (lsn uint64, err error) {
	p, err := parsePlace(pos)
	if err == nil && p.snapshot != nil {
		err = fault.Config(fault.CodeStartChoice, "let the snapshot end first", nil, "a first snapshot is under way")
	}
	return uint64(p.lsn), err
}
