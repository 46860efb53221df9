//go:build !linux && !darwin

package spill

// Room reports that the free space is unknown on this system.
func Room(string) (bytes int64, known bool) { return 0, false }
