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

	"github.com/outboxd/outboxd/test/harness"
)

// TestMain is the demo itself where the test below starts it, also as the user that the demo changes to.
func TestMain(m *testing.M) {
	if os.Getenv("DEMO_OF_A_TEST") != "" {
		main()
	}
	harness.Main(m)
}

// What it prints is all that a newcomer needs to see an event of his own come out, and on the page.
func TestTry(t *testing.T) {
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
		if strings.Contains(line, "got event") {
			if !strings.HasSuffix(line, `got event 1: key 1, OrderPlaced, {"total": 42}`) {
				t.Error(line)
			}
			harness.Eventually(t, "the page tells of it", func() bool {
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
		t.Errorf("it ended with %v", err)
	}
}
