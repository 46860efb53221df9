package deployment

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/support/harness"
)

// testTestcontainers runs the JUnit test of docs/events/spring-recipes.md, with the given image of outboxd.
func testTestcontainers(t *testing.T, e *engine, image string) {
	dir := inRepository(t, harness.Unique("bin/testcontainers-")) // where the sandbox can read it
	t.Cleanup(func() { must(t, os.RemoveAll(dir)) })
	classPath := harness.Output(t, inRepository(t, "test/adoption/spring/build"), dir, "testcontainers")
	local, jdk := runner{"env"}, ctl(t, "tool", "spring")+"/bin"
	source := dir + "/DepositTest.java"
	recipe := read(t, source)
	local.write(t, source, strings.Replace(recipe, "outboxd:latest", image+":latest", 1))
	local.run(t, jdk+"/javac", "-proc:none", "-cp", classPath, "-d", dir, source, "testdata/stand-in/StandIns.java")

	client := e.client
	if e.isPodman {
		local.write(t, dir+"/META-INF/services/org.testcontainers.core.CreateContainerCmdModifier", "StandIns")
		for _, server := range regexp.MustCompile(`Container\("(.+)"\)`).FindAllStringSubmatch(recipe, -1) {
			e.cli.run(t, "tag", "stand-in", server[1])
		}
		client = client.with("TESTCONTAINERS_RYUK_DISABLED=true", "TESTCONTAINERS_CHECKS_DISABLE=true") // they need images
	}
	out := client.run(t, jdk+"/java", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", classPath,
		"org.junit.platform.console.ConsoleLauncher", "execute", "--select-class", "com.example.accounts.DepositTest")
	expect.Contains(t, "JUnit's output", out, "applied event 1", " 1 tests successful")
}
