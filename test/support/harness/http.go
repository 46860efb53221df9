package harness

import (
	"bufio"
	"encoding/json"
	"io"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"
)

// client disables compression, so that polling costs the process little CPU.
var client = http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{DisableCompression: true}}

// Get requests a path from the process's HTTP server. The code is 0 if the request fails.
func (p *Process) Get(path string) (code int, body string) {
	resp, err := client.Get(p.HTTP + path)
	if err != nil {
		return 0, ""
	}
	defer func() { _ = resp.Body.Close() }()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		return 0, ""
	}
	if found := p.canaries.find(string(b)); found != "" {
		p.mu.Lock()
		p.httpLeak = path + ": " + found
		p.mu.Unlock()
	}
	return resp.StatusCode, string(b)
}

// WaitReady waits until /readyz returns 200, as it does for a healthy active instance and for a standby.
func (p *Process) WaitReady(t testing.TB) { t.Helper(); p.WaitCode(t, "/readyz", http.StatusOK) }

// WaitActive waits until the process is active and ready.
func (p *Process) WaitActive(t testing.TB) {
	t.Helper()
	p.WaitCode(t, "/readyz?role=active", http.StatusOK)
}

// WaitCaughtUp waits until the instance has delivered all that it found in the log. That a consumer has seen every event
// does not show this: after a rejection they are sent again, and a stop halfway leaves a key ending with an earlier one.
func (p *Process) WaitCaughtUp(t testing.TB) {
	t.Helper()
	Eventually(t, "the instance is caught up", func() bool { return p.Status()["caught_up"] == true })
}

// WaitCode waits until path returns the status code want. It stops the test if the process exits first.
func (p *Process) WaitCode(t testing.TB, path string, want int) {
	t.Helper()
	var code int
	var body string
	err := await(t, func() bool {
		code, body = p.Get(path)
		return code == want || p.exited()
	})
	if err != nil {
		t.Fatalf("GET %s = %d %.300q, want %d: %v", path, code, body, want, err)
	}
	if code != want {
		t.Fatalf("GET %s never returned %d: the process ended with %s", path, want, p.Ending())
	}
}

// Status returns the decoded /status response, or nil if the request fails.
func (p *Process) Status() map[string]any {
	_, body := p.Get("/status")
	var status map[string]any
	_ = json.Unmarshal([]byte(body), &status)
	return status
}

// Metric sums the samples of a metric that have all the given labels, each written as `code="foreign"`. ok is false if
// no sample matches.
func (p *Process) Metric(name string, labels ...string) (sum float64, ok bool) {
	_, body := p.Get("/metrics")
	lines := bufio.NewScanner(strings.NewReader(body))
	lines.Buffer(nil, 1<<20)
next:
	for lines.Scan() {
		line := lines.Text()
		rest, hasPrefix := strings.CutPrefix(line, name)
		nameEnds := strings.HasPrefix(rest, "{") || strings.HasPrefix(rest, " ")
		if !hasPrefix || !nameEnds {
			continue
		}
		for _, l := range labels {
			if !strings.Contains(rest, l) {
				continue next
			}
		}
		v, err := strconv.ParseFloat(line[strings.LastIndexByte(line, ' ')+1:], 64)
		if err != nil {
			continue
		}
		sum += v
		ok = true
	}
	return sum, ok
}
