package e2e

import (
	"fmt"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// A rolling update with maxUnavailable 0 completes for one and for two replicas, without loss or duplicates. Each new
// replica is ready as a standby before an old one stops.
func TestRollingUpdateCausesNoDuplicates(t *testing.T) {
	variants := []variant{{"postgres", inTopic, harness.Plain}, {"mysql", inTopic, harness.Plain}}
	eachParallel(t, variants, func(t *testing.T, v variant) {
		for _, replicas := range []int{1, 2} {
			f := newFixture(t, v).withTopics()
			replica := func() *harness.Process {
				p := f.start("OUTBOXD_HTTP_ADDR=" + harness.FreeAddr(t))
				p.WaitCode(t, "/readyz", http.StatusOK)
				return p
			}
			var pods []*harness.Process
			for range replicas {
				pods = append(pods, replica())
			}
			pods[0].WaitActive(t)
			l := f.startLoad(300)
			f.waitRecords(50)
			for i, old := range pods {
				pods[i] = replica() // becomes ready without the lease, while the old replicas run
				old.Stop(t)
				f.waitRecords(50) // another replica continues
			}
			f.stopLoad(l)
			active := 0
			harness.Eventually(t, "exactly one replica is active", func() bool {
				active = 0
				for _, p := range pods {
					if n, _ := p.Metric("outboxd_active"); n == 1 {
						active++
					}
				}
				return active == 1
			})
			for _, p := range pods[1:] {
				p.Stop(t)
			}
			pods[0].WaitActive(t)
			f.finish(pods[0], "rolling update", 0)
		}
	})
}

// A second instance is ready as a standby, publishes nothing, and takes over.
//
//test:tier databases
func TestStandbyTakesOver(t *testing.T) {
	eachParallel(t, allDatabases(1), func(t *testing.T, v variant) { testTakeover(t, v, syscall.SIGTERM, 0) })
}

//test:tier core=postgres,mysql race
func TestStandbyTakesOverAfterCrash(t *testing.T) {
	eachParallel(t, allDatabases(0), func(t *testing.T, v variant) { testTakeover(t, v, syscall.SIGKILL, maxDuplicates) })
}

func TestStandbyNamesTheActiveInstance(t *testing.T) {
	eachParallel(t, allDatabases(0), func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		active := f.startActive()
		f.enableCommands()
		f.waitState(f.start(), "standby")

		want := `the instance at (localhost|127\.0\.0\.1)`
		if v.service == "postgres" {
			host, err := os.Hostname()
			if err != nil {
				t.Fatal(err)
			}
			want = fmt.Sprintf("process %d on %s", active.PID(), regexp.QuoteMeta(host))
		}
		printedFix(t, f.runProcess(1, "pause", "--yes"), `Send the command to (`+want+`) \(database session \d+\)`)
	})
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

// A suspended instance that wakes up after a takeover is fenced: none of its writes become visible.
//
//test:tier core=mysql
func TestExactlyOnceFencesSuspendedInstance(t *testing.T) {
	eachParallel(t, bothSources(1), func(t *testing.T, v variant) {
		f := newFixture(t, v).exactlyOnce().withTopics().withShortTimers()
		suspendActiveInstance(f, "exactly once, suspended", 0)
	})
}

// With at-least-once delivery, a suspended instance causes a bounded number of duplicates, and each key still ends with
// its latest event. The lease expires in real time.
func TestSuspendedInstanceCausesBoundedDuplicates(t *testing.T) {
	eachParallel(t, bothSources(0), func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics().smallWindow()
		suspendActiveInstance(f, "suspended", 2*maxDuplicates)
	})
}

// suspendActiveInstance suspends the active instance under load until a standby has taken over, then lets it continue.
func suspendActiveInstance(f *fixture, what string, maxDups int) {
	t := f.t
	first := f.startActive()
	second := f.start()
	second.WaitReady(t)
	l := f.startLoad(300)
	f.waitRecords(200)
	first.Signal(syscall.SIGSTOP)
	second.WaitActive(t)
	f.waitRecords(200)
	first.Signal(syscall.SIGCONT)
	first.WaitCode(t, "/readyz?role=active", 503)
	first.WaitReady(t)
	second.WaitCode(t, "/readyz?role=active", 200) // a save by the woken instance may have conflicted with one of its own
	f.waitRecords(200)
	f.stopLoad(l)
	f.waitDelivered()
	first.Stop(t)
	f.finish(second, what, maxDups)
}
