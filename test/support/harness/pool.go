package harness

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
)

// Exclusive gives t and its subtests servers that no other test uses, under the same service names. Their standbys
// are exclusive too. Call it after t.Parallel and before the test creates anything on the service.
//
// Later tests reuse the servers, so the test must restore the settings it changes. A failed test's servers are
// discarded.
func Exclusive(t testing.TB, services ...string) {
	t.Helper()
	for _, service := range services {
		if exclusive.all(t)[service] == nil {
			t.Cleanup(awaitTurn(service))
		}
	}
	reserve(t, services)
}

// reserve takes a server for each service that t does not have yet, and points t's variables at it.
func reserve(t testing.TB, services []string) {
	t.Helper()
	Admit(t)
	for _, service := range services {
		if exclusive.all(t)[service] != nil {
			continue
		}
		s, err := takeServer(service, RequireEnv(t, "OUTBOXD_TEST_POOL"))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			release := s.leaveIdle
			// An idle broker soon uses more processor time than starting a new one.
			if t.Failed() || s.disposable || s.service == "kafka" {
				release = s.discard
			}
			if err := release(); err != nil {
				t.Error(err)
			}
		})
		for _, name := range []string{service, service + "-standby"} {
			if address := s.variables[variable(name)]; address != "" {
				exclusive.set(t, name, s)
				Setenv(t, variable(name), address)
			}
		}
		for _, name := range []string{variable(service) + "_PROXIED", variable(service) + "_CERTIFICATES"} {
			if value := s.variables[name]; value != "" {
				Setenv(t, name, value)
			}
		}
	}
}

// Disposable is like Exclusive, but the servers are discarded afterwards, so the test may leave them in any state.
func Disposable(t testing.TB, services ...string) {
	t.Helper()
	reserve(t, services) // waiting for a turn would not save a start
	for _, service := range services {
		exclusive.all(t)[service].disposable = true
	}
}

func isDisposable(t testing.TB, service string) bool {
	s := exclusive.all(t)[service]
	return s != nil && s.disposable
}

var exclusive scoped[*server]

// server is an instance of a service, with its own block of ports and its own directory.
type server struct {
	service   string
	claim     net.Listener      // listens on the block's last port to reserve the block for one test
	dir       string            // data and logs
	env       []string          // points ctl at the block and the directory
	variables map[string]string // the addresses in the block

	disposable bool // no later test gets it
}

// The blocks of ports, as offsets from test/support/services/names.sh's base. Lower offsets are for the shared servers,
// and higher ones would reach the kernel's ephemeral ports.
const (
	claimPort               = 20099
	firstOffset, lastOffset = 2000, 12600
	blockSize               = 100
)

func newServer(service, root string, offset int) *server {
	return &server{
		service: service,
		dir:     filepath.Join(root, strconv.Itoa(offset)),
		env:     []string{"OUTBOXD_TEST_RUN=" + root, "OUTBOXD_TEST_PORT_OFFSET=" + strconv.Itoa(offset)},
	}
}

// claimBlock returns nil if another test has the block.
func claimBlock(service, root string, offset int) *server {
	claim, err := net.Listen("tcp", loopback(claimPort+offset))
	if err != nil {
		return nil
	}
	s := newServer(service, root, offset)
	s.claim = claim
	return s
}

// startServer starts a service in the first block of ports that is free.
func startServer(service, root string) (*server, error) {
	for offset := firstOffset; offset <= lastOffset; offset += blockSize {
		if isLocked(newServer(service, root, offset).ownerFile()) {
			continue
		}
		s := claimBlock(service, root, offset)
		if s == nil {
			continue
		}
		if isLocked(s.ownerFile()) { // since the first look, which only spares an idle server the claim
			_ = s.claim.Close()
			continue
		}
		started, err := s.start()
		if started {
			return s, nil
		}
		if err := errors.Join(err, s.discard()); err != nil {
			return nil, err
		}
	}
	return nil, fmt.Errorf("no free block of ports for %s; use a lower -parallel", service)
}

// ownerFile links to the presence of the siblings that the block belongs to. Nobody claims an idle server, so this
// shows that it is not abandoned.
func (s *server) ownerFile() string { return filepath.Join(s.dir, "owner") }

// start removes what a killed test process left in the block, and starts the service unless its port is in use.
func (s *server) start() (started bool, err error) {
	if err := s.wipe(); err != nil {
		return false, err
	}
	if err := errors.Join(os.MkdirAll(s.dir, 0o755), os.Symlink(presence().Name(), s.ownerFile())); err != nil {
		return false, err
	}
	variables, err := ctl(s.env, "variables")
	if err != nil {
		return false, err
	}
	if err := os.WriteFile(s.variablesFile(), []byte(variables), 0o644); err != nil {
		return false, err
	}
	inUse, err := s.readVariables()
	if err != nil || inUse {
		return false, err
	}
	_, err = ctl(s.env, "start", s.service)
	return err == nil, err
}

// variablesFile spares each later user of the server a run of ctl.
func (s *server) variablesFile() string { return filepath.Join(s.dir, "variables") }

// readVariables sets s.variables, and reports whether something listens on the service's port.
func (s *server) readVariables() (inUse bool, _ error) {
	out, err := os.ReadFile(s.variablesFile())
	if err != nil {
		return false, err
	}
	s.variables = make(map[string]string)
	for line := range strings.SplitSeq(string(out), "\n") {
		name, value, _ := strings.Cut(line, "=")
		s.variables[name] = value
	}
	return listening(hostPort(s.variables[variable(s.service)])), nil
}

func (s *server) wipe() error {
	if _, err := os.Stat(s.dir); errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if _, err := ctl(s.env, "discard-all"); err != nil {
		return err
	}
	return os.RemoveAll(s.dir)
}

func (s *server) discard() error { return errors.Join(s.wipe(), s.claim.Close()) }

// takeServer returns a server that a sibling has left idle, or else starts one.
func takeServer(service, root string) (*server, error) {
	presence()
	for _, offset := range idleBlocks(root, service) {
		s := claimBlock(service, root, offset)
		if s == nil {
			continue
		}
		if os.Remove(s.idleFile()) != nil { // a sibling has used and discarded it meanwhile
			_ = s.claim.Close()
			continue
		}
		running, err := s.readVariables()
		if err == nil && !running { // the last test left it stopped
			_, err = ctl(s.env, "start", service)
		}
		if err != nil {
			return nil, errors.Join(err, s.discard())
		}
		return s, nil
	}
	return startServer(service, root)
}

// idleFile exists while no test uses the server. Only the holder of the claim creates or removes it.
func (s *server) idleFile() string { return filepath.Join(s.dir, idleName(s.service)) }

func idleName(service string) string { return fmt.Sprintf("idle-%d-%s", os.Getppid(), service) }

// idleBlocks returns the offsets of the siblings' idle servers of a service, which may be a glob.
func idleBlocks(root, service string) (offsets []int) {
	files, _ := fs.Glob(os.DirFS(root), "*/"+idleName(service)) // the pattern is valid
	for _, file := range files {
		offset, _ := strconv.Atoi(filepath.Dir(file))
		offsets = append(offsets, offset)
	}
	return offsets
}

// leaveIdle offers the server to later tests.
func (s *server) leaveIdle() error {
	return errors.Join(os.WriteFile(s.idleFile(), nil, 0o644), s.claim.Close())
}

// closePool discards the idle servers, unless a sibling is still running.
func closePool() error {
	root := os.Getenv("OUTBOXD_TEST_POOL")
	if root == "" {
		return nil
	}
	unlock(presence())
	last := lockFile(siblingFile("present"), syscall.LOCK_EX|syscall.LOCK_NB)
	if last == nil {
		return nil
	}
	defer unlock(last)
	offsets := idleBlocks(root, "*")
	errs := make([]error, len(offsets))
	var wg sync.WaitGroup
	for i, offset := range offsets {
		wg.Go(func() { errs[i] = newServer("", root, offset).wipe() })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// ctl runs test/support/services/ctl with env added to the environment.
func ctl(env []string, args ...string) (string, error) {
	cmd := exec.Command(os.Getenv("OUTBOXD_TEST_CTL"), args...)
	cmd.Env = append(os.Environ(), env...)
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("ctl %s: %w\n%s", strings.Join(args, " "), err, out)
	}
	return string(out), nil
}

// hostPort returns the host and port of a service's address, which is a URL for all but Kafka.
func hostPort(address string) string {
	if u, err := url.Parse(address); err == nil && u.Host != "" {
		return u.Host
	}
	return address
}

func listening(addr string) bool {
	conn, err := net.Dial("tcp", addr)
	if err == nil {
		_ = conn.Close()
	}
	return err == nil
}
