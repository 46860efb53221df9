// Package e2e runs the outboxd binary between real databases and a real Kafka broker, and verifies the result with
// package checker.
//
// All tests are parallel. A test that disturbs a server takes an exclusive one. A test of a crash has the tier
// label race; see test/README.md.
package e2e

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
)

func TestMain(m *testing.M) { harness.Main(m) }

// fixture is one test's database, topics and connector configuration.
type fixture struct {
	variant
	t             *testing.T
	db            harness.Database
	table         checker.Table
	types         []string
	topics        []string
	tail          *harness.Tail
	dir           string            // the connector's working directory, which holds any checkpoint file
	level         checker.Isolation // used when reading the topics
	env           map[string]string // the environment of every outboxd process
	binary        string            // "" for the usual one
	saves         *harness.Tail     // consumes the checkpoint topic; created by waitSaves
	awaitingSaves *atomic.Bool      // waitSaves is running
	loads         []*load.Load      // every load that startLoad has started
	nextSeq       int               // last sequence number given to an event that package load did not write
}

const (
	partitions     = 3
	checkpointFile = "outboxd.checkpoint"
)

// newFixture creates a database with an empty outbox table, and chooses topic names. It does not create the topics.
func newFixture(t *testing.T, v variant) *fixture {
	t.Helper()
	if v.isPostgres() { // creating a slot waits for every open transaction on the server
		harness.Exclusive(t, v.service)
	}
	f := &fixture{variant: v, t: t, db: harness.NewDatabase(t, v.service), table: v.shape.Checker(), dir: t.TempDir()}
	f.awaitingSaves = new(atomic.Bool)
	f.db.CreateOutbox(t, v.shape)
	for _, name := range []string{"order-", "invoice-"} {
		f.types = append(f.types, harness.Unique(name))
		f.topics = append(f.topics, "outbox.event."+f.types[len(f.types)-1])
	}
	f.env = map[string]string{
		"OUTBOXD_SOURCE_URL":    f.db.URL("cdc"),
		"OUTBOXD_KAFKA_BROKERS": strings.Join(harness.Brokers(t), ","),
		"OUTBOXD_CHECKPOINT":    "file:" + checkpointFile,
		"PGSSLMODE":             harness.PostgresSSLMode,
	}
	if v.store == inTopic {
		f.env["OUTBOXD_CHECKPOINT"] = "kafka:" + harness.NewCheckpointTopic(t)
	}
	return f
}

// checkpointTopic returns the name of the checkpoint topic.
func (f *fixture) checkpointTopic() string {
	return strings.TrimPrefix(f.env["OUTBOXD_CHECKPOINT"], "kafka:")
}

// withTopics creates the event topics and starts consuming them.
func (f *fixture) withTopics() *fixture {
	f.t.Helper()
	harness.CreateTopics(f.t, partitions, f.topics...)
	f.tail = harness.NewTailAt(f.t, f.level, f.topics...)
	return f
}

// exactlyOnce configures exactly-once delivery and read_committed consumers. Call it before withTopics.
func (f *fixture) exactlyOnce() *fixture {
	f.level = checker.Committed
	f.env["OUTBOXD_DELIVERY"] = "exactly-once"
	f.env["OUTBOXD_NAME"] = harness.Unique("once-") // determines the transactional ID, which must be unique in the cluster
	if f.store == inFile {
		f.store = inTopic
		f.env["OUTBOXD_CHECKPOINT"] = "kafka:" + harness.NewCheckpointTopic(f.t)
	}
	return f
}

// withShortTimers is for a test that would wait for the lease to expire, or for a periodic check. It must not be used to
// show that something happens without such a timer. test/README.md names the tests that keep the usual ones.
func (f *fixture) withShortTimers() *fixture {
	f.t.Helper()
	f.binary = harness.ShortTimersBinary(f.t)
	return f
}

// smallWindow limits the duplicates after a crash to maxDuplicates.
func (f *fixture) smallWindow() *fixture {
	f.env["OUTBOXD_CHECKPOINT_MAX_EVENTS"] = "100"
	f.env["OUTBOXD_BUFFER_EVENTS"] = "400"
	return f
}

// maxDuplicates is the most duplicates that one crash can cause after smallWindow: events delivered since the last
// checkpoint, events in flight, and a partial transaction at either end.
const maxDuplicates = 100 + 400 + 2*load.MaxTransaction

// command returns the connector's command, with "NAME=value" settings overriding its environment.
func (f *fixture) command(settings ...string) harness.Command {
	env := maps.Clone(f.env)
	for _, setting := range settings {
		name, value, _ := strings.Cut(setting, "=")
		env[name] = value
	}
	return harness.Command{Binary: f.binary, Env: env, Dir: f.dir}
}

// start starts the connector.
func (f *fixture) start(settings ...string) *harness.Process {
	f.t.Helper()
	return harness.Start(f.t, f.command(settings...))
}

// startActive starts the connector and waits until it is active.
func (f *fixture) startActive(settings ...string) *harness.Process {
	f.t.Helper()
	p := f.start(settings...)
	p.WaitActive(f.t)
	return p
}

func (f *fixture) loadConfig() load.Config {
	return load.Config{Types: f.types, Table: f.shape.Load(), Dialect: f.db.Dialect(), Seeds: harness.Seeds(f.t)}
}

// commit commits n events in small concurrent transactions.
func (f *fixture) commit(n int) {
	f.t.Helper()
	cfg := f.loadConfig()
	cfg.Events = n
	if _, err := load.Run(f.t.Context(), f.db.SQL(), cfg); err != nil {
		f.t.Fatalf("load: %v", err)
	}
}

// commitBacklog commits n events in transactions of a few hundred, which is much faster than commit.
func (f *fixture) commitBacklog(n int) {
	f.t.Helper()
	for ; n > 0; n -= 500 {
		f.commitInOneTx(min(n, 500))
	}
}

// commitInOneTx commits n events in one transaction.
func (f *fixture) commitInOneTx(n int) {
	f.t.Helper()
	cfg := f.loadConfig()
	cfg.Events, cfg.SingleTransaction = n, true
	if _, err := load.Run(f.t.Context(), f.db.SQL(), cfg); err != nil {
		f.t.Fatalf("load: %v", err)
	}
}

// startLoad commits events in the background until stopLoad. A rate of 0 is unlimited. The load keeps that rate only
// around the waits for records or saves; see load.Config.Awaited.
func (f *fixture) startLoad(perSecond int) *load.Load {
	f.t.Helper()
	cfg := f.loadConfig()
	cfg.PerSecond, cfg.RetryOnError = perSecond, true
	if tail := f.tail; tail != nil && !harness.Long() {
		_, before := tail.Counts()
		cfg.Consumed = func() int { _, events := tail.Counts(); return events - before }
		cfg.Awaited = func() bool { return tail.Awaited() || f.awaitingSaves.Load() }
	}
	l, err := load.Start(f.t.Context(), f.db.SQL(), cfg)
	if err != nil {
		f.t.Fatalf("load: %v", err)
	}
	f.t.Cleanup(func() { _, _ = l.Stop() })
	f.loads = append(f.loads, l)
	return l
}

// stopLoad stops a load and fails the test if a writer failed.
func (f *fixture) stopLoad(l *load.Load) {
	f.t.Helper()
	if _, err := l.Stop(); err != nil {
		f.t.Fatalf("load: %v", err)
	}
}

// waitRecords waits until n more records have been consumed. Unless a load is running, fewer may be left to come, so it
// then also returns once every event in the table has been consumed.
func (f *fixture) waitRecords(n int) {
	f.t.Helper()
	before, _ := f.tail.Counts()
	if slices.ContainsFunc(f.loads, func(l *load.Load) bool { return !l.Stopped() }) {
		f.tail.WaitRecords(f.t, before+n)
		return
	}
	committed := len(f.committedEvents())
	harness.Eventually(f.t, fmt.Sprintf("%d more records or all %d events are consumed", n, committed), func() bool {
		records, events := f.tail.Counts()
		return records >= before+n || events >= committed
	})
}

// waitResumed waits for events that the running load has yet to commit. Unlike waitRecords, it is not satisfied by
// events that were in flight before a database fault, so it shows that the connector has reconnected.
func (f *fixture) waitResumed() {
	f.t.Helper()
	f.tail.WaitEvents(f.t, len(f.committedEvents())+100)
}

// waitSaves returns as soon as the checkpoint has been saved n more times, so that a kill lands just after a save.
func (f *fixture) waitSaves(n int) {
	f.t.Helper()
	f.awaitingSaves.Store(true)
	defer f.awaitingSaves.Store(false)
	if f.store == inTopic {
		before := len(harness.Records(f.t, f.checkpointTopic()))
		if f.saves == nil {
			f.saves = harness.NewTail(f.t, f.checkpointTopic())
		}
		f.saves.WaitRecords(f.t, before+n)
		return
	}
	path := filepath.Join(f.dir, checkpointFile)
	modTime := func() time.Time {
		info, err := os.Stat(path)
		if err != nil {
			f.t.Fatal(err)
		}
		return info.ModTime()
	}
	last := modTime()
	harness.Eventually(f.t, checkpointFile+" is saved", func() bool {
		// Eventually alone would notice a save up to 100 ms late.
		for end := time.Now().Add(time.Second); n > 0 && time.Now().Before(end); time.Sleep(500 * time.Microsecond) {
			if now := modTime(); !now.Equal(last) {
				last = now
				n--
			}
		}
		return n == 0
	})
}

// committedEvents returns the rows of the outbox table as events.
func (f *fixture) committedEvents() []checker.Event {
	f.t.Helper()
	return f.db.CommittedEvents(f.t, f.table)
}

// waitDelivered waits until every committed event has been consumed from Kafka.
func (f *fixture) waitDelivered() {
	f.t.Helper()
	f.tail.WaitEvents(f.t, len(f.committedEvents()))
}

// report compares the table with the topics and logs a summary labelled what.
func (f *fixture) report(what string) *checker.Report {
	f.t.Helper()
	return f.compare(what, f.committedEvents())
}

// compare is like report for an explicit list of expected events.
func (f *fixture) compare(what string, expected []checker.Event) *checker.Report {
	f.t.Helper()
	report := checker.Check(expected, harness.RecordsAt(f.t, f.level, f.topics...))
	f.t.Logf("%s on %s: %s", what, f.variant, report.Summary())
	return report
}

// requireDelivered requires the topics to hold exactly the given events, in order. It allows at most maxDups
// duplicates, or none with exactly-once delivery.
func (f *fixture) requireDelivered(what string, expected []checker.Event, maxDups int) {
	f.t.Helper()
	if f.level == checker.Committed {
		maxDups = 0
	}
	checker.Require(f.t, f.compare(what, expected), maxDups)
}

// finish waits for all committed events, stops the connector, and calls requireDelivered.
func (f *fixture) finish(p *harness.Process, what string, maxDups int) {
	f.t.Helper()
	f.waitDelivered()
	p.Stop(f.t)
	f.requireDelivered(what, f.committedEvents(), maxDups)
}

// without returns the events that are not in old.
func without(events, old []checker.Event) []checker.Event {
	known := make(map[string]bool)
	for _, e := range old {
		known[string(e.ID)] = true
	}
	var rest []checker.Event
	for _, e := range events {
		if !known[string(e.ID)] {
			rest = append(rest, e)
		}
	}
	return rest
}

// deliverAndStop starts the connector, commits n events, waits for them, and stops it.
func (f *fixture) deliverAndStop(n int) {
	f.t.Helper()
	p := f.startActive()
	f.commit(n)
	f.waitDelivered()
	p.Stop(f.t)
}
