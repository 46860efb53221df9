package client

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/binary"
	"encoding/pem"
	"io"
	"net"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/go-mysql-org/go-mysql/mysql"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/require"
)

// askForClearPassword serves a login as a server with LDAP or PAM does, and returns the client's answer to the switch
// of the method. secure is nil if it offers no TLS.
func askForClearPassword(conn net.Conn, secure *tls.Config) string {
	var sequence byte
	exchange := func(payload string) []byte {
		if payload != "" {
			_, _ = conn.Write(append([]byte{byte(len(payload)), 0, 0, sequence}, payload...))
		}
		header := make([]byte, 4)
		_, _ = io.ReadFull(conn, header)
		answer := make([]byte, binary.LittleEndian.Uint16(header))
		_, _ = io.ReadFull(conn, answer)
		sequence = header[3] + 1
		return answer
	}
	capabilities := mysql.CLIENT_PROTOCOL_41 | mysql.CLIENT_SECURE_CONNECTION | mysql.CLIENT_PLUGIN_AUTH
	if secure != nil {
		capabilities |= mysql.CLIENT_SSL
	}
	flags := binary.LittleEndian.AppendUint32(nil, capabilities)
	greeting := slices.Concat([]byte("\x0a8.4.0\x00\x01\x00\x00\x00saltsalt\x00"), flags[:2], []byte{45, 2, 0}, flags[2:], []byte{21},
		make([]byte, 10), []byte("saltsaltsalt\x00mysql_native_password\x00"))
	const sslRequestBytes = 32
	if len(exchange(string(greeting))) == sslRequestBytes {
		conn = tls.Server(conn, secure)
		exchange("")
	}
	return string(bytes.TrimSuffix(exchange("\xfemysql_clear_password\x00"), []byte{0}))
}

// remoteConn is a connection over loopback that claims to lead to another host.
type remoteConn struct{ net.Conn }

func (remoteConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 3306} }

func TestClearPasswordGoesToARemoteServerOnlyUnderAChosenMode(t *testing.T) {
	t.Parallel()
	withCertificate := httptest.NewTLSServer(nil)
	withCertificate.Close()
	ca := filepath.Join(t.TempDir(), "ca.pem")
	require.NoError(t, "write the file", os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: withCertificate.Certificate().Raw}), 0o600))

	for name, c := range map[string]struct {
		parameters           string
		noTLS, loopback, iam bool
		refusal              string // empty if the password is sent
	}{
		"unverified TLS":         {refusal: "in clear text"},
		"no TLS":                 {noTLS: true, refusal: "in clear text"},
		"an IAM token":           {iam: true, refusal: "global-bundle.pem"},
		"loopback":               {loopback: true},
		"the safe fix":           {parameters: "ssl-mode=VERIFY_IDENTITY&ssl-ca=" + ca},
		"the safe fix, with IAM": {parameters: "ssl-mode=VERIFY_IDENTITY&ssl-ca=" + ca, iam: true},
		"the other fix":          {parameters: "ssl-mode=PREFERRED", noTLS: true},
		"a CA":                   {parameters: "ssl-ca=" + ca},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			listener, err := net.Listen("tcp", "127.0.0.1:0")
			require.NoError(t, "listen", err)
			secure := &tls.Config{Certificates: withCertificate.TLS.Certificates}
			if c.noTLS {
				secure = nil
			}
			var got string
			var server sync.WaitGroup
			server.Go(func() {
				for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
					got += askForClearPassword(conn, secure)
					_ = conn.Close()
				}
			})

			cfg := Config{URL: "mysql://u:hunter2@" + listener.Addr().String() + "/db?" + c.parameters}
			if c.iam {
				cfg.IAMToken = func(context.Context, string, string) (string, error) { return "hunter2", nil }
			}
			client, err := New(cfg, zap.NewNop())
			require.NoError(t, "configure the client", err)
			client.dialSocket = func(ctx context.Context, network, addr string) (net.Conn, error) {
				conn, err := new(net.Dialer).DialContext(ctx, network, addr)
				if err != nil || c.loopback {
					return conn, err
				}
				return remoteConn{conn}, nil
			}
			_, err = client.Connect(t.Context())
			_ = listener.Close()
			server.Wait()

			if sent := strings.Contains(got, "hunter2"); sent != (c.refusal == "") {
				t.Fatalf("the password was sent: %v; the error: %v", sent, err)
			}
			if f := fault.As(err); c.refusal != "" && (!fault.Is(err, fault.CodeConfig) || !strings.Contains(f.Summary()+f.Fix.String(), c.refusal)) {
				t.Errorf("the error lacks %q: %v", c.refusal, err)
			}
		})
	}
}
