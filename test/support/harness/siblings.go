package harness

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"
)

// The siblings are the test processes that one go test starts, one for each package. They share their idle servers and
// their limits, so that tests cost no more in several packages than in one. They agree through locks on files in the
// pool's directory, which the kernel releases if a process is killed.

// siblingFile returns the path of a file that only the siblings use.
func siblingFile(name string) string {
	dir := os.Getenv("OUTBOXD_TEST_POOL")
	if dir == "" {
		dir = os.TempDir()
	}
	_ = os.MkdirAll(dir, 0o755) // opening the file reports a failure
	return filepath.Join(dir, fmt.Sprintf("siblings-%d-%s", os.Getppid(), name))
}

// lockFile takes a lock, which lasts until the file is closed. It returns nil if how has LOCK_NB and the lock is taken.
func lockFile(path string, how int) *os.File {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDONLY, 0o644)
	if err != nil {
		panic(err)
	}
	for {
		err = syscall.Flock(int(f.Fd()), how)
		switch {
		case err == nil:
			return f
		case errors.Is(err, syscall.EWOULDBLOCK):
			_ = f.Close()
			return nil
		case !errors.Is(err, syscall.EINTR):
			panic(fmt.Errorf("lock %s: %w", path, err))
		}
	}
}

// isLocked reports whether a live process has a lock on the file.
func isLocked(path string) bool {
	if _, err := os.Stat(path); err != nil {
		return false
	}
	f := lockFile(path, syscall.LOCK_EX|syscall.LOCK_NB)
	if f != nil {
		unlock(f)
	}
	return f == nil
}

// unlock does not rely on Close, because a child that is being started still shares the file. f may be nil.
func unlock(f *os.File) {
	if f != nil {
		_ = syscall.Flock(int(f.Fd()), syscall.LOCK_UN)
		_ = f.Close()
	}
}

// presence is the shared lock that each sibling holds while it may use the pool.
var presence = sync.OnceValue(func() *os.File { return lockFile(siblingFile("present"), syscall.LOCK_SH) })

// slots is a semaphore of the siblings.
type slots struct {
	name string
	size int
}

func (s slots) path(i int) string { return siblingFile(fmt.Sprintf("%s-%d", s.name, i)) }

// tryTake returns the lock of a free slot, or nil.
func (s slots) tryTake() *os.File {
	for i := range s.size {
		if f := lockFile(s.path(i), syscall.LOCK_EX|syscall.LOCK_NB); f != nil {
			return f
		}
	}
	return nil
}

func (s slots) taken() (n int) {
	for i := range s.size {
		if isLocked(s.path(i)) {
			n++
		}
	}
	return n
}

// take waits for a free slot. It returns nil if there is none in time.
func (s slots) take(patience time.Duration) *os.File {
	for deadline := time.Now().Add(patience); ; time.Sleep(200 * time.Millisecond) {
		if f := s.tryTake(); f != nil || time.Now().After(deadline) {
			return f
		}
	}
}
