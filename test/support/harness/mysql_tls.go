package harness

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

// EnableTLS makes a MySQL server present a certificate for name that expires after life. The server keeps it, so it
// must be Disposable.
func (m *MySQL) EnableTLS(t testing.TB, a *Authority, name string, life time.Duration) {
	t.Helper()
	var data string
	if err := m.db.QueryRowContext(t.Context(), "SELECT @@datadir").Scan(&data); err != nil {
		t.Fatal(err)
	}
	cert := filepath.Join(data, "test.crt")
	key := filepath.Join(data, "test.key")
	a.Issue(t, cert, key, name, "", life)
	root := filepath.Join(data, "test-root.crt")
	caCert, err := os.ReadFile(a.File)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(root, caCert, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, file := range []string{cert, key, root} {
		copyOwner(t, file, data)
	}
	m.Exec(t, "SET GLOBAL ssl_ca = ?, ssl_cert = ?, ssl_key = ?", root, cert, key)
	m.Exec(t, "ALTER INSTANCE RELOAD TLS")
}
