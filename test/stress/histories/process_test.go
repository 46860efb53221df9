package histories

import (
	"encoding/json"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"time"
)

// process is a started binary. Unlike a harness.Process it does not belong to a test, because one test plays many
// histories and must survive those that fail.
type process struct {
	cmd            *exec.Cmd
	stdout, stderr output
	done           chan struct{}
	recoveries     int // of its connector, before it was started
}

// output can be read while a process writes it.
type output struct {
	mu   sync.Mutex
	text strings.Builder
}

func (o *output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.Write(p)
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.String()
}

func (o *output) count(text string) int { return strings.Count(o.String(), text) }

// result is what an operator sees when a process has exited.
type result struct {
	exit             int
	stdout           string
	code, found, fix string // of the last error in the log
}

func (c *connector) spawn(args ...string) *process {
	p := &process{cmd: exec.Command(binaryPath(c.t), args...), done: make(chan struct{}), recoveries: c.recoveries}
	p.cmd.Dir, p.cmd.Stdout, p.cmd.Stderr = c.dir, &p.stdout, &p.stderr
	p.cmd.Env = []string{"AWS_EC2_METADATA_DISABLED=true", "GOMAXPROCS=1"} // many run at once, and idle threads spin
	for name, value := range c.env {
		p.cmd.Env = append(p.cmd.Env, name+"="+value)
	}
	if args[0] == "run" {
		p.cmd.Env = append(p.cmd.Env, "OUTBOXD_LOG_LEVEL=debug") // which shows the searches
	}
	c.must(p.cmd.Start())
	go func() {
		_ = p.cmd.Wait() // the exit code is read from ProcessState
		close(p.done)
	}()
	return p
}

func (p *process) exitsWithin(limit time.Duration) bool {
	select {
	case <-p.done:
		return true
	case <-time.After(limit):
		return p.exited()
	}
}

func (p *process) exited() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

func (p *process) signal(s syscall.Signal) { _ = p.cmd.Process.Signal(s) }

func (p *process) kill() {
	p.signal(syscall.SIGKILL)
	<-p.done
}

// collect returns the result of a process that has exited, and copies its output to the transcript.
func (c *connector) collect(p *process) result {
	r := result{exit: p.cmd.ProcessState.ExitCode(), stdout: p.stdout.String()}
	c.noteOffers(r.stdout + p.stderr.String())
	defer c.checkBreaks(r.stdout + p.stderr.String()) // a violation follows the output in the transcript
	defer c.checkAlarms(p)
	c.searches.tables += p.stderr.count(searchedTableLine)
	for line := range strings.Lines(r.stdout) {
		c.detail("    | %.1000s", strings.TrimRight(line, "\n"))
	}
	for line := range strings.Lines(p.stderr.String()) {
		if strings.Contains(line, `"level":"debug"`) {
			continue
		}
		c.detail("    ! %.2000s", strings.TrimRight(line, "\n"))
		var entry struct{ Level, Code, Found, Fix string }
		if json.Unmarshal([]byte(line), &entry) == nil && entry.Code != "" && entry.Level != "warn" && r.exit != 0 {
			r.code, r.found, r.fix = entry.Code, entry.Found, entry.Fix
		}
		if strings.HasPrefix(line, "panic: ") || strings.HasPrefix(line, "fatal error: ") {
			c.violate(crashed, "outboxd %s: %s", p.cmd.Args[1], strings.TrimSpace(line))
		}
	}
	return r
}
