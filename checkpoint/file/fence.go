package file

import (
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/outboxd/outboxd/checkpoint"
)

// Under implements checkpoint.Store.
func (s *Store) Under(lease checkpoint.Lease) checkpoint.Store { return &Store{s.state, lease} }

// LedgerLimit returns 0, which means that a file has no size limit of its own for the ledger.
func (*Store) LedgerLimit() int { return 0 }

// temporarySuffix matches what sharedTemp and fencedTemp append to the checkpoint's path.
var temporarySuffix = regexp.MustCompile(`^\.tmp(-[A-Z2-7]{26,})?$`)

// sharedTemp returns the temporary name of every save without a lease.
func (s *Store) sharedTemp() string { return s.path + ".tmp" }

// fencedTemp returns a new temporary name for one change under a lease.
func (s *Store) fencedTemp() string { return s.path + ".tmp-" + rand.Text() }

// takeOver revokes the unfinished changes of earlier holders, once for each lease.
func (s *Store) takeOver() error {
	if s.lease == nil || s.lease == s.fencedFor {
		return nil
	}
	names, err := s.disk.list(s.dir())
	if err != nil {
		return s.dirError(err)
	}
	// If the lease was lost before the listing, names may include a successor's files, which must not be removed.
	if err := checkpoint.CheckLease(s.lease); err != nil {
		return err
	}
	for _, name := range names {
		suffix, found := strings.CutPrefix(name, filepath.Base(s.path))
		if !found || !temporarySuffix.MatchString(suffix) {
			continue
		}
		if err := s.removeTemp(s.path + suffix); err != nil {
			return s.dirError(err)
		}
	}
	s.fencedFor = s.lease
	return nil
}

// checkHolder returns checkpoint.ErrLeaseLost if lease is invalid, or if another instance has saved since this store last
// loaded or saved. A checkpoint that has vanished or is damaged may be replaced.
func (s *Store) checkHolder() error {
	if err := checkpoint.CheckLease(s.lease); err != nil {
		return err
	}
	if s.fencedFor == nil || s.lease != s.fencedFor { // without a load or save under this lease, nothing can be compared
		return nil
	}

	data, err := s.disk.read(s.path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case sha256.Sum256(data) == s.knownHash:
		return nil
	}
	if _, decodeErr := decode(data); decodeErr == nil { // an intact checkpoint that this store does not know
		return fmt.Errorf("another instance has saved: %w", checkpoint.ErrLeaseLost)
	}
	return nil
}

// removeTemp removes a temporary file, or a temporary directory with the files that removeFenced has moved there.
func (s *Store) removeTemp(temp string) error {
	if s.disk.isDir(temp) {
		for _, path := range s.files() {
			if err := s.removeIfExists(filepath.Join(temp, filepath.Base(path))); err != nil {
				return err
			}
		}
	}
	return s.removeIfExists(temp)
}

// removeFenced removes the store's files by moving them into a temporary directory. A successor can revoke that by
// removing the directory, whereas it could not stop a delayed unlink.
func (s *Store) removeFenced() (err error) {
	temp := s.fencedTemp()
	if err := s.disk.mkdir(temp, s.path); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.removeTemp(temp)) }()
	if err := s.checkHolder(); err != nil {
		return err
	}
	for _, path := range s.files() {
		if s.disk.isDir(path) {
			return fmt.Errorf("%q is a directory", path)
		}
		err := s.disk.rename(path, filepath.Join(temp, filepath.Base(path)))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	// ErrNotExist may also have meant that a successor has removed the directory, and that the files remain.
	return checkpoint.CheckLease(s.lease)
}
