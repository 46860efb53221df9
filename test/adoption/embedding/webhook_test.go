// Package embedding tests examples/webhook, a separate module that runs a connector with its own sink.
package embedding

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"testing"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
)

func TestMain(m *testing.M) { harness.Main(m) }

// flakyEndpoint fails its first request and every tenth one after it, and stores the events of the others.
type flakyEndpoint struct {
	mu       sync.Mutex
	requests int
	records  []checker.Record
}

func (e *flakyEndpoint) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	e.mu.Lock()
	defer e.mu.Unlock()
	var batch []checker.Record
	e.requests++
	if err := json.NewDecoder(request.Body).Decode(&batch); err != nil || e.requests%10 == 1 {
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	for _, r := range batch {
		r.Partitions, r.Offset = 1, int64(len(e.records))
		e.records = append(e.records, r)
	}
}

func (e *flakyEndpoint) check(events []checker.Event) *checker.Report {
	e.mu.Lock()
	defer e.mu.Unlock()
	return checker.Check(events, slices.Clone(e.records))
}

func TestOwnSinkReceivesEveryEventInOrder(t *testing.T) {
	binary := filepath.Join(t.TempDir(), "webhook")
	if out, err := exec.Command("go", "-C", "../../../examples/webhook", "build", "-o", binary, ".").CombinedOutput(); err != nil {
		t.Fatalf("build the example: %v\n%s", err, out)
	}
	for _, service := range []string{"postgres", "mysql"} {
		t.Run(service, func(t *testing.T) {
			t.Parallel()
			if service == "postgres" { // creating a slot waits for every open transaction on the server
				harness.Exclusive(t, service)
			}
			db := harness.NewDatabase(t, service)
			db.CreateOutbox(t, harness.Plain)
			endpoint := &flakyEndpoint{}
			server := httptest.NewServer(endpoint)
			defer server.Close()
			command := harness.Command{Binary: binary, Dir: t.TempDir(), Env: map[string]string{"OUTBOXD_SOURCE_URL": db.URL("cdc"), "WEBHOOK_URL": server.URL}}
			commit := func() []checker.Event {
				if _, err := load.Run(t.Context(), db.SQL(), load.Config{Events: 100, Types: []string{"order"}, Table: harness.Plain.Load(), Dialect: db.Dialect()}); err != nil {
					t.Fatal(err)
				}
				return db.CommittedEvents(t, checker.Outbox)
			}
			await := func(events []checker.Event) {
				harness.Eventually(t, "every event has arrived", func() bool { return endpoint.check(events).Missing.Count == 0 })
			}

			p := harness.Start(t, command)
			p.WaitActive(t)
			await(commit())
			p.Kill()
			events := commit()
			p = harness.Start(t, command)
			await(events)
			p.Stop(t)

			if report := endpoint.check(events); !report.OK() {
				t.Error(report)
			}
			if out := p.Stdout(); !regexp.MustCompile(`^delivered [1-9]\d* events, checkpoint [0-9A-Fa-f-]+[/:]`).MatchString(out) {
				t.Errorf("the example printed %q, want a count and an LSN or GTID set", out)
			}
		})
	}
}
