//go:build linux || darwin

package spill

import "syscall"

// Room returns how many more bytes a directory can hold, if that is known.
func Room(dir string) (bytes int64, known bool) {
	var stat syscall.Statfs_t
	if syscall.Statfs(dir, &stat) != nil {
		return 0, false
	}
	return int64(stat.Bavail * uint64(stat.Bsize)), true
}
