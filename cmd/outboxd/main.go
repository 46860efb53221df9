// Command outboxd publishes the rows of a transactional outbox to Kafka. See docs/reference/commands.md.
//
// A process holds the inputs and outputs of one invocation, and newRootCommand lists the commands. Each has a function
// that declares its flags and help, and a method of process that runs it. That method only confirms, calls the package
// that does the work, and prints the result. It returns any error, which execute reports and turns into the exit code.
//
// Commands such as status and pause are clients of the running instance. The others connect to the servers themselves.
package main

import (
	"context"
	"os"
	"os/signal"
	"runtime/debug"
	"syscall"

	"go.uber.org/zap"
	"golang.org/x/term"
)

// Set by the linker: -X main.version=… -X main.commit=…
var version, commit string

func main() {
	// An error is logged below, once there is a logger.
	coreDumpErr := abortOnCrash()

	ctx, abort := context.WithCancel(context.Background())
	stop := make(chan struct{})
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, syscall.SIGTERM, os.Interrupt)
	// The first signal starts the drain: reading stops, and the events in flight are awaited. The second aborts the
	// drain, and restores the default handling of signals, so that a third kills the process.
	go func() {
		<-signals
		close(stop)
		<-signals
		signal.Reset()
		abort()
	}()

	p := &process{
		environ:        os.Environ(),
		stdin:          os.Stdin,
		stdout:         os.Stdout,
		stderr:         os.Stderr,
		stdinTerminal:  term.IsTerminal(int(os.Stdin.Fd())),
		stdoutTerminal: term.IsTerminal(int(os.Stdout.Fd())),
		stderrTerminal: term.IsTerminal(int(os.Stderr.Fd())),
		stop:           stop,
	}
	if coreDumpErr != nil {
		p.newLogger("warn", "").Warn("cannot disable core dumps; one would contain secrets", zap.Error(coreDumpErr))
	}
	os.Exit(p.execute(ctx, os.Args[1:]))
}

// abortOnCrash makes a panic, a fatal error of the runtime or a signal such as SIGSEGV end the process with SIGABRT,
// after the stacks are printed. Go would exit with 2, but among outboxd's exit codes that means that a restart is
// useless. abortOnCrash also disables core dumps, which would hold passwords, keys and payloads.
func abortOnCrash() error {
	debug.SetTraceback("crash")
	return disableCoreDumps()
}
