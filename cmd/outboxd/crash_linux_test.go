package main

import (
	"math"
	"os"
	"os/exec"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// The binary has no way to provoke these crashes, so a copy of the test binary stands in for it.
func TestCrashAbortsWithStackAndWithoutCore(t *testing.T) {
	const variable = "CRASH_TEST_KIND"
	crashes := map[string]func(){
		"panic: in a goroutine":    func() { panic("in a goroutine") },
		"unlock of unlocked mutex": func() { new(sync.Mutex).Unlock() },
		"stack overflow":           func() { debug.SetMaxStack(1 << 16); runtime.KeepAlive(recurse(1 << 20)) },
		"out of memory":            func() { runtime.KeepAlive(make([]byte, min(1<<47, math.MaxInt))) },
	}
	if crash := crashes[os.Getenv(variable)]; crash != nil {
		if err := abortOnCrash(); err != nil {
			t.Fatal(err)
		}
		// Unlike a resource limit, this also keeps a core from a program in core_pattern.
		if dumpable, err := unix.PrctlRetInt(unix.PR_GET_DUMPABLE, 0, 0, 0, 0); dumpable != 0 || err != nil {
			t.Fatalf("dumpable: %d, %v", dumpable, err)
		}
		go crash()
		select {}
	}
	t.Parallel()
	for message := range crashes {
		cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		cmd.Dir, cmd.Env = t.TempDir(), []string{variable + "=" + message, "GOTRACEBACK=none"}
		out, err := cmd.CombinedOutput()
		if cmd.ProcessState == nil {
			t.Fatal(err)
		}
		status := cmd.ProcessState.Sys().(syscall.WaitStatus)
		if status.Signal() != syscall.SIGABRT || status.CoreDump() {
			t.Errorf("%s: %v, want SIGABRT without a core", message, err)
		}
		hasMessage := strings.Contains(string(out), message) || strings.Contains(string(out), "fatal error: ") // the race detector words some differently
		if !hasMessage || !strings.Contains(string(out), "crash_linux_test.go") {
			t.Errorf("%s: the output lacks the message or the stack:\n%.2000s", message, out)
		}
	}
}

func recurse(depth int) int {
	if depth == 0 {
		return 0
	}
	return recurse(depth-1) + 1
}
