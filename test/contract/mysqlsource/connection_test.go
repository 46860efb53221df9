package mysqlsource

import (
	"fmt"
	"log/slog"
	"net/url"
	"strings"
	"testing"
	"time"

	gomysql "github.com/go-mysql-org/go-mysql/mysql"
	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
)

// A connection that goes silent without closing is detected after three missed heartbeats.
func TestSilentConnection(t *testing.T) {
	t.Parallel()
	subtests := map[string]func(*testing.T){}
	for _, c := range []struct {
		name, server string
		direction    faultproxy.Direction
	}{{"both directions", "mysql", faultproxy.Both}, {"server to client", "mariadb", faultproxy.ToClient}} {
		for _, server := range narrowed(flavors, c.server) {
			subtests[server+"/"+c.name] = func(t *testing.T) {
				sourcesuite.SilentConnection(t, backend(server, func(config *mysql.Config) { config.Silence = 0 }), c.direction)
			}
		}
	}
	sourcesuite.Concurrently(t, len(subtests), subtests)
}

// The dump thread survives a reader that pauses for longer than the server's net_write_timeout.
func TestSlowReaderKeepsTheDump(t *testing.T) {
	t.Parallel()
	eachExclusive(t, flavors, func(t *testing.T, server string) {
		d := newDatabase(t, server, "CREATE TABLE outbox (id BIGINT, payload LONGTEXT)")
		w := d.session(t)
		before := w.value(t, "SELECT @@global.net_write_timeout")
		t.Cleanup(func() { _, _ = d.db.Exec("SET GLOBAL net_write_timeout = " + before) })
		w.exec(t, "SET GLOBAL net_write_timeout = 1")
		s := newSource(t, d.config())
		st := sourcesuite.Open(t, s, begin(t, s))
		const n, size = 24, 1 << 20 // more than the socket buffers hold
		for i := range n {
			w.exec(t, "INSERT INTO outbox VALUES (?, REPEAT('x', ?))", i, size)
		}
		dumps := func() string {
			return w.value(t, "SELECT GROUP_CONCAT(id) FROM information_schema.processlist WHERE command LIKE 'Binlog Dump%'")
		}
		thread := dumps()
		pause := time.Duration(harness.Repetitions(5, 30)) * time.Second
		select {
		case <-time.After(pause): // the pause is the test
		case <-t.Context().Done():
		}
		if now := dumps(); now != thread || thread == "" {
			t.Errorf("thread %q became %q", thread, now)
		}
		if got, _ := rows(t, st, n); len(got) != n {
			t.Errorf("%d rows", len(got))
		}
	})
}

// Two connectors with one server ID both keep reading. If a replica uses it, MariaDB disconnects the connector, which
// reports why it stopped.
func TestDuplicateServerID(t *testing.T) {
	t.Parallel()
	each(t, flavors, func(t *testing.T, server string) {
		d := newDatabase(t, server, smallTable)
		c := d.config()
		c.ServerID = 1<<31 + uint32(time.Now().UnixNano())>>1
		other := c
		other.Name = harness.Unique("other-")
		s := newSource(t, c)
		at := begin(t, s)
		first := sourcesuite.Open(t, s, at)
		d.write(t, true, "1")
		got, at := rows(t, first, 1)
		equal(t, sourcesuite.IDs(got), "1")
		second := sourcesuite.Open(t, newSource(t, other), at)
		d.write(t, true, "2")
		got, _ = rows(t, second, 1)
		equal(t, sourcesuite.IDs(got), "2")
		got, _ = rows(t, first, 1)
		equal(t, sourcesuite.IDs(got), "2")
		if flavor(server) == "mysql" {
			return
		}
		connectReplica(t, c, at)
		_, err := readUntilError(t, first)
		if f := fault.As(err); f == nil || f.Code != fault.CodeServerID || f.Exit != fault.ExitConfig || f.Fix.String() == "" {
			t.Errorf("ended with %v", err)
		}
	})
}

// connectReplica reads a MariaDB server's binlog with the server ID of c, as another program would.
func connectReplica(t *testing.T, c mysql.Config, from source.Position) {
	t.Helper()
	u, err := url.Parse(c.URL)
	if err != nil {
		t.Fatal(err)
	}
	file, offset, _, err := mysql.Coordinates(from)
	if err != nil {
		t.Fatal(err)
	}
	replica := replication.NewBinlogSyncer(replication.BinlogSyncerConfig{
		ServerID: c.ServerID, Flavor: gomysql.MariaDBFlavor, Host: u.Host, User: "root", Logger: slog.New(slog.DiscardHandler),
	})
	t.Cleanup(replica.Close)
	if _, err := replica.StartSync(gomysql.Position{Name: file, Pos: uint32(offset)}); err != nil {
		t.Fatal(err)
	}
}

func TestRejectsTheServersOwnID(t *testing.T) {
	t.Parallel()
	each(t, narrowed(flavors, "mysql"), func(t *testing.T, server string) {
		d := newDatabase(t, server, smallTable)
		c := d.config()
		if _, err := fmt.Sscan(d.session(t).value(t, "SELECT @@server_id"), &c.ServerID); err != nil {
			t.Fatal(err)
		}
		_, err := newSource(t, c).Acquire(t.Context(), nil)
		if f := fault.As(err); f == nil || f.Code != fault.CodeServerID || f.Exit != fault.ExitConfig {
			t.Errorf("%s: %v", server, err)
		}
	})
}

// The source picks a writable host from a list, and reads from no other while it holds the lease.
func TestUsesOneWritableHost(t *testing.T) {
	t.Parallel()
	eachExclusive(t, narrowed(flavors, "mysql"), func(t *testing.T, server string) {
		d := newDatabase(t, server, smallTable)
		proxy := sourcesuite.Proxy(t, d.addr)
		c := d.config()
		c.URL = fmt.Sprintf("mysql://cdc:cdc-pw@%s,%s,%s/%s", harness.FreeAddr(t), proxy.Addr(), d.addr, d.name)
		w := d.session(t)
		t.Cleanup(func() { _, _ = d.db.Exec("SET GLOBAL read_only = OFF") })
		w.exec(t, "SET GLOBAL read_only = ON")
		s := newSource(t, c)
		if _, err := s.Acquire(t.Context(), nil); err == nil || fault.As(err) != nil {
			t.Errorf("Acquire on read-only servers: got %v, want a retryable error", err)
		}
		w.exec(t, "SET GLOBAL read_only = OFF")
		at := begin(t, s)
		st := sourcesuite.Open(t, s, at)
		d.write(t, true, "1")
		_, at = rows(t, st, 1)
		proxy.Close()
		if _, err := readUntilError(t, st); err == nil {
			t.Error("the stream did not fail")
		}
		if _, err := s.Open(t.Context(), at); err == nil || fault.As(err) != nil {
			t.Errorf("Open while the lease's host is down: got %v, want a retryable error", err)
		}
		sourcesuite.Acquire(t, s)
		st = sourcesuite.Open(t, s, at)
		d.write(t, true, "2")
		got, _ := rows(t, st, 1)
		equal(t, sourcesuite.IDs(got), "2")
	})
}

// After a planned switchover the former primary stays up as a replica, with the existing connections. An instance that
// reads from it gives up the lease, because another may hold the lease on the new primary.
func TestLeaseEndsAfterSwitchover(t *testing.T) {
	t.Parallel()
	eachExclusive(t, flavors, func(t *testing.T, server string) {
		d := newDatabase(t, server, smallTable)
		s, standby := newSource(t, d.config()), newSource(t, d.config())
		lease, at := acquireAndBegin(t, s)
		st := sourcesuite.Open(t, s, at)
		waits, failed := make(chan string, 1), make(chan error, 1)
		go func() {
			_, err := standby.Acquire(t.Context(), func(holder string) { waits <- holder })
			failed <- err
		}()
		<-waits
		w := d.session(t)
		t.Cleanup(func() { _, _ = d.db.Exec("SET GLOBAL read_only = OFF") })
		w.exec(t, "SET GLOBAL read_only = ON")
		waitLeaseEnd(t, lease)
		_ = st.Close(t.Context())
		if err := <-failed; err == nil || fault.As(err) != nil { // it started waiting while the server was the primary
			t.Fatalf("the standby on the former primary: got %v, want a retryable error", err)
		}
		sourcesuite.Acquire(t, s) // with a single address, a replica is accepted
		st = sourcesuite.Open(t, s, at)
		d.write(t, true, "1")
		got, _ := rows(t, st, 1)
		equal(t, sourcesuite.IDs(got), "1")
	})
}

// A switchover makes the primary read_only, and moves its address a moment later. In between, both instances reconnect
// to the former primary. When the active one leaves that, the standby must not take over there.
func TestInstancesLeaveFormerPrimaryWhenAddressMoves(t *testing.T) {
	t.Parallel()
	exclusive(t, "mysql")
	d := newDatabase(t, "mysql", smallTable)
	proxy := sourcesuite.Proxy(t, d.addr)
	c := d.config()
	c.URL = strings.Replace(c.URL, d.addr, proxy.Addr(), 1)
	s, standby := newSource(t, c), newSource(t, c)
	if err := sourcesuite.Acquire(t, standby).Release(t.Context()); err != nil { // it has now seen the primary
		t.Fatal(err)
	}
	lease, at := acquireAndBegin(t, s)
	t.Cleanup(func() { _, _ = d.db.Exec("SET GLOBAL read_only = OFF") })
	d.exec(t, "SET GLOBAL read_only = ON")
	waitLeaseEnd(t, lease)

	lease = sourcesuite.Acquire(t, s)
	sourcesuite.Open(t, s, at)
	waits, failed := make(chan string, 1), make(chan error, 1)
	go func() {
		_, err := standby.Acquire(t.Context(), func(holder string) { waits <- holder })
		failed <- err
	}()
	<-waits
	proxy.Target(newDatabase(t, "mysql-nogtid", smallTable).addr)
	waitLeaseEnd(t, lease)
	if err := <-failed; err == nil || fault.As(err) != nil {
		t.Errorf("the standby on the former primary: got %v, want a retryable error", err)
	}
}

// The former primary may also stay writable. A standby that took over there would fence the instance on the new one.
func TestStandbyDoesNotTakeOverWhereTheAddressNoLongerLeads(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, "mysql", smallTable)
	proxy := sourcesuite.Proxy(t, d.addr)
	c := d.config()
	c.URL = strings.Replace(c.URL, d.addr, proxy.Addr(), 1)
	lease := sourcesuite.Acquire(t, newSource(t, c))
	standby := newSource(t, c)
	waits, failed := make(chan string, 1), make(chan error, 1)
	go func() {
		_, err := standby.Acquire(t.Context(), func(holder string) { waits <- holder })
		failed <- err
	}()
	<-waits
	proxy.Target(newDatabase(t, "mysql-nogtid", smallTable).addr)
	if err := lease.Release(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := <-failed; err == nil || fault.As(err) != nil {
		t.Errorf("got %v, want a retryable error", err)
	}
}

// The lease also ends if the address is switched to another server and the former primary stays writable.
func TestLeaseEndsWhenAddressChanges(t *testing.T) {
	t.Parallel()
	other := map[string]string{"mysql": "mysql-nogtid", "mariadb": "mariadb-defaults"}
	eachImmediately(t, flavors, func(t *testing.T, server string) {
		d := newDatabase(t, server, smallTable)
		proxy := sourcesuite.Proxy(t, d.addr)
		c := d.config()
		c.URL = strings.Replace(c.URL, d.addr, proxy.Addr(), 1)
		s := newSource(t, c)
		lease, at := acquireAndBegin(t, s)
		st := sourcesuite.Open(t, s, at)
		proxy.Target(newDatabase(t, other[server], smallTable).addr)
		if server == "mariadb" { // the first confirmation triggers the check; the other case waits for the periodic one
			st.Confirm(at)
		}
		waitLeaseEnd(t, lease)
	})
}

// A read-only replica that does not log replicated changes has no events. A writable one has only its own.
func TestRejectsReplicaWithoutLogUpdates(t *testing.T) {
	t.Parallel()
	eachExclusive(t, flavors, func(t *testing.T, server string) {
		harness.Setenv(t, "OUTBOXD_TEST_MYSQL_OPTIONS", "--skip-log-slave-updates")
		primary := harness.NewMySQL(t, server)
		primary.Exec(t, smallTable)
		replica := primary.Standby(t)
		primary.WaitForStandby(t, replica)
		s := newSource(t, mysql.Config{URL: replica.URL("cdc"), Name: replica.Name, Tables: []source.TableName{{Name: "outbox"}}})
		if server == "mysql" { // querying the replica status needs a privilege
			replica.Exec(t, "REVOKE REPLICATION CLIENT ON *.* FROM "+replica.Name)
			_, err := s.Acquire(t.Context(), nil)
			f := fault.As(err)
			if f == nil || f.Code != fault.CodeGrantMissing {
				t.Fatalf("without REPLICATION CLIENT: %v", err)
			}
			replica.Exec(t, f.Fix.String())
		}
		_, err := s.Acquire(t.Context(), nil)
		if f := fault.As(err); f == nil || f.Code != fault.CodeServerSetting || f.Exit != fault.ExitConfig || !hasFix(s.Check(t.Context()), f.Fix.String()) {
			t.Errorf("Acquire on the replica: %v", err)
		}
		replica.Exec(t, "SET GLOBAL read_only = OFF")
		sourcesuite.Acquire(t, s)
		if r := resultOf(t, s, "mysql.replica"); r.Status != preflight.StatusWarn || !strings.Contains(r.FixLines()[1], "updates = ON") {
			t.Errorf("check: %+v", r)
		}

		// Its other rows are not in its binlog by design, also once replication has stopped.
		replica.Exec(t, "CREATE INDEX by_id ON outbox (id)")
		outbox, err := s.Definition(t.Context(), source.TableName{Schema: replica.Name, Name: "outbox"})
		if err != nil {
			t.Fatal(err)
		}
		for _, statement := range []string{"STOP REPLICA", "START REPLICA"} {
			replica.Exec(t, statement)
			if _, searched := sourcesuite.ListIDs(t, s, outbox, 1, database.KeyRange{Last: 1}); searched {
				t.Errorf("the table is searched for unlogged rows after %s", statement)
			}
		}
		harness.Setenv(t, "OUTBOXD_TEST_MYSQL_OPTIONS", "--log-slave-updates")
		harness.Ctl(t, "stop", replica.Service())
		harness.Ctl(t, "start", replica.Service())
		if r := resultOf(t, s, "mysql.replica"); r.Status != preflight.StatusOK {
			t.Errorf("check after the fix: %+v", r)
		}
	})
}

// acquireAndBegin acquires the lease and creates the first position.
func acquireAndBegin(t *testing.T, s *mysql.Source) (database.Lease, source.Position) {
	t.Helper()
	lease := sourcesuite.Acquire(t, s)
	at, err := s.Begin(t.Context(), database.First{Mode: source.StartAuto})
	if err != nil {
		t.Fatal(err)
	}
	return lease, at
}

func waitLeaseEnd(t *testing.T, lease database.Lease) {
	t.Helper()
	select {
	case <-lease.Done():
	case <-time.After(2 * patience): // the address is checked twice a minute
		t.Fatal("the lease did not end")
	}
}

func TestStandbyNoticesASilentServer(t *testing.T) {
	t.Parallel()
	sourcesuite.StandbyNoticesSilentServer(t, backend("mysql", nil))
}
