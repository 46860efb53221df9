package e2e

import (
	"net/url"
	"strings"
	"syscall"
	"testing"

	"github.com/outboxd/outboxd/test/harness"
)

// A second instance is ready as a standby, publishes nothing, and takes over.
func TestStandbyTakesOver(t *testing.T) {
	eachParallel(t, allDatabases(1), func(t *testing.T, at variant) { takeOver(t, at, syscall.SIGTERM, 0) })
}

func TestStandbyTakesOverAfterACrash(t *testing.T) {
	eachParallel(t, allDatabases(0), func(t *testing.T, at variant) { takeOver(t, at, syscall.SIGKILL, maxDuplicates) })
}

func takeOver(t *testing.T, at variant, end syscall.Signal, window int) {
	s := newFixture(t, at).withTopics().smallWindow()
	first := s.startActive()
	second := s.start()
	second.WaitReady(t)
	if code, _ := second.Get("/readyz?role=active"); code != 503 {
		t.Errorf("strict readiness of a standby is %d, want 503", code)
	}
	if _, body := second.Get("/readyz"); !strings.Contains(body, "standby") {
		t.Errorf("readiness of a standby does not name its role: %s", body)
	}
	l := s.startLoad(500)
	s.tail.WaitRecords(t, 200)
	if code, _ := second.Get("/readyz?role=active"); code != 503 {
		t.Errorf("two instances are active")
	}
	first.Signal(end)
	first.Wait(t)
	second.WaitActive(t)
	s.waitRecords(200)
	s.stopLoad(l)
	s.finish(second, "taken over after "+end.String(), window)
}

// A standby polls for the lease every second without causing errors in the server's log.
func TestStandbyIsQuiet(t *testing.T) {
	eachParallel(t, allDatabases(0), func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics()
		first := s.startActive()
		second := s.start()
		second.WaitReady(t)
		source, err := url.Parse(s.env["OUTBOXD_SOURCE_URL"])
		if err != nil {
			t.Fatal(err)
		}
		database := strings.TrimPrefix(source.Path, "/")
		before := len(harness.ServerLog(t, at.service))
		harness.Never(t, "the standby caused an error in the server's log", func() bool {
			for _, line := range harness.ServerLog(t, at.service)[before-1:] {
				if strings.Contains(line, database) && !strings.Contains(line, "LOG:") {
					t.Log(line)
					return true
				}
			}
			return false
		})
		second.Stop(t)
		first.Stop(t)
	})
}

// An instance that loses its connections and its lease becomes a standby if another instance has taken over.
func TestActiveAgainAsStandby(t *testing.T) {
	eachParallel(t, allDatabases(1), func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics().smallWindow()
		direct := s.env["OUTBOXD_SOURCE_URL"]
		proxy := s.proxied()
		first := s.startActive()
		second := s.start("OUTBOXD_SOURCE_URL=" + direct)
		second.WaitReady(t)
		l := s.startLoad(500)
		s.tail.WaitRecords(t, 200)
		proxy.Cut()
		proxy.Refuse()
		second.WaitActive(t)
		s.waitRecords(200)
		proxy.Heal()
		first.WaitReady(t)
		if code, _ := first.Get("/readyz?role=active"); code != 503 {
			t.Errorf("two instances are active")
		}
		s.waitRecords(200)
		s.stopLoad(l)
		s.waitDelivered()
		first.Stop(t)
		s.finish(second, "takeover after a lost lease", maxDuplicates)
	})
}
