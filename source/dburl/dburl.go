// Package dburl splits a database URL, for the configuration and for the MySQL source. Unlike net/url, it accepts a list
// of hosts with ports.
package dburl

import (
	"net/url"
	"strings"
)

// URL is what follows the scheme: [user[:password]@]hosts/database[?query].
type URL struct {
	User, Password, Database string // decoded
	RawUser, RawDatabase     string // as written
	Hosts, Query             string // as written
}

// Split splits the text after "://". It reports false if the user, the password or the database is not percent-encoded.
func Split(text string) (u URL, ok bool) {
	text, u.Query, _ = strings.Cut(text, "?")
	u.Hosts, u.RawDatabase, _ = strings.Cut(text, "/")
	if userinfo, hosts, found := strings.CutLast(u.Hosts, "@"); found {
		u.Hosts = hosts
		u.RawUser, u.Password, _ = strings.Cut(userinfo, ":")
	}
	var errUser, errPassword, errDatabase error
	u.User, errUser = url.PathUnescape(u.RawUser)
	u.Password, errPassword = url.PathUnescape(u.Password)
	u.Database, errDatabase = url.PathUnescape(u.RawDatabase)
	return u, errUser == nil && errPassword == nil && errDatabase == nil
}
