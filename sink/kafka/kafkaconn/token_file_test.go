package kafkaconn

import (
	"os"
	"path/filepath"
	"testing"
)

func TestTokenFileIsReadAsWindowsSavesIt(t *testing.T) {
	for _, content := range []string{"\ufeffab\r\n", "\xff\xfea\x00b\x00\r\x00\n\x00"} {
		path := filepath.Join(t.TempDir(), "token")
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := TokenFile(path).Token(t.Context()); got != "ab" {
			t.Errorf("%q: got %q, %v; want ab", content, got, err)
		}
	}
}
