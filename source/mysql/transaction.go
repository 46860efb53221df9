package mysql

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/cmdline"
	"github.com/outboxd/outboxd/source"
)

// errNested and errOutside are logs that no server writes; the latter is also what stands behind a place inside a transaction.
var (
	ErrNestedTransaction  = errors.New("a transaction begins inside another")
	ErrOutsideTransaction = errors.New("a row or an end outside of a transaction")
)

// begin opens a transaction. Its GTID counts when it ends (I3).
func (d *Decoder) begin(e Event) error {
	if d.tx != nil {
		return ErrNestedTransaction
	}
	if (e.Type == EventMariaGTID) != d.at.MariaDB {
		return DecodeError{fmt.Errorf("event type %d is of another kind of server", e.Type)}
	}
	d.open(e)
	if err := d.identify(e); err != nil {
		d.tx = nil // without its GTID there is no position after it
		return DecodeError{err}
	}
	if err := d.pass(); err != nil || d.passing {
		return err
	}
	return d.promised()
}

// identify reads what tells a transaction from others.
func (d *Decoder) identify(e Event) error {
	switch e.Type {
	case EventMariaGTID:
		return d.beginMariaDB(e)
	case EventTaggedGTID:
		g, err := ParseTaggedGTID(e.body)
		if err != nil {
			return err
		}
		d.beginMySQL(g)
	case EventGTID:
		g, err := ParseGTID(e.body)
		if err != nil {
			return err
		}
		d.beginMySQL(g)
	case EventAnonymousGTID:
		g, err := ParseGTID(e.body)
		if err != nil {
			return err
		}
		d.commitTime(g)
		if d.at.ByGTID {
			return fault.Config(fault.CodeServerSetting, "turn gtid_mode back ON; where it is to stay off, "+FixRestartNow, nil,
				"a transaction without a GTID at %s:%d: gtid_mode is not ON any more, and the checkpoint is in GTIDs", d.file, d.pos)
		}
	}
	return nil
}

// began is what tells a transaction from others. Most are of other tables, so its text is not made before it is asked for.
type began struct {
	kind  byte // of the event: which of these tells it
	mysql GTID
	maria mysql.MariadbGTID
	file  string
	pos   uint64 // behind the first event …
	from  uint64 // … and before it
	at    uint64 // where it was committed first, microseconds since 1970; 0: not told
	xid   uint64 // of its XID event; 0: it has none
}

// committed is the time of its first commit; zero when it is not told.
func (b *began) committed() time.Time {
	if b.at == 0 {
		return time.Time{}
	}
	return time.UnixMicro(int64(b.at)).UTC()
}

// name is its GTID, or "".
func (b *began) name() string {
	if !b.counted() {
		return ""
	}
	return b.String()
}

// counted reports whether the transaction has a GTID.
func (b *began) counted() bool {
	return b.kind == EventGTID || b.kind == EventTaggedGTID || b.kind == EventMariaGTID
}

// String is the transaction's GTID, or the place of its first event.
func (b *began) String() string { return string(b.append(nil)) }

func (b *began) append(to []byte) []byte {
	switch b.kind {
	case EventGTID, EventTaggedGTID:
		return b.mysql.append(to)
	case EventMariaGTID:
		to = append(strconv.AppendUint(to, uint64(b.maria.DomainID), 10), '-')
		to = append(strconv.AppendUint(to, uint64(b.maria.ServerID), 10), '-')
		return strconv.AppendUint(to, b.maria.SequenceNumber, 10)
	}
	return strconv.AppendUint(append(append(to, b.file...), ':'), b.pos, 10)
}

// open begins a transaction.
func (d *Decoder) open(e Event) {
	if d.spare == nil {
		if len(d.slab) == 0 {
			d.slab = make([]source.Tx, txSlab)
		}
		d.spare, d.slab = &d.slab[0], d.slab[1:]
	}
	d.tx = d.spare
	d.tx.CommitAt, d.began = time.Unix(int64(e.Timestamp), 0).UTC(), began{kind: e.Type, file: d.file, pos: d.pos, from: d.pos - uint64(e.size)}
	d.inside, d.index, d.passing, d.mapped = false, 0, false, nil
	d.seen, d.held, d.ahead, d.dropped = 0, 0, false, d.dropped[:0]
}

// follow moves the place to pos, where b ended; its GTID is counted elsewhere.
func (p *Position) follow(b *began, pos uint64) {
	p.File, p.Offset, p.LastOffset, p.LastCommit, p.LastGTID, p.FileCreated = b.file, pos, b.from, b.committed(), "", 0
	p.galera.RecordCommit(b.maria, b.xid)
}

func (d *Decoder) beginMySQL(g GTID) {
	d.began.mysql = g
	d.commitTime(g)
}

// pass decides whether the transaction that begins was handed on before. The
// first one that was, if it was asked for, shows that the server is the one that the place is of.
func (d *Decoder) pass() error {
	if d.until > 0 {
		d.passing = d.file != d.upto || d.began.from < d.until
		if !d.passing {
			d.until = 0
		}
	}
	if d.promise != nil && slices.ContainsFunc(d.prepared, func(p *PreparedXA) bool { return p.began.String() == d.began.String() }) {
		d.passing = true // its rows are here
		return nil
	}
	if p, g := &d.passed, &d.began.mysql; p.number > 0 && p.number == g.number && p.UUID == g.UUID && p.tag == g.tag {
		d.passing, p.number = true, 0
	}
	if d.await && d.passing && (d.until == 0 || d.file == d.upto && d.began.from == d.at.LastOffset) {
		d.await = false
		if d.mismatch = d.at.CheckCommitTime(d.began.committed()); d.until > 0 {
			return d.mismatch // by file and offset, this must be the same server
		}
	}
	return nil
}

// skipped closes a transaction that was handed on before.
func (d *Decoder) skipped() error {
	if d.mismatch != nil {
		return d.mismatch
	}
	d.drop()
	d.tx, d.inside, d.passing, d.collect, d.lost, d.saves = nil, false, false, false, nil, d.saves[:0]
	if d.until > 0 && d.file == d.upto && d.pos > d.until {
		return fault.Position(fault.CodeDiverged, FixFromOldest, nil, "the checkpoint's place %s:%d is inside a transaction that ends at %d: the server was reset or built anew", d.file, d.until, d.pos)
	}
	return nil
}

// count adds a transaction to the GTIDs.
func (d *Decoder) count(b *began) {
	switch b.kind {
	case EventGTID, EventTaggedGTID:
		if g := b.mysql; d.at.ByGTID && !follows((*d.mysql)[g.UUID][g.tag], g.number) {
			d.mysql.AddGTIDWithTag(g.UUID, g.tag, g.number)
		}
	case EventMariaGTID: // one place per domain; the library's AddSet would warn of a sequence that goes back
		last := d.maria.Sets[b.maria.DomainID] // after a failover, which the server has judged already
		if last == nil {
			last = &mysql.MariadbGTID{}
			d.maria.Sets[b.maria.DomainID] = last
		}
		*last = b.maria
	}
}

// follows lengthens the last interval by the number behind it, as nearly every
// transaction does. The library makes all intervals anew for each.
func follows(intervals mysql.IntervalSlice, number int64) bool {
	last := len(intervals) - 1
	if last < 0 || intervals[last].Stop != number {
		return false
	}
	intervals[last].Stop++
	return true
}

func (d *Decoder) commitTime(g GTID) {
	d.began.at = g.OriginalCommitMicros
	if g.CommitMicros > 0 {
		d.tx.CommitAt = time.UnixMicro(int64(g.CommitMicros)).UTC()
	}
}

func (d *Decoder) beginMariaDB(e Event) error {
	g, standalone, isXA, err := ParseMariaDBGTID(e)
	if err != nil {
		return err
	}
	d.began.maria, d.began.at, d.inside, d.collect = g, uint64(e.Timestamp)*1e6, !standalone, isXA
	return nil
}

// query acts on a statement: transaction control, DDL, or DML that was logged as text.
func (d *Decoder) query(e Event) error {
	s, err := ParseStatement(e, &d.inflater)
	if err != nil {
		return err
	}
	switch string(s.text) { // most of what comes, without a copy
	case "BEGIN":
		d.inside = true
		if d.tx == nil {
			d.open(e)
			d.inside = true
			return d.promised()
		}
		return nil
	case "COMMIT":
		return d.end(true)
	}
	text, err := d.spelled(s)
	if err != nil {
		return err
	}
	return d.statement(text, string(s.schema))
}

func (d *Decoder) statement(text, schema string) error {
	l := Lexer{text}
	switch t := l.Verb(); {
	case t.Is("ROLLBACK"):
		if name, ok := l.Savepoint(); ok {
			return d.rollbackTo(name)
		}
		return d.end(false)
	case t.Is("SAVEPOINT"):
		d.saves = append(d.saves, savepoint{l.Next().Text, len(d.rows), d.index, d.seen})
		return nil
	case t.Is("XA"):
		return d.xa(&l)
	case t.Is("TRUNCATE"):
		if !d.passing {
			d.truncated(&l, schema)
		}
	case t.IsAny("INSERT", "REPLACE", "LOAD", "CREATE") && !d.passing && d.renames == nil:
		if lost := d.insertsAsText(text, schema); lost != nil {
			d.lost = lost
		}
	}
	change := ParseDDL(text, schema, d.server)
	if err := d.applyDDL(&change); err != nil {
		return err
	}
	if !d.inside {
		return d.end(true) // a statement that is a transaction of its own: DDL
	}
	if d.tx == nil {
		return ErrOutsideTransaction
	}
	if !d.passing {
		d.warnOfText(text, schema)
	}
	return nil
}

// truncated warns of TRUNCATE [TABLE] name, behind its first word, for a table
// of ours: it is no event, but AUTO_INCREMENT begins anew.
func (d *Decoder) truncated(l *Lexer, schema string) {
	t := l.Next()
	if t.Is("TABLE") {
		t = l.Next()
	}
	if table, ours := d.ours(l.TableName(t, schema)); ours {
		d.log.Warn("an outbox table was truncated; event ids may repeat from here on", zap.Stringer("table", table),
			zap.String("file", d.file), zap.Uint64("position", d.pos),
			zap.String("fix", "where consumers know a repeat by the event id, use DELETE, which keeps AUTO_INCREMENT"))
	}
}

// refuse ends the stream in front of the transaction under way. The command that gets past it completes f.Fix.
func (d *Decoder) refuse(f fault.Error) error {
	behind := d.afterTransaction().Encode()
	way := SetCommand(string(behind))
	if p := (*source.SkippableError)(nil); errors.As(f.Err, &p) {
		passable := *p
		passable.Behind = behind
		f.Err, way = &passable, fmt.Sprintf("`%s`, or %s", cmdline.SkipCommand(p.ID), way)
	}
	f.Fix += way
	return &f
}

// ours gives the outbox table of that name, however a statement writes it.
func (d *Decoder) ours(name TableName) (TableName, bool) {
	for _, t := range d.outboxes {
		if strings.EqualFold(t.Name, name.Name) && strings.EqualFold(t.Schema, name.Schema) {
			return t.TableName, true
		}
	}
	return TableName{}, false
}

// insertsAsText refuses rows of ours that were logged as text (binlog_format set
// by one session): they are not in the log (I5). The refusal waits for the commit.
func (d *Decoder) insertsAsText(text, schema string) *fault.Error {
	into, ok := InsertTarget(text, schema)
	if !ok {
		return nil
	}
	t, ours := d.ours(into)
	if !ours {
		return nil
	}
	return &fault.Error{
		Code: fault.CodeStatementLogged, Exit: fault.ExitRefused,
		Found: fmt.Sprintf("an insert into %s was logged as text at %s:%d: its rows are not in the log", t, d.file, d.pos),
		Fix:   "find the session that sets binlog_format=STATEMENT and stop it; publish its rows by hand; then go on behind them: ",
		Err:   &source.SkippableError{ID: fmt.Sprintf("%s:%d", d.file, d.pos), Table: t.String(), Reason: fault.CodeStatementLogged},
	}
}

// warnOfText tells of a change that was logged as text: what it puts into an outbox by a trigger, a function or a view is not in the log, and
// a SELECT that calls a function is logged too. Which views lead to an outbox our account may not see. schema is the session's own.
func (d *Decoder) warnOfText(text, schema string) {
	l := Lexer{text}
	verb := l.Verb()
	if verb == (Token{}) || verb.IsAny("CREATE", "ALTER", "DROP") { // of a temporary table
		return
	}
	table, named := DMLTarget(text, schema)
	if named && table.Schema == "mysql" { // such as the heartbeat of RDS; system tables cannot have triggers
		return
	}
	if now := time.Now(); now.Sub(d.textWarnedAt) >= time.Minute {
		d.textWarnedAt, d.textWarned = now, d.textWarned[:0]
	}
	const tablesPerMinute = 20
	if len(d.textWarned) == tablesPerMinute || slices.Contains(d.textWarned, table) {
		return
	}
	d.textWarned = append(d.textWarned, TableName{strings.Clone(table.Schema), strings.Clone(table.Name)})
	fields := []zap.Field{zap.String("statement", strings.ToUpper(verb.Text)), zap.String("database", schema)}
	if named {
		fields = append(fields, zap.Stringer("table", table))
	}
	d.log.Warn("a change was logged as text (binlog_format=STATEMENT); outbox rows that it writes by a trigger, a function or a view are lost", append(fields,
		zap.String("file", d.file), zap.Uint64("position", d.pos),
		zap.String("fix", "find the session that sets binlog_format=STATEMENT or MIXED and let it use ROW, as the server does; compare the outbox with Kafka if a trigger, function or view of it leads there"))...)
}

// Savepoint reads what stands behind ROLLBACK: [WORK] TO [SAVEPOINT] name.
func (l *Lexer) Savepoint() (name string, ok bool) {
	t := l.Next()
	if t.Is("WORK") {
		t = l.Next()
	}
	if !t.Is("TO") {
		return "", false
	}
	if t = l.Next(); t.Is("SAVEPOINT") {
		t = l.Next()
	}
	return t.Text, true
}

func (d *Decoder) rollbackTo(name string) error {
	for i := len(d.saves) - 1; i >= 0; i-- {
		if strings.EqualFold(d.saves[i].name, name) {
			if d.promise != nil {
				return nil // what was taken back is known
			}
			d.takeBack(d.saves[i].seen)
			d.index = d.saves[i].next
			if !d.ahead {
				d.rows = d.rows[:d.saves[i].rows]
			}
			d.saves = d.saves[:i+1]
			return nil
		}
	}
	if d.seen > 0 {
		return DecodeError{fmt.Errorf("a rollback to the savepoint %q, which the log does not hold", name)}
	}
	return nil
}

// end closes the transaction: only here does the place move (I3).
func (d *Decoder) end(commit bool) error {
	if d.tx == nil {
		return ErrOutsideTransaction
	}
	if d.passing {
		return d.skipped()
	}
	if commit && d.lost != nil {
		return d.refuse(*d.lost)
	}
	switch {
	case commit && d.ahead:
		return ErrRewind
	case d.promise != nil:
		if !commit || d.seen != d.promise.rows {
			return fmt.Errorf("transaction %s was read once more and has %d rows instead of %d", d.promise.began, d.seen, d.promise.rows)
		}
		d.promise = nil
	case !commit:
		d.drop()
	}
	d.leaveOut()
	if d.settled == 0 && len(d.rows) > 0 {
		d.base, d.ends = d.gtids(), make([]border, 0, len(d.ends)) // where the borders of this batch count from
	}
	d.settled = len(d.rows)
	d.count(&d.began)
	if d.also != nil {
		d.count(d.also)
	}
	d.at.follow(&d.began, d.pos)
	d.last, d.at.renamed = d.began, d.renamed
	d.reading()
	if d.settled > 0 && !d.split {
		d.ends = append(d.ends, border{d.settled, d.pos, d.last, d.also, Coordinates__b{d.at.XAFile, d.at.XAOffset}, d.renamed})
	}
	d.tx, d.inside, d.lost, d.also, d.collect, d.saves, d.moved = nil, false, nil, nil, false, d.saves[:0], true
	return nil
}
