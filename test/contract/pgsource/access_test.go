package pgsource

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.uber.org/zap/zaptest"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

// role creates a role for the test and returns its name and URL.
func (d testDB) role(t *testing.T, attributes string) (name, address string) {
	t.Helper()
	name = harness.Unique("role_")
	d.Exec(t, `CREATE ROLE `+name+` LOGIN PASSWORD '`+name+`' `+attributes)
	t.Cleanup(func() {
		_, _ = d.SQL().Exec(`DROP OWNED BY ` + name)
		_, _ = d.SQL().Exec(`DROP ROLE ` + name)
	})
	u := url.URL{Scheme: "postgres", User: url.UserPassword(name, name), Host: d.Addr(), Path: "/" + d.Name}
	return name, u.String()
}

// start does what `outboxd run` does, up to the first position.
func start(t *testing.T, s *postgres.Source) (source.Position, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	lease, err := s.Acquire(ctx, nil)
	if err != nil {
		return "", err
	}
	at, err := s.Begin(ctx, database.First{Mode: source.StartAuto, Intended: true})
	if err != nil {
		_ = lease.Release(ctx)
		return "", err
	}
	t.Cleanup(func() { _ = lease.Release(context.Background()) })
	return at, nil
}

// A role starts without privileges, and the fix of each error is run verbatim until it works. That yields the minimal
// privileges. The role itself creates nothing.
func TestLeastPrivilege(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	d.Exec(t, `CREATE SCHEMA shop`)
	d.Exec(t, `ALTER TABLE outbox OWNER TO postgres`)
	d.Exec(t, `ALTER TABLE outbox SET SCHEMA shop`)
	d.Exec(t, `REVOKE CONNECT ON DATABASE `+d.Name+` FROM PUBLIC`)
	_, address := d.role(t, "")
	c := d.config()
	c.URL, c.AutoSetup = address, false
	var applied []string
	for range 10 {
		s := newSource(t, c)
		at, err := start(t, s)
		f := fault.As(err)
		if err == nil {
			stream, err := s.Open(t.Context(), at)
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = stream.Close(context.Background()) }()
			d.Exec(t, `INSERT INTO shop.outbox VALUES (7, 'a', '{}')`)
			if ids, _ := readUntil(t, stream, "7"); strings.Join(ids, " ") != "6 7" {
				t.Errorf("ids = %v, want 6 and 7", ids)
			}
			break
		}
		if f == nil || f.Exit != fault.ExitConfig {
			t.Fatalf("after %q: %v", applied, err)
		}
		sql := strings.TrimPrefix(f.Fix.String(), "As a superuser: ")
		applied = append(applied, sql)
		for one := range strings.SplitSeq(strings.TrimSuffix(sql, ";"), "; ") { // as psql would
			d.Exec(t, one)
		}
		if strings.Contains(sql, "pg_create_logical") { // committed after the slot was created, so it is in the stream
			d.Exec(t, `INSERT INTO shop.outbox VALUES (6, 'a', '{}')`)
		}
	}
	got := strings.Join(applied, "\n")
	for i, part := range []string{"GRANT CONNECT ON DATABASE", "REPLICATION", "GRANT USAGE ON SCHEMA", "GRANT SELECT ON", "CREATE PUBLICATION", "pg_create_logical_replication_slot"} {
		at := strings.Index(got, part)
		if at < 0 {
			t.Fatalf("%q was never requested:\n%s", part, got)
		}
		if i > 0 && len(applied) > 5 {
			t.Errorf("too many steps:\n%s", got)
		}
	}
	var owner string
	if err := d.SQL().QueryRow(`SELECT pubowner::regrole::text FROM pg_publication WHERE pubname = $1`, d.slot).Scan(&owner); err != nil || owner != "postgres" {
		t.Errorf("the publication's owner is %s, %v", owner, err)
	}
}

// Row-level security hides rows silently. The table must neither count as empty nor be published in part.
func TestRowLevelSecurity(t *testing.T) {
	t.Parallel()
	for _, mode := range []source.Start{source.StartAuto, source.StartSnapshot} {
		t.Run(string(mode), func(t *testing.T) {
			t.Parallel()
			d := keyed(t)
			name, address := d.role(t, "REPLICATION")
			d.Exec(t, `INSERT INTO outbox (aggregate_id) SELECT 'a' FROM generate_series(1, 3)`)
			d.Exec(t, `ALTER TABLE outbox ENABLE ROW LEVEL SECURITY`)
			d.Exec(t, `CREATE POLICY one ON outbox USING (id = 2)`)
			d.Exec(t, `GRANT SELECT ON outbox TO `+name)
			d.Exec(t, `CREATE PUBLICATION `+d.slot+` FOR TABLE outbox WITH (publish = 'insert')`)
			c := d.config()
			c.URL = address
			s := newProcess(t, c)
			_, err := s.Begin(t.Context(), database.First{Mode: mode})
			f := fault.As(err)
			if f == nil || f.Code != fault.CodeGrantMissing {
				t.Fatalf("begin: %v", err)
			}
			if found := fmt.Sprint(s.CheckFirst(t.Context(), database.First{Mode: mode})); !strings.Contains(found, f.Fix.String()) {
				t.Errorf("check finds %s", found)
			}
			repair, _, _ := strings.Cut(strings.TrimPrefix(f.Fix.String(), "As a superuser: "), "; If you cannot")
			d.Exec(t, repair)
			at, err := s.Begin(t.Context(), database.First{Mode: mode})
			if mode == source.StartAuto {
				if !fault.Is(err, fault.CodeStartChoice) {
					t.Errorf("with three rows: %v", err)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			r := sourcesuite.Read(t, s, at).Until(3)
			sourcesuite.Same(t, "the rows", sourcesuite.IDs(r.Rows), sourcesuite.Numbers(1, 3))
			r.Close()
		})
	}
}

// Privileges on the published columns suffice, also to resume a snapshot in another process.
func TestSnapshotWithColumnPrivileges(t *testing.T) {
	t.Parallel()
	harness.RequireVersion(t, server, "15") // column lists
	d := keyed(t)
	name, address := d.role(t, "REPLICATION")
	d.Exec(t, `INSERT INTO outbox (aggregate_id) SELECT 'a' FROM generate_series(1, 3000)`)
	d.Exec(t, `GRANT SELECT (id, aggregate_id, payload) ON outbox TO `+name)
	d.Exec(t, `CREATE PUBLICATION `+d.slot+` FOR TABLE outbox (id, aggregate_id, payload) WITH (publish = 'insert')`)
	c := d.config()
	c.URL = address
	at := beginSnapshot(t, newSource(t, c))
	r := sourcesuite.Read(t, newProcess(t, c), at).Until(3000)
	sourcesuite.Same(t, "the rows", sourcesuite.IDs(r.Rows), sourcesuite.Numbers(1, 3000))
	r.Close()
}

// A superuser, like a member of rds_replication, can replicate without the attribute. If that role exists, the fix
// names it.
func TestReplicationPrivilegeIsTestedByConnecting(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	_, address := d.role(t, "SUPERUSER NOREPLICATION")
	c := d.config()
	c.URL = address
	if _, err := start(t, newSource(t, c)); err != nil {
		t.Errorf("superuser without REPLICATION: %v", err)
	}
	d.Exec(t, `CREATE ROLE rds_replication`)
	t.Cleanup(func() { _, _ = d.SQL().Exec(`DROP ROLE rds_replication`) })
	name, address := d.role(t, "")
	c.URL = address
	_, err := start(t, newSource(t, c))
	if f := fault.As(err); f == nil || f.Code != fault.CodeGrantMissing || !strings.Contains(f.Fix.String(), `GRANT rds_replication TO "`+name+`"`) {
		t.Errorf("on RDS: %v", err)
	}
}

// Each sslmode behaves as in libpq, and each failure names its cause.
func TestTLS(t *testing.T) {
	t.Setenv("PGSSLMODE", "") // restores the harness's value afterwards
	if err := os.Unsetenv("PGSSLMODE"); err != nil {
		t.Fatal(err)
	}
	ca, otherCA := harness.NewAuthority(t), harness.NewAuthority(t)
	dir := t.TempDir()
	file := func(name string) string { return filepath.Join(dir, name) }
	d := newDatabase(t)
	check := func(t *testing.T, role, address, parameters, code, found string) {
		t.Helper()
		c := d.config()
		c.URL = strings.Replace(address, "127.0.0.1", "localhost", 1) + "?" + parameters
		s, err := postgres.New(c, zaptest.NewLogger(t))
		var lease database.Lease
		if err == nil {
			// In TLS 1.3 the server rejects a certificate after the client's handshake, and its reset can overtake the alert.
			// outboxd then connects again, and so does the test.
			harness.Eventually(t, "a connection is not reset", func() bool {
				lease, err = s.Acquire(t.Context(), nil)
				return !errors.Is(err, syscall.ECONNRESET) && !errors.Is(err, syscall.EPIPE)
			})
		}
		if err == nil {
			defer func() { _ = lease.Release(context.Background()) }()
		}
		if f := fault.As(err); code != "" {
			if f == nil || f.Code != code || f.Exit != fault.ExitConfig || !strings.Contains(err.Error(), found) {
				t.Errorf("%s: %v", parameters, err)
			}
			return
		}
		if err != nil {
			t.Errorf("%s: %v", parameters, err)
			return
		}
		var got string
		harness.Eventually(t, parameters+" results in "+found, func() bool { // the last check's sessions may still be ending
			return d.SQL().QueryRow(`SELECT CASE WHEN bool_and(s.ssl) THEN 'TLS' ELSE 'plain' END FROM pg_stat_ssl s JOIN pg_stat_activity a USING (pid) WHERE a.usename = $1`, role).Scan(&got) == nil && got == found
		})
	}
	t.Run("no TLS offered", func(t *testing.T) {
		role, address := d.role(t, "REPLICATION")
		check(t, role, address, "sslmode=prefer", "", "plain")
		check(t, role, address, "sslmode=require", fault.CodeConfig, "offers no TLS")
		check(t, role, address, "sslmode=verify-full&sslrootcert="+ca.File, fault.CodeConfig, "offers no TLS")
		check(t, role, address, "sslrootcert="+ca.File, fault.CodeConfig, "offers no TLS")
		check(t, role, address, "sslrootcert="+ca.File+"&sslmode=prefer", "", "plain")
	})
	t.Run("TLS offered", func(t *testing.T) {
		d.EnableTLS(t, ca, "localhost", time.Hour)
		role, address := d.role(t, "REPLICATION")
		for parameters, want := range map[string]string{"sslmode=disable": "plain", "sslmode=allow": "plain", "sslmode=prefer": "TLS", "": "TLS", "sslmode=require": "TLS",
			"sslmode=verify-ca&sslrootcert=" + ca.File: "TLS", "sslmode=verify-full&sslrootcert=" + ca.File: "TLS"} {
			check(t, role, address, parameters, "", want)
		}
		check(t, role, address, "sslrootcert="+ca.File, "", "TLS")
		check(t, role, address, "sslrootcert="+otherCA.File, fault.CodeConfig, "unknown authority")
		for _, mode := range []string{"require", "verify-ca", "verify-full"} {
			check(t, role, address, "sslmode="+mode+"&sslrootcert="+otherCA.File, fault.CodeConfig, "unknown authority")
		}
		check(t, role, address, "sslmode=verify-full&sslrootcert="+file("absent.pem"), fault.CodeConfig, "absent.pem")
		ip := strings.Replace(address, "localhost", "127.0.0.1", 1)
		c := d.config()
		c.URL = ip + "?sslmode=verify-full&sslrootcert=" + ca.File
		if _, err := newSource(t, c).Acquire(t.Context(), nil); !fault.Is(err, fault.CodeConfig) || !strings.Contains(err.Error(), "127.0.0.1") {
			t.Errorf("host name mismatch: %v", err)
		}

		d.PrependHBARule(t, "hostssl all "+role+" all cert")
		ca.Issue(t, file("user.crt"), file("user.key"), role, "", time.Hour)
		ca.Issue(t, file("locked.crt"), file("locked.key"), role, "open sesame", time.Hour)
		ca.Issue(t, file("expired.crt"), file("expired.key"), role, "", -time.Hour)
		ca.Issue(t, file("other.crt"), file("other.key"), "cdc", "", time.Hour)
		base := "sslmode=verify-full&sslrootcert=" + ca.File
		cert := func(name string) string {
			return base + "&sslcert=" + file(name+".crt") + "&sslkey=" + file(name+".key")
		}
		check(t, role, address, cert("user"), "", "TLS")
		check(t, role, address, cert("locked")+"&sslpassword=open%20sesame", "", "TLS")
		check(t, role, address, cert("locked")+"&sslpassword=wrong", fault.CodeConfig, "key")
		check(t, role, address, base, fault.CodeAccessDenied, "certificate")
		check(t, role, address, cert("other"), fault.CodeAccessDenied, "")
		check(t, role, address, cert("expired"), fault.CodeAccessDenied, "certificate")
	})
	t.Run("expired", func(t *testing.T) {
		d.EnableTLS(t, ca, "localhost", -time.Hour)
		role, address := d.role(t, "REPLICATION")
		check(t, role, address, "sslmode=verify-ca&sslrootcert="+ca.File, fault.CodeConfig, "expired")
	})
}

// Standbys and unreachable hosts in the list are skipped, and a URL that selects a standby is rejected.
func TestHosts(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	standby := d.Standby(t)
	dead := harness.FreeAddr(t)
	for _, c := range []struct {
		name, hosts, parameters string
		ok                      bool
	}{
		{"standby first", standby.Addr() + "," + d.Addr(), "", true},
		{"standby first, any", standby.Addr() + "," + d.Addr(), "?target_session_attrs=any", true},
		{"standby first, read-write", standby.Addr() + "," + d.Addr(), "?target_session_attrs=read-write", true},
		{"dead host first", dead + "," + d.Addr(), "?target_session_attrs=primary", true},
		{"only standbys", dead + "," + standby.Addr(), "", false},
		{"one standby", standby.Addr(), "", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			cfg := d.config()
			cfg.URL = strings.Replace(cfg.URL, d.Addr(), c.hosts, 1) + c.parameters
			_, err := start(t, newSource(t, cfg))
			if c.ok != (err == nil) || fault.As(err) != nil {
				t.Errorf("%v", err)
			}
			d.Exec(t, `SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = '`+d.slot+`'`)
		})
	}
	cfg := d.config()
	cfg.URL += "?target_session_attrs=prefer-standby"
	if _, err := postgres.New(cfg, nil); !fault.Is(err, fault.CodeConfig) {
		t.Errorf("prefer-standby: %v", err)
	}
}

// While the lease is held on one host, no other is used, even if that host is unreachable and the list has another
// primary.
func TestStreamUsesOnlyTheLeaseHost(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	front := sourcesuite.Proxy(t, d.Addr())
	cfg := d.config()
	cfg.URL = strings.Replace(cfg.URL, d.Addr(), front.Addr()+","+d.Addr(), 1)
	s := newSource(t, cfg)
	at, err := start(t, s)
	if err != nil {
		t.Fatal(err)
	}
	front.Close() // the address is unreachable, but the lease has not expired yet
	if _, err = s.Open(t.Context(), at); err == nil || !strings.Contains(err.Error(), "the lease is held on "+front.Addr()) {
		t.Errorf("open: %v", err)
	}
	host, _, _ := net.SplitHostPort(d.Addr())
	if fault.As(err) != nil {
		t.Errorf("not retryable on %s: %v", host, err)
	}
}
