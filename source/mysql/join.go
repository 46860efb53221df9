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

// encodedName is a table's name in a place.
func (s *Source) encodedName(t TableName) string {
	t = s.server.BinlogName(t)
	return url.QueryEscape(t.Schema) + "." + url.QueryEscape(t.Name)
}

// Encode gives those of our tables, as a place holds them.
func (s *Source) Encode() string {
	all := make([]string, len(s.cfg.Tables))
	for i, t := range s.cfg.Tables {
		all[i] = s.encodedName(t)
	}
	return strings.Join(all, ",")
}

// NoTables is what a place names when the tables that it was of are all gone; "" does not tell.
const NoTables = "-"

func (p Position) HasTable(name string) bool {
	return slices.Contains(strings.Split(p.tables, ","), name)
}

// part is the source for some of its tables.
func (s *Source) part(ours func(name string) bool) *Source {
	cfg := s.cfg
	cfg.Tables = slices.DeleteFunc(slices.Clone(cfg.Tables), func(t TableName) bool { return !ours(s.encodedName(t)) })
	return &Source{cfg: cfg, endpoint: s.endpoint, log: s.log, server: s.server, held: s.held, lease: s.lease, eager: true}
}

// compare gives at without the tables that are not ours any more, and the source for those that it does not know; nil when there are none.
func (s *Source) compare(at Position) (Position, *Source) {
	if at.tables == "" { // a place of an earlier version, which is that of all tables
		at.tables = s.Encode()
		return at, nil
	}
	ours := strings.Split(s.Encode(), ",")
	var left []string
	for name := range strings.SplitSeq(at.tables, ",") {
		if name == NoTables || slices.Contains(ours, name) {
			left = append(left, name)
			continue
		}
		s.log.Warn("OUTBOXD_TABLES does not name a table any more: what is committed to it from here on is not published, and if it comes back it is a new one",
			zap.String("table", name), zap.String("place", at.id()))
	}
	fresh := s.part(func(name string) bool { return !at.HasTable(name) })
	if at.tables = strings.Join(left, ","); at.tables == "" {
		at.tables = NoTables
	}
	if len(fresh.cfg.Tables) == 0 {
		return at, nil
	}
	return at, fresh
}

// join goes on from a place, and takes in the tables that it does not know.
func (s *Source) join(ctx context.Context, st Start, fresh *Source) (source.Stream, error) {
	if err := fresh.choose(ctx); err != nil {
		return nil, err
	}
	s.dropView()
	log, err := s.part(st.at.HasTable).openLog(ctx, st)
	if err != nil {
		return nil, err
	}
	s.log.Info("taking in new tables beside the others", zap.Stringers("tables", fresh.cfg.Tables), zap.String("start", string(fresh.cfg.New)))
	seam := func(ctx context.Context) (source.Position, source.Stream, error) {
		from, err := fresh.Begin(ctx, source.First{Mode: fresh.cfg.New})
		if err != nil {
			return "", nil, err
		}
		at, err := Parse(from)
		if err != nil {
			return "", nil, err
		}
		s.log.Info("new tables are followed from here on", zap.Stringers("tables", fresh.cfg.Tables), zap.String("place", at.id()), zap.Bool("rows_to_publish", at.snapshot != nil))
		if s.view = fresh.view; at.snapshot == nil {
			return from, nil, nil
		}
		return from, s.startSnapshot(ctx, at, s.view, snapshot.Over{}), nil
	}
	return snapshot.Beside(snapshot.Pair{Known: st.at.Encode()}, log, snapshot.Patiently(seam, s.mayWait), AtOrAfter, ""), nil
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
	q, err := s.Connect(ctx)
	if err != nil {
		return err
	}
	defer q.Disconnect()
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

// AtOrAfter compares two places of one history.
func AtOrAfter(a, b source.Position) bool {
	x, xerr := Parse(a)
	y, yerr := Parse(b)
	return xerr == nil && yerr == nil && x.XAFile == "" && x.covers(y)
}

// covers reports whether all that stands before q stands before p.
func (p Position) covers(q Position) bool {
	if !p.MariaDB && !p.ByGTID {
		return !(Coordinates__b{p.File, p.Offset}).Before(Coordinates__b{q.File, q.Offset})
	}
	all, err := p.GTIDSet()
	some, serr := q.GTIDSet()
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
	if fresh.at.tables == NoTables { // they were all taken out again
		return s.Open(ctx, known.at.Encode())
	}
	if fresh.at.snapshot == nil && AtOrAfter(pair.Known, pair.New) {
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
	log, err := s.part(known.at.HasTable).openLog(ctx, known)
	if err != nil {
		return nil, err
	}
	seam := func(ctx context.Context) (source.Position, source.Stream, error) {
		if rest == nil {
			return fresh.at.Encode(), nil, nil
		}
		return fresh.at.Encode(), s.startSnapshot(ctx, fresh.at, rest, snapshot.Over{}), nil
	}
	return snapshot.Beside(snapshot.Pair{Known: known.at.Encode(), New: fresh.at.Encode()}, log, seam, AtOrAfter, end), nil
}

// end is the log's end now. On a server that always writes, and whose clock or lag sets its events apart from our
// clock, the stream never tells that it was reached.
func (s *Source) end(ctx context.Context) (source.Position, error) {
	q, err := s.Connect(ctx)
	if err != nil {
		return "", err
	}
	defer q.Disconnect()
	at, err := s.Current(ctx, q)
	return at.Encode(), err
}

// catchUp reads the log for the new tables, up to where the others stand.
func (s *Source) catchUp(ctx context.Context, known, fresh Start) (source.Stream, error) {
	s.dropView()
	before, at := known.at, fresh.at
	for name := range strings.SplitSeq(before.tables, ",") {
		if name != NoTables && !at.HasTable(name) {
			fresh.at.tables += "," + name
		}
	}
	fresh.at.renamed = encodeAliases(append(at.aliases(), before.aliases()...))
	reader := s.part(fresh.at.HasTable)
	reader.handed = &handed{before.counts(), func(t *source.Table) bool { return before.HasTable(s.encodedName(TableName{t.Schema, t.Name})) }}
	log, err := reader.openLog(ctx, fresh)
	if err != nil {
		return nil, err
	}
	return snapshot.Behind(snapshot.Pair{Known: before.Encode(), New: fresh.at.Encode()}, log, AtOrAfter, nil), nil
}

// handed tells what was handed on before: the rows of some tables in some transactions.
type handed struct {
	in func(*began) bool
	of func(*source.Table) bool
}

// leaveOut drops rows of the transaction under way that were handed on before.
func (d *Decoder) leaveOut() {
	if d.handed == nil || len(d.rows) == d.settled || !d.handed.in(&d.began) {
		return
	}
	left := slices.DeleteFunc(d.rows[d.settled:], func(r source.Row) bool { return d.handed.of(r.Table) })
	d.rows = d.rows[:d.settled+len(left)]
}

// counts tells which transactions stand before p. Without GTIDs in p their own say nothing of it.
func (p Position) counts() func(*began) bool {
	if !p.MariaDB && !p.ByGTID {
		return func(b *began) bool { return (Coordinates__b{b.file, b.from}).Before(Coordinates__b{p.File, p.Offset}) }
	}
	flavor := mysql.MySQLFlavor
	if p.MariaDB {
		flavor = mysql.MariaDBFlavor
	}
	all, err := p.GTIDSet()
	return func(b *began) bool {
		one, oerr := mysql.ParseGTIDSet(flavor, b.String())
		return err == nil && oerr == nil && all.Contain(one)
	}
}
