package config

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/boundedfile"
	"github.com/outboxd/outboxd/source/login"
)

// deriveLogins tells each database URL how to reread its credentials.
func (l *loader) deriveLogins() {
	c := l.c
	derive := func(to *Login, urlVariable, user string, password setting) {
		url := l.settings[urlVariable]
		to.ReadCredentials = credentialsReader(url, user, password.secret)
		if address, _ := parseURL(url.value); password.secret == nil && address.password != "" {
			password = url
		}
		to.PasswordFix = password.passwordFix()
	}

	// Only the source has variables that override the user and the password in its URL.
	derive(&c.Source.Login, "OUTBOXD_SOURCE_URL", c.Source.User, l.settings["OUTBOXD_SOURCE_PASSWORD"])
	if c.Maintenance.Login.URL != "" {
		derive(&c.Maintenance.Login, maintenanceURL, "", setting{})
	}
	if c.SetupURL.URL != "" {
		derive(&c.SetupURL, "OUTBOXD_SETUP_URL", "", setting{})
	}
}

// passwordFix says how to correct the password that a setting has supplied. It is empty if the setting is.
func (s setting) passwordFix() fault.Advice {
	if path, inFile := strings.CutPrefix(s.origin, "file:"); inFile && strings.HasSuffix(s.name, fileSuffix) {
		return fault.Do("Put the user's current password in the file %q, which %s names. A running instance rereads it. A standby needs it too.",
			boundedfile.DisplaySecretPath(path), s.name)
	}
	if s.name == "" {
		return fault.Advice{}
	}
	return fault.Do("Put the user's current password in %s. A running instance then needs a restart. A standby needs it too.", s.name)
}

// credentialsReader returns a function that rereads the user and password in a database URL. The arguments user and
// password take precedence, unless they are "" and nil.
//
// The rest of the URL stays as it was loaded: the connector's name and lease depend on it, and a file that is half
// written may lack its TLS parameters.
func credentialsReader(url setting, user string, password Secret) login.Reader {
	loaded, _ := parseURL(url.value) // if it is invalid, Load reports that
	return func() (c login.Credentials, warning string, _ error) {
		current, err := rereadURL(url, loaded)
		if err != nil {
			return c, "", err
		}
		if !current.sameConnection(loaded) {
			warning = url.name + " has other hosts or parameters than at startup; only its user and password are used until outboxd is restarted"
		}
		c = login.Credentials{User: cmp.Or(user, current.userName()), Password: current.password}
		if password != nil {
			c.Password, err = password()
			if err != nil {
				return c, "", fmt.Errorf("read the source password: %w", err)
			}
		}
		return c, warning, nil
	}
}

// rereadURL returns the URL that a setting has now. It must name the same database as loaded.
func rereadURL(url setting, loaded address) (address, error) {
	text, err := url.secret()
	if err != nil {
		return address{}, fmt.Errorf("%s: %w", url.name, err)
	}
	current, err := parseURL(text)
	if err != nil {
		return address{}, fmt.Errorf("%s %w", url.name, err)
	}
	sameType := (current.scheme == "postgres") == (loaded.scheme == "postgres") // mysql and mariadb are synonyms
	if current.database != loaded.database || !sameType {
		const fix = "Restore the URL before outboxd is restarted. Another database needs its own connector."
		return address{}, fault.Config(fault.CodeConfig, fix, nil,
			"%s now names the %s database %q, but this connector reads the %s database %q",
			url.name, current.scheme, current.database, loaded.scheme, loaded.database)
	}
	return current, nil
}
