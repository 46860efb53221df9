package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
)

// mysqlPort is the port that test/support/services/ctl uses for MySQL without a port offset.
const mysqlPort = 20010

// mysqlServer is a disposable MySQL server managed by test/support/services/ctl.
type mysqlServer struct {
	ctl  string
	env  []string
	dir  string
	addr string
}

// startMySQL downloads MySQL if necessary and starts it with a new data directory on a free port.
func startMySQL(ctx context.Context) (*mysqlServer, error) {
	ctl, err := findCtl()
	if err != nil {
		return nil, err
	}
	port, err := freePort()
	if err != nil {
		return nil, err
	}
	s := &mysqlServer{ctl: ctl, addr: fmt.Sprintf("127.0.0.1:%d", port)}
	for _, entry := range os.Environ() {
		name, _, _ := strings.Cut(entry, "=")
		// The other OUTBOXD_TEST_ variables refer to the test suite's servers.
		if !strings.HasPrefix(name, "OUTBOXD_TEST_") || name == "OUTBOXD_TEST_CACHE" {
			s.env = append(s.env, entry)
		}
	}
	cache, err := s.command(ctx, "cache").Output()
	if err != nil {
		return nil, fmt.Errorf("find the cache directory: %w", err)
	}
	s.dir = filepath.Join(strings.TrimSpace(string(cache)), "run", "demo-"+strconv.Itoa(int(port)))
	s.env = append(s.env,
		"OUTBOXD_TEST_RUN="+filepath.Join(s.dir, "demo"),
		"OUTBOXD_TEST_PORT_OFFSET="+strconv.Itoa(int(port)-mysqlPort))
	fmt.Println("Starting MySQL (the first run downloads it).")
	if err := s.run(ctx, "fetch", "mysql"); err != nil {
		return nil, err
	}
	// Interrupting the start could leave a server running, and it takes only seconds.
	err = s.run(context.Background(), "start", "mysql")
	if err == nil && ctx.Err() != nil {
		err = errInterrupted
	}
	if err != nil {
		return nil, errors.Join(err, s.stop())
	}
	return s, nil
}

// stop stops the server and deletes its data, ignoring signals from now on.
func (s *mysqlServer) stop() error {
	signal.Ignore(os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	return errors.Join(s.run(context.Background(), "discard", "mysql"), os.RemoveAll(s.dir))
}

func (s *mysqlServer) run(ctx context.Context, args ...string) error {
	cmd := s.command(ctx, args...)
	cmd.Stderr = os.Stderr
	if err := cmd.Run(); err != nil {
		if ctx.Err() != nil {
			return errInterrupted
		}
		return fmt.Errorf("%s %s: %w", s.ctl, strings.Join(args, " "), err)
	}
	return nil
}

// command returns a ctl command in its own process group, so that Ctrl-C reaches only the demo.
func (s *mysqlServer) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, s.ctl, args...)
	cmd.Env = s.env
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }
	return cmd
}

// findCtl locates test/support/services/ctl from the repository root, test or test/demo.
func findCtl() (string, error) {
	candidates := []string{
		os.Getenv("OUTBOXD_TEST_CTL"),
		"test/support/services/ctl",
		"support/services/ctl",
		"../support/services/ctl",
	}
	for _, ctl := range candidates {
		if info, err := os.Stat(ctl); err == nil && !info.IsDir() {
			return filepath.Abs(ctl)
		}
	}
	return "", errors.New("test/support/services/ctl, which starts MySQL, was not found: run make demo in the repository root")
}
