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

// Root is the repository's root, from the directory of a feature's tests.
const Root = "../../.."

// Fixture is one test's database, topics and connector configuration.
type Fixture struct {
	Variant
	T             *testing.T
	DB            harness.Database
	Table         checker.Table
	Types         []string
	Topics        []string
	Tail          *harness.Tail
	Dir           string            // the connector's working directory, which holds any checkpoint file
	Level         checker.Isolation // used when reading the topics
	Env           map[string]string // the environment of every outboxd process
	binary        string            // "" for the usual one
	saves         *harness.Tail     // consumes the checkpoint topic; created by WaitSaves
	awaitingSaves *atomic.Bool      // WaitSaves is running
	loads         []*load.Load      // every load that StartLoad has started
	NextSeq       int               // last sequence number given to an event that package load did not write
	NoGaps        bool              // makes CommitBacklog and CommitInOneTx use every id
}

const (
	Partitions     = 3
	CheckpointFile = "outboxd.checkpoint"
)

// NewFixture creates a database with an empty outbox table, and chooses topic names. It does not create the topics.
func NewFixture(t *testing.T, v Variant) *Fixture {
	t.Helper()
	if v.IsPostgres() { // creating a slot waits for every open transaction on the server
		harness.Exclusive(t, v.Service)
	}
	f := &Fixture{Variant: v, T: t, DB: harness.NewDatabase(t, v.Service), Table: v.Shape.Checker(), Dir: t.TempDir()}
	f.awaitingSaves = new(atomic.Bool)
	f.DB.CreateOutbox(t, v.Shape)
	for _, name := range []string{"order-", "invoice-"} {
		f.Types = append(f.Types, harness.Unique(name))
		f.Topics = append(f.Topics, "outbox.event."+f.Types[len(f.Types)-1])
	}
	f.Env = map[string]string{
		"OUTBOXD_SOURCE_URL":    f.DB.URL("cdc"),
		"OUTBOXD_KAFKA_BROKERS": strings.Join(harness.Brokers(t), ","),
		"OUTBOXD_CHECKPOINT":    "file:" + CheckpointFile,
		"PGSSLMODE":             harness.PostgresSSLMode,
	}
	if v.Store == InTopic {
		f.Env["OUTBOXD_CHECKPOINT"] = "kafka:" + harness.NewCheckpointTopic(t)
	}
	return f
}

// CheckpointTopic returns the name of the checkpoint topic.
func (f *Fixture) CheckpointTopic() string {
	return strings.TrimPrefix(f.Env["OUTBOXD_CHECKPOINT"], "kafka:")
}

// WithTopics creates the event topics and starts consuming them.
func (f *Fixture) WithTopics() *Fixture {
	f.T.Helper()
	harness.CreateTopics(f.T, Partitions, f.Topics...)
	f.Tail = harness.NewTailAt(f.T, f.Level, f.Topics...)
	return f
}

// WithOwnPrefix is WithTopics, with topics to which no other test's connector could publish. Otherwise their records make
// a first start on a MySQL table that has had rows look like a lost checkpoint.
func (f *Fixture) WithOwnPrefix() *Fixture {
	f.T.Helper()
	prefix := harness.Unique("own-") + "."
	f.Set("OUTBOXD_TOPIC=" + prefix + "{aggregate_type}")
	f.Table.Topic, f.Topics = prefix, []string{prefix + f.Types[0], prefix + f.Types[1]}
	return f.WithTopics()
}

// ExactlyOnce configures exactly-once delivery and read_committed consumers. Call it before WithTopics.
func (f *Fixture) ExactlyOnce() *Fixture {
	f.Level = checker.Committed
	f.Env["OUTBOXD_DELIVERY"] = "exactly-once"
	f.Env["OUTBOXD_NAME"] = harness.Unique("once-") // determines the transactional ID, which must be unique in the cluster
	if f.Store == InFile {
		f.Store = InTopic
		f.Env["OUTBOXD_CHECKPOINT"] = "kafka:" + harness.NewCheckpointTopic(f.T)
	}
	return f
}

// WithShortTimers is for a test that would wait for the lease to expire, or for a periodic check. It must not be used to
// show that something happens without such a timer. test/README.md names the tests that keep the usual ones.
func (f *Fixture) WithShortTimers() *Fixture {
	f.T.Helper()
	f.binary = harness.ShortTimersBinary(f.T)
	return f
}

// SmallWindow limits the duplicates after a crash to MaxDuplicates.
func (f *Fixture) SmallWindow() *Fixture {
	f.Env["OUTBOXD_CHECKPOINT_MAX_EVENTS"] = "100"
	f.Env["OUTBOXD_BUFFER_EVENTS"] = "400"
	return f
}

// MaxDuplicates is the most duplicates that one crash can cause after SmallWindow: events delivered since the last
// checkpoint, events in flight, and a partial transaction at either end.
const MaxDuplicates = 100 + 400 + 2*load.MaxTransaction

// Command returns the connector's command, with "NAME=value" settings overriding its environment.
func (f *Fixture) Command(settings ...string) harness.Command {
	env := maps.Clone(f.Env)
	for _, setting := range settings {
		name, value, _ := strings.Cut(setting, "=")
		env[name] = value
	}
	return harness.Command{Binary: f.binary, Env: env, Dir: f.Dir}
}

// Start starts the connector.
func (f *Fixture) Start(settings ...string) *harness.Process {
	f.T.Helper()
	return harness.Start(f.T, f.Command(settings...))
}

// StartActive starts the connector and waits until it is active.
func (f *Fixture) StartActive(settings ...string) *harness.Process {
	f.T.Helper()
	p := f.Start(settings...)
	p.WaitActive(f.T)
	return p
}

func (f *Fixture) loadConfig() load.Config {
	return load.Config{Types: f.Types, Table: f.Shape.Load(), Dialect: f.DB.Dialect(), Seeds: harness.Seeds(f.T), NoGaps: f.NoGaps}
}

// Commit commits n events in small concurrent transactions.
func (f *Fixture) Commit(n int) {
	f.T.Helper()
	cfg := f.loadConfig()
	cfg.Events = n
	if _, err := load.Run(f.T.Context(), f.DB.SQL(), cfg); err != nil {
		f.T.Fatalf("load: %v", err)
	}
}

// CommitBacklog commits n events in transactions of a few hundred, which is much faster than commit.
func (f *Fixture) CommitBacklog(n int) {
	f.T.Helper()
	for ; n > 0; n -= 500 {
		f.CommitInOneTx(min(n, 500))
	}
}

// CommitInOneTx commits n events in one transaction.
func (f *Fixture) CommitInOneTx(n int) {
	f.T.Helper()
	cfg := f.loadConfig()
	cfg.Events, cfg.SingleTransaction = n, true
	if _, err := load.Run(f.T.Context(), f.DB.SQL(), cfg); err != nil {
		f.T.Fatalf("load: %v", err)
	}
}

// StartLoad commits events in the background until StopLoad. A rate of 0 is unlimited. The load keeps that rate only
// around the waits for records or saves; see load.Config.Awaited.
func (f *Fixture) StartLoad(perSecond int) *load.Load {
	f.T.Helper()
	cfg := f.loadConfig()
	cfg.PerSecond, cfg.RetryOnError = perSecond, true
	if tail := f.Tail; tail != nil && !harness.Long() {
		_, before := tail.Counts()
		cfg.Consumed = func() int { _, events := tail.Counts(); return events - before }
		cfg.Awaited = func() bool { return tail.Awaited() || f.awaitingSaves.Load() }
	}
	l, err := load.Start(f.T.Context(), f.DB.SQL(), cfg)
	if err != nil {
		f.T.Fatalf("load: %v", err)
	}
	f.T.Cleanup(func() { _, _ = l.Stop() })
	f.loads = append(f.loads, l)
	return l
}

// StopLoad stops a load and fails the test if a writer failed.
func (f *Fixture) StopLoad(l *load.Load) {
	f.T.Helper()
	if _, err := l.Stop(); err != nil {
		f.T.Fatalf("load: %v", err)
	}
}

// WaitRecords waits until n more records have been consumed. Unless a load is running, fewer may be left to come, so it
// then also returns once every event in the table has been consumed.
func (f *Fixture) WaitRecords(n int) {
	f.T.Helper()
	before, _ := f.Tail.Counts()
	if slices.ContainsFunc(f.loads, func(l *load.Load) bool { return !l.Stopped() }) {
		f.Tail.WaitRecords(f.T, before+n)
		return
	}
	committed := len(f.CommittedEvents())
	harness.Eventually(f.T, fmt.Sprintf("%d more records or all %d events are consumed", n, committed), func() bool {
		records, events := f.Tail.Counts()
		return records >= before+n || events >= committed
	})
}

// WaitResumed waits for events that the running load has yet to commit. Unlike WaitRecords, it is not satisfied by
// events that were in flight before a database fault, so it shows that the connector has reconnected.
func (f *Fixture) WaitResumed() {
	f.T.Helper()
	f.Tail.WaitEvents(f.T, len(f.CommittedEvents())+100)
}

// WaitSaves returns as soon as the checkpoint has been saved n more times, so that a kill lands just after a save.
func (f *Fixture) WaitSaves(n int) {
	f.T.Helper()
	f.awaitingSaves.Store(true)
	defer f.awaitingSaves.Store(false)
	if f.Store == InTopic {
		before := len(harness.Records(f.T, f.CheckpointTopic()))
		if f.saves == nil {
			f.saves = harness.NewTail(f.T, f.CheckpointTopic())
		}
		f.saves.WaitRecords(f.T, before+n)
		return
	}
	path := filepath.Join(f.Dir, CheckpointFile)
	modTime := func() time.Time {
		info, err := os.Stat(path)
		if err != nil {
			f.T.Fatal(err)
		}
		return info.ModTime()
	}
	last := modTime()
	harness.Eventually(f.T, CheckpointFile+" is saved", func() bool {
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

// CommittedEvents returns the rows of the outbox table as events.
func (f *Fixture) CommittedEvents() []checker.Event {
	f.T.Helper()
	return f.DB.CommittedEvents(f.T, f.Table)
}

// WaitDelivered waits until every committed event has been consumed from Kafka.
func (f *Fixture) WaitDelivered() {
	f.T.Helper()
	f.Tail.WaitEvents(f.T, len(f.CommittedEvents()))
}

// Report compares the table with the topics and logs a summary labelled what.
func (f *Fixture) Report(what string) *checker.Report {
	f.T.Helper()
	return f.Compare(what, f.CommittedEvents())
}

// Compare is like report for an explicit list of expected events.
func (f *Fixture) Compare(what string, expected []checker.Event) *checker.Report {
	f.T.Helper()
	report := checker.Check(expected, harness.RecordsAt(f.T, f.Level, f.Topics...))
	f.T.Logf("%s on %s: %s", what, f.Variant, report.Summary())
	return report
}

// RequireDelivered requires the topics to hold exactly the given events, in order. It allows at most maxDups
// duplicates, or none with exactly-once delivery.
func (f *Fixture) RequireDelivered(what string, expected []checker.Event, maxDups int) {
	f.T.Helper()
	if f.Level == checker.Committed {
		maxDups = 0
	}
	checker.Require(f.T, f.Compare(what, expected), maxDups)
}

// Finish waits for all committed events, stops the connector, and calls RequireDelivered.
func (f *Fixture) Finish(p *harness.Process, what string, maxDups int) {
	f.T.Helper()
	f.WaitDelivered()
	p.Stop(f.T)
	f.RequireDelivered(what, f.CommittedEvents(), maxDups)
}

// Without returns the events that are not in old.
func Without(events, old []checker.Event) []checker.Event {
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

// DeliverAndStop starts the connector, commits n events, waits for them, and stops it.
func (f *Fixture) DeliverAndStop(n int) {
	f.T.Helper()
	p := f.StartActive()
	f.Commit(n)
	f.WaitDelivered()
	p.Stop(f.T)
}

func (f *Fixture) Set(settings ...string) {
	for _, setting := range settings {
		name, value, _ := strings.Cut(setting, "=")
		f.Env[name] = value
	}
}

// StartAndStallInSnapshot commits rows of two aggregate types, creates a topic for only the first, and starts the
// connector. It returns once the connector has saved a position inside the snapshot and is waiting for the second
// topic.
func (f *Fixture) StartAndStallInSnapshot(rows int, settings ...string) *harness.Process {
	f.T.Helper()
	types := f.Types
	for _, name := range types {
		f.Types = []string{name}
		f.CommitBacklog(rows / len(types))
	}
	f.Types = types
	harness.CreateTopics(f.T, Partitions, f.Topics[0])
	p := f.Start(settings...)
	p.WaitLog(f.T, f.Topics[1], 0)
	harness.Eventually(f.T, "a position inside the snapshot is saved", func() bool {
		positions, _ := p.Status()["positions"].(map[string]any)
		saved, _ := positions["saved"].(string)
		return strings.Contains(saved, "%22after%22")
	})
	return p
}
