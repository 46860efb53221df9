package main

import "runtime/debug"

// abortOnCrash makes a panic, a fatal error of the runtime or a signal such as SIGSEGV end the process with SIGABRT,
// after the stacks are printed. Go would exit with 2, which tells a supervisor that a restart is useless.
// It also disables core dumps, which would hold passwords, keys and payloads.
func abortOnCrash() error {
	debug.SetTraceback("crash")
	return disableCoreDumps()
}
