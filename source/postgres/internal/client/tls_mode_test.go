package client

import (
	"context"
	"crypto/tls"
	"encoding/pem"
	"net"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/require"
)

// passwordServer asks every client for its password in clear text, and then refuses it.
type passwordServer struct {
	listener net.Listener
	tls      *tls.Config // nil if it offers no TLS
	caFile   string
	sessions sync.WaitGroup
	got      string
}

func newPasswordServer(t *testing.T, offersTLS bool) *passwordServer {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, "listen", err)
	withCertificate := httptest.NewTLSServer(nil)
	withCertificate.Close()
	s := &passwordServer{listener: listener, caFile: filepath.Join(t.TempDir(), "ca.pem")}
	require.NoError(t, "write the file", os.WriteFile(s.caFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: withCertificate.Certificate().Raw}), 0o600))
	if offersTLS {
		s.tls = &tls.Config{Certificates: withCertificate.TLS.Certificates}
	}
	s.sessions.Go(func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			s.serve(conn)
			_ = conn.Close()
		}
	})
	return s
}

func (s *passwordServer) serve(conn net.Conn) {
	backend := pgproto3.NewBackend(conn, conn)
	first, _ := backend.ReceiveStartupMessage()
	if _, asksForTLS := first.(*pgproto3.SSLRequest); asksForTLS {
		if s.tls == nil {
			_, _ = conn.Write([]byte("N"))
			return
		}
		_, _ = conn.Write([]byte("S"))
		secure := tls.Server(conn, s.tls)
		backend = pgproto3.NewBackend(secure, secure)
		_, _ = backend.ReceiveStartupMessage()
	}
	backend.Send(&pgproto3.AuthenticationCleartextPassword{})
	_ = backend.Flush()
	answer, _ := backend.Receive()
	if password, ok := answer.(*pgproto3.PasswordMessage); ok {
		s.got = password.Password
		backend.Send(&pgproto3.ErrorResponse{Severity: "FATAL", Code: invalidPassword})
		_ = backend.Flush()
	}
}

// password stops the server, and returns what it was sent.
func (s *passwordServer) password() string {
	_ = s.listener.Close()
	s.sessions.Wait()
	return s.got
}

// remoteConn is a connection over loopback that claims to lead to another host.
type remoteConn struct{ net.Conn }

func (remoteConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 5432} }

func TestClearPasswordGoesToARemoteServerOnlyUnderAChosenMode(t *testing.T) {
	for name, c := range map[string]struct {
		parameters, variable string // in which CA stands for the server's CA file
		noTLS, loopback, iam bool
		refusal              string // empty if the password is sent
	}{
		"unverified TLS":         {refusal: "in clear text"},
		"no TLS":                 {noTLS: true, refusal: "in clear text"},
		"an empty mode":          {parameters: "sslmode=", refusal: "in clear text"},
		"an IAM token":           {iam: true, refusal: "global-bundle.pem"},
		"a CA, and no TLS":       {parameters: "sslrootcert=CA", noTLS: true, refusal: "offers no TLS"},
		"PGSSLROOTCERT, no TLS":  {variable: "PGSSLROOTCERT=CA", noTLS: true, refusal: "offers no TLS"},
		"loopback":               {loopback: true},
		"an IAM token, loopback": {iam: true, loopback: true},
		"the safe fix":           {parameters: "sslmode=verify-full&sslrootcert=CA"},
		"the safe fix, with IAM": {parameters: "sslmode=verify-full&sslrootcert=CA", iam: true},
		"the other fix":          {parameters: "sslmode=prefer", noTLS: true},
		"a CA":                   {parameters: "sslrootcert=CA"},
		"ssl=true":               {parameters: "ssl=true"},
		"sslmode=disable":        {parameters: "sslmode=disable"},
		"PGSSLMODE":              {variable: "PGSSLMODE=prefer"},
	} {
		t.Run(name, func(t *testing.T) {
			server := newPasswordServer(t, !c.noTLS)
			t.Setenv("PGSSLMODE", "")
			if name, value, ok := strings.Cut(c.variable, "="); ok {
				t.Setenv(name, strings.Replace(value, "CA", server.caFile, 1))
			}
			client := Client{URL: "postgres://u:hunter2@" + server.listener.Addr().String() + "/db?" + strings.Replace(c.parameters, "CA", server.caFile, 1)}
			if c.iam {
				client.IAMToken = func(context.Context, string, string) (string, error) { return "hunter2", nil }
			}
			_, err := client.connect(t.Context(), nil, func(ctx context.Context, network, addr string) (net.Conn, error) {
				conn, err := new(net.Dialer).DialContext(ctx, network, addr)
				if err != nil || c.loopback {
					return conn, err
				}
				return remoteConn{conn}, nil
			})

			if sent := server.password() == "hunter2"; sent != (c.refusal == "") {
				t.Fatalf("the password was sent: %v; the error: %v", sent, err)
			}
			if f := fault.As(err); c.refusal != "" && (!fault.Is(err, fault.CodeConfig) || !strings.Contains(f.Summary()+f.Fix.String(), c.refusal)) {
				t.Errorf("the error lacks %q: %v", c.refusal, err)
			}
		})
	}
}

func TestModeOfAServiceFileIsKept(t *testing.T) {
	server := newPasswordServer(t, true)
	server.password()
	services := filepath.Join(t.TempDir(), "services")
	require.NoError(t, "write the file", os.WriteFile(services, []byte("[shop]\nsslmode=verify-full\n"), 0o600))
	t.Setenv("PGSSLMODE", "")
	cfg, err := Client{URL: "postgres://u@db/shop?service=shop&servicefile=" + services + "&sslrootcert=" + server.caFile}.config(nil)
	require.NoError(t, "configure the client", err)
	if cfg.TLSConfig.InsecureSkipVerify {
		t.Error("the host name is not verified")
	}
}
