package spring

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/support/harness"
)

func TestCommandThatTryPrintsRunsTheExample(t *testing.T) {
	t.Parallel()
	demo := t.TempDir() + "/demo"
	harness.Output(t, "go", "build", "-o", demo, "../../demo")
	for _, server := range []string{"postgres", "mysql"} {
		t.Run(server, func(t *testing.T) {
			try := startTry(t, demo, server)
			maven, _ := try.WaitLog(t, "spring-boot:run", 0)
			curl, _ := try.WaitLog(t, "curl ", 0)
			expect.Contains(t, "the page", string(harness.ReadPage(t, "events/spring.md")), curl.Text)

			app := startMaven(t, maven.Text)
			answer := harness.Output(t, "sh", "-c", strings.Replace(curl.Text, "127.0.0.1:8080", app.addr, 1))
			expect.Equal(t, "the answer", answer, `{"account":"alice","amount":42,"balance":42}`)
			app.WaitLog(t, "applied event 1", 0)
			expect.Equal(t, "whether the service has logged an error", app.hasLogged("ERROR"), false)
		})
	}
}

// startTry runs the program of make try. It gets the test's environment, which it may need to download Postgres.
func startTry(t *testing.T, demo, server string) *harness.Process {
	t.Helper()
	command := []string{demo, "-try", "-binary", harness.BinaryPath(t)}
	if server == "mysql" {
		harness.Disposable(t, server)
		command = append(command, "-mysql", harness.NewMySQL(t, server).Addr())
	}
	env := map[string]string{}
	for _, entry := range os.Environ() {
		name, value, _ := strings.Cut(entry, "=")
		env[name] = value
	}
	p := start(t, env, command...)
	stopWithChildren(t, p)
	return p
}

// startMaven runs a command line beside a copy of the example, because Maven writes into the project.
func startMaven(t *testing.T, line string) service {
	t.Helper()
	root, addr := t.TempDir(), harness.FreeAddr(t)
	expect.NoError(t, "copy the example", os.CopyFS(root+"/examples/spring", os.DirFS(checkout+"examples/spring")))
	_, port, _ := strings.Cut(addr, ":")
	p := start(t, map[string]string{"SERVER_PORT": port, "JAVA_TOOL_OPTIONS": fastStart},
		"sh", "-c", `cd "$1" && PATH=$2/run:$PATH exec env `+line, "sh", root, harness.Output(t, ctl, "tool", "spring"))
	stopWithChildren(t, p)
	p.WaitLog(t, started, 0)
	return service{p, addr}
}

// stopWithChildren lets a process end its children after the test. The harness would kill it, and leave them running.
func stopWithChildren(t *testing.T, p *harness.Process) {
	t.Cleanup(func() {
		p.Signal(syscall.SIGTERM)
		p.Wait(t)
	})
}
