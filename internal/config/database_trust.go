package config

import (
	"cmp"
	"net/url"
	"os"
	"path/filepath"
	"strings"
)

// checkDatabaseTrust warns of a database URL that verifies the server's CA without naming one. The system's CAs then
// apply, and anybody can get a certificate from those for a host name of their own.
func (l *loader) checkDatabaseTrust(environ []string) {
	for _, database := range []struct{ variable, url string }{
		{"OUTBOXD_SOURCE_URL", l.c.Source.URL},
		{maintenanceURL, l.c.Maintenance.Login.URL},
		{"OUTBOXD_SETUP_URL", l.c.SetupURL.URL},
	} {
		if !l.isSet(database.variable) {
			continue
		}
		_, query, _ := strings.Cut(database.url, "?")
		params, _ := url.ParseQuery(query)
		var fix string
		switch {
		case l.c.Source.MySQL() && strings.EqualFold(params.Get("ssl-mode"), "VERIFY_CA") && !params.Has("ssl-ca"):
			fix = "add ssl-ca=FILE with the server's CA, or use ssl-mode=VERIFY_IDENTITY"
		case !l.c.Source.MySQL() && postgresTrustsAnyCA(params, environ):
			fix = "add sslrootcert=FILE with the server's CA, or use sslmode=verify-full"
		default:
			continue
		}
		l.warn(l.givenName(database.variable), "accepts any host's certificate from a CA that the system trusts, so an impostor could obtain the password; "+fix)
	}
}

// postgresTrustsAnyCA reports whether the mode is verify-ca, and none of libpq's places has a root certificate.
func postgresTrustsAnyCA(params url.Values, environ []string) bool {
	if cmp.Or(params.Get("sslmode"), getenv(environ, "PGSSLMODE")) != "verify-ca" {
		return false
	}
	if cmp.Or(params.Get("sslrootcert"), getenv(environ, "PGSSLROOTCERT")) != "" {
		return false
	}
	_, err := os.Stat(filepath.Join(getenv(environ, "HOME"), ".postgresql", "root.crt"))
	return err != nil
}

// getenv returns a variable of environ, or "".
func getenv(environ []string, name string) string {
	for _, entry := range environ {
		if value, ok := strings.CutPrefix(entry, name+"="); ok {
			return value
		}
	}
	return ""
}
