package mysqlsource

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	protocol "github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	dblogin "github.com/outboxd/outboxd/source/login"
	"github.com/outboxd/outboxd/source/mysql"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/mysqlproxy"
)

// afterRow commits one row and returns the position after it.
func (d testDB) afterRow(t *testing.T, s *mysql.Source, from source.Position, id string) source.Position {
	t.Helper()
	r := sourcesuite.Read(t, s, from)
	d.write(t, true, id)
	equal(t, sourcesuite.IDs(r.Until(1).Rows), id)
	return r.Close()
}

// MariaDB's BINLOG_GTID_POS fails for any position after an event larger than max_allowed_packet.
func TestPositionAfterOversizedEvent(t *testing.T) {
	t.Parallel()
	exclusive(t, "mariadb")
	d := newKeyedDatabase(t, "mariadb", 0)
	w := d.session(t, "ALTER TABLE outbox DROP published_at", "CREATE TABLE documents (n INT, body LONGBLOB)")
	w.setGlobal(t, "max_allowed_packet", "16777216")
	w.exec(t, "FLUSH BINARY LOGS")
	w.exec(t, "INSERT INTO documents VALUES (1, REPEAT('x', 9 << 20))")
	w.exec(t, "UPDATE documents SET n = 2")
	config := d.config()
	config.Place = mysql.PositionFile
	s := newSource(t, config)
	at := beginSnapshot(t, s)
	equal(t, []string{field(t, at, "gtids")}, w.value(t, "SELECT @@gtid_binlog_pos"))
	d.afterRow(t, s, d.afterRow(t, s, at, "1"), "2")
	_ = d.requireRejected(t, s, addToOffset(t, at, 20), fault.CodeForeign)
}

// MariaDB sends no heartbeats while it skips to a GTID.
func TestSlowGTIDSeek(t *testing.T) {
	t.Parallel()
	exclusive(t, "mariadb")
	d := newDatabase(t, "mariadb", smallTable)
	d.exec(t, "FLUSH BINARY LOGS")
	config := d.config()
	s := newSource(t, config)
	at := withField(t, d.afterRow(t, s, begin(t, s), "1"), "file", "binlog.777777") // as saved on another server
	d.write(t, true, "2")

	config.Silence = time.Nanosecond // shorter than any seek
	s = newSource(t, config)
	var err error
	for range 38 {
		st := sourcesuite.Open(t, s, at)
		var b source.Batch
		for err = nil; err == nil && len(b.Rows) == 0; {
			b, err = st.Next(t.Context())
		}
		_ = st.Close(context.Background())
		if err == nil {
			equal(t, sourcesuite.IDs(b.Rows), "2")
			return
		}
	}
	t.Fatalf("every attempt timed out: %v", err)
}

// A load balancer can route the binlog connection to another server than the one that validated the position. They
// are two connections for a user with a low connection limit, whose sessions are not reused.
func TestBinlogConnectionReachesAnotherServer(t *testing.T) {
	t.Parallel()
	d, other := newDatabase(t, "mysql-nogtid", smallTable), newDatabase(t, "mysql", smallTable)
	at := begin(t, newSource(t, d.config()))
	proxy := sourcesuite.Proxy(t, d.addr)
	config := d.config()
	limited := mysqlproxy.Start(t, proxy.Addr(), replacing("@@max_user_connections", "3"))
	config.URL = strings.Replace(config.URL, d.addr, limited, 1)
	config.Account = dblogin.Plain("", func() (string, error) { // called before each connection
		if proxy.Connects() > 0 {
			proxy.Target(other.addr)
		}
		return "", nil
	})
	st, err := newSource(t, config).Open(t.Context(), at)
	if err == nil {
		_ = st.Close(context.Background())
	}
	if err == nil || !strings.Contains(err.Error(), "different servers") {
		t.Fatalf("open: %v", err)
	}
}

func TestOpenValidatesAndDumpsOnOneConnection(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, "mysql", smallTable)
	at := begin(t, newSource(t, d.config()))
	var logins, beforeDump atomic.Int64
	s := d.proxied(t, mysqlproxy.Rules{Handle: func(c *mysqlproxy.Command) *protocol.MyError {
		if strings.HasPrefix(c.SQL, "SET NAMES") {
			logins.Add(1)
		}
		if c.Code == protocol.COM_REGISTER_SLAVE {
			beforeDump.CompareAndSwap(0, logins.Load())
		}
		return nil
	}})
	sourcesuite.Open(t, s, at)
	if n := beforeDump.Load(); n != 1 {
		t.Errorf("%d logins before the dump", n)
	}
}

func TestPassedMark(t *testing.T) {
	t.Parallel()
	for server, mode := range map[string]mysql.PositionMode{"mysql": mysql.PositionFile, "mariadb": mysql.PositionAuto} {
		d := newDatabase(t, server, smallTable)
		config := d.config()
		config.Place = mode
		s := newSource(t, config)
		before := begin(t, s)
		at := d.afterRow(t, s, before, "1")
		mark, err := s.LogEnd(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		cases := map[source.Position]bool{before: false, d.afterRow(t, s, at, "2"): true}
		if mode == mysql.PositionAuto { // as saved on the former primary, which had more files
			cases[withField(t, before, "file", "binlog.777777")] = false
		}
		for position, want := range cases {
			if got, err := s.HasPassed(position, mark); err != nil || got != want {
				t.Errorf("Passed(%s, %q) = %t, %v", position, mark, got, err)
			}
		}
	}
}
