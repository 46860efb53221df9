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
const actToken = "canary-the-acting-token"

// enableCommands sets a fixed HTTP address and a token, so that operator commands reach the running instance.
func (s *fixture) steerable() {
	s.env["OUTBOXD_HTTP_ADDR"], s.env["OUTBOXD_HTTP_TOKEN"] = harness.FreeAddr(s.t), actToken
}

// waitState waits until /status reports the state, and returns the status.
func (s *fixture) inState(p *harness.Process, state string) map[string]any {
	s.t.Helper()
	var status map[string]any
	harness.Eventually(s.t, "the state is "+state, func() bool {
		status = p.Status()
		return status["state"] == state
	})
	return status
}

// waitHeld waits until the process is held with the error code, and checks that the probes, metrics and status command
// agree. It returns the summary from /status.
func (s *fixture) held(p *harness.Process, code string) (sentence string) {
	s.t.Helper()
	status := s.inState(p, "held")
	p.WaitCode(s.t, "/livez", http.StatusOK)
	p.WaitCode(s.t, "/readyz", http.StatusServiceUnavailable)
	if n, _ := p.Metric("outboxd_stopped", `code="`+code+`"`); n != 1 {
		s.t.Errorf("outboxd_stopped = %v, want 1", n)
	}
	sentence, _ = status["sentence"].(string)
	out := s.run(0, "status")
	if !strings.Contains(sentence, code) || !strings.Contains(out, "To do: ") || !strings.Contains(out, "outboxd resume") {
		s.t.Errorf("status: %s", out)
	}
	return sentence
}

// commitOversized commits one event that exceeds the limit of withLimitedTopics, even when compressed.
func (s *fixture) large() checker.Event {
	s.t.Helper()
	event, _ := s.largeAmong(0)
	return event
}

// commitOversizedAmong commits an oversized event at a random row of a transaction with n small events.
func (s *fixture) largeAmong(n int) (event checker.Event, row int) {
	s.t.Helper()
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
		s.nextSeq++
		rows[i] = fmt.Sprintf(`('%s', '%s', 'made', '{"seq": %d, "fill": "%s"}')`, s.types[0], aggregate, s.nextSeq, fill)
	}
	before := s.committedEvents()
	s.exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES " + strings.Join(rows, ", "))
	made := without(s.committedEvents(), before)
	return made[slices.IndexFunc(made, func(e checker.Event) bool { return string(e.Key) == "large" })], row
}

// requireSkipAudit requires that p logs an audit line for skipping the oversized event e.
func (s *fixture) leftOut(p *harness.Process, e checker.Event) {
	s.t.Helper()
	line, _ := p.WaitLog(s.t, `"audit"`, 0)
	for _, part := range []string{`"action":"skip"`, `event \"` + string(e.ID) + `\" of`, `"before":"refused: too_large"`, `"after":"skip"`, `"reason":"known"`} {
		if !strings.Contains(line.Text, part) {
			s.t.Errorf("the audit line does not contain %s: %s", part, line.Text)
		}
	}
}

// withLimitedTopics is like withTopics, with a record size limit of 20000 bytes and no compression.
func (s *fixture) limited() *fixture {
	for _, topic := range s.topics {
		harness.CreateTopic(s.t, topic, partitions, map[string]string{"max.message.bytes": "20000"})
	}
	s.env["OUTBOXD_KAFKA_COMPRESSION"] = "none"
	s.tail = harness.NewTailAt(s.t, s.level, s.topics...)
	return s
}

// maxCopies returns the largest number of records that any one event has.
func (s *fixture) most() int {
	copies, most := map[string]int{}, 0
	for _, r := range harness.RecordsAt(s.t, s.level, s.topics...) {
		for _, h := range r.Headers {
			if h.Name == "id" {
				copies[r.Topic+string(h.Value)]++
				most = max(most, copies[r.Topic+string(h.Value)])
			}
		}
	}
	return most
}

// When Kafka rejects an event, the process is held. Retries and restarts add no further duplicates. It continues by
// itself once the topic accepts the event, or immediately when the event is skipped.
func TestHeldForARefusedEvent(t *testing.T) {
	stages := []variant{{"postgres", inTopic, harness.Plain}, on("mysql")}
	eachParallel(t, stages, func(t *testing.T, at variant) {
		for _, repair := range []string{"raising the topic's limit", "skip"} {
			s := newFixture(t, at)
			s.steerable()
			s.limited()
			s.env["OUTBOXD_ON_STOP"] = "hold"
			p := s.startActive()
			s.commit(100)
			s.waitDelivered()
			large := s.large()
			s.commit(100)
			sentence := s.held(p, "event_refused")
			if !strings.Contains(sentence, "outboxd skip --id '"+string(large.ID)+"'") {
				t.Errorf("the status does not print the skip command: %s", sentence)
			}
			p.Signal(syscall.SIGTERM)
			requireExit(t, p, 4, "event_refused", string(large.ID))
			p = s.start()
			s.held(p, "event_refused")
			s.run(4, "resume", "--yes") // retries now
			if n := s.most(); n > 2 {   // later events on other partitions are sent a second time
				t.Errorf("an event has %d copies, want at most 2", n)
			}
			truth := s.committedEvents()
			if repair == "skip" {
				s.run(1, "skip", "--yes", "--id", "another")
				if out := s.run(0, "skip", "--yes", "--id", string(large.ID), "--reason", "known"); !strings.Contains(out, "the running instance was told") {
					t.Errorf("skip: %s", out)
				}
				s.leftOut(p, large)
				truth = without(truth, []checker.Event{large})
			} else {
				for _, topic := range s.topics {
					harness.SetTopicConfig(t, topic, "max.message.bytes", "1000000")
				}
			}
			s.tail.WaitEvents(t, len(truth))
			p.WaitActive(t)
			p.Stop(t)
			checker.Require(t, s.compare("held, fixed by "+repair, truth), 100)
		}
	})
}

// An instance that is held by its own size limit gives up the lease, so an instance with a larger limit can continue.
// The first instance becomes a standby and later takes over again.
func TestHeldMakesWay(t *testing.T) {
	t.Parallel()
	s := newFixture(t, variant{"postgres", inTopic, harness.Plain}).withTopics()
	s.steerable()
	s.env["OUTBOXD_ON_STOP"] = "hold"
	p := s.startActive("OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=20KiB")
	s.commit(50)
	large := s.large()
	s.commit(50)
	s.held(p, "event_refused")
	s.run(4, "resume", "--yes")
	if _, events := s.tail.Counts(); events > 50 {
		t.Errorf("%d events were delivered while held, want at most 50", events)
	}
	other := s.startActive("OUTBOXD_HTTP_ADDR=" + harness.FreeAddr(t))
	s.inState(p, "standby")
	s.waitDelivered()
	other.Stop(t)
	p.WaitActive(t)
	s.commit(50)
	s.finish(p, "held, while another instance published event "+string(large.ID), 0)
}

// lossCase is a way to lose the position while the connector is stopped, and the matching recovery.
type loss struct {
	name   string
	at     variant
	code   string
	whole  bool // no event is missing after the recovery
	lose   func(s *fixture)
	repair func(s *fixture, sentence string)
}

// run requires that the printed recovery command works while the process is held, which means that it has released the
// lease, and that the process then continues by itself.
func (l loss) check(t *testing.T) {
	s := newFixture(t, l.at).withTopics()
	s.steerable()
	s.env["OUTBOXD_ON_STOP"], s.env["OUTBOXD_START"] = "hold", "now"
	s.once(50)
	before, gap := s.committedEvents(), []checker.Event(nil)
	if !l.whole {
		s.commit(20)
		gap = without(s.committedEvents(), before)
	}
	l.lose(s)
	p := s.start()
	l.repair(s, s.held(p, l.code))
	p.WaitActive(t)
	s.commit(50)
	truth := without(s.committedEvents(), gap)
	s.tail.WaitEvents(t, len(truth))
	p.Stop(t)
	checker.Require(t, s.compare("held: "+l.name, truth), 0)
}

func TestHeldForALostPlace(t *testing.T) {
	t.Parallel()
	for _, l := range []loss{
		{"slot dropped", variant{"postgres", inTopic, harness.Plain}, "position_lost", false, func(s *fixture) {
			s.onSlot("pg_drop_replication_slot(slot_name)")
		}, deleted},
		{"slot moved", on("postgres"), "position_lost", false, func(s *fixture) {
			s.onSlot("pg_replication_slot_advance(slot_name, pg_current_wal_lsn())")
		}, asPrinted},
		{"publication altered", on("postgres"), "publication_lost", true, func(s *fixture) {
			name := s.db.(*harness.Postgres).Name + "_outbox"
			s.exec("ALTER PUBLICATION " + name + " DROP TABLE outbox")
			s.exec("ALTER PUBLICATION " + name + " ADD TABLE outbox")
		}, asPrinted},
		{"checkpoint corrupt", on("postgres"), "checkpoint_unreadable", true, func(s *fixture) {
			if err := os.WriteFile(filepath.Join(s.dir, checkpointFile), []byte("{"), 0o600); err != nil {
				s.t.Fatal(err)
			}
		}, asPrinted},
	} {
		t.Run(l.name, func(t *testing.T) {
			t.Parallel()
			l.check(t)
		})
	}
}

func TestHeldForAPurgedLog(t *testing.T) {
	t.Parallel()
	harness.Exclusive(t, "mysql")
	loss{"log purged", on("mysql"), "position_lost", false, func(s *fixture) { s.db.(*harness.MySQL).PurgeLogs(s.t) }, asPrinted}.check(t)
}

// recoverByDelete deletes the checkpoint, and requires that the status recommends it.
func deleted(s *fixture, sentence string) {
	s.t.Helper()
	if !strings.Contains(sentence, "outboxd checkpoint delete") {
		s.t.Errorf("the status does not recommend checkpoint delete: %s", sentence)
	}
	s.patiently("checkpoint", "delete", "--yes")
}

// recoverBySet runs the checkpoint set command that the status prints.
func asPrinted(s *fixture, sentence string) {
	s.t.Helper()
	way := setCommand.FindStringSubmatch(sentence)
	if way == nil {
		s.t.Fatalf("no command in: %s", sentence)
	}
	s.patiently("checkpoint", "set", "--yes", "--to", strings.Trim(way[1], "'"))
}

// runWhenLeaseFree runs a command, retrying while the held instance briefly has the lease for a retry.
func (s *fixture) patiently(args ...string) {
	s.t.Helper()
	harness.Eventually(s.t, strings.Join(args, " "), func() bool {
		c := s.command()
		c.Args = args
		p := harness.Start(s.t, c)
		code := p.Wait(s.t)
		if code != 0 && !strings.Contains(p.Log(), "lease_held") {
			s.t.Fatalf("exit code %d: %s", code, p.Log())
		}
		return code == 0
	})
}

// A pause under load survives a restart, and causes no loss or duplicates.
func TestPauseUnderLoad(t *testing.T) {
	stages := []variant{{"postgres", inTopic, harness.Plain}, on("mysql")}
	eachParallel(t, stages, func(t *testing.T, at variant) {
		for _, once := range []bool{false, true} {
			s := newFixture(t, at)
			s.steerable()
			if once {
				s.exactlyOnce()
			}
			s.withTopics()
			p := s.startActive()
			load := s.startLoad(300)
			s.waitRecords(200)
			if out := s.run(0, "pause", "--yes", "--reason", "migration"); !strings.Contains(out, "is paused") || !strings.Contains(out, "log") {
				t.Errorf("pause: %s", out)
			}
			s.paused(p)
			p.Stop(t)
			if out := s.run(0, "checkpoint", "show"); !strings.Contains(out, "until outboxd resume: migration") {
				t.Errorf("checkpoint show: %s", out)
			}
			p = s.start()
			s.paused(p) // the pause survives the restart
			s.run(1, "pause", "--yes")
			s.run(0, "resume", "--yes")
			s.waitRecords(200)
			for range 3 {
				s.run(0, "pause", "--yes")
				s.run(0, "resume", "--yes", "--reason", "done")
			}
			s.waitRecords(200)
			s.stopLoad(load)
			s.finish(p, "paused under load", 0)
		}
	})
}

// requirePaused requires that the status, probes and metrics show the pause, and that nothing is published.
func (s *fixture) paused(p *harness.Process) {
	s.t.Helper()
	status := s.inState(p, "paused")
	by, _ := status["paused"].(map[string]any)
	if by["reason"] != "migration" || by["by"] == "" || by["since"] == "" {
		s.t.Errorf("status: %v", status)
	}
	p.WaitCode(s.t, "/livez", http.StatusOK)
	p.WaitCode(s.t, "/readyz", http.StatusOK)
	p.WaitCode(s.t, "/readyz?role=active", http.StatusServiceUnavailable)
	if n, _ := p.Metric("outboxd_paused"); n != 1 {
		s.t.Errorf("outboxd_paused = %v, want 1", n)
	}
	before := len(harness.RecordsAt(s.t, s.level, s.topics...))
	harness.Eventually(s.t, "the lag grows", func() bool { // the load keeps committing meanwhile
		lag, _ := p.Metric("outboxd_lag_seconds")
		return lag > 1
	})
	if now := len(harness.RecordsAt(s.t, s.level, s.topics...)); now != before {
		s.t.Errorf("%d records were published while paused", now-before)
	}
}

// A pause also applies to a standby that takes over after the paused instance is killed.
func TestPausedStandby(t *testing.T) {
	t.Parallel()
	s := newFixture(t, variant{"postgres", inTopic, harness.Plain}).withTopics()
	s.steerable()
	p := s.startActive()
	s.commit(20)
	s.waitDelivered()
	other := s.start("OUTBOXD_HTTP_ADDR=" + harness.FreeAddr(t))
	s.inState(other, "standby")
	s.run(0, "pause", "--yes", "--reason", "migration")
	s.commit(20)
	p.Kill()
	s.inState(other, "paused")
	s.env["OUTBOXD_HTTP_ADDR"] = strings.TrimPrefix(other.HTTP, "http://")
	s.paused(other)
	s.run(0, "resume", "--yes")
	s.finish(other, "paused, killed and taken over", 0)
}

// A command has no effect with a missing or wrong token, the wrong HTTP method or a foreign Host header. No output
// contains a token.
func TestActingIsGuarded(t *testing.T) {
	t.Parallel()
	s := newFixture(t, on("postgres")).withTopics()
	s.steerable()
	s.env["OUTBOXD_HTTP_VIEW_TOKEN"] = "canary-the-view-token"
	p := s.startActive()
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
		return s.do(r)
	}
	for _, c := range []struct {
		method, authorization, host string
		want                        int
	}{
		{"POST", "", "", 401}, {"POST", "Bearer wrong", "", 401}, {"POST", "Bearer canary-the-view-token", "", 401},
		{"GET", "Bearer " + actToken, "", 405}, {"POST", "Bearer " + actToken, "evil.example", 403},
	} {
		if code, body := call(c.method, c.authorization, c.host); code != c.want || strings.Contains(body, "canary") {
			t.Errorf("%s %q: %d %s, want %d", c.method, c.authorization, code, body, c.want)
		}
	}
	seen := s.run(0, "status") + s.run(0, "config") + p.Log()
	for _, path := range []string{"/", "/status", "/metrics", "/readyz", "/livez"} {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, p.HTTP+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Authorization", "Bearer canary-the-view-token")
		code, body := s.do(r)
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
	env := maps.Clone(s.env)
	delete(s.env, "OUTBOXD_HTTP_TOKEN")
	p = s.startActive()
	s.run(2, "pause", "--yes")
	if code, body := call("POST", "Bearer "+actToken, ""); code != 403 || !strings.Contains(body, "OUTBOXD_HTTP_TOKEN") {
		t.Errorf("%d %s", code, body)
	}
	s.env = env
	s.run(2, "pause", "--yes")
	s.commit(10)
	s.finish(p, "unauthorized commands", 0)
}

// doRequest sends a request and returns the status code and the whole response, including its headers.
func (s *fixture) do(r *http.Request) (code int, body string) {
	s.t.Helper()
	client := http.Client{Timeout: 10 * time.Second}
	a, err := client.Do(r)
	if err != nil {
		s.t.Fatal(err)
	}
	defer a.Body.Close()
	var b strings.Builder
	if err := a.Write(&b); err != nil {
		s.t.Fatal(err)
	}
	return a.StatusCode, b.String()
}
