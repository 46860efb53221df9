package main

import (
	"bufio"
	"io"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// TestMain runs the demo when the test below starts this binary, and again after the demo drops root.
func TestMain(m *testing.M) {
	if os.Getenv("DEMO_OF_A_TEST") != "" {
		main()
	}
	harness.Main(m)
}

// Following the printed instructions publishes an event, which the status page then reports.
func TestTryPublishesPastedEvent(t *testing.T) {
	t.Parallel()
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-try")
	cmd.Env = append(os.Environ(), "DEMO_OF_A_TEST=yes", "OUTBOXD_TEST_BINARY="+harness.BinaryPath(t))
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	page := ""
	for lines := bufio.NewScanner(out); lines.Scan(); {
		line := lines.Text()
		if url := regexp.MustCompile(`http://\S+`).FindString(line); url != "" {
			page = url
		}
		if strings.HasPrefix(line, "INSERT") {
			if _, err := io.WriteString(in, line+"\n"); err != nil {
				t.Fatal(err)
			}
		}
		if strings.Contains(line, "received event") {
			if !strings.HasSuffix(line, `received event 1: key 1, OrderPlaced, {"total": 42}`) {
				t.Errorf("unexpected record: %s", line)
			}
			harness.Eventually(t, "the status reports the event", func() bool {
				a, err := http.Get(page + "status")
				if err != nil {
					t.Fatal(err)
				}
				defer a.Body.Close()
				status, err := io.ReadAll(a.Body)
				return err == nil && strings.Contains(string(status), `"delivered": 1`)
			})
			if err := cmd.Process.Signal(os.Interrupt); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := cmd.Wait(); err != nil {
		t.Errorf("demo exited with %v", err)
	}
}
