package examples

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// programs holds the command lines of one language's example.
type programs struct{ producer, consumer []string }

// build prepares the example of a language outside the checkout. It downloads the runtime and the libraries if necessary.
func build(t *testing.T, language string) programs {
	t.Helper()
	source, out := filepath.Join(checkout(t), "examples", language), t.TempDir()
	if language == "go" {
		harness.Output(t, "go", "-C", source, "build", "-o", out, "./...")
		return programs{[]string{out + "/producer"}, []string{out + "/consumer"}}
	}
	tool := harness.Output(t, filepath.Join(checkout(t), "test/support/services/ctl"), "tool", language)
	runtime := filepath.Join(tool, "bin", language)
	switch language {
	case "python":
		return programs{[]string{runtime, source + "/producer.py"}, []string{runtime, source + "/consumer.py"}}
	case "java":
		libs := tool + "/libs/*"
		harness.Output(t, tool+"/bin/javac", "-cp", libs, "-d", out, source+"/Producer.java", source+"/Consumer.java")
		return programs{javaCommand(runtime, out+":"+libs, "Producer"), javaCommand(runtime, out+":"+libs, "Consumer")}
	case "node": // Node finds node_modules only beside the source, so a copy is run
		harness.Output(t, "cp", source+"/producer.ts", source+"/consumer.ts", source+"/package.json", out)
		if err := os.Symlink(tool+"/node_modules", out+"/node_modules"); err != nil {
			t.Fatal(err)
		}
		return programs{[]string{runtime, out + "/producer.ts"}, []string{runtime, out + "/consumer.ts"}}
	default:
		return programs{producer: []string{runtime, source + "/producer.php"}}
	}
}

// javaCommand returns a command line with options that shorten the start.
func javaCommand(java, classPath, class string) []string {
	return []string{java, "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData", "-cp", classPath, class}
}

func start(t *testing.T, command []string, env map[string]string) *harness.Process {
	t.Helper()
	return harness.Start(t, harness.Command{Binary: command[0], Args: command[1:], Env: env})
}

// checkout returns the root of the repository.
func checkout(t *testing.T) string {
	t.Helper()
	root, err := filepath.Abs("../../..")
	if err != nil {
		t.Fatal(err)
	}
	return root
}
