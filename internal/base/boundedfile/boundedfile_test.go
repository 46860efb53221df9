package boundedfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func TestRead(t *testing.T) {
	fileOf := func(size int64) string {
		path := filepath.Join(t.TempDir(), "file")
		if err := os.WriteFile(path, make([]byte, size), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	for _, c := range []struct {
		name, path string
		size       int64
		err        error
	}{
		{"at the limit", fileOf(Secret.Bytes()), Secret.Bytes(), nil},
		{"one byte above", fileOf(Secret.Bytes() + 1), 0, ErrTooLarge},
		{"endless device", "/dev/zero", 0, ErrTooLarge},
		{"missing", filepath.Join(t.TempDir(), "missing"), 0, fs.ErrNotExist},
	} {
		if data, err := Read(c.path, Secret); int64(len(data)) != c.size || !errors.Is(err, c.err) {
			t.Errorf("%s: got %d bytes, %v; want %d bytes, %v", c.name, len(data), err, c.size, c.err)
		}
	}
}

func TestTLSConfigSaysWhichFileIsWrong(t *testing.T) {
	t.Parallel()
	absent := filepath.Join(t.TempDir(), "absent")
	for name, c := range map[string]struct {
		ca, cert, key string
		cause         error
		aboutCA       bool
	}{
		"no files":          {},
		"a missing CA":      {ca: absent, cause: fs.ErrNotExist, aboutCA: true},
		"an empty CA":       {ca: os.DevNull, cause: ErrNoCertificate, aboutCA: true},
		"a missing key":     {cert: os.DevNull, key: absent, cause: fs.ErrNotExist},
		"a key and no more": {key: os.DevNull, cause: fs.ErrNotExist},
	} {
		_, err := TLSConfig(c.ca, c.cert, c.key)
		if !errors.Is(err, c.cause) || errors.As(err, new(CAError)) != c.aboutCA {
			t.Errorf("%s: got %v, want %v (about the CA: %t)", name, err, c.cause, c.aboutCA)
		}
	}
}
