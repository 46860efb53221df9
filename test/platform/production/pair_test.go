package production

import (
	"maps"
	"slices"
	"strings"

	"mvdan.cc/sh/v3/shell"

	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/support/harness"
)

// instance is a running outboxd.
type instance struct {
	*harness.Process
	underTest bool // not the release
	judged    int  // warnings that the test has seen already
}

// pair is the two instances of the connector.
type pair struct {
	*site
	active, standby *instance
}

// command starts a command line of the page. The instances share a host, so each has an HTTP address of its own.
func (s *site) command(binary, line string, env map[string]string) *harness.Process {
	s.t.Helper()
	all := map[string]string{"OUTBOXD_LOG_LEVEL": "info"}
	maps.Copy(all, env)
	words, err := shell.Fields(strings.TrimSpace(line), nil)
	require.NoError(s.t, line, err)
	return harness.Start(s.t, harness.Command{Binary: binary, Args: words[1:], Env: all, Dir: s.dir})
}

// run runs a command of the build under test, which must succeed without a warning.
func (s *site) run(line string, env map[string]string) {
	s.t.Helper()
	p := s.command(harness.BinaryPath(s.t), line, env)
	if code := p.Wait(s.t); code != 0 || len(p.Warnings()) > 0 || strings.Contains(p.Stdout(), "WARN") {
		s.t.Errorf("%s: exit code %d\n%s%s", strings.TrimSpace(line), code, p.Stdout(), p.Log())
	}
}

// start starts an instance. Package deployment runs the systemd unit.
func (s *site) start(binary string, env map[string]string) *instance {
	s.t.Helper()
	return &instance{
		Process:   s.command(binary, "outboxd run --env-file outboxd.env", env),
		underTest: binary == harness.BinaryPath(s.t),
	}
}

// expectNoWarning fails the test if the build under test has logged a warning since the last call, other than one whose
// message is allowed.
func (s *site) expectNoWarning(i *instance, allowed ...string) {
	s.t.Helper()
	warnings := i.Warnings()
	for _, line := range warnings[i.judged:] {
		if i.underTest && !slices.Contains(allowed, line.Msg) {
			s.t.Errorf("a warning of a healthy instance: %s", line.Text)
		}
	}
	i.judged = len(warnings)
}

func (s *site) stop(i *instance) {
	s.t.Helper()
	i.Stop(s.t)
	s.expectNoWarning(i)
}

// startBoth starts two instances at once. Either may become the active one.
func (p *pair) startBoth(binary string) {
	p.t.Helper()
	p.active, p.standby = p.start(binary, nil), p.start(binary, nil)
}

// awaitState waits until an instance is in a state that only the lease's holder has, and takes it for the active one.
func (p *pair) awaitState(state string) {
	p.t.Helper()
	harness.Eventually(p.t, "an instance is "+state, func() bool {
		if p.standby.Status()["state"] == state {
			p.active, p.standby = p.standby, p.active
		}
		return p.active.Status()["state"] == state
	})
}

// awaitRoles waits until one instance is active, and the other could take over.
func (p *pair) awaitRoles() {
	p.t.Helper()
	p.awaitState("active")
	p.active.WaitActive(p.t)
	p.standby.WaitReady(p.t)
}

// replaceStandby starts a binary in place of the standby.
func (p *pair) replaceStandby(binary string) {
	p.t.Helper()
	p.stop(p.standby)
	p.standby = p.start(binary, map[string]string{"OUTBOXD_LOG_LEVEL": "debug"})
	p.standby.WaitReady(p.t)
}

// takeOver lets the standby take over from an instance that has ended, and starts a binary as the new standby.
func (p *pair) takeOver(binary string) {
	p.t.Helper()
	p.active = p.standby
	p.active.WaitActive(p.t)
	p.standby = p.start(binary, nil)
	p.standby.WaitReady(p.t)
}

func (p *pair) newWarnings() []harness.Line {
	return slices.Concat(p.active.Warnings()[p.active.judged:], p.standby.Warnings()[p.standby.judged:])
}

// recoverUnattended starts both instances after their log was lost, and expects no warning but that of the recovery.
func (p *pair) recoverUnattended() {
	p.t.Helper()
	const recovered = "recovered from a lost position"
	p.startBoth(harness.BinaryPath(p.t))
	harness.Eventually(p.t, "an instance has recovered or given up", func() bool { return len(p.newWarnings()) > 0 })
	if first := p.newWarnings()[0]; first.Msg != recovered {
		p.t.Fatalf("the recovery has failed: %s", first.Text)
	}
	p.awaitRoles()
	p.expectNoWarning(p.active, recovered)
	p.expectNoWarning(p.standby, recovered)
}

// expectHealthy runs the page's check, status and verify, and reads both logs.
func (p *pair) expectHealthy() {
	p.t.Helper()
	commands := p.page.Blocks(p.t, "First start", "sh")
	status, verify := commands[1], commands[2]
	p.run(p.page.Blocks(p.t, "Check", "sh")[0], nil)
	p.run(status, map[string]string{"OUTBOXD_HTTP_ADDR": strings.TrimPrefix(p.active.HTTP, "http://")})
	p.run(verify, nil)
	p.expectNoWarning(p.active)
	p.expectNoWarning(p.standby)
}
