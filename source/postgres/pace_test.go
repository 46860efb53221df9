package postgres

import (
	"crypto/tls"
	"io"
	"net"
	"net/http/httptest"
	"strconv"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"go.uber.org/zap"
)

var testPlace = place{system: "7", timeline: 1, database: "d", slot: "s", publication: 2, lsn: 0x50}

// pair gives both ends of a connection over loopback.
func pair(t testing.TB, secure bool) (ours, theirs net.Conn) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = listener.Close() }()
	if ours, err = net.Dial("tcp", listener.Addr().String()); err != nil {
		t.Fatal(err)
	}
	if ours, err = paced(ours, true); err != nil {
		t.Fatal(err)
	}
	if theirs, err = listener.Accept(); err != nil {
		t.Fatal(err)
	}
	if secure {
		https := httptest.NewTLSServer(nil)
		defer https.Close()
		theirs = tls.Server(theirs, &tls.Config{Certificates: https.TLS.Certificates})
		ours = tls.Client(ours, &tls.Config{InsecureSkipVerify: true}) //nolint:gosec // a certificate of the test's own
	}
	t.Cleanup(func() { _ = ours.Close(); _ = theirs.Close() })
	return ours, theirs
}

// streamOver reads a log without an end from a connection.
func streamOver(t testing.TB, conn net.Conn) *stream {
	t.Helper()
	s, err := startStream(&pgconn.HijackedConn{Conn: conn, Frontend: pgproto3.NewFrontend(conn, conn)}, testPlace, testPlace.lsn,
		newDecoder(testPlace, map[TableName]bool{{"public", "outbox"}: true}, zap.NewNop()), &horizon{})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// Bulk is read in order and whole, and what comes alone after it comes too,
// whether the connection is plain or under TLS, where a record ends anywhere.
func TestStreamInBulk(t *testing.T) {
	t.Parallel()
	for name, secure := range map[string]bool{"plain": false, "TLS": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ours, theirs := pair(t, secure)
			go func() { _, _ = io.Copy(io.Discard, theirs) }()
			s := streamOver(t, ours)
			const rows = 50_000
			fill := string(make([]byte, 300))
			go func() {
				lsn := uint64(0x100)
				var m wire
				m = append(m, walData(lsn, relationMessage(1, "public", "outbox", col{"id", 20}, col{"fill", 25}))...)
				for i := range rows {
					lsn += 0x100
					m = append(m, walData(lsn, beginMessage(lsn, commitTime))...)
					m = append(m, walData(lsn, insertMessage(1, strconv.Itoa(i), fill))...)
					m = append(m, walData(lsn, commitMessage(lsn, lsn+0x30, commitTime))...)
					if n := 700 + i%1000; len(m) > n { // in pieces that end anywhere
						_, _ = theirs.Write(m[:n])
						m = append(m[:0], m[n:]...)
					}
				}
				_, _ = theirs.Write(m)
			}()
			for want := 0; want < rows; {
				b := next(t, s, time.Minute)
				if b == nil {
					t.Fatalf("nothing came after %d rows", want)
				}
				for _, r := range b.Rows {
					if got := string(r.Values[0].Data); got != strconv.Itoa(want) {
						t.Fatalf("row %s, want %d", got, want)
					}
					want++
				}
			}
			lsn := uint64(1 << 40)
			for range 20 {
				lsn += 0x100
				var m wire
				for _, one := range []wire{walData(lsn, beginMessage(lsn, commitTime)), walData(lsn, insertMessage(1, "one", "")), walData(lsn, commitMessage(lsn, lsn+0x30, commitTime))} {
					m = append(m, one...)
				}
				_, _ = theirs.Write(m)
				if b := next(t, s, time.Minute); b == nil || len(b.Rows) != 1 {
					t.Fatalf("batch %+v behind the bulk", b)
				}
			}
			_ = theirs.Close()
			<-s.ended
		})
	}
}

// The mode follows the rate, and does not go to and fro.
func TestPace(t *testing.T) {
	t.Parallel()
	now := time.Now()
	p := &pace{since: now}
	for i, c := range []struct {
		bytes, keepalives int // in a tenth of a second
		bulk              bool
	}{
		{400_000, 400, false}, {600_000, 400, true}, {300_000, 300, true}, {200_000, 200, false}, {300_000, 300, false},
		{20_000, 600, true}, {20_000, 300, true}, {20_000, 200, false},
	} {
		now = now.Add(paceWindow)
		p.note(c.bytes, c.keepalives, now)
		if p.bulk != c.bulk {
			t.Errorf("step %d: bulk %v with %d bytes and %d keepalives", i, p.bulk, c.bytes, c.keepalives)
		}
	}
}

// Only where the server has a queue for us are events left there for long.
func TestPaceRests(t *testing.T) {
	t.Parallel()
	const recent = time.Millisecond
	for _, c := range []struct {
		name      string
		p         pace
		age, want time.Duration
	}{
		{"little comes", pace{near: true, behind: true}, recent, 0},
		{"much comes at once", pace{bulk: true, near: true}, recent, gatherFor},
		{"a backlog of another host", pace{bulk: true, behind: true}, recent, gatherFor},
		{"the same, and more is here already", pace{bulk: true, behind: true, more: true}, recent, 0},
		{"a backlog of this host", pace{bulk: true, near: true, behind: true}, recent, gatherBehind - recent},
		{"the same through a tunnel, from a server whose clock is ahead", pace{bulk: true, near: true, behind: true}, -time.Minute, gatherFor},
	} {
		if got := c.p.rest(c.age); got != c.want {
			t.Errorf("%s: sleeps %v, want %v", c.name, got, c.want)
		}
	}
}

// An address is this host's if an interface has it.
func TestOnThisHost(t *testing.T) {
	t.Parallel()
	own := []string{"127.0.0.1:5432", "[::1]:5432", "127.8.8.8:1"}
	all, err := net.InterfaceAddrs()
	if err != nil {
		t.Fatal(err)
	}
	for _, a := range all {
		own = append(own, net.JoinHostPort(a.(*net.IPNet).IP.String(), "5432"))
	}
	for _, addr := range own {
		if !onThisHost(addr) {
			t.Errorf("%s is not this host's", addr)
		}
	}
	for _, addr := range []string{"192.0.2.1:5432", "[2001:db8::1]:5432", "/var/run/postgresql/.s.PGSQL.5432"} {
		if onThisHost(addr) {
			t.Errorf("%s is this host's", addr)
		}
	}
}
