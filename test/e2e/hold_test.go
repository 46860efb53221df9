package e2e

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/checker"
	"github.com/outboxd/outboxd/test/harness"
)

// commandToken is the OUTBOXD_HTTP_TOKEN of these tests. It must not appear in any output.
const commandToken = "canary-the-acting-token"

// enableCommands sets a fixed HTTP address and a token, so that operator commands reach the running instance.
func (f *fixture) enableCommands() {
	f.env["OUTBOXD_HTTP_ADDR"], f.env["OUTBOXD_HTTP_TOKEN"] = harness.FreeAddr(f.t), commandToken
}

// waitState waits until /status reports the state, and returns the status.
func (f *fixture) waitState(p *harness.Process, state string) map[string]any {
	f.t.Helper()
	var status map[string]any
	harness.Eventually(f.t, "the state is "+state, func() bool {
		status = p.Status()
		return status["state"] == state
	})
	return status
}

// waitHeld waits until the process is held with the error code, and checks that the probes, metrics and status command
// agree. It returns the summary from /status.
func (f *fixture) waitHeld(p *harness.Process, code string) (summary string) {
	f.t.Helper()
	status := f.waitState(p, "held")
	p.WaitCode(f.t, "/livez", http.StatusOK)
	p.WaitCode(f.t, "/readyz", http.StatusServiceUnavailable)
	if n, _ := p.Metric("outboxd_stopped", `code="`+code+`"`); n != 1 {
		f.t.Errorf("outboxd_stopped = %v, want 1", n)
	}
	summary, _ = status["sentence"].(string)
	out := f.run(0, "status")
	if !strings.Contains(summary, code) || !strings.Contains(out, "To do: ") || !strings.Contains(out, "outboxd resume") {
		f.t.Errorf("status: %s", out)
	}
	return summary
}

// commitOversized commits one event that exceeds the limit of withLimitedTopics, even when compressed.
func (f *fixture) commitOversized() checker.Event {
	f.t.Helper()
	event, _ := f.commitOversizedAmong(0)
	return event
}

// commitOversizedAmong commits an oversized event at a random row of a transaction with n small events.
func (f *fixture) commitOversizedAmong(n int) (event checker.Event, row int) {
	f.t.Helper()
	var noise strings.Builder
	for noise.Len() < 30000 {
		noise.WriteString(strconv.FormatUint(rand.Uint64(), 36))
	}
	row = rand.IntN(n + 1)
	rows := make([]string, n+1)
	for i := range rows {
		aggregate, fill := fmt.Sprintf("small-%d", i%50), ""
		if i == row {
			aggregate, fill = "large", noise.String()
		}
		f.nextSeq++
		rows[i] = fmt.Sprintf(`('%s', '%s', 'made', '{"seq": %d, "fill": "%s"}')`, f.types[0], aggregate, f.nextSeq, fill)
	}
	before := f.committedEvents()
	f.exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES " + strings.Join(rows, ", "))
	committed := without(f.committedEvents(), before)
	return committed[slices.IndexFunc(committed, func(e checker.Event) bool { return string(e.Key) == "large" })], row
}

// requireSkipAudit requires that p logs an audit line for skipping the oversized event e.
func (f *fixture) requireSkipAudit(p *harness.Process, e checker.Event) {
	f.t.Helper()
	line, _ := p.WaitLog(f.t, `"audit"`, 0)
	for _, part := range []string{`"action":"skip"`, `event \"` + string(e.ID) + `\" of`, `"before":"refused: too_large"`, `"after":"skip"`, `"reason":"known"`} {
		if !strings.Contains(line.Text, part) {
			f.t.Errorf("the audit line does not contain %s: %s", part, line.Text)
		}
	}
}

// withLimitedTopics is like withTopics, with a record size limit of 20000 bytes and no compression.
func (f *fixture) withLimitedTopics() *fixture {
	for _, topic := range f.topics {
		harness.CreateTopic(f.t, topic, partitions, map[string]string{"max.message.bytes": "20000"})
	}
	f.env["OUTBOXD_KAFKA_COMPRESSION"] = "none"
	f.tail = harness.NewTailAt(f.t, f.level, f.topics...)
	return f
}

// maxCopies returns the largest number of records that any one event has.
func (f *fixture) maxCopies() int {
	copies, peak := map[string]int{}, 0
	for _, r := range harness.RecordsAt(f.t, f.level, f.topics...) {
		for _, h := range r.Headers {
			if h.Name == "id" {
				copies[r.Topic+string(h.Value)]++
				peak = max(peak, copies[r.Topic+string(h.Value)])
			}
		}
	}
	return peak
}

// When Kafka rejects an event, the process is held. Retries and restarts add no further duplicates. It continues by
// itself once the topic accepts the event, or immediately when the event is skipped.
func TestHoldsAtRejectedEvent(t *testing.T) {
	variants := []variant{{"postgres", inTopic, harness.Plain}, on("mysql")}
	eachParallel(t, variants, func(t *testing.T, v variant) {
		for _, recovery := range []string{"raising the topic's limit", "skip"} {
			f := newFixture(t, v)
			f.enableCommands()
			f.withLimitedTopics()
			f.env["OUTBOXD_ON_STOP"] = "hold"
			p := f.startActive()
			f.commit(100)
			f.waitDelivered()
			large := f.commitOversized()
			f.commit(100)
			summary := f.waitHeld(p, "event_refused")
			if !strings.Contains(summary, "outboxd skip --id '"+string(large.ID)+"'") {
				t.Errorf("the status does not print the skip command: %s", summary)
			}
			p.Signal(syscall.SIGTERM)
			requireExit(t, p, 4, "event_refused", string(large.ID))
			p = f.start()
			f.waitHeld(p, "event_refused")
			f.run(4, "resume", "--yes")    // retries now
			if n := f.maxCopies(); n > 2 { // later events on other partitions are sent a second time
				t.Errorf("an event has %d copies, want at most 2", n)
			}
			expected := f.committedEvents()
			if recovery == "skip" {
				f.run(1, "skip", "--yes", "--id", "another")
				if out := f.run(0, "skip", "--yes", "--id", string(large.ID), "--reason", "known"); !strings.Contains(out, "the running instance was told") {
					t.Errorf("skip: %s", out)
				}
				f.requireSkipAudit(p, large)
				expected = without(expected, []checker.Event{large})
			} else {
				for _, topic := range f.topics {
					harness.SetTopicConfig(t, topic, "max.message.bytes", "1000000")
				}
			}
			f.tail.WaitEvents(t, len(expected))
			p.WaitActive(t)
			p.Stop(t)
			checker.Require(t, f.compare("held, fixed by "+recovery, expected), 100)
		}
	})
}

// An instance that is held by its own size limit gives up the lease, so an instance with a larger limit can continue.
// The first instance becomes a standby and later takes over again.
func TestHeldInstanceYieldsLease(t *testing.T) {
	t.Parallel()
	f := newFixture(t, variant{"postgres", inTopic, harness.Plain}).withTopics()
	f.enableCommands()
	f.env["OUTBOXD_ON_STOP"] = "hold"
	p := f.startActive("OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=20KiB")
	f.commit(50)
	large := f.commitOversized()
	f.commit(50)
	f.waitHeld(p, "event_refused")
	f.run(4, "resume", "--yes")
	if _, events := f.tail.Counts(); events > 50 {
		t.Errorf("%d events were delivered while held, want at most 50", events)
	}
	other := f.startActive("OUTBOXD_HTTP_ADDR=" + harness.FreeAddr(t))
	f.waitState(p, "standby")
	f.waitDelivered()
	other.Stop(t)
	p.WaitActive(t)
	f.commit(50)
	f.finish(p, "held, while another instance published event "+string(large.ID), 0)
}

// lossCase is a way to lose the position while the connector is stopped, and the matching recovery.
type lossCase struct {
	name     string
	variant  variant
	code     string
	lossless bool // no event is missing after the recovery
	lose     func(f *fixture)
	recover  func(f *fixture, summary string)
}

// run requires that the printed recovery command works while the process is held, which means that it has released the
// lease, and that the process then continues by itself.
func (l lossCase) run(t *testing.T) {
	f := newFixture(t, l.variant).withTopics()
	f.enableCommands()
	f.env["OUTBOXD_ON_STOP"], f.env["OUTBOXD_START"] = "hold", "now"
	f.deliverAndStop(50)
	before, gap := f.committedEvents(), []checker.Event(nil)
	if !l.lossless {
		f.commit(20)
		gap = without(f.committedEvents(), before)
	}
	l.lose(f)
	p := f.start()
	l.recover(f, f.waitHeld(p, l.code))
	p.WaitActive(t)
	f.commit(50)
	expected := without(f.committedEvents(), gap)
	f.tail.WaitEvents(t, len(expected))
	p.Stop(t)
	checker.Require(t, f.compare("held: "+l.name, expected), 0)
}

func TestHoldsAtLostPosition(t *testing.T) {
	t.Parallel()
	for _, l := range []lossCase{
		{"slot dropped", variant{"postgres", inTopic, harness.Plain}, "position_lost", false, func(f *fixture) {
			f.callOnSlots("pg_drop_replication_slot(slot_name)")
		}, recoverByDelete},
		{"slot moved", on("postgres"), "position_lost", false, func(f *fixture) {
			f.callOnSlots("pg_replication_slot_advance(slot_name, pg_current_wal_lsn())")
		}, recoverBySet},
		{"publication altered", on("postgres"), "publication_lost", true, func(f *fixture) {
			name := f.db.(*harness.Postgres).Name + "_outbox"
			f.exec("ALTER PUBLICATION " + name + " DROP TABLE outbox")
			f.exec("ALTER PUBLICATION " + name + " ADD TABLE outbox")
		}, recoverBySet},
		{"checkpoint corrupt", on("postgres"), "checkpoint_unreadable", true, func(f *fixture) {
			if err := os.WriteFile(filepath.Join(f.dir, checkpointFile), []byte("{"), 0o600); err != nil {
				f.t.Fatal(err)
			}
		}, recoverBySet},
	} {
		t.Run(l.name, func(t *testing.T) {
			t.Parallel()
			l.run(t)
		})
	}
}

func TestHoldsAtPurgedBinlog(t *testing.T) {
	t.Parallel()
	harness.Exclusive(t, "mysql")
	lossCase{"log purged", on("mysql"), "position_lost", false, func(f *fixture) { f.db.(*harness.MySQL).PurgeLogs(f.t) }, recoverBySet}.run(t)
}

// recoverByDelete deletes the checkpoint, and requires that the status recommends it.
func recoverByDelete(f *fixture, summary string) {
	f.t.Helper()
	if !strings.Contains(summary, "outboxd checkpoint delete") {
		f.t.Errorf("the status does not recommend checkpoint delete: %s", summary)
	}
	f.runWhenLeaseFree("checkpoint", "delete", "--yes")
}

// recoverBySet runs the checkpoint set command that the status prints.
func recoverBySet(f *fixture, summary string) {
	f.t.Helper()
	match := setCommand.FindStringSubmatch(summary)
	if match == nil {
		f.t.Fatalf("no command in: %s", summary)
	}
	f.runWhenLeaseFree("checkpoint", "set", "--yes", "--to", strings.Trim(match[1], "'"))
}

// runWhenLeaseFree runs a command, retrying while the held instance briefly has the lease for a retry.
func (f *fixture) runWhenLeaseFree(args ...string) {
	f.t.Helper()
	harness.Eventually(f.t, strings.Join(args, " "), func() bool {
		c := f.command()
		c.Args = args
		p := harness.Start(f.t, c)
		code := p.Wait(f.t)
		if code != 0 && !strings.Contains(p.Log(), "lease_held") {
			f.t.Fatalf("exit code %d: %s", code, p.Log())
		}
		return code == 0
	})
}

// A pause under load survives a restart, and causes no loss or duplicates.
func TestPauseUnderLoadSurvivesRestart(t *testing.T) {
	variants := []variant{{"postgres", inTopic, harness.Plain}, on("mysql")}
	eachParallel(t, variants, func(t *testing.T, v variant) {
		for _, exactlyOnce := range []bool{false, true} {
			f := newFixture(t, v)
			f.enableCommands()
			if exactlyOnce {
				f.exactlyOnce()
			}
			f.withTopics()
			p := f.startActive()
			load := f.startLoad(300)
			f.waitRecords(200)
			if out := f.run(0, "pause", "--yes", "--reason", "migration"); !strings.Contains(out, "is paused") || !strings.Contains(out, "log") {
				t.Errorf("pause: %s", out)
			}
			f.requirePaused(p)
			p.Stop(t)
			if out := f.run(0, "checkpoint", "show"); !strings.Contains(out, "until outboxd resume: migration") {
				t.Errorf("checkpoint show: %s", out)
			}
			p = f.start()
			f.requirePaused(p) // the pause survives the restart
			f.run(1, "pause", "--yes")
			f.run(0, "resume", "--yes")
			f.waitRecords(200)
			for range 3 {
				f.run(0, "pause", "--yes")
				f.run(0, "resume", "--yes", "--reason", "done")
			}
			f.waitRecords(200)
			f.stopLoad(load)
			f.finish(p, "paused under load", 0)
		}
	})
}

// requirePaused requires that the status, probes and metrics show the pause, and that nothing is published.
func (f *fixture) requirePaused(p *harness.Process) {
	f.t.Helper()
	status := f.waitState(p, "paused")
	by, _ := status["paused"].(map[string]any)
	if by["reason"] != "migration" || by["by"] == "" || by["since"] == "" {
		f.t.Errorf("status: %v", status)
	}
	p.WaitCode(f.t, "/livez", http.StatusOK)
	p.WaitCode(f.t, "/readyz", http.StatusOK)
	p.WaitCode(f.t, "/readyz?role=active", http.StatusServiceUnavailable)
	if n, _ := p.Metric("outboxd_paused"); n != 1 {
		f.t.Errorf("outboxd_paused = %v, want 1", n)
	}
	before := len(harness.RecordsAt(f.t, f.level, f.topics...))
	harness.Eventually(f.t, "the lag grows", func() bool { // the load keeps committing meanwhile
		lag, _ := p.Metric("outboxd_lag_seconds")
		return lag > 1
	})
	if now := len(harness.RecordsAt(f.t, f.level, f.topics...)); now != before {
		f.t.Errorf("%d records were published while paused", now-before)
	}
}

// A pause also applies to a standby that takes over after the paused instance is killed.
func TestPauseSurvivesTakeover(t *testing.T) {
	t.Parallel()
	f := newFixture(t, variant{"postgres", inTopic, harness.Plain}).withTopics()
	f.enableCommands()
	p := f.startActive()
	f.commit(20)
	f.waitDelivered()
	other := f.start("OUTBOXD_HTTP_ADDR=" + harness.FreeAddr(t))
	f.waitState(other, "standby")
	f.run(0, "pause", "--yes", "--reason", "migration")
	f.commit(20)
	p.Kill()
	f.waitState(other, "paused")
	f.env["OUTBOXD_HTTP_ADDR"] = strings.TrimPrefix(other.HTTP, "http://")
	f.requirePaused(other)
	f.run(0, "resume", "--yes")
	f.finish(other, "paused, killed and taken over", 0)
}

// A command has no effect with a missing or wrong token, the wrong HTTP method or a foreign Host header. No output
// contains a token.
func TestCommandsRequireToken(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).withTopics()
	f.enableCommands()
	f.env["OUTBOXD_HTTP_VIEW_TOKEN"] = "canary-the-view-token"
	p := f.startActive()
	call := func(method, authorization, host string) (int, string) {
		r, err := http.NewRequestWithContext(t.Context(), method, p.HTTP+"/actions/pause", strings.NewReader("{}"))
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Content-Type", "application/json")
		if authorization != "" {
			r.Header.Set("Authorization", authorization)
		}
		if host != "" {
			r.Host = host
		}
		return f.doRequest(r)
	}
	for _, c := range []struct {
		method, authorization, host string
		want                        int
	}{
		{"POST", "", "", 401}, {"POST", "Bearer wrong", "", 401}, {"POST", "Bearer canary-the-view-token", "", 401},
		{"GET", "Bearer " + commandToken, "", 405}, {"POST", "Bearer " + commandToken, "evil.example", 403},
	} {
		if code, body := call(c.method, c.authorization, c.host); code != c.want || strings.Contains(body, "canary") {
			t.Errorf("%s %q: %d %s, want %d", c.method, c.authorization, code, body, c.want)
		}
	}
	seen := f.run(0, "status") + f.run(0, "config") + p.Log()
	for _, path := range []string{"/", "/status", "/metrics", "/readyz", "/livez"} {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, p.HTTP+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Authorization", "Bearer canary-the-view-token")
		code, body := f.doRequest(r)
		if seen += body; code != 200 {
			t.Errorf("%s: %d", path, code)
		}
	}
	if strings.Contains(seen, "canary") {
		t.Error("a token appears in the output")
	}
	if code, _ := p.Get("/status"); code != 401 {
		t.Errorf("/status without the view token: %d", code)
	}
	p.WaitActive(t) // none of the requests paused it
	// Without a token, both the server and the command explain how to set one.
	p.Stop(t)
	env := maps.Clone(f.env)
	delete(f.env, "OUTBOXD_HTTP_TOKEN")
	p = f.startActive()
	f.run(2, "pause", "--yes")
	if code, body := call("POST", "Bearer "+commandToken, ""); code != 403 || !strings.Contains(body, "OUTBOXD_HTTP_TOKEN") {
		t.Errorf("%d %s", code, body)
	}
	f.env = env
	f.run(2, "pause", "--yes")
	f.commit(10)
	f.finish(p, "unauthorized commands", 0)
}

// doRequest sends a request and returns the status code and the whole response, including its headers.
func (f *fixture) doRequest(r *http.Request) (code int, body string) {
	f.t.Helper()
	client := http.Client{Timeout: 10 * time.Second}
	a, err := client.Do(r)
	if err != nil {
		f.t.Fatal(err)
	}
	defer a.Body.Close()
	var b strings.Builder
	if err := a.Write(&b); err != nil {
		f.t.Fatal(err)
	}
	return a.StatusCode, b.String()
}
