// Package chaos injects seeded mixes of faults into real servers while outboxd publishes. See docs/development/chaos.md.
//
// A run is a series of rounds. A round starts the writers, injects overlapping faults, ends them, repairs any stop as an
// operator would, and then compares the new rows with Kafka. One goroutine does all of this, so the seed determines the
// order of the steps.
package chaos

import (
	"flag"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
)

var (
	seedFlag     = flag.Uint64("seed", 0, "selects the faults, their order and their timing (default: random)")
	durationFlag = flag.Duration("duration", 30*time.Second, "no round starts after this time")
	databaseFlag = flag.String("database", "postgres,mysql", "the databases, which run at the same time")
	faultsFlag   = flag.String("faults", "", "a regular expression that selects kinds of faults (default: all)")
	operatorFlag = flag.String("operator", "present", "present, or none for OUTBOXD_ON_LOST_POSITION=recover")
	leaksFlag    = flag.Bool("leaks", false, "fail if there were too few rounds to find a leak")
	logsFlag     = flag.String("logs", "../../../bin/chaos", "the directory for each run's history and outboxd's logs")
)

func TestMain(m *testing.M) {
	// The brokers never apply a retention, so that the checks can read every record whatever a topic's setting was.
	// They also outlast a pause on a busy machine without being fenced.
	const settings = "log.initial.task.delay.ms=1000000000000\nlog.retention.check.interval.ms=1000000000000\nbroker.session.timeout.ms=6000"
	if err := os.Setenv("OUTBOXD_TEST_KAFKA_SETTINGS", settings); err != nil {
		panic(err)
	}
	harness.Main(m)
}

func TestChaos(t *testing.T) {
	if *operatorFlag != "present" && *operatorFlag != "none" {
		t.Fatalf("-operator %s: want present or none", *operatorFlag)
	}
	seed := *seedFlag
	if seed == 0 {
		seed = 1 + rand.Uint64N(1_000_000)
	}
	for service := range strings.SplitSeq(*databaseFlag, ",") {
		t.Run(service, func(t *testing.T) {
			t.Parallel()
			r := newRun(t, service, seed)
			defer r.printSummary()
			if unattended() {
				r.writePast()
			}
			for end := time.Now().Add(*durationFlag); time.Now().Before(end); {
				r.playRound()
			}
			r.finish()
		})
	}
}

// broker is the single broker that has a listener for a proxy. outboxd uses that listener, without authentication.
const broker = "kafka-secure"

// run is the state of one run on one database.
type run struct {
	t       *testing.T
	seed    uint64
	history *history
	deck    *deck
	service string // postgres, mysql or mariadb

	primary, standby harness.Database
	kafkaProxy       *faultproxy.Proxy // between the hosts' links and the broker, where it can hold a save of either host
	writers          writers
	account          account
	outbox           *table
	// The resident host's processes live through the whole run, so that a leak shows. Those of the transient host are
	// killed, restarted and reconfigured.
	resident, transient *host
	permanent           []*connector // publish the outbox table, one in each delivery mode
	guest               *connector   // nil until a fault needs one

	round    round
	streak   streak
	finished bool
	totals   totals

	inCommands time.Duration // spent waiting for the operator's commands
}

func newRun(t *testing.T, service string, seed uint64) *run {
	if service != "postgres" && service != "mysql" && service != "mariadb" {
		t.Fatalf("-database %s: want postgres, mysql or mariadb", service)
	}
	if service == "postgres" && !harness.AtLeast(t, service, "17") {
		t.Fatal("failover slots need Postgres 17 or later")
	}
	r := &run{t: t, seed: seed, service: service, deck: newDeck(t, service, seed), totals: newTotals()}
	r.history = newHistory(t, service, seed)
	harness.Disposable(t, broker, service)
	harness.Setenv(t, "OUTBOXD_TEST_KAFKA", harness.RequireEnv(t, "OUTBOXD_TEST_KAFKA_SECURE"))
	advertised, upstream, _ := strings.Cut(harness.RequireEnv(t, "OUTBOXD_TEST_KAFKA_SECURE_PROXIED"), "=")
	r.kafkaProxy = newProxy(t, advertised, upstream)
	r.createDatabase()
	r.resident, r.transient = r.newHost("resident"), r.newHost("transient")
	r.writeCredentials()
	for _, delivery := range []string{atLeastOnce, exactlyOnce} {
		c := r.newConnector(delivery, delivery, r.outbox.types, nil)
		c.tables = []*table{r.outbox}
		r.permanent = append(r.permanent, c)
		r.start(c.resident)
		c.resident.process.WaitActive(t)
		r.start(c.transient)
		c.transient.process.WaitReady(t)
	}
	return r
}

func newProxy(t *testing.T, addr, target string) *faultproxy.Proxy {
	t.Helper()
	proxy, err := faultproxy.Listen(addr, target)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(proxy.Close)
	return proxy
}

// finish checks the whole run.
func (r *run) finish() {
	switch leaks, conclusive := r.leaks(); {
	case len(leaks) > 0:
		r.t.Errorf("leaks: %s", strings.Join(leaks, "; "))
	case !conclusive && *leaksFlag:
		r.t.Errorf("%d rounds are too few to find a leak: each resident instance needs %d in one role", r.round.number, 3*minSamples)
	}
	if unattended() {
		r.requireRecoveries()
	}
	r.retireGuest()
	for _, c := range r.permanent {
		r.verify(c)
		c.transient.process.Stop(r.t)
		c.resident.process.Stop(r.t)
		r.checkTopics(c)
	}
	r.finished = true
}

// fail ends the run. The log gets the status and the goroutines of every instance.
func (r *run) fail(format string, args ...any) {
	r.t.Helper()
	r.history.printf("FAILURE: "+format, args...)
	for _, in := range r.instances() {
		in.dump(r.history)
	}
	r.t.Fatalf("round %d failed; the log is %s. Repeat with: %s", r.round.number, r.history.path, r.repeatCommand())
}
