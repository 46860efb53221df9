package boundedfile

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// newKeyPair returns a self-signed certificate and its key as PEM.
func newKeyPair(t *testing.T) (cert, key string) {
	t.Helper()
	public, private, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	certDER, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, public, private)
	if err != nil {
		t.Fatal(err)
	}
	keyDER, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		t.Fatal(err)
	}
	cert = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certDER}))
	key = string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER}))
	return cert, key
}

func TestPEMIsReadAsWindowsSavesIt(t *testing.T) {
	cert, key := newKeyPair(t)
	chain := cert + cert + key
	for form, content := range map[string]string{
		"byte order mark":    "\ufeff" + chain,
		"concatenated files": "\ufeff" + cert + "\ufeff" + cert + "\ufeff" + key,
		"UTF-16LE":           "\xff\xfe" + strings.Join(strings.Split(chain, ""), "\x00") + "\x00",
		"UTF-16BE":           "\xfe\xff\x00" + strings.Join(strings.Split(chain, ""), "\x00"),
	} {
		path := filepath.Join(t.TempDir(), "client.pem")
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if pair, err := KeyPair(path, path); len(pair.Certificate) != 2 {
			t.Errorf("%s: got %d certificates, %v; want 2", form, len(pair.Certificate), err)
		}
	}
}
