// Package file stores a checkpoint in a file.
//
// Save writes and syncs a temporary file, renames it over the checkpoint and syncs the directory, so a crash leaves
// either the old or the new checkpoint intact. A file that cannot be verified is an error and is never treated as a
// missing checkpoint. Together these are invariant I6 of package pipeline.
//
// Each note is a small file beside the checkpoint, and is replaced in the same way.
//
// # Fencing
//
// An instance that has lost the lease must not overwrite its successor's checkpoint. So under a lease, every change is
// a rename from or into a temporary name that is used only once. The writer creates that name, checks its lease and
// then renames. The next holder removes all such names before it loads:
//
//	A writes PATH.tmp-X, finds its lease valid, and freezes
//	B acquires the lease, removes PATH.tmp-X, and loads
//	A wakes up, and its rename fails
//
// If A starts a save after B has saved, and still believes that it has the lease, Store.checkHolder finds that the
// checkpoint is no longer the one that A knows. See docs/development/adr/0024-fenced-saves.md.
package file

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"syscall"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/boundedfile"
	"github.com/outboxd/outboxd/internal/base/cmdline"
)

// variable is the setting that selects this store. Errors name it.
const variable = "OUTBOXD_CHECKPOINT"

// Store is a checkpoint.Store backed by one connector's file. It is not safe for concurrent use. Several processes may
// share the path if only the lease holder saves.
type Store struct {
	*state
	lease checkpoint.Lease // nil: the calls are not fenced
}

// state is what a Store shares with the results of its Under.
type state struct {
	path string
	name string
	disk disk
	// ownershipChecked is set once the file is known to be absent or to belong to this connector, so that Save never
	// overwrites a checkpoint it has not checked.
	ownershipChecked bool
	fencedFor        checkpoint.Lease  // the lease under which takeOver last ran
	knownHash        [sha256.Size]byte // of the checkpoint last read or written; see checkHolder
}

// New returns the store for the named connector. It does not access the file.
func New(path, name string) *Store {
	return &Store{state: &state{path: path, name: name, disk: osDisk{}}}
}

// Load reads the checkpoint. It returns checkpoint.ErrNone if the directory exists but the file does not. It returns a
// *fault.Error if the directory is missing or the file is corrupt, inaccessible or another connector's. Any other error
// may be transient.
func (s *Store) Load(ctx context.Context) (checkpoint.Checkpoint, error) {
	if err := ctx.Err(); err != nil {
		return checkpoint.Checkpoint{}, err
	}
	if err := s.takeOver(); err != nil { // makes an earlier lease holder's unfinished save fail
		return checkpoint.Checkpoint{}, err
	}

	data, err := s.disk.read(s.path)
	if errors.Is(err, fs.ErrNotExist) {
		// A missing directory may be an unmounted volume that holds a checkpoint.
		if err := s.disk.stat(s.dir()); err != nil {
			return checkpoint.Checkpoint{}, s.dirError(err)
		}
		s.ownershipChecked = true
		return checkpoint.Checkpoint{}, checkpoint.ErrNone
	}
	if err != nil {
		return checkpoint.Checkpoint{}, s.readError(err)
	}
	s.knownHash = sha256.Sum256(data)

	c, err := decode(data)
	if err != nil {
		return checkpoint.Checkpoint{}, s.unreadable(err)
	}
	if c.Name != s.name {
		return checkpoint.Checkpoint{}, s.foreign(c.Name)
	}
	s.ownershipChecked = true
	return c, nil
}

// Save replaces the checkpoint. On error the previous checkpoint remains, unless only the final directory sync failed,
// in which case a machine crash may leave either one.
func (s *Store) Save(ctx context.Context, c checkpoint.Checkpoint) error {
	if c.Name != s.name {
		return s.foreign(c.Name)
	}
	if !s.ownershipChecked {
		if _, err := s.Load(ctx); err != nil && !errors.Is(err, checkpoint.ErrNone) {
			return err
		}
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := s.takeOver(); err != nil {
		return err
	}

	data, err := encode(c)
	if err != nil {
		return fmt.Errorf("save checkpoint: %w", err)
	}
	if int64(len(data)) > boundedfile.Checkpoint.Bytes() { // Load would reject it
		return fmt.Errorf("save checkpoint with %d parked entries: %w", len(c.Parked), boundedfile.ErrTooLarge)
	}
	if err := s.replace(s.sharedTemp(), s.path, data); err != nil {
		return fmt.Errorf("save checkpoint: %w", err)
	}
	return nil
}

// Salvage allows the next Save to replace a corrupt checkpoint. It returns the parked entries. They are stored in the
// same file, so there are none if the file is corrupt.
func (s *Store) Salvage(ctx context.Context) ([]checkpoint.Parked, error) {
	c, err := s.Load(ctx)
	if fault.Is(err, fault.CodeCheckpointUnreadable) {
		s.ownershipChecked = true
		err = nil
	}
	return c.Parked, err
}

// Delete removes the checkpoint, its notes and any temporary file left by an interrupted save.
// It removes a corrupt file, but not another connector's.
func (s *Store) Delete(ctx context.Context) error {
	_, err := s.Load(ctx)
	missingOrCorrupt := errors.Is(err, checkpoint.ErrNone) || fault.Is(err, fault.CodeCheckpointUnreadable)
	if err != nil && !missingOrCorrupt {
		return err
	}

	if err := s.removeFiles(); err != nil {
		return fmt.Errorf("delete checkpoint: %w", err)
	}
	if err := s.disk.syncDir(s.dir()); err != nil {
		return fmt.Errorf("delete checkpoint: %w", err)
	}
	s.ownershipChecked = true
	return nil
}

func (s *Store) removeFiles() error {
	if s.lease != nil {
		return s.removeFenced()
	}
	for _, path := range append(s.files(), s.sharedTemp()) {
		if err := s.removeIfExists(path); err != nil {
			return err
		}
	}
	return nil
}

// Check verifies that a save can succeed by writing a probe file in the same directory. It does not touch the
// checkpoint, which another instance may be saving. A missing or read-only directory yields a *fault.Error.
func (s *Store) Check(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	probe := s.path + ".probe-" + rand.Text()
	defer s.disk.remove(probe) //nolint:errcheck // it may not exist
	if err := (&Store{state: s.state}).replace(probe+".tmp", probe, []byte("probe\n")); err != nil {
		return s.dirError(err)
	}
	return nil
}

// Close does nothing: no file is kept open.
func (s *Store) Close() error { return nil }

// replace atomically replaces the file at path with data, by writing a temporary file and renaming it.
//
// If lease is nil, the temporary file is named temp. Otherwise temp is ignored, and the file gets a name that the
// lease's next holder removes, so that a late rename by this instance fails.
func (s *Store) replace(temp, path string, data []byte) error {
	if s.lease != nil {
		temp = s.fencedTemp()
	} else if err := s.removeIfExists(temp); err != nil { // an interrupted save may have left it
		return err
	}

	if err := s.writeAndRename(temp, path, data); err != nil {
		_ = s.disk.remove(temp)
		return err
	}
	if path == s.path {
		s.knownHash = sha256.Sum256(data) // checkHolder uses it to notice a save by another instance
	}
	return s.disk.syncDir(s.dir())
}

func (s *Store) writeAndRename(temp, path string, data []byte) error {
	if err := s.disk.write(temp, path, data); err != nil {
		return err
	}
	if err := s.checkHolder(); err != nil {
		return err
	}
	return s.disk.rename(temp, path)
}

func (s *Store) removeIfExists(path string) error {
	if err := s.disk.remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func (s *Store) dir() string { return filepath.Dir(s.path) }

// files returns the paths of the checkpoint and its notes.
func (s *Store) files() []string {
	return []string{s.path, s.purgeNotePath(), s.attachNotePath(), s.lossNotePath()}
}

// dirError converts errors that need operator action to a *fault.Error.
func (s *Store) dirError(err error) error {
	for _, cause := range []error{fs.ErrNotExist, fs.ErrPermission, syscall.ENOTDIR, syscall.EROFS} {
		if errors.Is(err, cause) {
			return fault.Config(fault.CodeConfig,
				"Create the directory and make it writable by this user, or choose another path in "+variable+".",
				err, "%s=file:%s: cannot write to directory %q", variable, s.path, s.dir())
		}
	}
	return fmt.Errorf("write to directory %q: %w", s.dir(), err)
}

// readError converts an error from reading the checkpoint to a *fault.Error, if it needs an operator's action.
func (s *Store) readError(err error) error {
	switch {
	case errors.Is(err, syscall.EISDIR):
		return s.unreadable(errors.New("it is a directory"))
	case errors.Is(err, syscall.ENOTDIR):
		return s.dirError(err)
	case errors.Is(err, boundedfile.ErrTooLarge):
		return fault.New(fault.CodeConfig, fault.ExitConfig, err, variable+" does not name a checkpoint file",
			fault.Detail("The file was not changed."),
			fault.Do("Correct the path in %s.", variable))
	case errors.Is(err, fs.ErrPermission):
		chown := fmt.Sprintf("chown --reference=%s %s", cmdline.ShellQuote(s.dir()), cmdline.ShellQuote(s.path))
		return fault.New(fault.CodeConfig, fault.ExitConfig, err, fmt.Sprintf("%s=file:%s: this user cannot read the file", variable, s.path),
			fault.Do("Make the file readable by the user that runs outboxd."),
			fault.Run("If that user owns the directory, run:", chown))
	}
	return fmt.Errorf("read checkpoint: %w", err)
}

func (s *Store) unreadable(cause error) error {
	return fault.New(fault.CodeCheckpointUnreadable, fault.ExitPosition, cause, fmt.Sprintf("checkpoint file %q is unreadable", s.path),
		fault.Detail("The file was not changed."),
		fault.Do("Check that %s names the right file and that a newer outboxd did not write it.", variable),
		fault.Run("If it is corrupt, restore a copy or run this command, which publishes the rows that Kafka lacks:", "outboxd recover"),
		fault.Do("To resume without comparing, which may publish duplicates, use `outboxd checkpoint set --to slot` (Postgres) or `outboxd checkpoint set --to oldest` (MySQL, MariaDB)."))
}

func (s *Store) foreign(name string) error {
	return fault.Position(fault.CodeForeign,
		"Set "+variable+" to a separate file for this connector, or set OUTBOXD_NAME to the name in the checkpoint.",
		nil, "checkpoint file %q: the checkpoint belongs to connector %q, not %q", s.path, name, s.name)
}
