package harness

import (
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// shared lists the services that test/run starts once for all packages.
var shared = []string{
	"kafka", "postgres", "postgres-timestamps", "mysql", "mysql-nogtid", "mariadb", "mariadb-defaults",
}

// requireUnshared stops the test before an action on a server that other tests use.
func requireUnshared(t testing.TB, service, action string) {
	t.Helper()
	if exclusive.all(t)[service] == nil && slices.Contains(shared, strings.TrimSuffix(service, "-standby")) {
		t.Fatalf("%s on %s would disturb other tests: call harness.Exclusive first", action, service)
	}
}

// Ctl runs an action of test/support/services/ctl on a service: start, stop, kill, freeze, thaw, move, upgrade or discard.
// A shared service, or its standby, must be Exclusive first. It returns what ctl printed.
func Ctl(t testing.TB, action, service string) string {
	t.Helper()
	requireUnshared(t, service, "ctl "+action)
	out := runCtl(t, action, service)
	now := time.Now()
	lastCtl.Store(&now)
	return out
}

// lastCtl is when Ctl last returned.
var lastCtl atomic.Pointer[time.Time]

func ctlRanWithin(d time.Duration) bool {
	last := lastCtl.Load()
	return last != nil && time.Since(*last) <= d
}

// ServerLog returns the lines that a service has logged since it started.
func ServerLog(t testing.TB, service string) []string {
	t.Helper()
	return strings.Split(runCtl(t, "log", service), "\n")
}

// ServerPIDs returns the ID of a service's main process, or of each member's if the service is a cluster.
func ServerPIDs(t testing.TB, service string) (pids []int) {
	t.Helper()
	for field := range strings.FieldsSeq(runCtl(t, "pid", service)) {
		pid, err := strconv.Atoi(field)
		if err != nil {
			t.Fatalf("process ID of %s: %v", service, err)
		}
		pids = append(pids, pid)
	}
	return pids
}

func runCtl(t testing.TB, action, service string) string {
	t.Helper()
	RequireEnv(t, "OUTBOXD_TEST_CTL")
	var env []string
	for _, name := range []string{"OUTBOXD_TEST_MYSQL_OPTIONS", "OUTBOXD_TEST_KAFKA_SETTINGS", "OUTBOXD_TEST_STOCK"} {
		if value, ok := variables.all(t)[name]; ok {
			env = append(env, name+"="+value)
		}
	}
	if s := exclusive.all(t)[service]; s != nil {
		env = append(env, s.env...)
	}
	out, err := ctl(env, action, service)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// address returns the host:port of a service.
func address(t testing.TB, service string) string {
	t.Helper()
	return hostPort(RequireEnv(t, variable(service)))
}

// RestartOnCleanup makes sure that the service is running again at the end of the test.
func RestartOnCleanup(t testing.TB, service string) {
	t.Helper()
	t.Cleanup(func() { Ctl(t, "start", service) })
}
