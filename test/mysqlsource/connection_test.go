package mysqlsource

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql"
	"github.com/outboxd/outboxd/test/faultproxy"
	"github.com/outboxd/outboxd/test/harness"
	"github.com/outboxd/outboxd/test/sourcesuite"
)

// A connection that goes silent without an end is noticed by three heartbeats that did not come.
func TestSilentConnection(t *testing.T) {
	t.Parallel()
	subtests := map[string]func(*testing.T){}
	for _, server := range flavors {
		for name, direction := range map[string]faultproxy.Direction{"both ways": faultproxy.Both, "the server is not heard": faultproxy.ToClient} {
			subtests[server+"/"+name] = func(t *testing.T) {
				sourcesuite.SilentConnection(t, backend(server, func(c *mysql.Config) { c.Silence = 0 }), direction)
			}
		}
	}
	sourcesuite.Concurrently(t, len(subtests), subtests)
}

// A reader that takes nothing for longer than the server's net_write_timeout keeps its dump thread.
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
		const n, size = 40, 1 << 20 // more than the sockets hold
		for i := range n {
			w.exec(t, "INSERT INTO outbox VALUES (?, REPEAT('x', ?))", i, size)
		}
		dumps := func() string {
			return w.value(t, "SELECT GROUP_CONCAT(id) FROM information_schema.processlist WHERE command LIKE 'Binlog Dump%'")
		}
		thread := dumps()
		pause := time.Duration(harness.Repetitions(5, 30)) * time.Second
		select {
		case <-time.After(pause): // nothing happens, and that is the event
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

// Two readers with one server id: MariaDB lets the newer one read, and the older one says why it stops. MySQL
// tells them apart by something else.
func TestServerIDTaken(t *testing.T) {
	t.Parallel()
	each(t, flavors, func(t *testing.T, server string) {
		d := newDatabase(t, server, small)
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
		if flavor(server) == "mysql" {
			got, _ = rows(t, first, 1)
			equal(t, sourcesuite.IDs(got), "2")
			return
		}
		_, err := fails(t, first)
		if f := fault.As(err); f == nil || f.Code != fault.CodeServerID || f.Exit != fault.ExitConfig || f.Fix == "" {
			t.Errorf("ended with %v", err)
		}
	})
}

// The server's own id is refused at once.
func TestServerIDOfTheServer(t *testing.T) {
	t.Parallel()
	each(t, flavors, func(t *testing.T, server string) {
		d := newDatabase(t, server, small)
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

// A list of hosts is searched for one that takes writes; while the lease is held no other one is read.
func TestHosts(t *testing.T) {
	t.Parallel()
	eachExclusive(t, flavors, func(t *testing.T, server string) {
		d := newDatabase(t, server, small)
		proxy := sourcesuite.Proxy(t, d.addr)
		c := d.config()
		c.URL = fmt.Sprintf("mysql://cdc:cdc-pw@%s,%s,%s/%s", harness.FreeAddr(t), proxy.Addr(), d.addr, d.name)
		w := d.session(t)
		t.Cleanup(func() { _, _ = d.db.Exec("SET GLOBAL read_only = OFF") })
		w.exec(t, "SET GLOBAL read_only = ON")
		s := newSource(t, c)
		if _, err := s.Acquire(t.Context(), nil); err == nil || fault.As(err) != nil {
			t.Errorf("a lease on servers that are read-only: %v", err)
		}
		w.exec(t, "SET GLOBAL read_only = OFF")
		at := begin(t, s)
		st := sourcesuite.Open(t, s, at)
		d.write(t, true, "1")
		_, at = rows(t, st, 1)
		proxy.Close()
		if _, err := fails(t, st); err == nil {
			t.Error("it reads on")
		}
		if _, err := s.Open(t.Context(), at); err == nil || fault.As(err) != nil {
			t.Errorf("opened elsewhere than the lease: %v", err)
		}
		sourcesuite.Acquire(t, s)
		st = sourcesuite.Open(t, s, at)
		d.write(t, true, "2")
		got, _ := rows(t, st, 1)
		equal(t, sourcesuite.IDs(got), "2")
	})
}

// After a planned switch the former primary stays up as a replica, with our connections to it. Whoever reads there
// gives up the lease: another one may have that of the new primary.
func TestPlannedSwitch(t *testing.T) {
	t.Parallel()
	eachExclusive(t, flavors, func(t *testing.T, server string) {
		d := newDatabase(t, server, small)
		s, standby := newSource(t, d.config()), newSource(t, d.config())
		lease, at := leased(t, s)
		st := sourcesuite.Open(t, s, at)
		waits, next := make(chan string, 1), make(chan source.Lease, 1)
		go func() {
			lease, err := standby.Acquire(t.Context(), func(holder string) { waits <- holder })
			if err != nil {
				t.Error(err)
			}
			next <- lease
		}()
		<-waits
		w := d.session(t)
		t.Cleanup(func() { _, _ = d.db.Exec("SET GLOBAL read_only = OFF") })
		w.exec(t, "SET GLOBAL read_only = ON")
		ends(t, lease)
		_ = st.Close(t.Context())
		lease = <-next // it waited for that of the primary
		if _, err := standby.Open(t.Context(), at); err == nil || fault.As(err) != nil {
			t.Errorf("the standby reads the former primary: %v", err)
		}
		ends(t, lease)
		sourcesuite.Acquire(t, s) // with one address a replica will do
		st = sourcesuite.Open(t, s, at)
		d.write(t, true, "1")
		got, _ := rows(t, st, 1)
		equal(t, sourcesuite.IDs(got), "1")
	})
}

// The same where the address is switched, and the former primary is not even told.
func TestAddressSwitched(t *testing.T) {
	t.Parallel()
	other := map[string]string{"mysql": "mysql-nogtid", "mariadb": "mariadb-defaults"}
	eachAtOnce(t, flavors, func(t *testing.T, server string) {
		d := newDatabase(t, server, small)
		proxy := sourcesuite.Proxy(t, d.addr)
		c := d.config()
		c.URL = strings.Replace(c.URL, d.addr, proxy.Addr(), 1)
		s := newSource(t, c)
		lease, at := leased(t, s)
		st := sourcesuite.Open(t, s, at)
		proxy.Target(newDatabase(t, other[server], small).addr)
		if server == "mariadb" { // the first confirmation triggers the check; the other case waits for the periodic one
			st.Confirm(at)
		}
		ends(t, lease)
	})
}

// A replica that keeps what it applies out of its log has no events. One that is written to as well has those.
func TestReplicaWithoutLog(t *testing.T) {
	t.Parallel()
	eachExclusive(t, flavors, func(t *testing.T, server string) {
		harness.Setenv(t, "OUTBOXD_TEST_MYSQL_OPTIONS", "--skip-log-slave-updates")
		primary := harness.NewMySQL(t, server)
		primary.Exec(t, small)
		replica := primary.Standby(t)
		primary.WaitForStandby(t, replica)
		s := newSource(t, mysql.Config{URL: replica.URL("cdc"), Name: replica.Name, Tables: []mysql.TableName{{Name: "outbox"}}})
		if server == "mysql" { // it takes a right to ask
			replica.Exec(t, "REVOKE REPLICATION CLIENT ON *.* FROM "+replica.Name)
			_, err := s.Acquire(t.Context(), nil)
			f := fault.As(err)
			if f == nil || f.Code != fault.CodeGrantMissing {
				t.Fatalf("without the right to ask: %v", err)
			}
			replica.Exec(t, f.Fix)
		}
		_, err := s.Acquire(t.Context(), nil)
		if f := fault.As(err); f == nil || f.Code != fault.CodeServerSetting || f.Exit != fault.ExitConfig || !hasFix(s.Check(t.Context()), f.Fix) {
			t.Errorf("a lease on it: %v", err)
		}
		replica.Exec(t, "SET GLOBAL read_only = OFF")
		sourcesuite.Acquire(t, s)
		if r := resultOf(t, s, "mysql.replica"); r.Status != preflight.Warn || !strings.Contains(r.Fix[1], "updates = ON") {
			t.Errorf("check: %+v", r)
		}
		harness.Setenv(t, "OUTBOXD_TEST_MYSQL_OPTIONS", "--log-slave-updates")
		harness.Ctl(t, "stop", replica.Service())
		harness.Ctl(t, "start", replica.Service())
		if r := resultOf(t, s, "mysql.replica"); r.Status != preflight.OK {
			t.Errorf("check after that: %+v", r)
		}
	})
}

// leased takes the lease and makes the first place.
func leased(t *testing.T, s *mysql.Source) (source.Lease, source.Position) {
	t.Helper()
	lease := sourcesuite.Acquire(t, s)
	at, err := s.Begin(t.Context(), source.First{Mode: source.StartAuto})
	if err != nil {
		t.Fatal(err)
	}
	return lease, at
}

func ends(t *testing.T, lease source.Lease) {
	t.Helper()
	select {
	case <-lease.Done():
	case <-time.After(2 * patience): // the address is looked at twice a minute
		t.Fatal("the lease is held on")
	}
}

func TestStandbyNoticesASilentServer(t *testing.T) {
	t.Parallel()
	sourcesuite.StandbyNoticesSilentServer(t, backend("mysql", nil))
}
