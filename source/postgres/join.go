package postgres

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/snapshot"
	"github.com/outboxd/outboxd/source"
)

// A place names the tables whose rows are delivered up to it. One that OUTBOXD_TABLES names
// besides is taken in beside the others (internal/snapshot, Joint):
//
//  1. The publication is altered, and the log is read for the tables there were.
//  2. A slot that is gone at once is made. The server gives it when all transactions that were open have
//     ended, so what is committed behind its place was begun when the publication carried the table; and it
//     gives a view of the tables at that place, as it does for a first snapshot.
//  3. The rows in that view are published, while the log goes on for the others.
//  4. The log is read once more from that place on, by a new session: the server tells sessions that were
//     there before nothing reliable of a table that came to the publication (before 15.13, 16.9, 17.5).
//
// Our slot is confirmed up to the earlier of the two places all the while, so each step can be repeated.

// tables gives those that p is the place of; known is false in a place that does not tell, and is that of all.
func (p place) tables() (tables []TableName, known bool) {
	m, err := parseMarks(p.marks)
	return slices.SortedFunc(maps.Keys(m.tables), func(a, b TableName) int { return strings.Compare(a.String(), b.String()) }), err == nil && m.row != ""
}

// part is the source for some of its tables.
func (s *Source) part(tables []TableName) *Source {
	return &Source{cfg: s.cfg, log: s.log, tables: tables, server: s.server, far: s.far, told: s.told}
}

// partOf is the source for the tables that at is the place of.
func (s *Source) partOf(at place) *Source {
	if tables, known := at.tables(); known {
		return s.part(tables)
	}
	return s.part(s.tables)
}

// compare gives at without the tables that are not ours any more, and those of ours that it does not know.
func (s *Source) compare(at place) (_ place, fresh, gone []TableName) {
	tables, known := at.tables()
	if !known {
		return at, nil, nil
	}
	m, _ := parseMarks(at.marks) // tables has read it
	for _, t := range s.tables {
		if !slices.Contains(tables, t) {
			fresh = append(fresh, t)
		}
	}
	for _, t := range tables {
		if !slices.Contains(s.tables, t) {
			gone = append(gone, t)
			delete(m.tables, t)
		}
	}
	oids := at.followed()
	maps.DeleteFunc(oids, func(_ uint32, t TableName) bool { return slices.Contains(gone, t) })
	at.marks, at.oids = m.String(), oids.String()
	return at, fresh, gone
}

func (s *Source) tellGone(at place, gone []TableName) {
	for _, t := range gone {
		s.log.Warn("OUTBOXD_TABLES does not name a table any more: what is committed to it from here on is not published, and if it comes back it is a new one",
			zap.Stringer("table", t), zap.Stringer("lsn", at.lsn))
	}
}

// join goes on from at, and takes in the tables that it does not know.
func (o opening) join(ctx context.Context, at place, fresh []TableName) (source.Stream, error) {
	known, added := o.partOf(at), o.part(fresh)
	at, err := known.take(ctx, o.conn, o.rep, at)
	if err != nil {
		return nil, err
	}
	take, err := added.choose(ctx, o.conn)
	if err != nil {
		return nil, err
	}
	p, err := o.publication(ctx, o.conn)
	if err == nil && added.lacks(p) != "" { // judge has seen that it is there, with inserts
		err = added.publish(ctx, o.conn, p)
	}
	if err != nil {
		return nil, err
	}
	o.dropView()
	log, err := o.follow(ctx, known, at, at.lsn)
	if err != nil {
		return nil, err
	}
	o.log.Info("taking in new tables beside the others", zap.Stringers("tables", fresh), zap.String("start", string(take.start)))
	seam := func(ctx context.Context) (source.Position, source.Stream, error) { return o.seam(ctx, added, take) }
	return snapshot.Beside(snapshot.Pair{Known: at.position()}, log, snapshot.Patiently(seam, o.mayWait), notBefore, ""), nil
}

// mayWait reports whether new tables are taken in later, so that the others go on meanwhile.
func (s *Source) mayWait(err error) bool {
	if fault.As(err) != nil && !noFreeSender(err) {
		return false
	}
	s.log.Warn("new tables can't be taken in yet, the others go on; will try again", zap.Error(err))
	return true
}

// notBefore compares two places of ours.
func notBefore(a, b source.Position) bool {
	x, xerr := parsePlace(a)
	y, yerr := parsePlace(b)
	return xerr == nil && yerr == nil && x.lsn >= y.lsn
}

// publish adds our tables to a publication that does not carry them.
func (s *Source) publish(ctx context.Context, conn *pgx.Conn, p *publicationState) error {
	if err := s.throughRoot(p); err != nil { // to add the table would not help
		return err
	}
	statement := s.mend(p)
	if !s.cfg.AutoSetup {
		return fault.Config(fault.CodeSetupNeeded, statement, nil, "publication %q carries no %s, and OUTBOXD_AUTO_SETUP is false", s.cfg.Publication, s.lacks(p))
	}
	if _, err := conn.Exec(ctx, statement); hasCode(err, "42501") {
		return fault.Config(fault.CodeGrantMissing, "as the owner of the publication and the table: "+statement, err,
			"publication %q carries no %s, and role %q may not add it", s.cfg.Publication, s.lacks(p), conn.Config().User)
	} else if err != nil {
		return s.explain(fmt.Errorf("alter publication %q: %w", s.cfg.Publication, err))
	}
	s.log.Info("publication altered", zap.String("publication", s.cfg.Publication), zap.String("statement", statement))
	return nil
}

// taking says how new tables are taken in.
type taking struct {
	start  source.Start
	orders []order // with StartSnapshot
}

// choose judges what the new tables hold. A place is there, so nothing speaks for a loss, and
// StartResume is like StartAuto. Rows that come to an empty table from now on are events: where an order can be told, they
// are read like those of a snapshot.
func (s *Source) choose(ctx context.Context, conn *pgx.Conn) (taking, error) {
	if s.cfg.New == source.StartNow {
		return taking{start: source.StartNow}, nil
	}
	if s.cfg.New != source.StartSnapshot {
		t, found, err := s.hasRows(ctx, conn)
		if err != nil {
			return taking{}, err
		}
		if found {
			return taking{}, fault.Config(fault.CodeStartChoice,
				"OUTBOXD_START=snapshot publishes the rows that are there, and then what is committed; OUTBOXD_START=now leaves them; either holds for the new tables alone. Or take it out of OUTBOXD_TABLES", nil,
				"table %s is new in OUTBOXD_TABLES and holds rows already", t)
		}
	}
	orders, err := s.prepareSnapshot(ctx, conn)
	if err == nil && slices.ContainsFunc(orders, func(o order) bool { return o.loose }) {
		err = fault.Config(fault.CodeSnapshotOrder, "give the table a primary key; or OUTBOXD_START=now leaves the rows that are there", nil,
			"a new table without a primary key has no order in which its rows come again the same")
	}
	if s.cfg.New != source.StartSnapshot && fault.As(err) != nil {
		return taking{start: source.StartAuto}, nil //nolint:nilerr // no order: it has to stay empty until its place is found
	}
	return taking{start: source.StartSnapshot, orders: orders}, err
}

// seam finds where new tables stand in the log, by a slot that lives as long as this call.
func (s *Source) seam(ctx context.Context, added *Source, take taking) (source.Position, source.Stream, error) {
	conn, err := s.connect(ctx, nil)
	if err != nil {
		return "", nil, err
	}
	defer closeConn(conn)
	rep, err := s.connectReplication(ctx)
	if err != nil {
		return "", nil, err
	}
	defer closePgConn(rep)
	id, err := s.identify(ctx, rep)
	if err != nil {
		return "", nil, err
	}
	p, err := added.publication(ctx, conn)
	if err != nil {
		return "", nil, err
	}
	if p == nil || added.lacks(p) != "" {
		return "", nil, fmt.Errorf("publication %q was altered while tables were taken in", s.cfg.Publication)
	}
	// A process of ours that was killed here has left a session that goes on waiting.
	_, err = conn.Exec(ctx, `SELECT pg_terminate_backend(s.active_pid) FROM pg_replication_slots s JOIN pg_stat_activity a ON a.pid = s.active_pid
		WHERE s.temporary AND s.slot_name LIKE 'outboxd\_new\_%' AND a.application_name = $1 AND a.pid <> $2`, s.applicationName(), rep.PID())
	if err != nil {
		s.log.Debug("end what a former session left", zap.Error(err))
	}
	slot, err := s.awaitSlot(ctx, conn, rep, func(ctx context.Context, rep *pgconn.PgConn) (pglogrepl.CreateReplicationSlotResult, error) {
		return pglogrepl.CreateReplicationSlot(ctx, rep, fmt.Sprintf("outboxd_new_%d", rep.PID()), "pgoutput",
			pglogrepl.CreateReplicationSlotOptions{Temporary: true, SnapshotAction: "EXPORT_SNAPSHOT"})
	})
	if err != nil {
		return "", nil, s.explain(fmt.Errorf("find where the new tables stand in the log: %w", err))
	}
	at := place{system: id.system, timeline: id.timeline, database: id.database, slot: s.cfg.Slot, publication: p.oid, marks: p.marks.String()}
	if at.lsn, err = pglogrepl.ParseLSN(slot.ConsistentPoint); err != nil {
		return "", nil, fmt.Errorf("find where the new tables stand in the log: %w", err)
	}
	if at.validation, err = added.baseline(ctx, conn, p.oid); err != nil {
		return "", nil, err
	}
	switch take.start {
	case source.StartAuto:
		err = added.emptyAt(ctx, conn, slot.SnapshotName)
	case source.StartSnapshot:
		at.snapshot, err = added.hold(ctx, slot.SnapshotName, at.lsn, take.orders)
		s.view = added.view
	}
	if err != nil {
		return "", nil, err
	}
	s.log.Info("new tables are followed from here on", zap.Stringers("tables", added.tables), zap.Stringer("lsn", at.lsn), zap.Bool("rows_to_publish", at.snapshot != nil))
	if at.snapshot == nil {
		return at.position(), nil, nil
	}
	return at.position(), s.startSnapshot(ctx, conn, at, s.view, snapshot.Over{}), nil
}

// goOnJoining goes on where tables were being taken in.
func (o opening) goOnJoining(ctx context.Context, pair snapshot.Pair) (source.Stream, error) {
	known, err := o.load(ctx, o.conn, pair.Known)
	if err != nil {
		return nil, err
	}
	fresh, err := o.load(ctx, o.conn, pair.New)
	if err != nil {
		return nil, err
	}
	known, _, gone := o.compare(known)
	o.tellGone(known, gone)
	fresh, _, gone = o.compare(fresh)
	o.tellGone(fresh, gone)
	if left, _ := fresh.tables(); len(left) == 0 { // they were all taken out again
		return o.open(ctx, known.position())
	}
	if known, err = o.partOf(known).take(ctx, o.conn, o.rep, known); err != nil {
		return nil, err
	}
	if fresh, err = o.partOf(fresh).take(ctx, o.conn, o.rep, fresh); err != nil {
		return nil, err
	}
	if fresh.snapshot == nil && known.lsn >= fresh.lsn {
		return o.catchUp(ctx, known, fresh)
	}
	var rows source.Stream
	kept := min(known.lsn, fresh.lsn)
	if fresh.snapshot != nil {
		rest, err := o.resume(ctx, o.conn, fresh, kept)
		if err != nil {
			return nil, err
		}
		rows = o.startSnapshot(ctx, o.conn, fresh, rest, snapshot.Over{})
	}
	log, err := o.follow(ctx, o.partOf(known), known, kept)
	if err != nil {
		if rows != nil {
			_ = rows.Close(ctx)
		}
		return nil, err
	}
	seam := func(context.Context) (source.Position, source.Stream, error) { return fresh.position(), rows, nil }
	return snapshot.Beside(snapshot.Pair{Known: known.position(), New: fresh.position()}, log, seam, notBefore, ""), nil
}

// catchUp reads the log for the new tables, up to where the others stand.
func (o opening) catchUp(ctx context.Context, known, fresh place) (source.Stream, error) {
	all, _ := parseMarks(fresh.marks) // both were read before
	before, _ := parseMarks(known.marks)
	added := maps.Clone(all.tables)
	maps.DeleteFunc(added, func(t TableName, _ string) bool { _, known := before.tables[t]; return known })
	maps.Copy(all.tables, before.tables)
	fresh.marks = all.String()
	oids := known.followed()
	maps.Copy(oids, fresh.followed())
	fresh.validation = validation{oids.String(), strings.Trim(known.ddl+"."+fresh.ddl, "."), min(known.validated, fresh.validated)}
	fresh.inUse = known.inUse
	o.dropView()
	log, err := o.follow(ctx, o.partOf(fresh), fresh, fresh.lsn)
	if err != nil {
		return nil, err
	}
	var tx *source.Tx // of the row before, and whether the others have it
	var theirs bool
	had := func(r *source.Row) bool {
		if r.Tx != tx {
			committed, err := pglogrepl.ParseLSN(r.Tx.ID)
			tx, theirs = r.Tx, err == nil && committed < known.lsn
		}
		_, is := added[TableName{r.Table.Schema, r.Table.Name}]
		return theirs && !is
	}
	return snapshot.Behind(snapshot.Pair{Known: known.position(), New: fresh.position()}, log, notBefore, had), nil
}
