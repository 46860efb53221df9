package delivery

import (
	"net/http"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// A rolling update with maxUnavailable 0 completes for one and for two replicas, without loss or duplicates. Each new
// replica is ready as a standby before an old one stops.
//
//test:tier nightly=postgres
func TestRollingUpdateCausesNoDuplicates(t *testing.T) {
	variants := []e2e.Variant{{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}, {Service: "mysql", Store: e2e.InTopic, Shape: harness.Plain}}
	e2e.EachParallel(t, variants, func(t *testing.T, v e2e.Variant) {
		replicas := map[string]int{"postgres": 1, "mysql": 2}[v.Service]
		f := e2e.NewFixture(t, v).WithTopics()
		replica := func() *harness.Process {
			p := f.Start("OUTBOXD_HTTP_ADDR=" + harness.FreeAddr(t))
			p.WaitCode(t, "/readyz", http.StatusOK)
			return p
		}
		var pods []*harness.Process
		for range replicas {
			pods = append(pods, replica())
		}
		pods[0].WaitActive(t)
		l := f.StartLoad(300)
		f.WaitRecords(50)
		for i, old := range pods {
			pods[i] = replica() // becomes ready without the lease, while the old replicas run
			old.Stop(t)
			f.WaitRecords(50) // another replica continues
		}
		f.StopLoad(l)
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
		f.Finish(pods[0], "rolling update", 0)
	})
}

// A second instance is ready as a standby, publishes nothing, and takes over. Until then it refers commands to the active
// instance, and polls for the lease every second without causing errors in the server's log.
//
//test:tier databases nightly=mysql,mariadb
func TestStandbyTakesOver(t *testing.T) {
	e2e.EachParallel(t, e2e.AllDatabases(1), func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics().SmallWindow()
		f.EnableCommands()
		first := f.StartActive()
		f.EnableCommands() // on another address
		second := f.Start()
		f.WaitState(second, "standby")
		requireNoServerErrors(f)
		f.WaitStandbyNames(second, first)
		for _, step := range [][2]string{{"pause", "paused"}, {"resume", "active"}} {
			f.PasteShell(f.CommandsOf(f.RunProcess(1, step[0], "--yes"))[0])
			f.WaitState(first, step[1])
		}
		requireTakeover(f, first, second, syscall.SIGTERM, 0)
	})
}

//test:tier core=postgres,mysql race=postgres
func TestStandbyTakesOverAfterCrash(t *testing.T) {
	e2e.EachParallel(t, e2e.BothSources(0), func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics().SmallWindow()
		first := f.StartActive()
		requireTakeover(f, first, f.Start(), syscall.SIGKILL, e2e.MaxDuplicates)
	})
}

// No event makes the new holder save. With three instances, the lease also passes a standby by.
//
//test:tier nightly
func TestStandbyNamesTheInstanceThatTookOver(t *testing.T) {
	e2e.EachParallel(t, e2e.AllDatabases(1), func(t *testing.T, v e2e.Variant) {
		for _, mode := range []string{"idle", "paused", "idle exactly-once", "paused exactly-once"} {
			t.Run(mode, func(t *testing.T) {
				v := v
				exactlyOnce := strings.HasSuffix(mode, "exactly-once")
				if exactlyOnce {
					v.Store = e2e.InTopic
				}
				f := e2e.NewFixture(t, v)
				if exactlyOnce {
					f.ExactlyOnce()
				}
				f.WithTopics().EnableCommands()
				first, state := f.StartActive(), "active"
				if strings.HasPrefix(mode, "paused") {
					f.Run(0, "pause", "--yes")
					state = "paused"
				}
				var standbys []*harness.Process
				for range 2 {
					f.EnableCommands()
					p := f.Start()
					f.WaitStandbyNames(p, first)
					standbys = append(standbys, p)
				}

				first.Stop(t)
				holder := -1
				harness.Eventually(t, "a standby takes over", func() bool {
					holder = slices.IndexFunc(standbys, func(p *harness.Process) bool { return p.Status()["state"] == state })
					return holder >= 0
				})
				f.WaitStandbyNames(standbys[1-holder], standbys[holder])
			})
		}
	})
}

func requireTakeover(f *e2e.Fixture, first, second *harness.Process, end syscall.Signal, maxDups int) {
	t := f.T
	second.WaitReady(t)
	if code, _ := second.Get("/readyz?role=active"); code != 503 {
		t.Errorf("strict readiness of a standby is %d, want 503", code)
	}
	if _, body := second.Get("/readyz"); !strings.Contains(body, "standby") {
		t.Errorf("readiness of a standby does not name its role: %s", body)
	}
	l := f.StartLoad(500)
	f.Tail.WaitRecords(t, 200)
	if code, _ := second.Get("/readyz?role=active"); code != 503 {
		t.Errorf("two instances are active")
	}
	first.Signal(end)
	first.Wait(t)
	second.WaitActive(t)
	f.WaitRecords(200)
	f.StopLoad(l)
	f.Finish(second, "taken over after "+end.String(), maxDups)
}

func requireNoServerErrors(f *e2e.Fixture) {
	f.T.Helper()
	database := e2e.DatabaseName(f.DB)
	before := len(harness.ServerLog(f.T, f.Service))
	harness.Never(f.T, "the standby caused an error in the server's log", func() bool {
		for _, line := range harness.ServerLog(f.T, f.Service)[before-1:] {
			if strings.Contains(line, database) && !strings.Contains(line, "LOG:") {
				f.T.Log(line)
				return true
			}
		}
		return false
	})
}

// An instance that loses its connections and its lease becomes a standby if another instance has taken over.
func TestBecomesStandbyAfterLosingLease(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.Variant{Service: "mariadb", Store: e2e.InTopic, Shape: harness.Plain}).WithTopics().SmallWindow()
	direct := f.Env["OUTBOXD_SOURCE_URL"]
	proxy := f.WithProxy()
	first := f.StartActive()
	second := f.Start("OUTBOXD_SOURCE_URL=" + direct)
	second.WaitReady(t)
	l := f.StartLoad(500)
	f.Tail.WaitRecords(t, 200)
	proxy.Cut()
	proxy.Refuse()
	second.WaitActive(t)
	f.WaitRecords(200)
	proxy.Heal()
	first.WaitReady(t)
	if code, _ := first.Get("/readyz?role=active"); code != 503 {
		t.Errorf("two instances are active")
	}
	f.WaitRecords(200)
	f.StopLoad(l)
	f.WaitDelivered()
	first.Stop(t)
	f.Finish(second, "takeover after a lost lease", e2e.MaxDuplicates)
}

// A suspended instance that wakes up after a takeover is fenced: none of its writes become visible.
//
//test:tier core=mysql
func TestExactlyOnceFencesSuspendedInstance(t *testing.T) {
	e2e.EachParallel(t, e2e.VariantsOn(2, "mysql"), func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).ExactlyOnce().WithTopics().WithShortTimers()
		suspendActiveInstance(f, "exactly once, suspended", 0)
	})
}

// With at-least-once delivery, a suspended instance causes a bounded number of duplicates, and each key still ends with
// its latest event. The lease expires in real time.
//
//test:tier nightly=postgres
func TestSuspendedInstanceCausesBoundedDuplicates(t *testing.T) {
	e2e.EachParallel(t, e2e.BothSources(0), func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics().SmallWindow()
		suspendActiveInstance(f, "suspended", 2*e2e.MaxDuplicates)
	})
}

// suspendActiveInstance suspends the active instance under load until a standby has taken over, then lets it continue.
func suspendActiveInstance(f *e2e.Fixture, what string, maxDups int) {
	t := f.T
	first := f.StartActive()
	second := f.Start()
	second.WaitReady(t)
	l := f.StartLoad(300)
	f.WaitRecords(200)
	first.Signal(syscall.SIGSTOP)
	second.WaitActive(t)
	f.WaitRecords(200)
	first.Signal(syscall.SIGCONT)
	first.WaitCode(t, "/readyz?role=active", 503)
	first.WaitReady(t)
	second.WaitCode(t, "/readyz?role=active", 200) // a save by the woken instance may have conflicted with one of its own
	f.WaitRecords(200)
	f.StopLoad(l)
	f.WaitDelivered()
	first.Stop(t)
	f.Finish(second, what, maxDups)
}
