package mysqlsource

import (
	"crypto/tls"
	"database/sql"
	"encoding/pem"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	driver "github.com/go-sql-driver/mysql"

	"github.com/outboxd/outboxd/fault"
	dblogin "github.com/outboxd/outboxd/source/login"
	"github.com/outboxd/outboxd/source/mysql"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

// account is a new account, with a password that must be escaped in a URL.
type account struct{ name, password string }

func (d testDB) newAccount(t *testing.T, require string) account {
	t.Helper()
	l := account{harness.Unique("u_"), "pw@:/?#[]%&=" + harness.Unique("")}
	w := d.session(t, "SET SESSION sql_log_bin = 0")
	w.exec(t, fmt.Sprintf("CREATE USER '%s'@'%%' IDENTIFIED BY '%s' %s", l.name, l.password, require))
	w.exec(t, fmt.Sprintf("GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO '%s'@'%%'", l.name))
	w.exec(t, fmt.Sprintf("GRANT SELECT ON %s.* TO '%s'@'%%'", d.name, l.name))
	t.Cleanup(func() { _, _ = d.db.Exec("DROP USER '" + l.name + "'@'%'") })
	return l
}

// config puts the user in the URL, and the password either there or in Config.Password.
func (l account) config(d testDB, inURL bool, parameters string) mysql.Config {
	c := d.config()
	user := url.User(l.name)
	if inURL {
		user = url.UserPassword(l.name, l.password)
	} else {
		c.Account = dblogin.Plain("", func() (string, error) { return l.password, nil })
	}
	c.URL = (&url.URL{Scheme: "mysql", User: user, Host: d.addr, Path: "/" + d.name, RawQuery: parameters}).String()
	return c
}

// authority returns a file with the CA of the server's certificate. MySQL has one in its data directory. MariaDB's
// certificate is self-signed, and is captured from a connection.
func (d testDB) authority(t *testing.T, server string) string {
	t.Helper()
	if flavor(server) == "mysql" {
		return filepath.Join(d.session(t).value(t, "SELECT @@datadir"), "ca.pem")
	}
	var shown []byte
	name := harness.Unique("look_")
	if err := driver.RegisterTLSConfig(name, &tls.Config{
		InsecureSkipVerify: true,
		VerifyConnection:   func(s tls.ConnectionState) error { shown = s.PeerCertificates[0].Raw; return nil },
	}); err != nil {
		t.Fatal(err)
	}
	db, err := sql.Open("mysql", "cdc:cdc-pw@tcp("+d.addr+")/?tls="+name)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	if err := db.PingContext(t.Context()); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: shown}), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

const requireTLS = "REQUIRE SSL" // so that a successful connection proves TLS

// Each ssl-mode behaves as documented. Every case uses a new account, so that the server has not cached its password.
// Failures name their cause and never include the password.
func TestTLS(t *testing.T) {
	t.Parallel()
	const ca = "&ssl-ca=CA"
	const strange = "&ssl-ca=STRANGE"
	for _, c := range []struct {
		name, server, parameters, require string
		wantErr                           string // a substring of the error
		code                              string // of the fault, if it is one
	}{
		{"no TLS", "mysql", "ssl-mode=DISABLED", "", "", ""},
		{"no TLS", "mariadb", "ssl-mode=DISABLED", "", "", ""},
		{"no TLS for an account that requires it", "mysql", "ssl-mode=DISABLED", requireTLS, "authentication failed", fault.CodeAccessDenied},
		{"no TLS for an account that requires it", "mariadb", "ssl-mode=DISABLED", requireTLS, "authentication failed", fault.CodeAccessDenied},
		{"by default", "mysql", "", requireTLS, "", ""},
		{"by default", "mariadb", "", requireTLS, "", ""},
		{"preferred", "mysql", "ssl-mode=PREFERRED", requireTLS, "", ""},
		{"preferred but not offered", "mariadb-defaults", "ssl-mode=PREFERRED", "", "", ""},
		{"required", "mysql", "ssl-mode=required", requireTLS, "", ""},
		{"required", "mariadb", "ssl-mode=REQUIRED", requireTLS, "", ""},
		{"required but not offered", "mariadb-defaults", "ssl-mode=REQUIRED", "", "does not support TLS", fault.CodeConfig},
		{"CA", "mysql", "ssl-mode=VERIFY_CA" + ca, requireTLS, "", ""},
		{"CA", "mariadb", "ssl-mode=VERIFY_CA" + ca, requireTLS, "", ""},
		{"another CA", "mysql", "ssl-mode=VERIFY_CA" + strange, requireTLS, "signed by unknown authority", fault.CodeConfig},
		{"another CA", "mariadb", "ssl-mode=VERIFY_CA" + strange, requireTLS, "x509", fault.CodeConfig},
		{"the system's CAs", "mysql", "ssl-mode=VERIFY_CA", requireTLS, "x509", fault.CodeConfig},
		{"another name", "mysql", "ssl-mode=VERIFY_IDENTITY" + ca, requireTLS, "x509", fault.CodeConfig},
		{"another name", "mariadb", "ssl-mode=VERIFY_IDENTITY" + ca, requireTLS, "x509", fault.CodeConfig},
	} {
		t.Run(c.name+"/"+c.server, func(t *testing.T) {
			t.Parallel()
			if c.server == "mariadb" && c.require != "" || strings.Contains(c.parameters, "STRANGE") {
				harness.RequireVersion(t, "mariadb", "11.4") // which generates a certificate
			}
			d := newDatabase(t, c.server, smallTable)
			l := d.newAccount(t, c.require)
			parameters := strings.ReplaceAll(c.parameters, "STRANGE", "CA")
			if authority := c.server; parameters != "" && strings.Contains(parameters, "CA") && strings.Contains(parameters, "ssl-ca") {
				from := d
				if parameters != c.parameters { // the other server's
					authority = map[string]string{"mysql": "mariadb", "mariadb": "mysql"}[c.server]
					from = newDatabase(t, authority, smallTable)
				}
				parameters = strings.Replace(parameters, "ssl-ca=CA", "ssl-ca="+url.QueryEscape(from.authority(t, authority)), 1)
			}
			s := newSource(t, l.config(d, c.server == "mysql", parameters))
			if c.wantErr == "" {
				st := sourcesuite.Open(t, s, begin(t, s))
				d.write(t, true, "1")
				got, _ := rows(t, st, 1)
				equal(t, sourcesuite.IDs(got), "1")
				return
			}
			_, err := s.Acquire(t.Context(), nil)
			l.requireFailure(t, err, c.wantErr, c.code)
		})
	}
}

func (l account) requireFailure(t *testing.T, err error, why, code string) {
	t.Helper()
	if err == nil {
		t.Fatal("the connection succeeded")
	}
	text := err.Error()
	if f := fault.As(err); (f == nil) != (code == "") || f != nil && (f.Code != code || f.Fix.String() == "") || !strings.Contains(text, why) {
		t.Errorf("unexpected error: %v", err)
	}
	if f := fault.As(err); f != nil {
		text += f.Summary() + f.Fix.String()
	}
	for _, secret := range []string{l.password, url.QueryEscape(l.password), url.PathEscape(l.password), l.password[12:]} {
		if strings.Contains(text, secret) {
			t.Errorf("the error contains the password: %v", err)
		}
	}
}

func TestWrongPassword(t *testing.T) {
	t.Parallel()
	each(t, flavors, func(t *testing.T, server string) {
		d := newDatabase(t, server, smallTable)
		l := d.newAccount(t, "")
		wrong := account{l.name, "not-" + l.password}
		for _, mode := range []string{"DISABLED", "PREFERRED"} {
			for _, inURL := range []bool{true, false} {
				_, err := newSource(t, wrong.config(d, inURL, "ssl-mode="+mode)).Acquire(t.Context(), nil)
				wrong.requireFailure(t, err, "authentication failed", fault.CodeAccessDenied)
			}
		}
	})
}
