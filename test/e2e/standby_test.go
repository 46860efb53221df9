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
	eachParallel(t, allDatabases(1), func(t *testing.T, v variant) { testTakeover(t, v, syscall.SIGTERM, 0) })
}

func TestStandbyTakesOverAfterCrash(t *testing.T) {
	eachParallel(t, allDatabases(0), func(t *testing.T, v variant) { testTakeover(t, v, syscall.SIGKILL, maxDuplicates) })
}

func testTakeover(t *testing.T, v variant, end syscall.Signal, maxDups int) {
	f := newFixture(t, v).withTopics().smallWindow()
	first := f.startActive()
	second := f.start()
	second.WaitReady(t)
	if code, _ := second.Get("/readyz?role=active"); code != 503 {
		t.Errorf("strict readiness of a standby is %d, want 503", code)
	}
	if _, body := second.Get("/readyz"); !strings.Contains(body, "standby") {
		t.Errorf("readiness of a standby does not name its role: %s", body)
	}
	l := f.startLoad(500)
	f.tail.WaitRecords(t, 200)
	if code, _ := second.Get("/readyz?role=active"); code != 503 {
		t.Errorf("two instances are active")
	}
	first.Signal(end)
	first.Wait(t)
	second.WaitActive(t)
	f.waitRecords(200)
	f.stopLoad(l)
	f.finish(second, "taken over after "+end.String(), maxDups)
}

// A standby polls for the lease every second without causing errors in the server's log.
func TestStandbyCausesNoServerErrors(t *testing.T) {
	eachParallel(t, allDatabases(0), func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		first := f.startActive()
		second := f.start()
		second.WaitReady(t)
		source, err := url.Parse(f.env["OUTBOXD_SOURCE_URL"])
		if err != nil {
			t.Fatal(err)
		}
		database := strings.TrimPrefix(source.Path, "/")
		before := len(harness.ServerLog(t, v.service))
		harness.Never(t, "the standby caused an error in the server's log", func() bool {
			for _, line := range harness.ServerLog(t, v.service)[before-1:] {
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
func TestBecomesStandbyAfterLosingLease(t *testing.T) {
	eachParallel(t, allDatabases(1), func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics().smallWindow()
		direct := f.env["OUTBOXD_SOURCE_URL"]
		proxy := f.withProxy()
		first := f.startActive()
		second := f.start("OUTBOXD_SOURCE_URL=" + direct)
		second.WaitReady(t)
		l := f.startLoad(500)
		f.tail.WaitRecords(t, 200)
		proxy.Cut()
		proxy.Refuse()
		second.WaitActive(t)
		f.waitRecords(200)
		proxy.Heal()
		first.WaitReady(t)
		if code, _ := first.Get("/readyz?role=active"); code != 503 {
			t.Errorf("two instances are active")
		}
		f.waitRecords(200)
		f.stopLoad(l)
		f.waitDelivered()
		first.Stop(t)
		f.finish(second, "takeover after a lost lease", maxDuplicates)
	})
}
