package main

import "golang.org/x/sys/unix"

// disableCoreDumps does not use RLIMIT_CORE, because the kernel ignores it if core_pattern is a pipe, and the systemd
// units forbid changing it.
func disableCoreDumps() error { return unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0) }
