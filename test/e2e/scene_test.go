// Package e2e runs the outboxd binary between real databases and a real Kafka broker, and verifies the result with
// package checker.
//
// All tests are parallel. A test that disturbs a server takes an exclusive one. Tests with Killed or Crash in their
// name run with -race; see test/run.
package e2e

import (
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/checker"
	"github.com/outboxd/outboxd/test/harness"
	"github.com/outboxd/outboxd/test/load"
)

func TestMain(m *testing.M) { harness.Main(m) }

// fixture is one test's database, topics and connector configuration.
type fixture struct {
	variant
	t       *testing.T
	db      harness.Database
	table   checker.Table
	types   []string
	topics  []string
	tail    *harness.Tail
	dir     string            // the connector's working directory, which holds any checkpoint file
	level   checker.Isolation // used when reading the topics
	env     map[string]string // the environment of every outboxd process
	saves   *harness.Tail     // consumes the checkpoint topic; created by waitSaves
	nextSeq int               // last sequence number given to an event that package load did not write
}

const (
	partitions     = 3
	checkpointFile = "outboxd.checkpoint"
)

// newFixture creates a database with an empty outbox table, and chooses topic names. It does not create the topics.
func newFixture(t *testing.T, at variant) *fixture {
	t.Helper()
	if at.isPostgres() { // creating a slot waits for every open transaction on the server
		harness.Exclusive(t, at.service)
	}
	s := &fixture{variant: at, t: t, db: harness.NewDatabase(t, at.service), table: at.shape.Checker(), dir: t.TempDir()}
	s.db.CreateOutbox(t, at.shape)
	for _, name := range []string{"order-", "invoice-"} {
		s.types = append(s.types, harness.Unique(name))
		s.topics = append(s.topics, "outbox.event."+s.types[len(s.types)-1])
	}
	s.env = map[string]string{
		"OUTBOXD_SOURCE_URL":    s.db.URL("cdc"),
		"OUTBOXD_KAFKA_BROKERS": strings.Join(harness.Brokers(t), ","),
		"OUTBOXD_CHECKPOINT":    "file:" + checkpointFile,
	}
	if at.store == inTopic {
		s.env["OUTBOXD_CHECKPOINT"] = "kafka:" + harness.Unique("checkpoints-")
		harness.DeleteTopicsLater(t, s.checkpointTopic())
	}
	return s
}

// checkpointTopic returns the name of the checkpoint topic.
func (s *fixture) checkpointTopic() string {
	return strings.TrimPrefix(s.env["OUTBOXD_CHECKPOINT"], "kafka:")
}

// withTopics creates the event topics and starts consuming them.
func (s *fixture) withTopics() *fixture {
	s.t.Helper()
	harness.CreateTopics(s.t, partitions, s.topics...)
	s.tail = harness.NewTailAt(s.t, s.level, s.topics...)
	return s
}

// exactlyOnce configures exactly-once delivery and read_committed consumers. Call it before withTopics.
func (s *fixture) exactlyOnce() *fixture {
	s.level = checker.Committed
	s.env["OUTBOXD_DELIVERY"] = "exactly-once"
	s.env["OUTBOXD_NAME"] = harness.Unique("once-") // determines the transactional ID, which must be unique in the cluster
	if s.store == inFile {
		s.store = inTopic
		s.env["OUTBOXD_CHECKPOINT"] = "kafka:" + harness.Unique("checkpoints-")
		harness.DeleteTopicsLater(s.t, s.checkpointTopic())
	}
	return s
}

// smallWindow limits the duplicates after a crash to maxDuplicates.
func (s *fixture) smallWindow() *fixture {
	s.env["OUTBOXD_CHECKPOINT_MAX_EVENTS"] = "100"
	s.env["OUTBOXD_BUFFER_EVENTS"] = "400"
	return s
}

// maxDuplicates is the most duplicates that one crash can cause after smallWindow: events delivered since the last
// checkpoint, events in flight, and a partial transaction at either end.
const maxDuplicates = 100 + 400 + 2*load.MaxTransaction

// command returns the connector's command, with "NAME=value" settings overriding its environment.
func (s *fixture) command(settings ...string) harness.Command {
	env := maps.Clone(s.env)
	for _, setting := range settings {
		name, value, _ := strings.Cut(setting, "=")
		env[name] = value
	}
	return harness.Command{Env: env, Dir: s.dir}
}

// start starts the connector.
func (s *fixture) start(settings ...string) *harness.Process {
	s.t.Helper()
	return harness.Start(s.t, s.command(settings...))
}

// startActive starts the connector and waits until it is active.
func (s *fixture) startActive(settings ...string) *harness.Process {
	s.t.Helper()
	p := s.start(settings...)
	p.WaitActive(s.t)
	return p
}

func (s *fixture) loadConfig() load.Config {
	return load.Config{Types: s.types, Table: s.shape.Load(), Dialect: s.db.Dialect()}
}

// commit commits n events in small concurrent transactions.
func (s *fixture) commit(n int) {
	s.t.Helper()
	cfg := s.loadConfig()
	cfg.Events = n
	if _, err := load.Run(s.t.Context(), s.db.SQL(), cfg); err != nil {
		s.t.Fatalf("load: %v", err)
	}
}

// commitBacklog commits n events in transactions of a few hundred, which is much faster than commit.
func (s *fixture) commitBacklog(n int) {
	s.t.Helper()
	for ; n > 0; n -= 500 {
		s.commitInOneTx(min(n, 500))
	}
}

// commitInOneTx commits n events in one transaction.
func (s *fixture) commitInOneTx(n int) {
	s.t.Helper()
	cfg := s.loadConfig()
	cfg.Events, cfg.SingleTransaction = n, true
	if _, err := load.Run(s.t.Context(), s.db.SQL(), cfg); err != nil {
		s.t.Fatalf("load: %v", err)
	}
}

// startLoad commits events in the background until stopLoad. A rate of 0 is unlimited.
func (s *fixture) startLoad(perSecond int) *load.Load {
	s.t.Helper()
	cfg := s.loadConfig()
	cfg.PerSecond, cfg.RetryOnError = perSecond, true
	if tail := s.tail; tail != nil && !harness.Long() {
		_, before := tail.Counts()
		cfg.Consumed = func() int { _, events := tail.Counts(); return events - before }
	}
	l, err := load.Start(s.t.Context(), s.db.SQL(), cfg)
	if err != nil {
		s.t.Fatalf("load: %v", err)
	}
	s.t.Cleanup(func() { _, _ = l.Stop() })
	return l
}

// stopLoad stops a load and fails the test if a writer failed.
func (s *fixture) stopLoad(l *load.Load) {
	s.t.Helper()
	if _, err := l.Stop(); err != nil {
		s.t.Fatalf("load: %v", err)
	}
}

// waitRecords waits until n more records have been consumed.
func (s *fixture) waitRecords(n int) {
	s.t.Helper()
	records, _ := s.tail.Counts()
	s.tail.WaitRecords(s.t, records+n)
}

// waitResumed waits for events that the running load has yet to commit. Unlike waitRecords, it is not satisfied by
// events that were in flight before a database fault, so it shows that the connector has reconnected.
func (s *fixture) waitResumed() {
	s.t.Helper()
	s.tail.WaitEvents(s.t, len(s.committedEvents())+100)
}

// waitSaves returns as soon as the checkpoint has been saved n more times, so that a kill lands just after a save.
func (s *fixture) waitSaves(n int) {
	s.t.Helper()
	if s.store == inTopic {
		before := len(harness.Records(s.t, s.checkpointTopic()))
		if s.saves == nil {
			s.saves = harness.NewTail(s.t, s.checkpointTopic())
		}
		s.saves.WaitRecords(s.t, before+n)
		return
	}
	path := filepath.Join(s.dir, checkpointFile)
	at := func() time.Time {
		info, err := os.Stat(path)
		if err != nil {
			s.t.Fatal(err)
		}
		return info.ModTime()
	}
	late := time.Now().Add(harness.Patience)
	for last := at(); n > 0; time.Sleep(100 * time.Microsecond) {
		if now := at(); !now.Equal(last) {
			last = now
			n--
		}
		if time.Now().After(late) {
			s.t.Fatalf("timed out waiting for %s to be saved", path)
		}
	}
}

// committedEvents returns the rows of the outbox table as events.
func (s *fixture) committedEvents() []checker.Event {
	s.t.Helper()
	return s.db.CommittedEvents(s.t, s.table)
}

// waitDelivered waits until every committed event has been consumed from Kafka.
func (s *fixture) waitDelivered() {
	s.t.Helper()
	s.tail.WaitEvents(s.t, len(s.committedEvents()))
}

// report compares the table with the topics and logs a summary labelled what.
func (s *fixture) report(what string) *checker.Report {
	s.t.Helper()
	return s.compare(what, s.committedEvents())
}

// compare is like report for an explicit list of expected events.
func (s *fixture) compare(what string, truth []checker.Event) *checker.Report {
	s.t.Helper()
	report := checker.Check(truth, harness.RecordsAt(s.t, s.level, s.topics...))
	s.t.Logf("%s on %s: %s", what, s.variant, report.Summary())
	return report
}

// requireDelivered requires the topics to hold exactly the given events, in order. It allows at most maxDups
// duplicates, or none with exactly-once delivery.
func (s *fixture) requireDelivered(what string, truth []checker.Event, window int) {
	s.t.Helper()
	if s.level == checker.Committed {
		window = 0
	}
	checker.Require(s.t, s.compare(what, truth), window)
}

// finish waits for all committed events, stops the connector, and calls requireDelivered.
func (s *fixture) finish(p *harness.Process, what string, window int) {
	s.t.Helper()
	s.waitDelivered()
	p.Stop(s.t)
	s.requireDelivered(what, s.committedEvents(), window)
}

// exec runs a statement as the administrator.
func (s *fixture) exec(statement string, args ...any) {
	s.t.Helper()
	if _, err := s.db.SQL().ExecContext(s.t.Context(), statement, args...); err != nil {
		s.t.Fatalf("%.80s: %v", statement, err)
	}
}
