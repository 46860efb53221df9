package mysql

import (
	"context"
	"net/url"
	"slices"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/snapshot"
	"github.com/outboxd/outboxd/source"
)

// A place names the tables whose rows are delivered up to it. One that OUTBOXD_TABLES names besides is taken in
// beside the others (internal/snapshot, Joint): its place and its view are found as at a first start, its rows are
// published while the log goes on for the others, and then the log is read once more from that place on.

// nameOf is a table's name in a place.
func (s *Source) nameOf(t TableName) string {
	t = s.server.logged(t)
	return url.QueryEscape(t.Schema) + "." + url.QueryEscape(t.Name)
}

// names gives those of our tables, as a place holds them.
func (s *Source) names() string {
	all := make([]string, len(s.cfg.Tables))
	for i, t := range s.cfg.Tables {
		all[i] = s.nameOf(t)
	}
	return strings.Join(all, ",")
}

// noTables is what a place names when the tables that it was of are all gone; "" does not tell.
const noTables = "-"

func (p place) knows(name string) bool { return slices.Contains(strings.Split(p.tables, ","), name) }

// part is the source for some of its tables.
func (s *Source) part(ours func(name string) bool) *Source {
	cfg := s.cfg
	cfg.Tables = slices.DeleteFunc(slices.Clone(cfg.Tables), func(t TableName) bool { return !ours(s.nameOf(t)) })
	return &Source{cfg: cfg, endpoint: s.endpoint, log: s.log, server: s.server, held: s.held, lease: s.lease, eager: true}
}

// compare gives at without the tables that are not ours any more, and the source for those that it does not know; nil when there are none.
func (s *Source) compare(at place) (place, *Source) {
	if at.tables == "" { // a place of an earlier version, which is that of all tables
		at.tables = s.names()
		return at, nil
	}
	ours := strings.Split(s.names(), ",")
	var left []string
	for name := range strings.SplitSeq(at.tables, ",") {
		if name == noTables || slices.Contains(ours, name) {
			left = append(left, name)
			continue
		}
		s.log.Warn("OUTBOXD_TABLES does not name a table any more: what is committed to it from here on is not published, and if it comes back it is a new one",
			zap.String("table", name), zap.String("place", at.id()))
	}
	fresh := s.part(func(name string) bool { return !at.knows(name) })
	if at.tables = strings.Join(left, ","); at.tables == "" {
		at.tables = noTables
	}
	if len(fresh.cfg.Tables) == 0 {
		return at, nil
	}
	return at, fresh
}

// join goes on from a place, and takes in the tables that it does not know.
func (s *Source) join(ctx context.Context, st start, fresh *Source) (source.Stream, error) {
	if err := fresh.choose(ctx); err != nil {
		return nil, err
	}
	s.dropView()
	log, err := s.part(st.at.knows).openLog(ctx, st)
	if err != nil {
		return nil, err
	}
	s.log.Info("taking in new tables beside the others", zap.Stringers("tables", fresh.cfg.Tables), zap.String("start", string(fresh.cfg.New)))
	seam := func(ctx context.Context) (source.Position, source.Stream, error) {
		from, err := fresh.Begin(ctx, source.First{Mode: fresh.cfg.New})
		if err != nil {
			return "", nil, err
		}
		at, err := parsePlace(from)
		if err != nil {
			return "", nil, err
		}
		s.log.Info("new tables are followed from here on", zap.Stringers("tables", fresh.cfg.Tables), zap.String("place", at.id()), zap.Bool("rows_to_publish", at.snapshot != nil))
		if s.view = fresh.view; at.snapshot == nil {
			return from, nil, nil
		}
		return from, s.startSnapshot(ctx, at, s.view, snapshot.Over{}), nil
	}
	return snapshot.Beside(snapshot.Pair{Known: st.at.position()}, log, snapshot.Patiently(seam, s.mayWait), notBefore, ""), nil
}

// mayWait reports whether new tables are taken in later, so that the others go on meanwhile.
func (s *Source) mayWait(err error) bool {
	if fault.As(err) != nil {
		return false
	}
	s.log.Warn("new tables can't be taken in yet, the others go on; will try again", zap.Error(err))
	return true
}

// choose judges what new tables hold, and settles how they begin. A place is there, so nothing speaks for a loss, and
// StartResume is like StartAuto. Rows that come to an empty table from now on are events: where an order can be told, they
// are read like those of a snapshot.
func (s *Source) choose(ctx context.Context) error {
	if s.cfg.New == source.StartNow {
		return nil
	}
	q, err := s.connect(ctx)
	if err != nil {
		return err
	}
	defer q.close()
	if s.cfg.New != source.StartSnapshot {
		s.cfg.New = source.StartAuto
		for _, t := range s.cfg.Tables {
			found, err := s.exists(ctx, q, t, "SELECT 1 FROM "+t.String())
			if err != nil {
				return err
			}
			if found {
				return fault.Config(fault.CodeStartChoice,
					"OUTBOXD_START=snapshot publishes the rows that are there, and then what is committed; OUTBOXD_START=now leaves them; either holds for the new tables alone. Or take it out of OUTBOXD_TABLES", nil,
					"table %s is new in OUTBOXD_TABLES and holds rows already", t)
			}
		}
	}
	_, err = s.prepareSnapshot(ctx, q)
	switch {
	case s.cfg.New != source.StartSnapshot && fault.As(err) != nil: // no order: it has to stay empty until its place is found
		return nil
	case err != nil:
		return err
	}
	s.cfg.New = source.StartSnapshot
	return nil
}

// notBefore compares two places of one history.
func notBefore(a, b source.Position) bool {
	x, xerr := parsePlace(a)
	y, yerr := parsePlace(b)
	return xerr == nil && yerr == nil && x.heldFile == "" && x.covers(y)
}

// covers reports whether all that stands before q stands before p.
func (p place) covers(q place) bool {
	if !p.mariadb && !p.byGTID {
		return !(logPlace{p.file, p.pos}).before(logPlace{q.file, q.pos})
	}
	all, err := p.set()
	some, serr := q.set()
	return err == nil && serr == nil && all.Contain(some)
}

// goOnJoining goes on where tables were being taken in.
func (s *Source) goOnJoining(ctx context.Context, pair snapshot.Pair) (source.Stream, error) {
	known, err := s.accept(ctx, pair.Known)
	if err != nil {
		return nil, err
	}
	fresh, err := s.accept(ctx, pair.New)
	if err != nil {
		return nil, err
	}
	known.at, _ = s.compare(known.at)
	fresh.at, _ = s.compare(fresh.at)
	if fresh.at.tables == noTables { // they were all taken out again
		return s.Open(ctx, known.at.position())
	}
	if fresh.at.snapshot == nil && notBefore(pair.Known, pair.New) {
		return s.catchUp(ctx, known, fresh)
	}
	rest, err := s.restOf(ctx, fresh)
	if err != nil {
		return nil, err
	}
	end, err := s.end(ctx)
	if err != nil {
		return nil, err
	}
	log, err := s.part(known.at.knows).openLog(ctx, known)
	if err != nil {
		return nil, err
	}
	seam := func(ctx context.Context) (source.Position, source.Stream, error) {
		if rest == nil {
			return fresh.at.position(), nil, nil
		}
		return fresh.at.position(), s.startSnapshot(ctx, fresh.at, rest, snapshot.Over{}), nil
	}
	return snapshot.Beside(snapshot.Pair{Known: known.at.position(), New: fresh.at.position()}, log, seam, notBefore, end), nil
}

// end is the log's end now. On a server that always writes, and whose clock or lag sets its events apart from our
// clock, the stream never tells that it was reached.
func (s *Source) end(ctx context.Context) (source.Position, error) {
	q, err := s.connect(ctx)
	if err != nil {
		return "", err
	}
	defer q.close()
	at, err := s.now(ctx, q)
	return at.position(), err
}

// catchUp reads the log for the new tables, up to where the others stand.
func (s *Source) catchUp(ctx context.Context, known, fresh start) (source.Stream, error) {
	s.dropView()
	before, at := known.at, fresh.at
	for name := range strings.SplitSeq(before.tables, ",") {
		if name != noTables && !at.knows(name) {
			fresh.at.tables += "," + name
		}
	}
	fresh.at.renamed = encodeAliases(append(at.aliases(), before.aliases()...))
	reader := s.part(fresh.at.knows)
	reader.handed = &handed{before.counts(), func(t *source.Table) bool { return before.knows(s.nameOf(TableName{t.Schema, t.Name})) }}
	log, err := reader.openLog(ctx, fresh)
	if err != nil {
		return nil, err
	}
	return snapshot.Behind(snapshot.Pair{Known: before.position(), New: fresh.at.position()}, log, notBefore, nil), nil
}

// handed tells what was handed on before: the rows of some tables in some transactions.
type handed struct {
	in func(*began) bool
	of func(*source.Table) bool
}

// leaveOut drops rows of the transaction under way that were handed on before.
func (d *decoder) leaveOut() {
	if d.handed == nil || len(d.rows) == d.settled || !d.handed.in(&d.began) {
		return
	}
	left := slices.DeleteFunc(d.rows[d.settled:], func(r source.Row) bool { return d.handed.of(r.Table) })
	d.rows = d.rows[:d.settled+len(left)]
}

// counts tells which transactions stand before p. Without GTIDs in p their own say nothing of it.
func (p place) counts() func(*began) bool {
	if !p.mariadb && !p.byGTID {
		return func(b *began) bool { return (logPlace{b.file, b.from}).before(logPlace{p.file, p.pos}) }
	}
	flavor := mysql.MySQLFlavor
	if p.mariadb {
		flavor = mysql.MariaDBFlavor
	}
	all, err := p.set()
	return func(b *began) bool {
		one, oerr := mysql.ParseGTIDSet(flavor, b.String())
		return err == nil && oerr == nil && all.Contain(one)
	}
}
