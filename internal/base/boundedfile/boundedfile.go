// Package boundedfile reads files that an operator names, up to a size limit, so that a wrong path (a dump, a log, a
// device) fails quickly instead of exhausting memory.
package boundedfile

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
)

// Limit is the maximum size of one kind of file, in MiB.
type Limit int64

// The limits. docs/reference/configuration.md lists them.
const (
	Config     Limit = 1    // env files and Debezium connector configurations
	Secret     Limit = 1    // passwords and tokens
	PEM        Limit = 4    // certificates, CA bundles and private keys
	Offsets    Limit = 16   // Debezium offset files
	Checkpoint Limit = 1024 // checkpoint files, which may list a million parked aggregates
)

// Bytes returns the limit in bytes.
func (l Limit) Bytes() int64 { return int64(l) << 20 }

// ErrTooLarge is wrapped by the error for a file above its limit.
var ErrTooLarge = errors.New("file is too large")

// Read is os.ReadFile with a size limit. It also bounds pipes and devices, whose size is unknown.
func Read(path string, limit Limit) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, withPath(err, DisplayPath(path))
	}
	defer f.Close()
	if info, err := f.Stat(); err == nil && info.Size() > limit.Bytes() {
		return nil, tooLarge(path, limit)
	}

	// One byte more than the limit shows whether there is more to read.
	data, err := io.ReadAll(io.LimitReader(f, limit.Bytes()+1))
	if err != nil {
		return nil, err
	}
	if int64(len(data)) > limit.Bytes() {
		return nil, tooLarge(path, limit)
	}
	return data, nil
}

func tooLarge(path string, limit Limit) error {
	return fmt.Errorf("read %s: %w; the limit is %d MiB", path, ErrTooLarge, limit)
}

// ReadSecret is Read for the file of a password or token, which may be in UTF-16.
// Its errors show the path as DisplaySecretPath does.
func ReadSecret(path string) ([]byte, error) {
	data, err := Read(path, Secret)
	if err != nil {
		return nil, withPath(err, DisplaySecretPath(path))
	}
	return DecodeUTF16(data), nil
}

// withPath replaces the path in an error of package os.
func withPath(err error, path string) error {
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		return &fs.PathError{Op: e.Op, Path: path, Err: e.Err}
	}
	return err
}

// ReadPEM is Read for certificates and keys. It removes byte order marks, also between concatenated files, because
// package pem silently skips the block that follows one.
func ReadPEM(path string) ([]byte, error) {
	data, err := Read(path, PEM)
	if err == nil {
		err = rejectKeyStore(path, data)
	}
	if err != nil {
		return nil, err
	}
	return bytes.ReplaceAll(DecodeUTF16(data), []byte(ByteOrderMark), nil), nil
}

// CAError is an error of TLSConfig about the file of certificate authorities. Any other is about the key pair.
type CAError struct{ error }

func (e CAError) Unwrap() error { return e.error }

// ErrNoCertificate is wrapped by the CAError for a file that could be read.
var ErrNoCertificate = errors.New("contains no PEM certificate")

// TLSConfig returns a client's configuration for TLS 1.2 or later. Without caFile it trusts the system's authorities,
// and without the other two it presents no certificate.
func TLSConfig(caFile, certFile, keyFile string) (*tls.Config, error) {
	conf := &tls.Config{MinVersion: tls.VersionTLS12}
	if caFile != "" {
		authorities, err := ReadPEM(caFile)
		if err != nil {
			return nil, CAError{err}
		}
		conf.RootCAs = x509.NewCertPool()
		if !conf.RootCAs.AppendCertsFromPEM(authorities) {
			return nil, CAError{fmt.Errorf("file %q %w", caFile, ErrNoCertificate)}
		}
	}
	if certFile != "" || keyFile != "" {
		pair, err := KeyPair(certFile, keyFile)
		if err != nil {
			return nil, err
		}
		conf.Certificates = []tls.Certificate{pair}
	}
	return conf, nil
}

// KeyPair is tls.LoadX509KeyPair with ReadPEM for both files. The key's certificate need not be the first, as it may not
// be in an export of a Java key store.
func KeyPair(certFile, keyFile string) (tls.Certificate, error) {
	cert, err := ReadPEM(certFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := ReadPEM(keyFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err == nil {
		return pair, nil
	}
	for block, rest := pem.Decode(cert); block != nil; block, rest = pem.Decode(rest) {
		before := cert[:len(cert)-len(rest)]
		before = before[:bytes.LastIndex(before, []byte("-----BEGIN"))]
		if pair, err := tls.X509KeyPair(slices.Concat(pem.EncodeToMemory(block), before, rest), key); err == nil {
			return pair, nil
		}
	}
	return tls.Certificate{}, err
}
