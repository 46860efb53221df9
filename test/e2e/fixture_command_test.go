package e2e

import (
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/harness"
)

// run runs an outboxd command, requires the exit code want, and returns its standard output.
func (f *fixture) run(want int, args ...string) string {
	f.t.Helper()
	return f.runProcess(want, args...).Stdout()
}

// runProcess is like run but returns the exited process.
func (f *fixture) runProcess(want int, args ...string) *harness.Process {
	f.t.Helper()
	c := f.command()
	c.Args = args
	for deadline := time.Now().Add(10 * time.Second); ; {
		p := harness.Start(f.t, c)
		code := p.Wait(f.t)
		if code != want && strings.Contains(p.Log(), "lease_held") && time.Now().Before(deadline) {
			continue // the server releases the lease shortly after its holder exits
		}
		if code != want {
			f.t.Errorf("%s: exit code %d, want %d\n%s", strings.Join(args, " "), code, want, p.Stdout()+p.Log())
		}
		return p
	}
}

var setCommand = regexp.MustCompile("checkpoint set --to '?([^`']+)'?`")

// commandToken is the OUTBOXD_HTTP_TOKEN of these tests. It must not appear in any output.
const commandToken = "canary-the-acting-token"

// enableCommands sets a fixed HTTP address and a token, so that operator commands reach the running instance.
func (f *fixture) enableCommands() {
	f.env["OUTBOXD_HTTP_ADDR"], f.env["OUTBOXD_HTTP_TOKEN"] = harness.FreeAddr(f.t), commandToken
}

// waitState waits until /status reports the state, and returns the status.
func (f *fixture) waitState(p *harness.Process, state string) map[string]any {
	f.t.Helper()
	var status map[string]any
	harness.Eventually(f.t, "the state is "+state, func() bool {
		status = p.Status()
		return status["state"] == state
	})
	return status
}

// statusOnOneLine returns the output of `outboxd status`, whose line breaks depend on the length of random names.
func (f *fixture) statusOnOneLine() string {
	f.t.Helper()
	return strings.Join(strings.Fields(f.run(0, "status")), " ")
}

// waitHeld waits until the process is held with the error code, and checks that the probes, metrics and status command
// agree. It returns the summary from /status.
func (f *fixture) waitHeld(p *harness.Process, code string) (summary string) {
	f.t.Helper()
	status := f.waitState(p, "held")
	p.WaitCode(f.t, "/livez", http.StatusOK)
	p.WaitCode(f.t, "/readyz", http.StatusServiceUnavailable)
	if n, _ := p.Metric("outboxd_stopped", `code="`+code+`"`); n != 1 {
		f.t.Errorf("outboxd_stopped = %v, want 1", n)
	}
	summary, _ = status["sentence"].(string)
	out := f.run(0, "status")
	if !strings.Contains(summary, code) {
		f.t.Errorf("the summary lacks the code: %s", summary)
	}
	if !strings.Contains(out, "\nPublishing stopped: ") {
		f.t.Errorf("status does not say what happened:\n%s", out)
	}
	if !strings.Contains(out, "\n  outboxd ") {
		f.t.Errorf("status has no command on a line of its own:\n%s", out)
	}
	return summary
}

// printedFix returns the part of the last log line's fix that pattern matches.
func printedFix(t *testing.T, p *harness.Process, pattern string) string {
	t.Helper()
	lines := p.Lines()
	fix, _ := lines[len(lines)-1].Fields["fix"].(string)
	found := regexp.MustCompile(pattern).FindString(fix)
	if found == "" {
		t.Fatalf("no %s in %q", pattern, fix)
	}
	return found
}

// requireExit waits for p to exit with the given code. Its last log line must have the error code texts[0] and a fix,
// and must contain the remaining texts.
func requireExit(t *testing.T, p *harness.Process, exit int, texts ...string) {
	t.Helper()
	if code := p.Wait(t); code != exit {
		t.Errorf("exit code %d, want %d", code, exit)
	}
	lines := p.Lines()
	if len(lines) == 0 {
		t.Fatal("nothing was logged")
	}
	last := lines[len(lines)-1]
	if last.Fields == nil {
		t.Errorf("the last line is not JSON: %s", last.Text)
	}
	if code, _ := last.Fields["code"].(string); code != texts[0] {
		t.Errorf("the last line has code %q, want %q", code, texts[0])
	}
	if fix, _ := last.Fields["fix"].(string); fix == "" {
		t.Error("the last line has no fix")
	}
	for _, text := range texts[1:] {
		if !strings.Contains(last.Text, text) {
			t.Errorf("the last line does not contain %q: %s", text, last.Text)
		}
	}
}

// offlineEnv returns a valid environment whose servers do not exist, with settings overriding it.
func offlineEnv(t *testing.T, settings ...string) map[string]string {
	t.Helper()
	env := map[string]string{
		"OUTBOXD_SOURCE_URL":    "postgres://cdc:cdc-pw@" + harness.FreeAddr(t) + "/shop",
		"OUTBOXD_KAFKA_BROKERS": harness.FreeAddr(t),
	}
	for _, setting := range settings {
		name, value, _ := strings.Cut(setting, "=")
		env[name] = value
	}
	return env
}

// countWarnings returns the number of warnings that contain text.
func countWarnings(p *harness.Process, text string) (n int) {
	for _, l := range p.Lines() {
		if l.Level == "warn" && strings.Contains(l.Text, text) {
			n++
		}
	}
	return n
}

// commandWithArgs returns an outboxd command with the fixture's environment.
func (f *fixture) commandWithArgs(args ...string) harness.Command {
	c := f.command()
	c.Args = args
	return c
}
