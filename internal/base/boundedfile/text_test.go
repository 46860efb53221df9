package boundedfile

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/require"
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

func TestOnlyUTF16IsDecoded(t *testing.T) {
	for name, tc := range map[string]struct{ data, want string }{
		"little-endian":           {"\xff\xfea\x00\xe9\x00\x3d\xd8\x00\xde", "aé😀"},
		"big-endian":              {"\xfe\xff\x00a\x00\xe9", "aé"},
		"empty UTF-16":            {"\xff\xfe", ""},
		"appended line break":     {"\xff\xfea\x00\n", "a"},
		"UTF-8 with a mark":       {"\ufeffa\x00", "\ufeffa\x00"},
		"bytes that start a mark": {"\xff\xfeab", "\xff\xfeab"},
		"bytes with a NUL":        {"\x80\x00\xff", "\x80\x00\xff"},
		"one byte":                {"\xff", "\xff"},
	} {
		if got := string(DecodeUTF16([]byte(tc.data))); got != tc.want {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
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

func TestKeysCertificateNeedNotBeFirst(t *testing.T) {
	t.Parallel()
	authority, _ := newKeyPair(t)
	cert, key := newKeyPair(t)
	dir := t.TempDir()
	load := func(certificates string) (tls.Certificate, error) {
		require.NoError(t, "write", os.WriteFile(filepath.Join(dir, "crt"), []byte(certificates), 0o600))
		require.NoError(t, "write", os.WriteFile(filepath.Join(dir, "key"), []byte(key), 0o600))
		return KeyPair(filepath.Join(dir, "crt"), filepath.Join(dir, "key"))
	}
	want, err := load(cert + authority)
	require.NoError(t, "load in order", err)
	got, err := load("Bag Attributes\n" + authority + "Bag Attributes\n" + cert)
	require.NoError(t, "load out of order", err)
	if !slices.EqualFunc(got.Certificate, want.Certificate, bytes.Equal) {
		t.Error("the chain differs")
	}
	if _, err := load(authority); err == nil {
		t.Error("a file without the key's certificate was accepted")
	}
}
