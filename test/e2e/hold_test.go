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

// actToken is the acting token of these tests. It must be in no output.
const actToken = "canary-the-acting-token"

// steerable has the connector take orders, at an address of its own.
func (s *fixture) steerable() {
	s.env["OUTBOXD_HTTP_ADDR"], s.env["OUTBOXD_HTTP_TOKEN"] = harness.FreeAddr(s.t), actToken
}

// inState waits until /status tells that state, and gives it.
func (s *fixture) inState(p *harness.Process, state string) map[string]any {
	s.t.Helper()
	var status map[string]any
	harness.Eventually(s.t, "it is "+state, func() bool {
		status = p.Status()
		return status["state"] == state
	})
	return status
}

// held waits until the process is held with that code, and sees that everything shows it.
func (s *fixture) held(p *harness.Process, code string) (sentence string) {
	s.t.Helper()
	status := s.inState(p, "held")
	p.WaitCode(s.t, "/livez", http.StatusOK)
	p.WaitCode(s.t, "/readyz", http.StatusServiceUnavailable)
	if n, _ := p.Metric("outboxd_stopped", `code="`+code+`"`); n != 1 {
		s.t.Errorf("outboxd_stopped is %v", n)
	}
	sentence, _ = status["sentence"].(string)
	out := s.run(0, "status")
	if !strings.Contains(sentence, code) || !strings.Contains(out, "To do: ") || !strings.Contains(out, "outboxd resume") {
		s.t.Errorf("status: %s", out)
	}
	return sentence
}

// large commits one event that the topics, with a limit of 20000 bytes, don't take, compressed or not.
func (s *fixture) large() checker.Event {
	s.t.Helper()
	event, _ := s.largeAmong(0)
	return event
}

// largeAmong is large in one transaction with n small events, and gives its row, which is a random one.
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

// leftOut wants the audit line of whoever was told to leave out an event that is too large.
func (s *fixture) leftOut(p *harness.Process, e checker.Event) {
	s.t.Helper()
	line, _ := p.WaitLog(s.t, `"audit"`, 0)
	for _, part := range []string{`"action":"skip"`, `event \"` + string(e.ID) + `\" of`, `"before":"refused: too_large"`, `"after":"skip"`, `"reason":"known"`} {
		if !strings.Contains(line.Text, part) {
			s.t.Errorf("the audit line does not hold %s: %s", part, line.Text)
		}
	}
}

// limited makes the scene's topics with that limit.
func (s *fixture) limited() *fixture {
	for _, topic := range s.topics {
		harness.CreateTopic(s.t, topic, partitions, map[string]string{"max.message.bytes": "20000"})
	}
	s.env["OUTBOXD_KAFKA_COMPRESSION"] = "none"
	s.tail = harness.NewTailAt(s.t, s.level, s.topics...)
	return s
}

// most gives the largest number of copies of one event.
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

// Kafka refuses one event: the process stays, restarts against the same cause and
// attempts repeat nothing, and it goes on by itself when the topic takes the event, or
// at once when it is told to leave it out.
func TestHeldForARefusedEvent(t *testing.T) {
	stages := []variant{{"postgres", inTopic, harness.Plain}, on("mysql")}
	eachParallel(t, stages, func(t *testing.T, at variant) {
		for _, repair := range []string{"the topic's limit", "skip"} {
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
				t.Errorf("sentence: %s", sentence)
			}
			p.Signal(syscall.SIGTERM)
			requireExit(t, p, 4, "event_refused", string(large.ID))
			p = s.start()
			s.held(p, "event_refused")
			s.run(4, "resume", "--yes") // an attempt, at once
			if n := s.most(); n > 2 {   // what stood behind it on other partitions comes once more
				t.Errorf("an event is there %d times", n)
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
			checker.Require(t, s.compare("held, repaired by "+repair, truth), 100)
		}
	})
}

// Held for a limit of its own, which no attempt lets the event pass, an instance does
// not keep one with a larger limit from going on, and takes over from it.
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
		t.Errorf("%d events while it is held", events)
	}
	other := s.startActive("OUTBOXD_HTTP_ADDR=" + harness.FreeAddr(t))
	s.inState(p, "standby")
	s.waitDelivered()
	other.Stop(t)
	p.WaitActive(t)
	s.commit(50)
	s.finish(p, "held, and another went on past event "+string(large.ID), 0)
}

// loss is a place that is lost while the connector is stopped, and what mends it.
type loss struct {
	name   string
	at     variant
	code   string
	whole  bool // nothing is missing afterwards
	lose   func(s *fixture)
	repair func(s *fixture, sentence string)
}

// check wants that what the process prints can be run while it is held, for it gives up
// the lease, and that it goes on by itself then.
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
		{"checkpoint damaged", on("postgres"), "checkpoint_unreadable", true, func(s *fixture) {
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

// deleted forgets the checkpoint, as the fix says.
func deleted(s *fixture, sentence string) {
	s.t.Helper()
	if !strings.Contains(sentence, "outboxd checkpoint delete") {
		s.t.Errorf("sentence: %s", sentence)
	}
	s.patiently("checkpoint", "delete", "--yes")
}

// asPrinted runs the command that the fix has.
func asPrinted(s *fixture, sentence string) {
	s.t.Helper()
	way := setCommand.FindStringSubmatch(sentence)
	if way == nil {
		s.t.Fatalf("no command in: %s", sentence)
	}
	s.patiently("checkpoint", "set", "--yes", "--to", strings.Trim(way[1], "'"))
}

// patiently runs a command that is refused while the held instance just looks.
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

// A pause in the middle of a load, and through a restart, loses and repeats nothing.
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
			s.paused(p) // a restart doesn't take it back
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

// paused sees that everything shows a pause and nothing is published.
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
		s.t.Errorf("outboxd_paused is %v", n)
	}
	before := len(harness.RecordsAt(s.t, s.level, s.topics...))
	harness.Eventually(s.t, "lag grows", func() bool { // time passes, and the load goes on
		lag, _ := p.Metric("outboxd_lag_seconds")
		return lag > 1
	})
	if now := len(harness.RecordsAt(s.t, s.level, s.topics...)); now != before {
		s.t.Errorf("%d records while it is paused", now-before)
	}
}

// A pause keeps a standby from publishing, also when the paused one is killed.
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

// Without the token, with a wrong one, by another method or under another name
// nothing acts, and the token is in nothing that can be seen.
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
		t.Error("a token can be seen")
	}
	if code, _ := p.Get("/status"); code != 401 {
		t.Errorf("/status without the view token: %d", code)
	}
	p.WaitActive(t) // nobody paused it
	// A process without a token says how to get one, and so does the command.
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
	s.finish(p, "acting is guarded", 0)
}

// do sends one request.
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
