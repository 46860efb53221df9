package harness

import (
	"bufio"
	"bytes"
	"encoding/json"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// Command describes how to start the binary.
type Command struct {
	Binary string            // defaults to the binary under test
	Args   []string          // defaults to "run"
	Env    map[string]string // the whole environment; Start adds PATH and a free HTTP address
	Dir    string            // working directory; defaults to a new one
	User   uint32            // user ID; 0 means the test's user
	Memory uint64            // cgroup limit in bytes, or 0 for none; approximated by GOMEMLIMIT without cgroups
	OnLine func(Line)        // called for each line of the log, which a failed test then does not print
}

// Process is a started binary. It is killed at the end of the test.
type Process struct {
	Dir  string
	HTTP string // "http://127.0.0.1:port", if HTTP is enabled

	cmd      *exec.Cmd
	stdout   bytes.Buffer
	done     chan struct{} // closed once the process has exited and its output has been read
	canaries canaries      // strings that its output must not contain
	onLine   func(Line)
	isDaemon bool        // it should run until it gets a signal
	endKnown atomic.Bool // the test has caused its end, or has seen it

	mu         sync.Mutex
	log        []Line
	httpLeak   string        // describes a secret found in an HTTP response
	falseBreak string        // see FalseBreak
	newLine    chan struct{} // closed and replaced after each line
}

// Line is one line of the log.
type Line struct {
	Text   string         // the raw line
	Level  string         // empty if the line is not JSON
	Msg    string         // empty if the line is not JSON
	Fields map[string]any // nil if the line is not JSON
}

// Start starts the binary, by default at log level debug. The test fails if any output of the process contains one of
// its secrets or a payload, or reports a break of a topic that has lost nothing; see AllowLoss.
func Start(t testing.TB, c Command) *Process {
	t.Helper()
	p := &Process{Dir: c.Dir, onLine: c.OnLine, done: make(chan struct{}), newLine: make(chan struct{})}
	p.isDaemon = len(c.Args) == 0 || c.Args[0] == "run"
	if p.Dir == "" {
		p.Dir = t.TempDir()
	}

	env := maps.Clone(c.Env)
	if env == nil {
		env = make(map[string]string)
	}
	if env["OUTBOXD_HTTP_ADDR"] == "" {
		env["OUTBOXD_HTTP_ADDR"] = FreeAddr(t)
	}
	if env["OUTBOXD_LOG_LEVEL"] == "" {
		env["OUTBOXD_LOG_LEVEL"] = "debug"
	}
	p.HTTP = "http://" + env["OUTBOXD_HTTP_ADDR"]
	p.canaries = newCanaries(c)
	env["PATH"] = os.Getenv("PATH")
	env["AWS_EC2_METADATA_DISABLED"] = "true" // the AWS SDK would otherwise query the machine's metadata service
	if Race {
		env["GORACE"] = "atexit_sleep_ms=0"
	}

	if c.Binary == "" {
		c.Binary = BinaryPath(t)
	}
	if c.User != 0 {
		c.Binary = copyForAllUsers(t, c.Binary, p.Dir)
	}
	p.cmd = exec.Command(c.Binary, c.Args...)
	if c.Memory > 0 {
		if processes := memoryCgroup(t, c.Memory); processes != "" {
			// The shell joins the cgroup, whose file is $0, and then becomes the binary.
			shellArgs := []string{"-c", `echo 0 >"$0" && exec "$@"`, processes, c.Binary}
			p.cmd = exec.Command("/bin/sh", append(shellArgs, c.Args...)...)
		} else {
			env["GOMEMLIMIT"] = strconv.FormatUint(c.Memory/5*4, 10)
		}
	}
	p.cmd.Dir = p.Dir
	p.cmd.Stdout = &p.stdout
	for _, name := range slices.Sorted(maps.Keys(env)) {
		p.cmd.Env = append(p.cmd.Env, name+"="+env[name])
	}
	if c.User != 0 {
		p.cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: c.User, Gid: c.User}}
	}

	stderr, err := p.cmd.StderrPipe()
	if err == nil {
		err = p.cmd.Start()
	}
	if err != nil {
		t.Fatalf("start the binary: %v", err)
	}
	go p.read(stderr)
	processes.set(t, strconv.Itoa(p.cmd.Process.Pid), p)
	t.Cleanup(func() {
		p.Kill()
		p.requireNoLeak(t, c)
		if report := p.raceReport(); report != "" {
			t.Errorf("the binary has a data race:\n%s", report)
		}
		if report := p.FalseBreak(); report != "" {
			t.Errorf("a false break; a test that makes Kafka lose records calls harness.AllowLoss first:\n%s", report)
		}
		if t.Failed() && c.OnLine == nil {
			t.Logf("log of process %d:\n%s", p.cmd.Process.Pid, p.Log())
		}
	})
	return p
}

// raceReport returns what the race detector printed. The exit code would not show a race in a killed process.
func (p *Process) raceReport() string {
	var report strings.Builder
	for _, line := range p.Lines() {
		isJSON := line.Level != ""
		inReport := report.Len() > 0 || strings.Contains(line.Text, "WARNING: DATA RACE")
		if inReport && !isJSON {
			report.WriteString(line.Text + "\n")
		}
	}
	return report.String()
}

// copyForAllUsers returns a copy of the binary that every user can run, and makes dir reachable for every user. dir
// must come from t.TempDir.
func copyForAllUsers(t testing.TB, binary, dir string) string {
	t.Helper()
	open := t.TempDir()
	for _, d := range []string{filepath.Dir(open), filepath.Dir(dir)} {
		if err := os.Chmod(d, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	data, err := os.ReadFile(binary)
	if err != nil {
		t.Fatal(err)
	}
	copied := filepath.Join(open, "outboxd")
	// A process forked meanwhile would inherit the open file, and running it would fail with "text file busy".
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	if err := os.WriteFile(copied, data, 0o755); err != nil {
		t.Fatal(err)
	}
	return copied
}

func (p *Process) read(stderr io.Reader) {
	lines := bufio.NewReader(stderr)
	for {
		text, err := lines.ReadString('\n')
		text = strings.TrimSuffix(text, "\n")
		if text != "" {
			p.add(text)
		}
		if err != nil {
			break
		}
	}
	_ = p.cmd.Wait()
	p.noteBreaks(Line{Text: p.stdout.String()})
	close(p.done)
}

func (p *Process) add(text string) {
	line := Line{Text: text}
	if json.Unmarshal([]byte(text), &line.Fields) == nil {
		line.Level, _ = line.Fields["level"].(string)
		line.Msg, _ = line.Fields["msg"].(string)
	}
	p.noteBreaks(line)
	if p.onLine != nil {
		p.onLine(line)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.log = append(p.log, line)
	close(p.newLine)
	p.newLine = make(chan struct{})
}

// Signal sends a signal. It does nothing if the process has exited.
func (p *Process) Signal(s os.Signal) {
	if s != syscall.SIGSTOP && s != syscall.SIGCONT {
		p.endKnown.Store(true)
	}
	_ = p.cmd.Process.Signal(s)
}

// Kill sends SIGKILL and waits for the process to exit.
func (p *Process) Kill() {
	p.Signal(syscall.SIGKILL)
	<-p.done
}

// MayFail keeps the failure of a command in the background from ending the test's other waits.
func (p *Process) MayFail() { p.endKnown.Store(true) }

// Running reports whether the process is still running.
func (p *Process) Running() bool {
	if p.exited() {
		p.endKnown.Store(true)
		return false
	}
	return true
}

func (p *Process) exited() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

// Wait waits for the process to exit and returns its exit code, or -1 if a signal killed it.
func (p *Process) Wait(t testing.TB) int {
	t.Helper()
	p.endKnown.Store(true)
	select {
	case <-p.done:
	case <-time.After(Patience):
		p.Signal(syscall.SIGQUIT) // dumps the goroutines to the log
		t.Fatalf("timed out after %v waiting for the process to exit", Patience)
	}
	return p.cmd.ProcessState.ExitCode()
}

// Stop sends SIGTERM and requires exit code 0.
func (p *Process) Stop(t testing.TB) {
	t.Helper()
	p.Signal(syscall.SIGTERM)
	if code := p.Wait(t); code != 0 {
		t.Errorf("SIGTERM: want exit status 0, got %s", p.Ending())
	}
}

// Ending waits for the process to exit, and describes its exit status or signal and its last log line.
func (p *Process) Ending() string {
	<-p.done
	lines := p.Lines()
	if len(lines) == 0 {
		return p.cmd.ProcessState.String()
	}
	return p.cmd.ProcessState.String() + " after " + lines[len(lines)-1].Text
}

// Stdout waits for the process to exit and returns its standard output.
func (p *Process) Stdout() string {
	p.endKnown.Store(true)
	<-p.done
	return p.stdout.String()
}

// Lines returns the lines logged so far.
func (p *Process) Lines() []Line {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.log)
}

// Warnings returns the lines of the log that are warnings or errors.
func (p *Process) Warnings() []Line {
	return slices.DeleteFunc(p.Lines(), func(l Line) bool { return l.Level != "warn" && l.Level != "error" })
}

// Log returns the log so far as text. It omits the middle of a long log.
func (p *Process) Log() string {
	const ends = 60
	lines := p.Lines()
	var b strings.Builder
	for i, l := range lines {
		switch {
		case i < ends || i >= len(lines)-ends:
			b.WriteString(l.Text + "\n")
		case i == ends:
			b.WriteString("…\n")
		}
	}
	return b.String()
}

// WaitLog waits for a log line that contains text, skipping the first n lines. It returns the line and its 1-based
// number, which can be passed as n to find the next match.
func (p *Process) WaitLog(t testing.TB, text string, n int) (Line, int) {
	t.Helper()
	timeout := time.After(Patience)
	watch := newDeathWatch(t)
	checks := time.Tick(deathCheckInterval)
	for {
		ended := p.exited()
		line, i, more := p.find(text, n)
		if i > 0 {
			return line, i
		}
		if ended {
			t.Fatalf("the process exited with code %d without logging %q", p.cmd.ProcessState.ExitCode(), text)
		}
		select {
		case <-more:
		case <-p.done:
		case <-checks:
			if err := watch.check(); err != nil {
				t.Fatalf("waiting for %q in the log: %v", text, err)
			}
		case <-timeout:
			t.Fatalf("timed out after %v waiting for %q in the log", Patience, text)
		}
	}
}

// find searches the log once. The returned channel is closed when the next line is logged.
func (p *Process) find(text string, n int) (line Line, end int, more <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := n; i < len(p.log); i++ {
		if strings.Contains(p.log[i].Text, text) {
			return p.log[i], i + 1, p.newLine
		}
	}
	return Line{}, 0, p.newLine
}
