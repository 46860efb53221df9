package client

import (
	"net"
	"reflect"

	"github.com/go-mysql-org/go-mysql/client"
	"github.com/go-mysql-org/go-mysql/mysql"
)

// passwordGuard is a socket that fails a login instead of sending the password in clear text, as a server with LDAP,
// PAM or IAM asks for. The library obeys such a request, and has no hook for it. TLS hides the request from the socket,
// so the guard reads the method from the library's connection before each write.
type passwordGuard struct {
	net.Conn
	login    *client.Conn // nil if there is no login to guard
	withheld bool
}

func (g *passwordGuard) Write(b []byte) (int, error) {
	if g.login != nil && reflect.ValueOf(g.login).Elem().FieldByName("authPluginName").String() == mysql.AUTH_CLEAR_PASSWORD {
		g.withheld = true
		return 0, net.ErrClosed
	}
	return g.Conn.Write(b)
}
