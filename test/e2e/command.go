package e2e

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/display"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// Run runs an outboxd command, requires the exit code want, and returns its standard output.
func (f *Fixture) Run(want int, args ...string) string {
	f.T.Helper()
	return f.RunProcess(want, args...).Stdout()
}

// RunProcess is like Run but returns the exited process.
func (f *Fixture) RunProcess(want int, args ...string) *harness.Process {
	f.T.Helper()
	c := f.Command()
	c.Args = args
	for deadline := time.Now().Add(10 * time.Second); ; {
		p := harness.Start(f.T, c)
		code := p.Wait(f.T)
		if code != want && strings.Contains(p.Log(), "lease_held") && time.Now().Before(deadline) {
			continue // the server releases the lease shortly after its holder exits
		}
		if code != want {
			f.T.Errorf("%s: exit code %d, want %d\n%s", strings.Join(args, " "), code, want, p.Stdout()+p.Log())
		}
		return p
	}
}

var SetCommand = regexp.MustCompile("checkpoint set --to '?([^`']+)'?`")

// CommandToken is the OUTBOXD_HTTP_TOKEN of these tests. It must not appear in any output.
const CommandToken = "canary-the-acting-token"

// EnableCommands sets a fixed HTTP address and a token, so that operator commands reach the running instance.
func (f *Fixture) EnableCommands() {
	f.Env["OUTBOXD_HTTP_ADDR"], f.Env["OUTBOXD_HTTP_TOKEN"] = harness.FreeAddr(f.T), CommandToken
}

// WaitState waits until /status reports the state, and returns the status.
func (f *Fixture) WaitState(p *harness.Process, state string) map[string]any {
	f.T.Helper()
	var status map[string]any
	harness.Eventually(f.T, "the state is "+state, func() bool {
		status = p.Status()
		return status["state"] == state
	})
	return status
}

// StatusOnOneLine returns the output of `outboxd status`, whose line breaks depend on the length of random names.
func (f *Fixture) StatusOnOneLine() string {
	f.T.Helper()
	return strings.Join(strings.Fields(f.Run(0, "status")), " ")
}

var commandOnItsLine = regexp.MustCompile(`(?m)^  (OUTBOXD_\w+=\S+ )*outboxd `)

// WaitHeld waits until the process is held with the error code, and checks that the probes, metrics and status command
// agree. It returns the summary from /status.
func (f *Fixture) WaitHeld(p *harness.Process, code string) (summary string) {
	f.T.Helper()
	status := f.WaitState(p, "held")
	p.WaitCode(f.T, "/livez", http.StatusOK)
	p.WaitCode(f.T, "/readyz", http.StatusServiceUnavailable)
	if n, _ := p.Metric("outboxd_stopped", `code="`+code+`"`); n != 1 {
		f.T.Errorf("outboxd_stopped = %v, want 1", n)
	}
	summary, _ = status["sentence"].(string)
	out := f.Run(0, "status")
	if !strings.Contains(summary, code) {
		f.T.Errorf("the summary lacks the code: %s", summary)
	}
	if !strings.HasPrefix(out, "Publishing stopped: ") {
		f.T.Errorf("status does not say what happened:\n%s", out)
	}
	if !commandOnItsLine.MatchString(out) {
		f.T.Errorf("status has no command on a line of its own:\n%s", out)
	}
	return summary
}

// PrintedFix returns the part of the last log line's fix that pattern matches.
func PrintedFix(t *testing.T, p *harness.Process, pattern string) string {
	t.Helper()
	lines := slices.DeleteFunc(slices.Clone(p.Lines()), func(l harness.Line) bool { return l.Fields["level"] == "debug" }) // a held instance goes on logging those
	fix := fixOf(lines[len(lines)-1].Fields)
	found := regexp.MustCompile(pattern).FindString(fix)
	if found == "" {
		t.Fatalf("no %s in %q", pattern, fix)
	}
	if strings.HasPrefix(pattern, "OUTBOXD_") { // a setting is returned as outboxd would get it
		return configtest.Pasted(t, found, "OUTBOXD_POSTGRES_MESSAGE_PREFIX=any")[0] // a prefix allows OUTBOXD_TABLES=none
	}
	return found
}

// fixOf returns the fix of a log line, without the pointer to `outboxd help`.
func fixOf(fields map[string]any) string {
	fix, _ := fields["fix"].(string)
	fix, _, _ = strings.Cut(fix, display.Pointer(""))
	return strings.TrimSpace(fix)
}

// RequireExit waits for p to exit with the given code. Its last log line must have the error code texts[0] and a fix,
// and must contain the remaining texts.
func RequireExit(t *testing.T, p *harness.Process, exit int, texts ...string) {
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
	if fixOf(last.Fields) == "" {
		t.Error("the last line has no fix")
	}
	for _, text := range texts[1:] {
		if !strings.Contains(last.Text, text) {
			t.Errorf("the last line does not contain %q: %s", text, last.Text)
		}
	}
}

// OfflineEnv returns a valid environment whose servers do not exist, with settings overriding it.
func OfflineEnv(t *testing.T, settings ...string) map[string]string {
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

// CountWarnings returns the number of warnings that contain text.
func CountWarnings(p *harness.Process, text string) (n int) {
	for _, l := range p.Lines() {
		if l.Level == "warn" && strings.Contains(l.Text, text) {
			n++
		}
	}
	return n
}

// CommandWithArgs returns an outboxd command with the fixture's environment.
func (f *Fixture) CommandWithArgs(args ...string) harness.Command {
	c := f.Command()
	c.Args = args
	return c
}

// RunWhenLeaseFree runs a command, retrying while the held instance briefly has the lease for a retry.
func (f *Fixture) RunWhenLeaseFree(args ...string) {
	f.T.Helper()
	harness.Eventually(f.T, strings.Join(args, " "), func() bool {
		c := f.Command()
		c.Args = args
		p := harness.Start(f.T, c)
		code := p.Wait(f.T)
		if code != 0 && !strings.Contains(p.Log(), "lease_held") {
			f.T.Fatalf("exit code %d: %s", code, p.Log())
		}
		return code == 0
	})
}

const (
	RolloutProbe    = "/readyz?for=rollout"
	CouldNotPublish = "could not publish if it took over"
)

// WaitCause waits until the status, which the page shows, and /readyz both name a cause.
func WaitCause(t *testing.T, p *harness.Process, cause string) {
	t.Helper()
	var last string
	harness.Eventually(t, fmt.Sprintf("the status and /readyz say %q", cause), func() bool {
		status := p.Status()
		headline, _ := status["headline"].(string)
		if gist := headline[:min(len(headline), len("Publishing, "))]; gist != last {
			last = gist
			t.Logf("%s %v", headline, status["detail"])
		}
		_, ready := p.Get("/readyz")
		return strings.HasPrefix(headline, cause) && strings.Contains(ready, cause)
	})
}

// RequireSkipAudit requires that p logs an audit line for skipping the oversized event e.
func (f *Fixture) RequireSkipAudit(p *harness.Process, e checker.Event) {
	f.T.Helper()
	line, _ := p.WaitLog(f.T, `"audit"`, 0)
	for _, part := range []string{`"action":"skip"`, `event \"` + string(e.ID) + `\" of`, `"before":"refused: too_large"`, `"after":"skip"`, `"reason":"known"`} {
		if !strings.Contains(line.Text, part) {
			f.T.Errorf("the audit line does not contain %s: %s", part, line.Text)
		}
	}
}

func RequireText(t *testing.T, output, text string, want bool) {
	t.Helper()
	if strings.Contains(output, text) != want {
		t.Errorf("%q is present: %t, want %t\n%s", text, !want, want, output)
	}
}

// SlotsAndPublications lists the slots and publications of a Postgres database.
func (f *Fixture) SlotsAndPublications() string {
	f.T.Helper()
	if !f.IsPostgres() {
		return ""
	}
	return f.QueryString(`SELECT coalesce(string_agg(o, ', ' ORDER BY o), '') FROM (
		SELECT 'slot ' || slot_name FROM pg_replication_slots WHERE database = current_database() AND NOT temporary
		UNION ALL SELECT 'publication ' || pubname FROM pg_publication) objects(o)`)
}

// RequireTornDown runs a teardown that must succeed and leave only the given objects, and returns its process.
func (f *Fixture) RequireTornDown(left string, args ...string) *harness.Process {
	f.T.Helper()
	p := f.RunProcess(0, append([]string{"teardown", "--yes"}, args...)...)
	if got, show := f.SlotsAndPublications(), f.Run(0, "checkpoint", "show"); got != left || !strings.HasPrefix(show, "no checkpoint") {
		f.T.Fatalf("after the teardown there are %q, want %q, and %s\n%s", got, left, show, p.Stdout())
	}
	return p
}
