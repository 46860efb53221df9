package mysqlsource

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

// Transactions from many servers, out of order and with gaps, are each delivered once. A gap that is filled later is
// read.
func TestGTIDsOfManyServers(t *testing.T) {
	t.Parallel()
	exclusive(t, "mysql")
	d := newDatabase(t, "mysql", smallTable)
	s := newSource(t, d.config())
	at := begin(t, s)
	st := sourcesuite.Open(t, s, at)
	w := d.session(t)
	servers := make([]string, 20)
	for i := range servers {
		servers[i] = w.value(t, "SELECT UUID()")
	}
	n := 0
	insert := func(gtid string) {
		w.exec(t, "SET gtid_next = '"+gtid+"'")
		w.exec(t, "INSERT INTO outbox VALUES (?, 'a', '{}')", n)
		w.exec(t, "SET gtid_next = AUTOMATIC")
		n++
	}
	for _, number := range []int{5, 9, 7} {
		for _, server := range servers {
			insert(fmt.Sprintf("%s:%d", server, number))
		}
	}
	tagged := w.value(t, "SELECT UUID()") // without tag support, just one more server
	if harness.AtLeast(t, "mysql", "8.3") {
		tagged = servers[3] + ":tag"
	}
	insert(tagged + ":4")
	got, after := rows(t, st, n)
	if len(got) != n {
		t.Errorf("%d rows of %d", len(got), n)
	}
	set := field(t, after, "gtids")
	for i, server := range servers {
		want := server + ":5:7:9"
		if i == 3 && harness.AtLeast(t, "mysql", "8.3") {
			want += ":tag:4"
		}
		if !strings.Contains(set, want) {
			t.Errorf("no %s in %s", want, set)
		}
	}
	_ = st.Close(t.Context())
	n = 1000
	insert(servers[7] + ":6")
	insert(tagged + ":3")
	got, last := rows(t, sourcesuite.Open(t, s, after), 2)
	equal(t, sourcesuite.IDs(got), "1000", "1001")
	n = 2000
	insert(servers[0] + ":1")
	got, _ = rows(t, sourcesuite.Open(t, s, last), 1)
	equal(t, sourcesuite.IDs(got), "2000")
	got, _ = rows(t, sourcesuite.Open(t, s, at), 64)
	if len(got) != 64 {
		t.Errorf("%d rows from the beginning", len(got))
	}
}

// A commit that waits for a replica's acknowledgement is logged and read before its GTID counts as executed. A position
// after it is still valid.
func TestWaitsForPositionToBeExecuted(t *testing.T) {
	t.Parallel()
	exclusive(t, "mysql")
	d := newDatabase(t, "mysql", smallTable)
	s := newSource(t, d.config())
	at, w := begin(t, s), d.session(t)
	gtid := w.value(t, "SELECT UUID()") + ":1"
	st := openWhileWaiting(t, s, withField(t, at, "gtids", field(t, at, "gtids")+","+gtid), d.db, func() {
		w.exec(t, "SET gtid_next = '"+gtid+"'")
		w.exec(t, "INSERT INTO outbox VALUES (1, 'a', '{}')")
		w.exec(t, "SET gtid_next = AUTOMATIC")
	})
	d.write(t, true, "2")
	got, _ := rows(t, st, 1)
	equal(t, sourcesuite.IDs(got), "2")
}

// openWhileWaiting opens a stream after a transaction that the server executes only once the source is waiting for it.
func openWhileWaiting(t *testing.T, s database.Database, at source.Position, db *sql.DB, execute func()) database.Stream {
	t.Helper()
	opened := make(chan database.Stream, 1)
	go func() {
		st, err := s.Open(t.Context(), at)
		if err != nil {
			t.Errorf("open at %s: %v", at, err)
		}
		opened <- st
	}()
	harness.Eventually(t, "the source waits for the GTIDs", func() bool {
		waits := false
		err := db.QueryRowContext(t.Context(),
			"SELECT COUNT(*) > 0 FROM information_schema.PROCESSLIST WHERE INFO REGEXP '^SELECT (WAIT_FOR_EXECUTED|MASTER)_GTID'").Scan(&waits)
		return err == nil && waits
	})
	execute()
	st := <-opened
	if st == nil {
		t.FailNow()
	}
	t.Cleanup(func() { _ = st.Close(context.Background()) })
	return st
}

// gtid_mode goes from OFF to ON and back in steps, with writes and a restart at each. A file position stays valid
// throughout.
func TestFilePositionSurvivesGTIDModeChanges(t *testing.T) {
	t.Parallel()
	exclusive(t, "mysql-nogtid")
	d := newDatabase(t, "mysql-nogtid", smallTable)
	w := d.session(t)
	down := d.gtidOffSteps(t)
	s := newSource(t, d.config())
	found := func() preflight.Result { return resultOf(t, s, "mysql.gtid") }
	var up []string
	for _, line := range found().FixLines() { // use the steps that check prints
		if step := statement.FindString(line); step != "" {
			up = append(up, step)
		}
	}
	if len(up) != 5 {
		t.Fatalf("check prints %q", found().Fix)
	}
	at := begin(t, s)
	n := 0
	for _, step := range append(up, down...) {
		w.exec(t, step)
		st := sourcesuite.Open(t, s, at)
		var want []string
		for range 5 {
			n++
			want = append(want, fmt.Sprint(n))
			d.write(t, true, fmt.Sprint(n))
		}
		var got []source.Row
		got, at = rows(t, st, 5)
		equal(t, sourcesuite.IDs(got), want...)
		if err := st.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		if step == up[len(up)-1] { // a connector that starts now uses GTIDs
			if r := found(); r.Status != preflight.StatusOK {
				t.Errorf("after %q: %+v", up, r)
			}
			fresh := d.config()
			fresh.Name = harness.Unique("fresh-")
			fresh.Place = mysql.PositionGTID
			other := newSource(t, fresh)
			sourcesuite.Acquire(t, other)
			first, err := other.Begin(t.Context(), database.First{Mode: source.StartNow})
			if err != nil || field(t, first, "by") != "gtid" {
				t.Errorf("first position %s, %v", first, err)
			}
		}
	}
}

// gtidOffSteps returns the steps that turn GTIDs off, and runs them when the test ends.
func (d testDB) gtidOffSteps(t *testing.T) []string {
	down := []string{"SET GLOBAL gtid_mode = ON_PERMISSIVE", "SET GLOBAL gtid_mode = OFF_PERMISSIVE", "SET GLOBAL gtid_mode = OFF"}
	t.Cleanup(func() {
		for _, step := range append(down, "SET GLOBAL enforce_gtid_consistency = OFF", "RESET PERSIST gtid_mode", "RESET PERSIST enforce_gtid_consistency") {
			_, _ = d.db.Exec(step)
		}
	})
	return down
}

// The server does not send transactions that do not match its current gtid_mode. The position is still valid, and
// outboxd resumes from it in the permissive mode.
func TestGTIDModeChangedWhileStopped(t *testing.T) {
	t.Parallel()
	exclusive(t, "mysql-nogtid")
	d := newDatabase(t, "mysql-nogtid", smallTable)
	w := d.session(t)
	down := d.gtidOffSteps(t)
	s := newSource(t, d.config())
	st := sourcesuite.Open(t, s, begin(t, s))
	d.write(t, true, "1")
	_, at := rows(t, st, 1)
	for n, c := range []struct {
		steps []string
		back  string
	}{
		{[]string{"SET GLOBAL enforce_gtid_consistency = ON", down[1], down[0], "SET GLOBAL gtid_mode = ON"}, "ON_PERMISSIVE"},
		{down, "OFF_PERMISSIVE"},
	} {
		_ = st.Close(t.Context())
		for _, step := range c.steps {
			w.exec(t, step)
		}
		_, err := readUntilError(t, sourcesuite.Open(t, s, at))
		if f := fault.As(err); f == nil || f.Code != fault.CodeServerSetting || !strings.Contains(f.Fix.String(), "SET GLOBAL gtid_mode = "+c.back+";") {
			t.Fatalf("after %q: %v", c.steps, err)
		}
		w.exec(t, "SET GLOBAL gtid_mode = "+c.back)
		st = sourcesuite.Open(t, s, at)
		id := fmt.Sprint(n + 2)
		d.write(t, true, id)
		var got []source.Row
		got, at = rows(t, st, 1)
		equal(t, sourcesuite.IDs(got), id)
		w.exec(t, c.steps[len(c.steps)-1])
		_ = st.Close(t.Context())
		st = sourcesuite.Open(t, s, at)
	}
}

func TestGTIDPositionRequiresGTIDMode(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, "mysql-nogtid", smallTable)
	s := newSource(t, d.config())
	sourcesuite.Acquire(t, s)
	at := source.Position("my1?by=gtid&file=binlog.000001&pos=4")
	_, err := s.Open(t.Context(), at)
	if !fault.Is(err, fault.CodeServerSetting) || !fault.Is(s.ValidatePosition(t.Context(), at), fault.CodeServerSetting) {
		t.Errorf("opened with %v", err)
	}
}

// A column that a session's row image omits is absent, never NULL.
func TestRowImages(t *testing.T) {
	t.Parallel()
	each(t, flavors, func(t *testing.T, server string) {
		d, st := openDatabase(t, server, `CREATE TABLE outbox (id INT PRIMARY KEY, kind VARCHAR(20) DEFAULT 'made', payload TEXT, more BLOB)`)
		images := []string{"MINIMAL", "NOBLOB", "FULL"}
		if server == "mariadb" && harness.AtLeast(t, server, "11.4") {
			images = append(images, "FULL_NODUP")
		}
		for i, image := range images {
			w := d.session(t, "SET SESSION binlog_row_image = "+image)
			w.exec(t, fmt.Sprintf("INSERT INTO outbox VALUES (%d, 'a', 'text', NULL)", 10*i))
			w.exec(t, fmt.Sprintf("INSERT INTO outbox (id, payload) VALUES (%d, NULL)", 10*i+1))
			w.exec(t, fmt.Sprintf("INSERT INTO outbox (id) VALUES (%d)", 10*i+2))
			got, _ := rows(t, st, 3)
			all, some, least := got[0].Values, got[1].Values, got[2].Values
			if string(all[1].Data) != "a" || string(all[2].Data) != "text" || all[3].State != source.Null {
				t.Errorf("%s: all columns were written: %+v", image, all)
			}
			if some[2].State != source.Null {
				t.Errorf("%s: NULL was written: %+v", image, some)
			}
			for _, v := range [][]source.Value{some, least} {
				switch v[1].State {
				case source.Null:
					t.Errorf("%s: an unlogged default was decoded as NULL", image)
				case source.Present:
					if string(v[1].Data) != "made" {
						t.Errorf("%s: the default was decoded as %q", image, v[1].Data)
					}
				}
			}
			if strings.HasPrefix(image, "FULL") && (least[1].State != source.Present || least[2].State != source.Null) {
				t.Errorf("%s: %+v", image, least)
			}
		}
	})
}

// A stream opens while transactions of several servers and tags are in progress, as on a multi-source replica.
func TestOpenWithGTIDsInProgress(t *testing.T) {
	t.Parallel()
	exclusive(t, "mysql")
	d := newDatabase(t, "mysql", smallTable)
	s := newSource(t, d.config())
	at := begin(t, s)
	w := d.session(t)
	a, b := w.value(t, "SELECT UUID()"), w.value(t, "SELECT UUID()")
	gtids := []string{a + ":1", a + ":2", "12345678" + b[8:] + ":1", "87654321" + b[8:] + ":1"}
	if harness.AtLeast(t, "mysql", "8.3") {
		gtids = append(gtids, a+":tag:1")
	}
	for _, gtid := range gtids {
		owner := d.session(t)
		owner.exec(t, "SET gtid_next = '"+gtid+"'")
		defer owner.exec(t, "SET gtid_next = AUTOMATIC")
		defer owner.exec(t, "ROLLBACK")
	}
	w.exec(t, "INSERT INTO outbox VALUES (1, 'a', '{}')")
	got, _ := rows(t, sourcesuite.Open(t, s, at), 1)
	equal(t, sourcesuite.IDs(got), "1")
}
