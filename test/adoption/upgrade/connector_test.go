package upgrade

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
)

// mode is a delivery guarantee and a checkpoint store. Exactly-once delivery needs a topic.
type mode string

const (
	fileCheckpoint  mode = "at-least-once,file"
	topicCheckpoint mode = "at-least-once,topic"
	exactlyOnce     mode = "exactly-once,topic"
)

// crashDuplicates is the most events that one SIGKILL may duplicate: those delivered but not saved,
// those in flight, and the rest of a transaction at either end.
const crashDuplicates = 100 + 400 + 2*load.MaxTransaction

// setup is the configuration of one subtest.
type setup struct {
	service  string
	mode     mode
	settings []string // NAME=value
	// exclusive gives the subtest its own database server, whose binlog it may purge.
	exclusive bool
	// extra makes it an extra case even as the first of its group.
	extra bool
}

func (s setup) String() string {
	return strings.Join(append([]string{s.service, string(s.mode)}, s.settings...), ",")
}

// connector is an outbox with a connector that either binary can run.
type connector struct {
	*harness.Outbox
	t                 *testing.T
	dir               string // holds the checkpoint file
	released, current string
}

// rotation has groups of setups. The first setup of each group is a usual case, and the others are extra cases.
type rotation [][]setup

// shifted returns a rotation that is one turn ahead, for a second test that takes the other setups.
func (r rotation) shifted() (next rotation) {
	for _, group := range r {
		next = append(next, slices.Concat(group[1:], group[:1]))
	}
	return next
}

// forEachSetup is forEachTurn with every setup in a group of its own.
func forEachSetup(t *testing.T, setups []setup, test func(*testing.T, *connector)) {
	forEachTurn(t, slices.Collect(slices.Chunk(setups, 1)), test)
}

// forEachTurn runs test in parallel for each setup that belongs to this run.
func forEachTurn(t *testing.T, r rotation, test func(*testing.T, *connector)) {
	t.Parallel()
	cases := 0
	for _, group := range r {
		for i, s := range group {
			if !harness.SelectsCase(i == 0 && !s.extra) {
				continue
			}
			cases++
			t.Run(s.String(), func(t *testing.T) {
				t.Parallel()
				test(t, newConnector(t, s))
			})
		}
	}
	if cases == 0 {
		t.Skip("it has no extra cases")
	}
}

func newConnector(t *testing.T, s setup) *connector {
	t.Helper()
	c := &connector{t: t, dir: t.TempDir()}
	c.released, c.current = binaries(t)
	if s.exclusive {
		harness.Exclusive(t, s.service)
	}
	if s.mode == exactlyOnce {
		c.Outbox = harness.NewExactlyOnce(t, s.service, 3)
	} else {
		c.Outbox = harness.NewOutbox(t, s.service, 3)
	}
	if s.mode == fileCheckpoint {
		c.set("OUTBOXD_CHECKPOINT=file:checkpoint")
	}
	deadLetters := harness.Unique("dead-letters-")
	harness.DeleteTopicsLater(t, deadLetters)
	c.set("OUTBOXD_DEAD_LETTER_TOPIC="+deadLetters, "OUTBOXD_CHECKPOINT_MAX_EVENTS=100", "OUTBOXD_BUFFER_EVENTS=400")
	c.set(s.settings...)
	return c
}

// set changes the variables of the processes that start from now on.
func (c *connector) set(settings ...string) {
	for _, setting := range settings {
		name, value, _ := strings.Cut(setting, "=")
		c.Env[name] = value
	}
}

func (c *connector) start(binary string) *harness.Process {
	c.t.Helper()
	return harness.Start(c.t, harness.Command{Binary: binary, Env: c.Env, Dir: c.dir})
}

// command runs a command that must succeed against the running instance p, and returns its output.
func (c *connector) command(binary string, p *harness.Process, args ...string) string {
	c.t.Helper()
	env := maps.Clone(c.Env)
	env["OUTBOXD_HTTP_ADDR"] = strings.TrimPrefix(p.HTTP, "http://")
	cmd := harness.Start(c.t, harness.Command{Binary: binary, Args: args, Env: env, Dir: c.dir})
	if code := cmd.Wait(c.t); code != 0 {
		c.t.Fatalf("%s %v: exit code %d\n%s", binary, args, code, cmd.Stdout())
	}
	return cmd.Stdout()
}

// offline runs a command while no instance is running, requires its exit code, and returns the finished process.
func (c *connector) offline(binary string, exit int, args ...string) (p *harness.Process) {
	c.t.Helper()
	harness.Eventually(c.t, "the lease is free", func() bool {
		p = harness.Start(c.t, harness.Command{Binary: binary, Args: args, Env: c.Env, Dir: c.dir})
		return p.Wait(c.t) == 0 || !strings.Contains(p.Log(), "lease_held")
	})
	if code := p.Wait(c.t); code != exit {
		c.t.Fatalf("%s %v: exit code %d, want %d\n%s%s", binary, args, code, exit, p.Stdout(), p.Log())
	}
	return p
}

// expectOutput is offline for a command that must succeed and print want.
func (c *connector) expectOutput(binary, want string, args ...string) {
	c.t.Helper()
	if out := c.offline(binary, 0, args...).Stdout(); !strings.Contains(out, want) {
		c.t.Fatalf("%s %v: no %q in\n%s", binary, args, want, out)
	}
}

// startLoad commits events until the returned function is called.
func (c *connector) startLoad() (stop func()) {
	c.t.Helper()
	cfg := c.Load()
	cfg.PerSecond, cfg.Writers = 60, 2
	l, err := load.Start(c.t.Context(), c.DB.SQL(), cfg)
	if err != nil {
		c.t.Fatalf("load: %v", err)
	}
	c.t.Cleanup(func() { _, _ = l.Stop() })
	return func() {
		c.t.Helper()
		if _, err := l.Stop(); err != nil {
			c.t.Fatalf("load: %v", err)
		}
	}
}

// waitFor waits for a condition. It fails immediately if p exits, as p does when it cannot read the checkpoint.
func (c *connector) waitFor(p *harness.Process, what string, done func() bool) {
	c.t.Helper()
	harness.Eventually(c.t, what, func() bool {
		if !p.Running() {
			c.t.Fatalf("the connector exited while the test waited for %s", what)
		}
		return done()
	})
}

// savedPosition returns the position in p's checkpoint, or "" if p does not report one.
func savedPosition(p *harness.Process) string {
	positions, _ := p.Status()["positions"].(map[string]any)
	saved, _ := positions["saved"].(string)
	return saved
}
