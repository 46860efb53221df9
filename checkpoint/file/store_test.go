package file

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/checkpointtest"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
)

const name = "orders"

func at(position source.Position) checkpoint.Checkpoint {
	return checkpoint.Checkpoint{Name: name, Position: position, SavedAt: time.Unix(1, 5)}
}

func write(t *testing.T, path string, data []byte) {
	t.Helper()
	if err := os.WriteFile(path, data, 0o600); err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, path string) []byte {
	t.Helper()
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

func entries(t *testing.T, dir string) (names []string) {
	t.Helper()
	list, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range list {
		names = append(names, e.Name())
	}
	return names
}

func TestContract(t *testing.T) {
	t.Parallel()
	checkpointtest.Run(t, func(t *testing.T) checkpointtest.Place {
		path := filepath.Join(t.TempDir(), "checkpoint")
		return checkpointtest.Place{
			Open: func(_ *testing.T, name string) checkpoint.Store { return New(path, name) },
			Corrupt: func(t *testing.T) {
				data := read(t, path)
				write(t, path, data[:len(data)/2])
			},
		}
	})
}

// Each kind of corruption is reported with its own reason, and the file is left unchanged.
func TestRejectsCorruptFile(t *testing.T) {
	t.Parallel()
	good, err := encode(at("pg1;1;0/10"))
	if err != nil {
		t.Fatal(err)
	}
	swap := func(from, to string) []byte { return []byte(strings.Replace(string(good), from, to, 1)) }
	for _, c := range []struct {
		name      string
		data      []byte
		wantError string
	}{
		{"empty", nil, "it is empty"},
		{"NULs", make([]byte, len(good)), "not a valid JSON object"},
		{"trailing NULs", append(append([]byte(nil), good...), 0, 0), "not a valid JSON object"},
		{"half", good[:len(good)/2], "not a valid JSON object"},
		{"two objects", append(append([]byte(nil), good...), good...), "not a valid JSON object"},
		{"not an object", []byte(`"orders"`), "not a valid JSON object"},
		{"another object", []byte(`{}`), "its version is 0"},
		{"a later version", swap(`"version":1`, `"version":2`), "its version is 2"},
		{"a changed position", swap("0/10", "0/11"), "its checksum does not fit"},
		{"a changed name", swap("orders", "orderz"), "its checksum does not fit"},
		{"a changed time", swap("1970", "1971"), "its checksum does not fit"},
		{"a changed checksum", swap("sha256:", "sha256:0"), "its checksum does not fit"},
		{"a field from a later version", swap(`"checksum":"sha256:`, `"mood":"good","checksum":"sha256:0`), `a later version saved it, or it was altered: json: unknown field "mood"`},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			path := filepath.Join(t.TempDir(), "checkpoint")
			write(t, path, c.data)
			_, err := New(path, name).Load(t.Context())
			f := fault.As(err)
			if f == nil || f.Code != fault.CodeCheckpointUnreadable || f.Exit != fault.ExitPosition {
				t.Fatalf("Load: %v", err)
			}
			if !strings.Contains(err.Error(), c.wantError) || !strings.Contains(err.Error(), path) {
				t.Fatalf("Load: %v; want it to name the file and say %q", err, c.wantError)
			}
			if string(read(t, path)) != string(c.data) {
				t.Fatal("the corrupt file was modified")
			}
		})
	}
}

func TestDetectsEveryBitFlip(t *testing.T) {
	t.Parallel()
	want := at("pg1;1;0/10")
	good, err := encode(want)
	if err != nil {
		t.Fatal(err)
	}
	for i := range good {
		for bit := range 8 {
			bad := append([]byte(nil), good...)
			bad[i] ^= 1 << bit
			if c, err := decode(bad); err == nil && !c.Equal(want) {
				t.Fatalf("byte %d bit %d: %q decoded as %+v", i, bit, bad, c)
			}
		}
	}
}

func TestFileIsADirectory(t *testing.T) {
	t.Parallel()
	s := New(t.TempDir(), name)
	if _, err := s.Load(t.Context()); !fault.Is(err, fault.CodeCheckpointUnreadable) {
		t.Fatalf("Load: %v", err)
	}
	if err := s.Save(t.Context(), at("1")); !fault.Is(err, fault.CodeCheckpointUnreadable) {
		t.Fatalf("Save: %v", err)
	}
}

// An unmounted volume must not look like a first start (I6).
func TestMissingDirectoryIsConfigError(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "not-there")
	for _, path := range []string{filepath.Join(dir, "checkpoint"), filepath.Join(dir, "deeper", "checkpoint")} {
		s := New(path, name)
		_, err := s.Load(t.Context())
		wantConfigFault(t, err, filepath.Dir(path))
		wantConfigFault(t, s.Check(t.Context()), filepath.Dir(path))
	}
}

func TestParentIsAFile(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "file")
	write(t, dir, nil)
	s := New(filepath.Join(dir, "checkpoint"), name)
	_, err := s.Load(t.Context())
	wantConfigFault(t, err, dir)
	wantConfigFault(t, s.Check(t.Context()), dir)
}

func wantConfigFault(t *testing.T, err error, dir string) {
	t.Helper()
	f := fault.As(err)
	if f == nil || f.Code != fault.CodeConfig || f.Exit != fault.ExitConfig {
		t.Fatalf("got %v, want %s", err, fault.CodeConfig)
	}
	if !strings.Contains(f.Summary(), "OUTBOXD_CHECKPOINT") || !strings.Contains(f.Summary(), dir) {
		t.Fatalf("%v: must name the variable and directory %s", err, dir)
	}
}

func TestSaveLeavesOnePrivateFile(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	path := filepath.Join(dir, "checkpoint")
	// A temporary file left by a crash must not be read or pass on its mode.
	if err := os.WriteFile(path+".tmp", []byte("half a save"), 0o644); err != nil {
		t.Fatal(err)
	}
	s := New(path, name)
	if _, err := s.Load(t.Context()); !errors.Is(err, checkpoint.ErrNone) {
		t.Fatalf("Load: %v", err)
	}
	if err := s.Check(t.Context()); err != nil {
		t.Fatalf("Check: %v", err)
	}
	for _, position := range []source.Position{"1", "2"} {
		if err := s.Save(t.Context(), at(position)); err != nil {
			t.Fatalf("Save: %v", err)
		}
		info, err := os.Stat(path)
		if err != nil || info.Mode().Perm() != 0o600 {
			t.Fatalf("mode %v, %v", info.Mode(), err)
		}
	}
	if err := s.Check(t.Context()); err != nil {
		t.Fatalf("Check: %v", err)
	}
	if got := entries(t, dir); len(got) != 1 {
		t.Fatalf("directory holds %q", got)
	}
	if c, err := s.Load(t.Context()); err != nil || !c.Equal(at("2")) {
		t.Fatalf("Check changed the checkpoint: %+v, %v", c, err)
	}
}

// A checkpoint that root saves during a repair must stay readable by the service.
func TestRootSaveKeepsServiceOwner(t *testing.T) {
	t.Parallel()
	root, service, other := 0, 4711, 4712
	if me := os.Geteuid(); me != 0 { // only root can chown
		root, service, other = me, me, me
	}
	for _, c := range []struct {
		name            string
		dir, file, want int // owners; file -1: there is none
	}{
		{"first save", service, -1, service},
		{"the service's file", root, service, service},
		{"another user's directory", other, service, service},
		{"root's file", service, root, service}, // the service's user has changed
		{"everything owned by root", root, root, root},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			path := filepath.Join(dir, "checkpoint")
			s := New(path, name)
			if c.file >= 0 {
				if err := errors.Join(s.Save(t.Context(), at("1")), os.Chown(path, c.file, -1)); err != nil {
					t.Fatal(err)
				}
			}
			if err := errors.Join(os.Chown(dir, c.dir, -1), s.Save(t.Context(), at("2"))); err != nil {
				t.Fatal(err)
			}
			info, err := os.Stat(path)
			if err != nil {
				t.Fatal(err)
			}
			if owner := info.Sys().(*syscall.Stat_t); int(owner.Uid) != c.want || info.Mode().Perm() != 0o600 {
				t.Fatalf("belongs to %d, mode %v; want %d", owner.Uid, info.Mode(), c.want)
			}
		})
	}
}

func TestSaveRejectsInvalidUTF8(t *testing.T) {
	t.Parallel()
	s := New(filepath.Join(t.TempDir(), "checkpoint"), name)
	if err := s.Save(t.Context(), at("\xff")); err == nil {
		t.Fatal("saved a position that cannot be loaded")
	}
}

// faultyDisk fails one operation.
type faultyDisk struct {
	osDisk
	op  string
	err error
}

func (d *faultyDisk) fail(op string) error {
	if d.op == op {
		return d.err
	}
	return nil
}

func (d *faultyDisk) read(path string) ([]byte, error) {
	if err := d.fail("read"); err != nil {
		return nil, err
	}
	return d.osDisk.read(path)
}

func (d *faultyDisk) write(temp, path string, data []byte) error {
	if err := d.fail("write"); err != nil {
		// A full disk leaves a partial write.
		_ = d.osDisk.write(temp, path, data[:len(data)/2])
		return err
	}
	return d.osDisk.write(temp, path, data)
}

func (d *faultyDisk) rename(from, to string) error {
	if err := d.fail("rename"); err != nil {
		return err
	}
	return d.osDisk.rename(from, to)
}

func (d *faultyDisk) syncDir(path string) error {
	if err := d.fail("sync directory"); err != nil {
		return err
	}
	return d.osDisk.syncDir(path)
}

func TestDiskErrorsLeaveAValidCheckpoint(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		op    string
		err   error
		after source.Position // what a later Load finds
	}{
		{"write", syscall.ENOSPC, "old"},
		{"write", syscall.EIO, "old"},
		{"rename", syscall.EIO, "old"},
		{"sync directory", syscall.EIO, "new"},
	} {
		t.Run(c.op+" "+c.err.Error(), func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			path := filepath.Join(dir, "checkpoint")
			if err := New(path, name).Save(t.Context(), at("old")); err != nil {
				t.Fatal(err)
			}
			d := &faultyDisk{op: c.op, err: c.err}
			s := New(path, name)
			s.disk = d
			if err := s.Save(t.Context(), at("new")); !errors.Is(err, c.err) || fault.As(err) != nil {
				t.Fatalf("Save: %v; want a plain error for %v", err, c.err)
			}
			if err := s.Check(t.Context()); !errors.Is(err, c.err) || fault.As(err) != nil {
				t.Fatalf("Check: %v; want a plain error for %v", err, c.err)
			}
			if got, err := New(path, name).Load(t.Context()); err != nil || !got.Equal(at(c.after)) {
				t.Fatalf("Load: %+v, %v", got, err)
			}
			if got := entries(t, dir); len(got) != 1 {
				t.Fatalf("directory holds %q", got)
			}
			d.op = ""
			if err := s.Save(t.Context(), at("newer")); err != nil {
				t.Fatalf("Save after the disk recovered: %v", err)
			}
		})
	}
}

// Root can write anywhere, so the permission errors are injected.
func TestPermissionErrorsAreConfigErrors(t *testing.T) {
	t.Parallel()
	for _, cause := range []error{syscall.EACCES, syscall.EPERM, syscall.EROFS} {
		dir := t.TempDir()
		s := New(filepath.Join(dir, "checkpoint"), name)
		s.disk = &faultyDisk{op: "write", err: &fs.PathError{Op: "open", Path: "x", Err: cause}}
		wantConfigFault(t, s.Check(t.Context()), dir)
	}
	dir := t.TempDir()
	s := New(filepath.Join(dir, "checkpoint"), name)
	s.disk = &faultyDisk{op: "read", err: &fs.PathError{Op: "open", Path: "x", Err: syscall.EACCES}}
	_, err := s.Load(t.Context())
	wantConfigFault(t, err, dir)
	s.disk = &faultyDisk{op: "read", err: syscall.EIO}
	if _, err := s.Load(t.Context()); !errors.Is(err, syscall.EIO) || fault.As(err) != nil || errors.Is(err, checkpoint.ErrNone) {
		t.Fatalf("Load: %v; want a plain error", err)
	}
}
