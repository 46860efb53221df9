package postgres

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
)

// fakePooler responds with rejection if it is not nil, or else with one of rows to each query.
func fakePooler(t *testing.T, rejection *pgproto3.ErrorResponse, rows ...[]string) (addr string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				b := pgproto3.NewBackend(conn, conn)
				if _, err := b.ReceiveStartupMessage(); err != nil {
					return
				}
				if rejection != nil {
					b.Send(rejection)
					_ = b.Flush()
					return
				}
				b.Send(&pgproto3.AuthenticationOk{})
				b.Send(&pgproto3.BackendKeyData{ProcessID: 3234709627, SecretKey: []byte{1, 2, 3, 4}})
				b.Send(&pgproto3.ParameterStatus{Name: "standard_conforming_strings", Value: "on"})
				b.Send(&pgproto3.ParameterStatus{Name: "client_encoding", Value: "UTF8"})
				b.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
				serveRows(b, rows)
			}()
		}
	}()
	return l.Addr().String()
}

// serveRows answers each query with one of rows, apart from those of the probe for Pgpool-II, which it lets pass.
func serveRows(b *pgproto3.Backend, rows [][]string) {
	for b.Flush() == nil {
		message, err := b.Receive()
		if err != nil {
			return
		}
		switch m := message.(type) {
		case *pgproto3.Close:
			b.Send(&pgproto3.CloseComplete{})
			continue
		case *pgproto3.Query:
			if strings.Contains(m.String, "DECLARE") {
				break
			}
			if len(rows) == 0 {
				return
			}
			values := make([][]byte, len(rows[0]))
			for i, value := range rows[0] {
				values[i] = []byte(value)
			}
			rows = rows[1:]
			b.Send(&pgproto3.RowDescription{Fields: make([]pgproto3.FieldDescription, len(values))})
			b.Send(&pgproto3.DataRow{Values: values})
			b.Send(&pgproto3.CommandComplete{CommandTag: []byte("SELECT 1")})
		}
		b.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
	}
}

// A pooler is reported as the cause whether it rejects or accepts the connection. The messages are those of PgBouncer
// 1.18 and RDS Proxy.
func TestPoolerIsDiagnosed(t *testing.T) {
	t.Parallel()
	for name, addr := range map[string]string{
		"unknown parameter": fakePooler(t, &pgproto3.ErrorResponse{Severity: "FATAL", Code: "08P01", Message: "unsupported startup parameter: idle_session_timeout"}),
		"no replication":    fakePooler(t, &pgproto3.ErrorResponse{Severity: "FATAL", Code: "0A000", Message: "Feature not supported: RDS Proxy currently doesn't support streaming replication"}),
		"pooler's name":     fakePooler(t, nil, []string{"30901", "", "1"}, []string{"client", "Supavisor"}),
		"setting not kept":  fakePooler(t, nil, []string{"3234709627", "", "1"}, []string{"idle_session_timeout", "15s"}, []string{"idle_session_timeout", "0"}),
	} {
		s, err := New(Config{URL: "postgres://cdc@" + addr + "/shop?sslmode=disable", Name: "shop", Tables: []source.TableName{{Name: "outbox"}}, Slot: "shop", Publication: "shop"}, zap.NewNop())
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		_, err = s.Acquire(ctx, nil)
		cancel()
		f := fault.As(err)
		if f == nil || f.Exit != fault.ExitConfig || !strings.Contains(f.Summary(), "PgBouncer") || !strings.Contains(f.Fix.String(), "the database server itself") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestOldServerIsDiagnosed(t *testing.T) {
	t.Parallel()
	addr := fakePooler(t, &pgproto3.ErrorResponse{Severity: "FATAL", Code: "42704", Message: `unrecognized configuration parameter "idle_session_timeout"`})
	s, err := New(Config{URL: "postgres://cdc@" + addr + "/shop?sslmode=disable", MessagePrefix: "p"}, zap.NewNop())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.Acquire(t.Context(), nil); !fault.Is(err, fault.CodeServerSetting) {
		t.Errorf("acquire: %v", err)
	}
	if r := s.Check(t.Context())[0]; !strings.Contains(r.Found, "PostgreSQL 13") || !strings.Contains(r.Found, "needs PostgreSQL 14") || len(r.FixLines()) == 0 {
		t.Errorf("check: %+v", r)
	}
}

func TestOversizedFilesAreRejected(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "large")
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(path, 200<<20); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"sslrootcert", "sslcert", "sslkey", "passfile", "servicefile"} {
		_, err := New(Config{URL: "postgres://cdc@127.0.0.1/shop?" + name + "=" + path, MessagePrefix: "p"}, zap.NewNop())
		if !fault.Is(err, fault.CodeConfig) || !strings.Contains(err.Error(), "given as "+name) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
