package deployment

import (
	"os"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/sandbox"
)

// testTestcontainers runs the JUnit test of docs/events/spring-recipes.md, with the given image of outboxd.
func testTestcontainers(t *testing.T, e *engine, image string) {
	dir := inRepository(t, harness.Unique("bin/testcontainers-")) // where the sandbox can read it
	t.Cleanup(func() { must(t, os.RemoveAll(dir)) })
	classPath := harness.Output(t, inRepository(t, "test/adoption/spring/build"), dir, "testcontainers")
	local, jdk := sandbox.Runner{"env"}, ctl(t, "tool", "spring")+"/bin"
	source := dir + "/DepositTest.java"
	local.Write(t, source, strings.Replace(read(t, source), "outboxd:latest", image+":latest", 1))
	local.Run(t, jdk+"/javac", "-proc:none", "-cp", classPath, "-d", dir, source)

	out := e.host.Run(t, jdk+"/java", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", classPath,
		"org.junit.platform.console.ConsoleLauncher", "execute", "--select-class", "com.example.accounts.DepositTest")
	expect.Contains(t, "JUnit's output", out, "applied event 1", " 1 tests successful")
}
