package delivery

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/kafkaproxy"
)

const (
	closedPort = "OUTBOXD_KAFKA_BROKERS=127.0.0.1:1"

	gaveWay     = "giving up the lease: this instance cannot reach Kafka"
	tookOver    = "took over the lease: its previous holder cannot reach Kafka"
	mayNotServe = "this standby may not be able to take over"
)

// inEachMode runs one delivery mode on each database, and the other as an extra case.
func inEachMode(t *testing.T, rotation int, variants []e2e.Variant, test func(*testing.T, *e2e.Fixture)) {
	t.Helper()
	if harness.ExtraCases() {
		rotation++
	}
	e2e.EachAlternatingMode(t, rotation, variants, test)
}

// An upgrade with a wrong broker port has stalled, and the active instance is restarted, so the broken one gets the lease.
func TestBrokenInstanceGivesWay(t *testing.T) {
	inEachMode(t, 0, e2e.AllDatabases(1), func(t *testing.T, f *e2e.Fixture) {
		f.WithTopics()
		healthy := f.StartActive()
		broken := f.Start(closedPort, "OUTBOXD_HTTP_ADDR=off")
		broken.WaitLog(t, "standby: another instance is active", 0)
		l := f.StartLoad(300)
		f.WaitRecords(50)
		healthy.Stop(t)
		broken.WaitLog(t, "interrupted, will try again", 0)

		healthy = f.Start()
		f.WaitResumed()
		_, line := broken.WaitLog(t, gaveWay, 0)
		healthy.WaitLog(t, tookOver, 0)
		broken.WaitLog(t, "standby: another instance is active", line)
		f.StopLoad(l)
		broken.Stop(t)
		f.Finish(healthy, "a stalled upgrade", 0)
	})
}

// There is no checkpoint yet, so the standby's check cannot pass. That is no reason for a warning either.
func TestBrokenInstanceGivesWayBeforeTheFirstStart(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.Variant{Service: "mysql", Store: e2e.InTopic, Shape: harness.Plain}).WithTopics()
	broken := f.Start(closedPort)
	broken.WaitLog(t, "interrupted, will try again", 0)
	healthy := f.StartActive()
	f.Commit(5)
	broken.Stop(t)
	f.Finish(healthy, "a first start with a wrong port", 0)
	expect.Equal(t, "warnings of the standby", e2e.CountWarnings(healthy, mayNotServe), 0)
}

func TestBrokenStandbySaysWhatItKnows(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.Variant{Service: "mysql", Store: e2e.InTopic, Shape: harness.Plain}).WithTopics()
	f.StartActive()
	f.EnableCommands()
	broken := f.Start(closedPort)
	f.WaitState(broken, "standby")
	var status string
	harness.Eventually(t, "the status has the error", func() bool {
		status = f.StatusOnOneLine()
		return strings.Contains(status, "connection refused")
	})
	e2e.RequireText(t, status, "cannot tell whether new rows are captured", true)
	e2e.RequireText(t, status, "can be lost", false)

	warning, _ := broken.WaitLog(t, mayNotServe, 0)
	e2e.RequireText(t, warning.Text, "127.0.0.1:1: connect: connection refused", true)
	broken.Stop(t)
	expect.Equal(t, "warnings", len(broken.Warnings()), 1)
}

// linked is an instance with its own way to Kafka.
type linked struct {
	*harness.Process
	link *kafkaproxy.Proxy
}

// startPair returns an active instance and a ready standby.
func startPair(f *e2e.Fixture) (active, standby linked) {
	start := func() linked {
		link, err := kafkaproxy.New(harness.Brokers(f.T)[0])
		require.NoError(f.T, "start a proxy", err)
		f.T.Cleanup(link.Close)
		p := f.Start("OUTBOXD_KAFKA_BROKERS=" + link.Addr())
		p.WaitReady(f.T)
		return linked{p, link}
	}
	return start(), start()
}

// cutOff makes the link refuse connections or, if silent is set, forward nothing.
func (in linked) cutOff(silent bool) {
	if silent {
		in.link.Stall(faultproxy.Both)
		return
	}
	in.link.Refuse()
	in.link.Cut()
}

// The active instance loses its way to Kafka, and a request of it arrives after the standby's. The 30 s pass in real time.
//
//test:tier nightly=mariadb
func TestCutOffInstanceGivesWay(t *testing.T) {
	inEachMode(t, 1, e2e.AllDatabases(0), func(t *testing.T, f *e2e.Fixture) {
		f.WithTopics().SmallWindow()
		first, second := startPair(f)
		l := f.StartLoad(50)
		f.WaitRecords(20)
		late := first.link.HoldProduce(f.Topics[0])
		harness.Eventually(t, "a request is held", late.Caught)
		first.cutOff(f.IsPostgres())

		second.WaitActive(t)
		f.WaitResumed()
		first.WaitLog(t, gaveWay, 0)
		second.WaitLog(t, tookOver, 0)
		f.WaitState(first.Process, "standby")

		first.link.Heal()
		require.NoError(t, "deliver the held request", late.Deliver())
		first.WaitReady(t)
		f.WaitResumed()
		second.Stop(t)
		f.WaitResumed()
		f.StopLoad(l)
		f.WaitDelivered()
		first.Stop(t)
		expect.Equal(t, "moves that the first instance blames on Kafka", strings.Count(first.Log(), tookOver), 0)
		requireFirstCopiesInOrder(f)
	})
}

// requireFirstCopiesInOrder is RequireDelivered for a late request, whose duplicates may follow newer events.
func requireFirstCopiesInOrder(f *e2e.Fixture) {
	f.T.Helper()
	records := harness.RecordsAt(f.T, f.Level, f.Topics...)
	if f.Level != checker.Committed {
		seen, all := map[string]bool{}, len(records)
		records = slices.DeleteFunc(records, func(r checker.Record) bool {
			repeated := seen[e2e.EventID(r)]
			seen[e2e.EventID(r)] = true
			return repeated
		})
		expect.AtLeast(f.T, "duplicates, which the late request has", all-len(records), 1)
		expect.AtMost(f.T, "duplicates", all-len(records), e2e.MaxDuplicates)
	}
	checker.Require(f.T, checker.Check(f.CommittedEvents(), records), 0)
}

// Both are cut off for longer than the holder would wait for a standby, and the standby is back first.
//
//test:tier nightly
func TestOutageLeavesTheRoles(t *testing.T) {
	inEachMode(t, 0, e2e.BothSources(1), func(t *testing.T, f *e2e.Fixture) {
		f.WithTopics()
		first, second := startPair(f)
		l := f.StartLoad(50)
		f.WaitRecords(20)
		first.cutOff(false)
		second.cutOff(false)
		_, line := second.WaitLog(t, mayNotServe, 0)
		first.WaitCode(t, "/readyz", http.StatusServiceUnavailable) // at least once, that takes 45 s

		second.link.Heal()
		second.WaitLog(t, "this standby can take over now", line)
		first.link.Heal()
		f.WaitResumed()
		f.StopLoad(l)
		second.Stop(t)
		expect.Equal(t, "the standby was active", strings.Contains(second.Log(), `"msg":"active"`), false)
		f.Finish(first.Process, "an outage", 0)
	})
}

// A paused instance does not give way, and cannot save a resume.
func TestPausedInstanceThatIsCutOffAdvisesStoppingIt(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.Variant{Service: "mysql", Store: e2e.InTopic, Shape: harness.Plain}).WithTopics()
	f.Env["OUTBOXD_HTTP_TOKEN"] = e2e.CommandToken
	first, second := startPair(f)
	f.Env["OUTBOXD_HTTP_ADDR"] = strings.TrimPrefix(first.HTTP, "http://")
	f.Run(0, "pause", "--yes")
	first.cutOff(false)
	f.Commit(5)
	e2e.PrintedFix(t, f.RunProcess(1, "resume", "--yes"), "stop it, and resume on the one that takes over")

	first.Stop(t)
	f.WaitState(second.Process, "paused")
	f.Env["OUTBOXD_HTTP_ADDR"] = strings.TrimPrefix(second.HTTP, "http://")
	f.Run(0, "resume", "--yes")
	f.Finish(second.Process, "paused and cut off", 0)
}
