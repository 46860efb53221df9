package kafkaconn

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/boundedfile"
)

func TestOversizedFilesAreRejected(t *testing.T) {
	large := filepath.Join(t.TempDir(), "large")
	if err := os.WriteFile(large, bytes.Repeat([]byte("x"), int(boundedfile.PEM.Bytes())+1), 0o600); err != nil {
		t.Fatal(err)
	}
	errs := map[string]error{}
	_, errs["CA"] = tlsConfig(&TLS{CAFile: large}, "127.0.0.1:1")
	_, errs["certificate"] = tlsConfig(&TLS{CertFile: large, KeyFile: os.DevNull}, "127.0.0.1:1")
	_, errs["key"] = tlsConfig(&TLS{CertFile: os.DevNull, KeyFile: large}, "127.0.0.1:1")
	_, errs["token"] = TokenFile(large).Token(t.Context())
	for file, err := range errs {
		if !errors.Is(err, boundedfile.ErrTooLarge) || fault.ExitCode(err) != fault.ExitConfig {
			t.Errorf("%s: %v", file, err)
		}
	}
}
