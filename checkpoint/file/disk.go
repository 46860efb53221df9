package file

import (
	"os"
	"path/filepath"
	"syscall"

	"github.com/outboxd/outboxd/internal/base/boundedfile"
)

// disk abstracts the file system so that tests can inject failures.
type disk interface {
	read(path string) ([]byte, error)
	stat(path string) error
	isDir(path string) bool
	list(dir string) ([]string, error)
	// mkdir creates the directory temp. When run as root, it gives the directory the owner of path.
	mkdir(temp, path string) error
	// write creates and syncs the file temp, which must not exist, with mode 0600.
	// When run as root, it gives the file the owner of path.
	write(temp, path string, data []byte) error
	rename(from, to string) error
	remove(path string) error
	syncDir(path string) error
}

// osDisk implements disk with the real file system.
type osDisk struct{}

func (osDisk) read(path string) ([]byte, error) {
	return boundedfile.Read(path, boundedfile.Checkpoint)
}

func (osDisk) rename(from, to string) error { return os.Rename(from, to) }

func (osDisk) remove(path string) error { return os.Remove(path) }

func (osDisk) stat(path string) error {
	_, err := os.Stat(path)
	return err
}

func (osDisk) isDir(path string) bool {
	info, err := os.Lstat(path)
	return err == nil && info.IsDir()
}

func (osDisk) list(dir string) ([]string, error) {
	f, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return f.Readdirnames(0)
}

// mkdir creates the directory temp. path is not created; it only supplies the owner for chownToService.
func (osDisk) mkdir(temp, path string) error {
	if err := os.Mkdir(temp, 0o700); err != nil {
		return err
	}
	if !isRoot() {
		return nil
	}

	f, err := os.OpenFile(temp, os.O_RDONLY|syscall.O_DIRECTORY|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	chownToService(f, path)
	return f.Close()
}

// write creates and syncs the file temp. path is not written; it only supplies the owner for chownToService.
func (osDisk) write(temp, path string, data []byte) error {
	f, err := os.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	if isRoot() {
		chownToService(f, path)
	}
	if _, err := f.Write(data); err != nil {
		_ = f.Close()
		return err
	}
	return syncAndClose(f)
}

func isRoot() bool { return os.Geteuid() == 0 }

// chownToService keeps a checkpoint that root has saved, as with sudo, readable by the user that normally runs outboxd.
// It gives f to the non-root owner of path, or else of path's directory. If that fails, the user's next Load suggests
// the chown command.
func chownToService(f *os.File, path string) {
	for _, p := range []string{path, filepath.Dir(path)} {
		info, err := os.Stat(p)
		if err != nil {
			continue
		}
		if owner, ok := info.Sys().(*syscall.Stat_t); ok && owner.Uid != 0 {
			_ = f.Chown(int(owner.Uid), int(owner.Gid))
			return
		}
	}
}

func (osDisk) syncDir(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return syncAndClose(f)
}

func syncAndClose(f *os.File) error {
	if err := f.Sync(); err != nil {
		_ = f.Close()
		return err
	}
	return f.Close()
}
