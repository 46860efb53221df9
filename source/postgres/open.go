package postgres

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/snapshot"
	"github.com/outboxd/outboxd/source"
)

// stored reads a position that was saved.
func stored(from source.Position) (place, error) {
	at, err := parsePlace(from)
	if kind := from.Kind(); err != nil && kind != "" && kind != "pg" {
		return at, fault.Position(fault.CodeForeign, "give the new connector another OUTBOXD_NAME and its own OUTBOXD_CHECKPOINT, or go back to the old source", err,
			"the checkpoint is of another kind of database (%s), the source is PostgreSQL", kind)
	}
	if err != nil {
		return at, fault.Position(fault.CodeCheckpointUnreadable, "use the source and the version this checkpoint was written by, or see `outboxd checkpoint show`", err, "the stored position can't be read")
	}
	return at, nil
}

// Judge implements source.PositionValidator. It needs no lease, and accepts a position that a running instance has passed.
func (s *Source) Judge(ctx context.Context, from source.Position) error {
	conn, err := s.connect(ctx, nil)
	if err != nil {
		return err
	}
	defer closeConn(conn)
	rep, err := s.connectReplication(ctx)
	if err != nil {
		return err
	}
	defer closePgConn(rep)
	if s.tables == nil {
		if s.tables, err = s.resolve(ctx, conn); err != nil {
			return err
		}
	}
	places := []source.Position{from}
	if pair, joining := snapshot.PairOf(from); joining {
		places = []source.Position{pair.Known, pair.New}
	}
	for _, p := range places {
		at, err := s.load(ctx, conn, p)
		if err != nil {
			return err
		}
		at, _, _ = s.compare(at)
		if _, err = s.partOf(at).judge(ctx, conn, rep, at, false); err != nil {
			return s.inSnapshot(at, err)
		}
	}
	return nil
}

// Open implements source.Source. All questions go over a session of their own
// before the replication connection streams.
func (s *Source) Open(ctx context.Context, from source.Position) (source.Stream, error) {
	conn, err := s.connect(ctx, nil)
	if err != nil {
		return nil, err
	}
	defer closeConn(conn)
	rep, err := s.connectReplication(ctx)
	if err != nil {
		return nil, err
	}
	o := opening{s, conn, rep}
	stream, err := o.open(ctx, from)
	if err != nil {
		closePgConn(rep) // nothing happens where a stream has taken it over
		return nil, err
	}
	return stream, nil
}

// opening is what a stream is opened with.
type opening struct {
	*Source
	conn *pgx.Conn
	rep  *pgconn.PgConn
}

func (o opening) open(ctx context.Context, from source.Position) (source.Stream, error) {
	if pair, joining := snapshot.PairOf(from); joining {
		return o.goOnJoining(ctx, pair)
	}
	at, err := o.load(ctx, o.conn, from)
	if err != nil {
		return nil, err
	}
	at, fresh, gone := o.compare(at)
	o.tellGone(at, gone)
	if len(fresh) > 0 && at.snapshot == nil {
		return o.join(ctx, at, fresh)
	}
	known := o.partOf(at)
	if at, err = known.take(ctx, o.conn, o.rep, at); err != nil {
		return nil, o.inSnapshot(at, err)
	}
	var rest *view
	if at.snapshot != nil {
		rest, err = o.resume(ctx, o.conn, at, at.lsn)
	} else {
		o.dropView()
	}
	if err != nil {
		return nil, err
	}
	log, err := o.follow(ctx, known, at.at(nil), at.lsn)
	if err != nil || rest == nil {
		return log, err
	}
	x := o.startSnapshot(ctx, o.conn, at, rest, log)
	x.turn = len(fresh) > 0 // they are taken in when this is done
	return x, nil
}

// follow streams the log for tables from at on. The server may let go of what is before kept.
func (o opening) follow(ctx context.Context, tables *Source, at place, kept pglogrepl.LSN) (source.Stream, error) {
	dec := newDecoder(at, tables.wanted(), o.log)
	dec.onUpdate = o.cfg.OnUpdate
	if o.cfg.MessagePrefix != "" {
		dec.messages = &messages{prefix: o.cfg.MessagePrefix, log: o.log, shapes: map[string]*source.Table{}}
	}
	dec.lookUp = o.baseType
	var err error
	if dec.bases, err = o.columnTypes(ctx, o.conn); err != nil {
		return nil, err
	}
	if dec.notNull, err = o.notNull(ctx, o.conn); err != nil {
		return nil, err
	}
	if err := o.startReplication(ctx, o.rep, at.lsn); err != nil {
		return nil, err
	}
	hijacked, err := o.rep.Hijack()
	if err != nil {
		return nil, fmt.Errorf("take over the replication connection: %w", err)
	}
	log, err := startStream(hijacked, at, kept, dec, o.far)
	if err != nil {
		return nil, err
	}
	log.watch = tables.startWatch(at, dec.validations)
	return log, nil
}

func (s *Source) startReplication(ctx context.Context, rep *pgconn.PgConn, from pglogrepl.LSN) error {
	arguments := []string{
		"proto_version '1'",
		"publication_names " + quoteLiteral(quote(s.cfg.Publication)),
	}
	if s.cfg.MessagePrefix != "" {
		arguments = append(arguments, "messages 'true'")
	}
	err := pglogrepl.StartReplication(ctx, rep, quote(s.cfg.Slot), from, pglogrepl.StartReplicationOptions{
		Mode:       pglogrepl.LogicalReplication,
		PluginArgs: arguments,
	})
	if err != nil {
		return s.explain(fmt.Errorf("start replication from slot %q: %w", s.cfg.Slot, inFull(err)))
	}
	return nil
}

func (s *Source) wanted() map[TableName]bool {
	m := make(map[TableName]bool, len(s.tables))
	for _, t := range s.tables {
		m[t] = true
	}
	return m
}

// take judges at, and makes its slot ours to read: we hold the lease.
func (s *Source) take(ctx context.Context, conn *pgx.Conn, rep *pgconn.PgConn, at place) (place, error) {
	at, err := s.judge(ctx, conn, rep, at, true)
	if err != nil {
		return at, err
	}
	st, err := s.slot(ctx, conn)
	if err == nil && st == nil {
		err = fmt.Errorf("slot %q has gone this moment", s.cfg.Slot)
	}
	if err == nil {
		err = s.freeSlot(ctx, conn, st)
	}
	if err == nil {
		err = s.keepOnStandbys(ctx, conn, rep, st)
	}
	return at, err
}

// judge decides whether this server can go on from at, without a gap. It gives
// the place as it stands in this server's history: on its timeline. It changes nothing and
// disturbs nobody who reads the slot. Unless leased, another instance may be advancing the checkpoint.
func (s *Source) judge(ctx context.Context, conn *pgx.Conn, rep *pgconn.PgConn, at place, leased bool) (place, error) {
	id, err := s.identify(ctx, rep)
	if err != nil {
		return at, err
	}
	if id.system != at.system {
		return at, fault.Position(fault.CodeForeign,
			"point OUTBOXD_SOURCE_URL at the server this connector has been reading; or, if this is meant to be a new connector, give it another OUTBOXD_NAME and its own OUTBOXD_CHECKPOINT", nil,
			"the checkpoint is of database cluster %s, the server is %s: either the address now leads to another server, or the name is reused", at.system, id.system)
	}
	if id.database != at.database || s.cfg.Slot != at.slot {
		return at, fault.Position(fault.CodeForeign,
			fmt.Sprintf("go back to database %q in OUTBOXD_SOURCE_URL and OUTBOXD_POSTGRES_SLOT=%s (nothing is lost); or give the new connector another OUTBOXD_NAME and its own OUTBOXD_CHECKPOINT", at.database, at.slot), nil,
			"the checkpoint is of slot %q in database %q, the settings say slot %q in %q", at.slot, at.database, s.cfg.Slot, id.database)
	}
	end, err := s.logEnd(ctx, conn)
	if err != nil {
		return at, err
	}
	st, err := s.slot(ctx, conn)
	if err != nil {
		return at, err
	}
	if err := s.judgeHistory(ctx, rep, id, st, end, at); err != nil {
		return at, err
	}
	target := at.lsn.String()
	if !leased {
		target = storedPlace
		if st != nil && st.activeApp == s.applicationName() {
			at.lsn = max(at.lsn, st.confirmed)
		}
	}
	if err := s.judgeSlot(ctx, rep, st, id, at); err != nil {
		return at, err
	}
	at.timeline = id.timeline
	v, p, err := s.validateTables(ctx, conn, at, target)
	if err != nil {
		return at, err
	}
	if at.validated == 0 {
		if at.oids != "" { // today's table may have been a shadow copy at this position
			v.oids = at.oids
		}
		v.validated = at.lsn // so that setting the same LSN twice gives the same position
		at.validation = v
	}
	for _, t := range p.filtered {
		s.log.Warn("the publication has a row filter: rows that don't match it are no events", zap.String("publication", s.cfg.Publication), zap.Stringer("table", t))
	}
	return at, nil
}

// logEnd also refuses a server that has become a standby since the lease was taken.
func (s *Source) logEnd(ctx context.Context, conn *pgx.Conn) (pglogrepl.LSN, error) {
	var end *string
	err := conn.QueryRow(ctx, "SELECT CASE WHEN NOT pg_is_in_recovery() THEN pg_current_wal_flush_lsn()::text END").Scan(&end)
	if err != nil {
		return 0, s.explain(fmt.Errorf("ask for the log's end: %w", err))
	}
	if end == nil {
		return 0, errStandby
	}
	lsn, err := pglogrepl.ParseLSN(*end)
	if err != nil {
		return 0, fmt.Errorf("ask for the log's end: %w", err)
	}
	s.far.seen(lsn)
	return lsn, nil
}

func (s *Source) judgeSlot(ctx context.Context, rep *pgconn.PgConn, st *slotState, id identity, at place) error {
	switch {
	case st == nil:
		why := "although the checkpoint at %s says it should be there"
		if id.timeline != at.timeline {
			why = "and the server was promoted since the checkpoint at %s: a slot stays on the old primary unless it is a failover slot (PostgreSQL 17) or was carried over"
		}
		fix := checkHost + "rows committed since the checkpoint may be missing in Kafka: list them with `outboxd verify`; then run `outboxd checkpoint delete`, and start with OUTBOXD_START=now. " +
			"Patroni drops slots that it does not know; if it manages this server, and " + s.patroniFix()
		return fault.Position(fault.CodePositionLost, fix, s.refusal(ctx, rep), "slot %q is gone, "+why, s.cfg.Slot, at.lsn)
	case fault.Is(s.ours(st, at.database), fault.CodeNameTaken):
		return fault.Config(fault.CodeNameTaken,
			checkHost+"our slot is gone and its name was given to another one: set another OUTBOXD_POSTGRES_SLOT; rows committed since the last saved place may be missing in Kafka: compare first; then run `outboxd checkpoint delete`, and start with OUTBOXD_START=now", s.ours(st, at.database),
			"the checkpoint at %s is of slot %q in database %q", at.lsn, s.cfg.Slot, at.database)
	case s.ours(st, at.database) != nil:
		return s.ours(st, at.database)
	case st.lost:
		return s.slotLost(st, s.refusal(ctx, rep))
	case st.confirmed > at.lsn:
		return fault.Position(fault.CodePositionLost,
			checkNames+fmt.Sprintf("the rows between are missing in Kafka unless another outboxd published them: compare first; then `outboxd checkpoint set --to %s` goes on from the slot's place", st.confirmed), nil,
			"slot %q was moved to %s by somebody else, past our checkpoint at %s: the rows between are gone from it", s.cfg.Slot, st.confirmed, at.lsn)
	}
	return nil
}

// refusal has the server say in its own words why it does not read the slot. A
// slot that it does read is not moved by this: no place is confirmed.
func (s *Source) refusal(ctx context.Context, rep *pgconn.PgConn) error {
	var pg *pgconn.PgError
	if err := s.startReplication(ctx, rep, 0); errors.As(err, &pg) {
		return inFull(pg)
	}
	return nil
}

// endTime is how long a walsender may take to end.
const endTime = 2 * time.Second

// freeSlot ends a walsender that a former holder of the lease left behind. We
// hold the lease, so one of our own name has no right to the slot any more.
func (s *Source) freeSlot(ctx context.Context, conn *pgx.Conn, st *slotState) error {
	for over := time.Now().Add(endTime); st.activePID != 0 && st.activeApp == "" && time.Now().Before(over); { // it ends: its name goes first
		select {
		case <-time.After(50 * time.Millisecond):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		now, err := s.slot(ctx, conn)
		if err != nil || now == nil {
			return err
		}
		st = now
	}
	if st.activePID == 0 {
		return nil
	}
	if st.activeApp != s.applicationName() {
		return fmt.Errorf("slot %q is in use by pid %d (application %q): waiting for it", s.cfg.Slot, st.activePID, st.activeApp)
	}
	s.log.Info("ending the walsender of a former session", zap.String("slot", s.cfg.Slot), zap.Int32("pid", st.activePID))
	// The second argument waits for its end (PostgreSQL 14 and newer).
	_, err := conn.Exec(ctx, "SELECT pg_terminate_backend($1, $2)", st.activePID, endTime.Milliseconds())
	if hasCode(err, "42501") { // another role's, after a change of OUTBOXD_SOURCE_USER: it ends with its own wal_sender_timeout
		return fmt.Errorf("slot %q is in use by pid %d of another role, which we may not end: waiting for it", s.cfg.Slot, st.activePID)
	}
	if err != nil {
		return s.explain(fmt.Errorf("end the walsender with pid %d: %w", st.activePID, err))
	}
	return nil
}
