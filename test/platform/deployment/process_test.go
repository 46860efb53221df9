package deployment

import (
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/sandbox"
)

// These functions ask the kernel about a process, given as its directory in /proc. An engine or a unit can accept a
// limit and not apply it.

func requireUnprivileged(t *testing.T, host sandbox.Runner, process string) {
	t.Helper()
	status := host.Run(t, "cat", process+"/status")
	for _, want := range []string{`Name:\toutboxd`, `Uid:(\t[1-9]\d*){4}`, `Gid:(\t[1-9]\d*){4}`, `CapBnd:\t0+`, `NoNewPrivs:\t1`, `Seccomp:\t2`} {
		if !regexp.MustCompile("(?m)^" + want + "$").MatchString(status) {
			t.Errorf("the process's status has no line %s:\n%s", want, status)
		}
	}
}

// mountOptions returns the options of the mount in which the process finds path.
func mountOptions(t *testing.T, host sandbox.Runner, process, path string) (options string) {
	t.Helper()
	var longest string
	for line := range strings.Lines(host.Run(t, "cat", process+"/mountinfo")) {
		fields := strings.Fields(line)
		point := strings.TrimSuffix(fields[4], "/") + "/"
		if strings.HasPrefix(path+"/", point) && len(point) >= len(longest) {
			longest, options = point, fields[5]
		}
	}
	return options
}

func memoryLimit(t *testing.T, host sandbox.Runner, process string) string {
	t.Helper()
	groups := host.Run(t, "cat", process+"/cgroup")
	if version1 := regexp.MustCompile(`(?m)^\d+:memory:(.*)$`).FindStringSubmatch(groups); version1 != nil {
		return host.Run(t, "cat", "/sys/fs/cgroup/memory"+version1[1]+"/memory.limit_in_bytes")
	}
	return host.Run(t, "cat", "/sys/fs/cgroup"+strings.TrimPrefix(groups, "0::")+"/memory.max")
}
