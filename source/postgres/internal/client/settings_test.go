package client

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestByteOrderMarkInTLSFileIsNamed(t *testing.T) {
	path := filepath.Join(t.TempDir(), "ca.pem")
	for content, want := range map[string]bool{"\ufeff-----": true, "\xff\xfe-\x00": true, "-----": false} {
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		err := Client{URL: "postgres://u@127.0.0.1/shop?sslmode=verify-ca&sslrootcert=" + path}.Validate()
		if err == nil {
			t.Fatalf("%q was accepted as a certificate", content)
		}
		if got := strings.Contains(err.Error(), "sslrootcert starts with a byte order mark"); got != want {
			t.Errorf("%q: the error names the mark: %t, want %t: %v", content, got, want, err)
		}
	}
}
