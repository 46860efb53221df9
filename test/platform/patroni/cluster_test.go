package patroni

import (
	"context"
	"encoding/json"
	"net"
	"net/http"
	"net/url"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outboxd/outboxd/test/support/harness"
)

// cluster operates a Patroni cluster.
type cluster struct {
	t       *testing.T
	members []string // their service names are also their names in Patroni
}

func (c cluster) url(member string) *url.URL {
	c.t.Helper()
	u, err := url.Parse(harness.RequireEnv(c.t, "OUTBOXD_TEST_"+strings.ToUpper(member)))
	if err != nil {
		c.t.Fatal(err)
	}
	return u
}

// hosts returns the addresses of all members for a URL, beginning with that of first.
func (c cluster) hosts(first string) string {
	c.t.Helper()
	hosts := c.url(first).Host
	for _, member := range c.members {
		if member != first {
			hosts += "," + c.url(member).Host
		}
	}
	return hosts
}

// patronictl runs a command that needs no confirmation.
func (c cluster) patronictl(input string, args ...string) string {
	c.t.Helper()
	cmd := exec.CommandContext(context.WithoutCancel(c.t.Context()), harness.RequireEnv(c.t, "OUTBOXD_TEST_PATRONICTL"), append(args, "--force", "test")...)
	cmd.Env = []string{"PATRONI_ETCD3_HOST=" + c.url("etcd").Host, "HOME=" + c.t.TempDir()}
	cmd.Stdin = strings.NewReader(input)
	out, err := cmd.CombinedOutput()
	if err != nil {
		c.t.Fatalf("patronictl %s: %v\n%s", args, err, out)
	}
	return string(out)
}

// configure merges YAML into the dynamic configuration.
func (c cluster) configure(yaml string) {
	c.t.Helper()
	c.patronictl(yaml, "edit-config", "--quiet", "--apply", "-")
}

// act runs a command whose exit code does not show a failure.
func (c cluster) act(args ...string) {
	c.t.Helper()
	if out := c.patronictl("", args...); !strings.Contains(out, "Success") {
		c.t.Fatalf("patronictl %s:\n%s", args, out)
	}
}

type memberState struct{ Name, Role, State string }

// states asks the first member that responds for the state of all.
func (c cluster) states() []memberState {
	for _, member := range c.members {
		port, _ := strconv.Atoi(c.url(member).Port())
		request, _ := http.NewRequestWithContext(context.WithoutCancel(c.t.Context()), http.MethodGet, "http://"+net.JoinHostPort("127.0.0.1", strconv.Itoa(port+10))+"/cluster", nil)
		response, err := (&http.Client{Timeout: harness.Patience}).Do(request)
		if err != nil {
			continue
		}
		var body struct{ Members []memberState }
		err = json.NewDecoder(response.Body).Decode(&body)
		_ = response.Body.Close()
		if err == nil {
			return body.Members
		}
	}
	return nil
}

// await returns a running member that has the role and is not one of except.
func (c cluster) await(role string, except ...string) (name string) {
	c.t.Helper()
	harness.Eventually(c.t, "a member is "+role, func() bool {
		for _, m := range c.states() {
			if name = m.Name; m.Role == role && !slices.Contains(except, name) && c.holds(name, "SELECT pg_is_in_recovery() = $1", role != "leader") {
				return true
			}
		}
		return false
	})
	return name
}

// awaitAll waits until both standbys stream from the primary, and returns the primary.
func (c cluster) awaitAll() (primary string) {
	c.t.Helper()
	primary = c.await("leader")
	c.awaitQuery(primary, "both standbys are streaming", "SELECT count(*) = 2 FROM pg_stat_replication WHERE application_name = ANY($1) AND state = 'streaming'", c.members)
	harness.Eventually(c.t, "Patroni knows that they are", func() bool {
		return len(slices.DeleteFunc(c.states(), func(m memberState) bool { return m.State != "streaming" })) == 2
	})
	return primary
}

// query scans one row from a member.
func (c cluster) query(member string, into any, query string, args ...any) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(c.t.Context()), harness.Patience)
	defer cancel()
	conn, err := pgx.Connect(ctx, c.url(member).String())
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }()
	return conn.QueryRow(ctx, query, args...).Scan(into)
}

// exec runs statements on a member.
func (c cluster) exec(member, statements string) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), harness.Patience)
	defer cancel()
	conn, err := pgx.Connect(ctx, c.url(member).String())
	if err != nil {
		c.t.Fatal(err)
	}
	defer func() { _ = conn.Close(ctx) }()
	if _, err := conn.Exec(ctx, statements); err != nil {
		c.t.Fatalf("%s on %s: %v", statements, member, err)
	}
}

func (c cluster) holds(member, query string, args ...any) (result bool) {
	return c.query(member, &result, query, args...) == nil && result
}

func (c cluster) awaitQuery(member, what, query string, args ...any) {
	c.t.Helper()
	harness.Eventually(c.t, what+" on "+member, func() bool { return c.holds(member, query, args...) })
}

// switchover makes a standby the primary, and waits until the old primary follows it.
func (c cluster) switchover(to string) {
	c.t.Helper()
	c.act("switchover", "--leader", c.awaitAll(), "--candidate", to)
	if primary := c.awaitAll(); primary != to {
		c.t.Fatalf("%s is the primary, want %s", primary, to)
	}
}

// switchBack is switchover to a member that may not be the synchronous standby, which alone can take over.
func (c cluster) switchBack(to string) {
	c.t.Helper()
	c.awaitAll()
	if third := c.await("sync_standby"); third != to {
		harness.Ctl(c.t, "stop", third)
		c.await("sync_standby", third)
		harness.Ctl(c.t, "start", third)
	}
	c.switchover(to)
}

func (c cluster) makeAsynchronous() {
	c.t.Helper()
	c.configure("synchronous_mode: false")
	c.awaitQuery(c.await("leader"), "replication is asynchronous", "SELECT current_setting('synchronous_standby_names') = ''")
}

// stallReplication freezes the WAL senders that feed the standbys, as a slow network would. The caller kills the primary.
func (c cluster) stallReplication(primary string) {
	c.t.Helper()
	var pids []int
	if err := c.query(primary, &pids, "SELECT array_agg(pid) FROM pg_stat_replication WHERE application_name = ANY($1)", c.members); err != nil || len(pids) != 2 {
		c.t.Fatalf("WAL senders %v: %v", pids, err)
	}
	for _, pid := range pids {
		if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
			c.t.Fatal(err)
		}
	}
}

// failover kills the primary with its Patroni, and returns the new primary.
func (c cluster) failover(primary string) string {
	c.t.Helper()
	harness.Ctl(c.t, "kill", primary)
	return c.await("leader", primary)
}

// release removes the permanent slot, because Patroni could recreate it while the test's database is being dropped.
func (c cluster) release() {
	c.t.Helper()
	if c.t.Failed() {
		for _, member := range c.members {
			lines := harness.ServerLog(c.t, member)
			c.t.Logf("log of %s:\n%s", member, strings.Join(lines[max(0, len(lines)-40):], "\n"))
		}
	}
	c.configure("slots: null")
	c.awaitQuery(c.await("leader"), "Patroni has applied the change", "SELECT current_setting('hot_standby_feedback') = 'off'")
}
