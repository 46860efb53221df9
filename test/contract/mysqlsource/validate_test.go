package mysqlsource

import (
	"context"
	"encoding/binary"
	"fmt"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

// field reads one field of a position's text.
func field(t testing.TB, at source.Position, name string) string {
	t.Helper()
	_, query, _ := strings.Cut(string(at), "?")
	q, err := url.ParseQuery(query)
	if err != nil {
		t.Fatal(err)
	}
	return q.Get(name)
}

// withField changes one field of a position's text.
func withField(t *testing.T, at source.Position, name, value string) source.Position {
	t.Helper()
	old := name + "=" + url.QueryEscape(field(t, at, name))
	if !strings.Contains(string(at), old) {
		t.Fatalf("position %q has no %s", at, name)
	}
	return source.Position(strings.Replace(string(at), old, name+"="+url.QueryEscape(value), 1))
}

// addToField adds to one field of a position's text.
func addToField(t *testing.T, at source.Position, name string, n int) source.Position {
	t.Helper()
	old, err := strconv.Atoi(field(t, at, name))
	if err != nil {
		t.Fatal(err)
	}
	return withField(t, at, name, strconv.Itoa(old+n))
}

func addToOffset(t *testing.T, at source.Position, bytes int) source.Position {
	t.Helper()
	return addToField(t, at, "pos", bytes)
}

// damage invalidates a position, or the binlog that it refers to.
type damage struct {
	name string
	do   func(t *testing.T, d testDB, at source.Position) source.Position
	code string
}

const otherServer = "99999999-0000-1111-2222-333333333333"

var (
	otherKind = damage{"another kind of server", func(_ *testing.T, _ testDB, at source.Position) source.Position {
		if strings.HasPrefix(string(at), "my1?") {
			return "maria1?by=gtid&file=binlog.000001&pos=4&gtids=0-1-1"
		}
		return "my1?by=gtid&file=binlog.000001&pos=4&gtids=" + otherServer + "%3A1"
	}, fault.CodeForeign}
	fileGone = damage{"a missing file", func(t *testing.T, _ testDB, at source.Position) source.Position {
		return withField(t, at, "file", "binlog.777777")
	}, fault.CodePositionLost}
	pastTheEnd = damage{"past the file's end", func(t *testing.T, _ testDB, at source.Position) source.Position {
		return addToOffset(t, at, 1<<30)
	}, fault.CodeDiverged}
	beyond4GiB = damage{"beyond 4 GiB", func(t *testing.T, _ testDB, at source.Position) source.Position {
		return addToOffset(t, at, 1<<32)
	}, fault.CodeDiverged}
	inAnEvent = damage{"inside an event", func(t *testing.T, d testDB, at source.Position) source.Position {
		d.write(t, true, "1")
		return addToOffset(t, at, 20)
	}, fault.CodeDiverged}
	inATransaction = damage{"inside a transaction", func(t *testing.T, d testDB, at source.Position) source.Position {
		d.write(t, true, "1")
		w, pos := d.session(t), field(t, at, "pos")
		for _, log := range w.table(t, "SHOW BINARY LOGS") { // a concurrent test may have rotated the binlog
			file := *log[0]
			if file < field(t, at, "file") {
				continue
			}
			events := w.table(t, "SHOW BINLOG EVENTS IN '"+file+"' FROM "+pos)
			pos = "4"
			i := slices.IndexFunc(events, func(e []*string) bool { return *e[2] == "Table_map" && strings.Contains(*e[5], d.name) })
			if i < 0 {
				continue
			}
			if at = withField(t, withField(t, at, "file", file), "pos", *events[i][1]); strings.HasPrefix(string(at), "maria") { // the GTIDs must match that offset
				at = withField(t, at, "gtids", w.value(t, "SELECT BINLOG_GTID_POS(?, ?)", file, *events[i][1]))
			}
			return at
		}
		t.Fatal("the row is not in the binlog")
		return ""
	}, fault.CodeDiverged}
	otherGTIDs = damage{"GTIDs the server lacks", func(t *testing.T, _ testDB, at source.Position) source.Position {
		return withField(t, at, "gtids", strings.TrimPrefix(field(t, at, "gtids")+","+otherServer+":1-5", ","))
	}, fault.CodeDiverged}
	laterGTIDs = damage{"GTIDs that the server has not reached", func(t *testing.T, d testDB, at source.Position) source.Position {
		uuid := d.session(t).value(t, "SELECT @@server_uuid")
		return withField(t, at, "gtids", uuid+":1-1000000000")
	}, fault.CodeDiverged}
	otherUUID = damage{"another server at the same address", func(t *testing.T, _ testDB, at source.Position) source.Position {
		return withField(t, at, "uuid", otherServer)
	}, fault.CodeForeign}
	otherDomain = damage{"other GTIDs at the offset", func(t *testing.T, _ testDB, at source.Position) source.Position {
		return withField(t, at, "gtids", field(t, at, "gtids")+",7-7-7")
	}, fault.CodeForeign}
	earlierGTIDs = damage{"an earlier GTID at the offset", func(t *testing.T, _ testDB, at source.Position) source.Position {
		return withField(t, at, "gtids", "0-1-1")
	}, fault.CodeForeign}
	mariaInEvent = damage{"inside an event", inAnEvent.do, fault.CodeForeign}
)

// An invalid position is detected by Open or at the first event, reported with its cause, and never skipped.
func TestRejectsInvalidPositions(t *testing.T) {
	t.Parallel()
	file := []damage{otherKind, fileGone, pastTheEnd, beyond4GiB, inAnEvent, inATransaction, otherUUID}
	withGTIDs := []damage{pastTheEnd, inATransaction, otherUUID}
	if harness.ExtraCases() {
		withGTIDs = file
	}
	for _, c := range []struct {
		server  string
		mode    mysql.PositionMode
		damages []damage
	}{
		{"mysql", mysql.PositionAuto, []damage{otherKind, otherGTIDs, laterGTIDs}},
		{"mysql", mysql.PositionFile, withGTIDs},
		{"mysql-nogtid", mysql.PositionAuto, file},
		{"mariadb", mysql.PositionAuto, []damage{otherKind, fileGone, pastTheEnd, mariaInEvent, inATransaction, otherDomain, earlierGTIDs}},
		{"mariadb", mysql.PositionFile, []damage{otherKind, fileGone, pastTheEnd, beyond4GiB, mariaInEvent}},
	} {
		t.Run(c.server+"/"+string(c.mode), func(t *testing.T) {
			t.Parallel()
			exclusive(t, c.server) // some fixes read the whole binlog
			subtests := map[string]func(*testing.T){}
			for _, damage := range c.damages {
				subtests[damage.name] = func(t *testing.T) {
					d := newDatabase(t, c.server, smallTable)
					config := d.config()
					config.Place = c.mode
					s := newSource(t, config)
					at := damage.do(t, d, begin(t, s))
					d.applyFix(t, s, at, d.requireRejected(t, s, at, damage.code))
				}
			}
			sourcesuite.Concurrently(t, len(subtests), subtests)
		})
	}
}

// requireRejected requires ValidatePosition, ScanLog and a stream to reject a position. They run at the same time
// because each gives the server 15 s to execute missing GTIDs.
func (d testDB) requireRejected(t *testing.T, s database.Database, at source.Position, code string) *fault.Error {
	t.Helper()
	other := newSource(t, d.config())
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		if err := other.ValidatePosition(t.Context(), at); !fault.Is(err, code) {
			t.Errorf("Judge(%s) = %v, want %s", at, err, code)
		}
	})
	scanner := newSource(t, d.config())
	wg.Go(func() {
		if _, err := sourcesuite.Unread(t, scanner, at); !fault.Is(err, code) {
			t.Errorf("Unread(%s) = %v, want %s", at, err, code)
		}
	})
	return streamStops(t, s, at, code)
}

// streamStops requires a fault before the first row. ValidatePosition does not see damage after the position; a stream
// does.
func streamStops(t *testing.T, s database.Database, at source.Position, code string) *fault.Error {
	t.Helper()
	stream, err := s.Open(t.Context(), at)
	if err == nil {
		defer func() { _ = stream.Close(context.Background()) }()
		var read []source.Row
		if read, err = readUntilError(t, stream); len(read) > 0 {
			t.Errorf("read %d rows from an invalid position", len(read))
		}
	}
	f := fault.As(err)
	if f == nil || f.Code != code || f.Exit != fault.ExitPosition || f.Fix.String() == "" {
		t.Fatalf("open at %s: %v", at, err)
	}
	return f
}

// applyFix requires a fault's fix to name `outboxd recover`, and returns what a stream delivers after that.
func (d testDB) applyFix(t *testing.T, s *mysql.Source, lost source.Position, f *fault.Error) []source.Row {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	command := "`outboxd recover`"
	if f.Code == fault.CodeForeign {
		command = "`outboxd recover --new-server`"
	}
	if !strings.Contains(f.Fix.String(), command) || strings.Contains(f.Fix.String(), "checkpoint set") {
		t.Errorf("%v\nthe fix does not name just %s: %s", f, command, f.Fix)
	}
	plan := planRestart(t, s, lost)
	if plan.Complete {
		t.Errorf("the log after %s is said to be complete", plan.From)
	}
	at := plan.From
	st := sourcesuite.Open(t, s, at)
	defer func() { _ = st.Close(context.Background()) }()
	d.write(t, true, "4711")
	var read []source.Row
	for len(read) == 0 || string(read[len(read)-1].Values[0].Data) != "4711" {
		b, err := st.Next(ctx)
		if err != nil {
			t.Fatalf("%s: %v", f.Fix, err)
		}
		for _, r := range b.Rows {
			if r.Table.Schema == d.name {
				read = append(read, r)
			}
		}
	}
	return read
}

// A server that was reset or rebuilt reuses GTIDs, file names and offsets. The last transaction's commit time reveals
// it.
func TestDetectsResetServer(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		server string
		mode   mysql.PositionMode
	}{
		{"mysql", mysql.PositionAuto}, {"mysql", mysql.PositionFile}, {"mysql-nogtid", mysql.PositionAuto},
		{"mariadb", mysql.PositionAuto}, {"mariadb", mysql.PositionFile},
	} {
		t.Run(c.server+"/"+string(c.mode), func(t *testing.T) {
			t.Parallel()
			exclusive(t, c.server)
			d := newDatabase(t, c.server, smallTable)
			config := d.config()
			config.Place = c.mode
			s := newSource(t, config)
			d.reset(t)
			at := begin(t, s)
			st := sourcesuite.Open(t, s, at)
			d.write(t, true, "1")
			_, at = rows(t, st, 1)
			_ = st.Close(t.Context())
			st = sourcesuite.Open(t, s, at) // the last transaction is still the same
			d.write(t, true, "2")
			got, at := rows(t, st, 1)
			equal(t, sourcesuite.IDs(got), "2")
			_ = st.Close(t.Context())
			w := d.session(t)
			second := w.value(t, "SELECT UNIX_TIMESTAMP()")
			harness.Eventually(t, "the next second", func() bool { return w.value(t, "SELECT UNIX_TIMESTAMP()") != second })

			d.reset(t)
			for _, id := range []string{"3", "4", "5"} {
				d.write(t, true, id)
			}
			f := d.requireRejected(t, s, at, fault.CodeDiverged)
			equal(t, sourcesuite.IDs(d.applyFix(t, s, at, f)), "3", "4", "5", "4711")
		})
	}
}

// Right after a rotation no transaction identifies the server, so the file's creation time reveals the reset.
func TestDetectsResetServerAfterRotation(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		server string
		mode   mysql.PositionMode
	}{
		{"mysql", mysql.PositionFile}, {"mysql-nogtid", mysql.PositionAuto}, {"mariadb", mysql.PositionAuto}, {"mariadb", mysql.PositionFile},
	} {
		t.Run(c.server+"/"+string(c.mode), func(t *testing.T) {
			t.Parallel()
			exclusive(t, c.server)
			d := newDatabase(t, c.server, smallTable)
			config := d.config()
			config.Place = c.mode
			s := newSource(t, config)
			sourcesuite.Acquire(t, s)
			d.reset(t)
			d.write(t, true, "1")
			d.exec(t, "FLUSH BINARY LOGS")
			at, err := s.Begin(t.Context(), database.First{Mode: source.StartNow})
			if err != nil {
				t.Fatal(err)
			}
			w := d.session(t)
			log, err := os.ReadFile(w.value(t, "SELECT @@datadir") + field(t, at, "file"))
			if err != nil {
				t.Fatal(err)
			}
			// A running connector would save this within a minute. The file's first event, at offset 4, starts with its timestamp.
			at += source.Position(fmt.Sprintf("&born=%d", binary.LittleEndian.Uint32(log[4:])))
			st := sourcesuite.Open(t, s, at)
			d.write(t, true, "2")
			got, _ := rows(t, st, 1)
			equal(t, sourcesuite.IDs(got), "2")
			_ = st.Close(t.Context())
			second := w.value(t, "SELECT UNIX_TIMESTAMP()")
			harness.Eventually(t, "the next second", func() bool { return w.value(t, "SELECT UNIX_TIMESTAMP()") != second })

			d.reset(t)
			d.write(t, true, "3")
			d.exec(t, "FLUSH BINARY LOGS")
			f := d.requireRejected(t, s, at, fault.CodeDiverged)
			equal(t, sourcesuite.IDs(d.applyFix(t, s, at, f)), "4711") // no commit time says which transactions are new
		})
	}
}

// reset deletes the server's binlogs and GTIDs.
func (d testDB) reset(t *testing.T) {
	t.Helper()
	statement := "RESET MASTER"
	if flavor(d.server) == "mysql" && harness.AtLeast(t, d.server, "8.4") {
		statement = "RESET BINARY LOGS AND GTIDS"
	}
	d.endDumps(t)
	d.exec(t, statement)
}

// endDumps ends the server's dump threads, which notice a closed stream only at their next heartbeats
// and keep their binlog from being deleted until then.
func (d testDB) endDumps(t *testing.T) {
	t.Helper()
	w := d.session(t)
	defer w.Close()
	harness.Eventually(t, "no dump thread is left", func() bool {
		dumps := w.table(t, "SELECT id FROM information_schema.processlist WHERE command LIKE 'Binlog Dump%'")
		for _, dump := range dumps {
			_, _ = w.ExecContext(t.Context(), "KILL "+*dump[0]) // it may have ended
		}
		return len(dumps) == 0
	})
}

// purgeTo deletes the binlogs before file. No stream may be open.
func (d testDB) purgeTo(t *testing.T, file string) {
	t.Helper()
	d.endDumps(t)
	w := d.session(t)
	harness.Eventually(t, "the binlogs are purged", func() bool { // MariaDB keeps a file until its next checkpoint
		w.exec(t, "PURGE BINARY LOGS TO '"+file+"'")
		return *w.table(t, "SHOW BINARY LOGS")[0][0] == file
	})
}

// Purging binlog files after the position is reported as a loss. Purging earlier files is harmless.
func TestDetectsPurgedBinlog(t *testing.T) {
	t.Parallel()
	eachExclusive(t, positionKinds, func(t *testing.T, server string) {
		d := newDatabase(t, server, smallTable)
		s := newSource(t, d.config())
		at := begin(t, s)
		d.write(t, true, "1")
		st := sourcesuite.Open(t, s, at)
		_, after := rows(t, st, 1)
		if err := st.Close(t.Context()); err != nil { // the server does not purge a file that is being read
			t.Fatal(err)
		}
		d.exec(t, "FLUSH BINARY LOGS")
		w := d.session(t)
		logs := w.table(t, "SHOW BINARY LOGS")
		newest := *logs[len(logs)-1][0]
		next := sourcesuite.Open(t, s, after)
		d.write(t, true, "2")
		got, saved := rows(t, next, 1)
		equal(t, sourcesuite.IDs(got), "2")
		if file := field(t, saved, "file"); file != newest {
			t.Errorf("the position is in %s, want %s", file, newest)
		}
		if err := next.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		d.purgeTo(t, newest)
		got = d.applyFix(t, s, at, d.requireRejected(t, s, at, fault.CodePositionLost))
		equal(t, sourcesuite.IDs(got), "2", "4711")
		d.write(t, true, "3")
		got, _ = rows(t, sourcesuite.Open(t, s, saved), 2)
		equal(t, sourcesuite.IDs(got), "4711", "3")
	})
}

// A promoted MariaDB replica interleaves domains differently, so an unread transaction of one domain may precede the
// position's last transaction, and be purged.
func TestDetectsPurgedDomain(t *testing.T) {
	t.Parallel()
	exclusive(t, "mariadb")
	d := newDatabase(t, "mariadb", smallTable)
	s := newSource(t, d.config())
	st := sourcesuite.Open(t, s, begin(t, s))
	w := d.session(t, "SET SESSION gtid_domain_id = 5")
	w.exec(t, "INSERT INTO outbox VALUES (1, 'a', '{}')")
	first := w.value(t, "SELECT @@last_gtid")
	w.exec(t, "INSERT INTO outbox VALUES (2, 'a', '{}')")
	second := w.value(t, "SELECT @@last_gtid")
	w.exec(t, "FLUSH BINARY LOGS")
	d.write(t, true, "3")
	_, at := rows(t, st, 3)
	_ = st.Close(t.Context())
	at = withField(t, at, "gtids", strings.Replace(field(t, at, "gtids"), second, first, 1)) // as if the second had not been read yet,
	at = withField(t, at, "file", "binlog.777777")                                           // on another server
	st = sourcesuite.Open(t, s, at)
	got, _ := rows(t, st, 1)
	equal(t, sourcesuite.IDs(got), "2")
	_ = st.Close(t.Context())
	logs := w.table(t, "SHOW BINARY LOGS")
	newest := *logs[len(logs)-1][0]
	d.purgeTo(t, newest)
	equal(t, sourcesuite.IDs(d.applyFix(t, s, at, d.requireRejected(t, s, at, fault.CodePositionLost))), "4711")
}

func equal(t *testing.T, got []string, want ...string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}
