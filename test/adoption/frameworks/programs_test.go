package frameworks

import (
	"path/filepath"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// These functions build a program outside the checkout and return its command line. They download the runtime
// and the libraries if necessary.

func goProgram(t *testing.T, name string) []string {
	t.Helper()
	binary := filepath.Join(t.TempDir(), name)
	harness.Output(t, "go", "-C", name, "build", "-o", binary)
	return []string{binary}
}

func javaProgram(t *testing.T, name string) []string {
	t.Helper()
	tool, classes := harness.Output(t, "../../support/services/ctl", "tool", name), t.TempDir()
	sources, err := filepath.Glob(name + "/*.java")
	if err != nil {
		t.Fatal(err)
	}
	libs := tool + "/libs/*"
	harness.Output(t, tool+"/bin/javac", append([]string{"-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp", libs, "-d", classes}, sources...)...)
	return []string{ // the options shorten the start
		tool + "/bin/java", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData", "-cp", classes + ":" + libs, "com.example.order.Main",
	}
}

func script(t *testing.T, name, interpreter, file string) []string {
	t.Helper()
	path, err := filepath.Abs(filepath.Join(name, file))
	if err != nil {
		t.Fatal(err)
	}
	return []string{harness.Output(t, "../../support/services/ctl", "tool", name) + "/bin/" + interpreter, path}
}
