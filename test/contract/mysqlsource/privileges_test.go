package mysqlsource

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

// A user without privileges gets one error per missing privilege, each with the GRANT that fixes it. Those grants are
// both sufficient and necessary to check, start and read.
func TestLeastPrivilege(t *testing.T) {
	t.Parallel()
	eachExclusive(t, flavors, func(t *testing.T, server string) {
		d := newDatabase(t, server, smallTable)
		l := d.newAccount(t, "")
		w := d.session(t, "SET SESSION sql_log_bin = 0")
		w.exec(t, "REVOKE ALL PRIVILEGES, GRANT OPTION FROM '"+l.name+"'@'%'")
		if flavor(server) == "mysql" {
			w.exec(t, "FLUSH PRIVILEGES")
		}
		var granted []string
		var lease database.Lease
		s := newSource(t, l.config(d, false, ""))
		for lease == nil {
			var err error
			if lease, err = s.Acquire(t.Context(), nil); err == nil {
				break
			}
			f := fault.As(err)
			if f == nil || f.Code != fault.CodeGrantMissing || f.Exit != fault.ExitConfig || !strings.HasPrefix(f.Fix.String(), "GRANT ") {
				t.Fatalf("with %q: %v; %+v", granted, err, f)
			}
			if !hasFix(s.Check(t.Context()), f.Fix.String()) {
				t.Errorf("check does not name %s", f.Fix)
			}
			granted = append(granted, f.Fix.String())
			if len(granted) > 5 {
				t.Fatalf("too many grants: %q", granted)
			}
			w.exec(t, f.Fix.String())
		}
		defer func() { _ = lease.Release(context.Background()) }()
		account := fmt.Sprintf("'%s'@'%%';", l.name)
		client := "REPLICATION CLIENT"
		if flavor(server) == "mariadb" {
			client = "BINLOG MONITOR"
		}
		equal(t, granted, "GRANT SELECT ON `"+d.name+"`.`outbox` TO "+account,
			"GRANT REPLICATION SLAVE, "+client+" ON *.* TO "+account)
		for _, r := range s.Check(t.Context()) {
			if r.Status == preflight.StatusFail {
				t.Errorf("check: %+v", r)
			}
		}
		at, err := s.Begin(t.Context(), database.First{Mode: source.StartAuto})
		if err != nil {
			t.Fatal(err)
		}
		st := sourcesuite.Open(t, s, at)
		d.write(t, true, "1")
		got, after := rows(t, st, 1)
		equal(t, sourcesuite.IDs(got), "1")
		for _, text := range []string{string(after), "oldest"} {
			if _, err := s.Locate(t.Context(), text, ""); err != nil {
				t.Errorf("set to %s: %v", text, err)
			}
		}
		_ = sourcesuite.Open(t, s, after)
	})
}

// resultOf returns one result of Check.
func resultOf(t *testing.T, s *mysql.Source, id string) preflight.Result {
	t.Helper()
	for _, r := range s.Check(t.Context()) {
		if r.ID == id {
			return r
		}
	}
	return preflight.Result{Status: preflight.StatusOK}
}

func hasFix(results []preflight.Result, fix string) bool {
	for _, r := range results {
		for _, f := range r.FixLines() {
			if r.Status == preflight.StatusFail && f == fix {
				return true
			}
		}
	}
	return false
}

func TestClientCertificate(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, "mysql", smallTable)
	data := d.session(t).value(t, "SELECT @@datadir")
	l := d.newAccount(t, "REQUIRE X509")
	_, err := newSource(t, l.config(d, true, "ssl-mode=REQUIRED")).Acquire(t.Context(), nil)
	l.requireFailure(t, err, "authentication failed", fault.CodeAccessDenied)
	for _, mode := range []string{"REQUIRED", "VERIFY_CA"} {
		c := l.config(d, true, fmt.Sprintf("ssl-mode=%s&ssl-ca=%[2]sca.pem&ssl-cert=%[2]sclient-cert.pem&ssl-key=%[2]sclient-key.pem", mode, data))
		c.Name = harness.Unique("certified-")
		s := newSource(t, c)
		at := begin(t, s)
		d.write(t, true, "1")
		got, _ := rows(t, sourcesuite.Open(t, s, at), 1)
		equal(t, sourcesuite.IDs(got), "1")
		d.exec(t, "DELETE FROM outbox")
	}
	// The files are read for each connection: a half-written one is retried, and a replacement takes effect.
	own := t.TempDir() + "/"
	write := func(name string, keep float64) {
		text, err := os.ReadFile(data + name)
		if err == nil {
			err = os.WriteFile(own+name, text[:int(keep*float64(len(text)))], 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range []string{"ca.pem", "client-cert.pem", "client-key.pem"} {
		write(name, 1)
	}
	limited := d.newAccount(t, "REQUIRE X509 WITH MAX_USER_CONNECTIONS 9") // so that no session is prepared in advance
	c := limited.config(d, true, fmt.Sprintf("ssl-ca=%[1]sca.pem&ssl-cert=%[1]sclient-cert.pem&ssl-key=%[1]sclient-key.pem", own))
	c.Name = harness.Unique("certified-")
	s := newSource(t, c)
	at := begin(t, s)
	for _, name := range []string{"ca.pem", "client-cert.pem"} {
		write(name, 0.5)
		if _, err := s.Open(t.Context(), at); err == nil || fault.As(err) != nil || !strings.Contains(err.Error(), "ssl-c") {
			t.Errorf("half of %s: %v", name, err)
		}
		write(name, 1)
		sourcesuite.Open(t, s, at)
	}
	for _, parameters := range []string{"ssl-cert=" + data + "client-cert.pem", "ssl-cert=missing.pem&ssl-key=missing.pem", "ssl-ca=missing.pem", "ssl-ca=" + data + "client-key.pem"} {
		_, err := mysql.New(l.config(d, true, parameters), nil)
		if f := fault.As(err); f == nil || f.Code != fault.CodeConfig || f.Exit != fault.ExitConfig {
			t.Errorf("%s: %v", parameters, err)
		}
	}
}

var statement = regexp.MustCompile(`SET (PERSIST|GLOBAL) \w+ = ('\w+'|\d+)`)

// Each unsuitable server setting is reported with a statement that fixes it.
func TestPrintedFixesCorrectSettings(t *testing.T) {
	t.Parallel()
	eachExclusive(t, flavors, func(t *testing.T, server string) {
		for _, c := range []struct{ variable, value, id string }{
			{"binlog_format", "STATEMENT", "mysql.binlog"}, {"binlog_row_image", "MINIMAL", "mysql.row_image"}, {"binlog_row_metadata", "MINIMAL", "mysql.row_metadata"},
			{"sync_binlog", "0", "mysql.sync_binlog"}, {"binlog_expire_logs_seconds", "3600", "mysql.binlog_retention"},
		} {
			t.Run(c.variable, func(t *testing.T) {
				d := newDatabase(t, server, smallTable)
				w := d.session(t)
				before := w.value(t, "SELECT @@global."+c.variable)
				t.Cleanup(func() {
					_, _ = d.db.Exec("RESET PERSIST " + c.variable)
					if _, err := strconv.Atoi(before); err != nil {
						before = "'" + before + "'"
					}
					_, _ = d.db.Exec("SET GLOBAL " + c.variable + " = " + before)
				})
				w.exec(t, "SET GLOBAL "+c.variable+" = "+c.value)
				s := newSource(t, d.config())
				found := func() preflight.Result { return resultOf(t, s, c.id) }
				r := found()
				if r.Status == preflight.StatusOK || len(r.FixLines()) == 0 {
					t.Fatalf("%s is %s: %+v", c.variable, c.value, r)
				}
				fix := r.FixLines()[0]
				w.exec(t, fix)
				if r := found(); r.Status != preflight.StatusOK {
					t.Errorf("after %s: %+v", fix, r)
				}
			})
		}
	})
}

// Only VERIFY_IDENTITY checks the name in the server's certificate.
func TestServerCertificate(t *testing.T) {
	t.Parallel()
	exclusive(t, "mysql")
	d := newDatabase(t, "mysql", smallTable)
	w := d.session(t)
	data := w.value(t, "SELECT @@datadir")
	const reload = "ALTER INSTANCE RELOAD TLS"
	for _, name := range []string{"ssl_ca", "ssl_cert", "ssl_key"} {
		before := w.value(t, "SELECT @@global."+name)
		t.Cleanup(func() {
			_, _ = d.db.Exec("SET GLOBAL "+name+" = ?", before)
			_, _ = d.db.Exec(reload)
		})
	}
	ca := harness.NewAuthority(t)
	for _, c := range []struct {
		name, host string
		wantErr    map[string]string // the expected error for each mode; other modes connect
	}{
		{"matching name", "127.0.0.1", nil},
		{"another name", "db.example", map[string]string{"VERIFY_IDENTITY": "x509"}},
	} {
		cert, key := filepath.Join(data, harness.Unique("cert-")+".pem"), filepath.Join(data, harness.Unique("key-")+".pem")
		ca.Issue(t, cert, key, c.host, "", time.Hour)
		text, err := os.ReadFile(ca.File)
		if err != nil {
			t.Fatal(err)
		}
		authority := filepath.Join(data, harness.Unique("ca-")+".pem")
		for file, text := range map[string][]byte{authority: text, cert: nil, key: nil} {
			if text != nil {
				err = errors.Join(err, os.WriteFile(file, text, 0o644))
			}
			if err = errors.Join(err, os.Chmod(file, 0o644)); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = os.Remove(file) })
		}
		w.exec(t, "SET GLOBAL ssl_ca = ?", authority)
		w.exec(t, "SET GLOBAL ssl_cert = ?", cert)
		w.exec(t, "SET GLOBAL ssl_key = ?", key)
		w.exec(t, reload)
		for _, mode := range []string{"REQUIRED", "VERIFY_CA", "VERIFY_IDENTITY"} {
			t.Run(c.name+"/"+mode, func(t *testing.T) {
				l := d.newAccount(t, requireTLS)
				config := l.config(d, true, "ssl-mode="+mode+"&ssl-ca="+url.QueryEscape(ca.File))
				if mode == "REQUIRED" {
					config = l.config(d, true, "ssl-mode="+mode)
				}
				config.Name = harness.Unique("verify-")
				s := newSource(t, config)
				why, refused := c.wantErr[mode]
				if !refused {
					sourcesuite.Acquire(t, s)
					return
				}
				_, err := s.Acquire(t.Context(), nil)
				l.requireFailure(t, err, why, fault.CodeConfig)
			})
		}
	}
}
