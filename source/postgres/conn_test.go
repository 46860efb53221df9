package postgres

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
)

func TestOldServerIsNamed(t *testing.T) {
	t.Parallel()
	addr := pooler(t, &pgproto3.ErrorResponse{Severity: "FATAL", Code: "42704", Message: `unrecognized configuration parameter "idle_session_timeout"`})
	s, err := New(Config{URL: "postgres://cdc@" + addr + "/shop?sslmode=disable", MessagePrefix: "p"}, zap.NewNop())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.Acquire(t.Context(), nil); !fault.Is(err, fault.CodeServerSetting) {
		t.Errorf("acquire: %v", err)
	}
	if r := s.Check(t.Context())[0]; !strings.Contains(r.Found, "PostgreSQL 13") || !strings.Contains(r.Found, "needs PostgreSQL 14") || len(r.Fix) == 0 {
		t.Errorf("check: %+v", r)
	}
}

func TestOversizedFilesAreRefused(t *testing.T) {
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
