// Package e2e runs the real binary between real databases and a real Kafka and
// lets the checker judge what arrived.
//
// All tests are parallel. One that disturbs a server takes an exclusive one.
// Tests with Killed or Crash in their name run with -race; see test/run.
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

// fixture is one application with its database, its topics and its connector.
type fixture struct {
	variant
	t       *testing.T
	db      harness.Database
	table   checker.Table
	types   []string
	topics  []string
	tail    *harness.Tail
	dir     string            // the connector's working folder: a checkpoint file stays there
	level   checker.Isolation // of those who read the topics
	env     map[string]string // what every start of the connector gets
	saves   *harness.Tail     // of the checkpoint topic, once it was needed
	nextSeq int               // events committed one by one
}

const (
	partitions     = 3
	checkpointFile = "outboxd.checkpoint"
)

// newFixture makes a database with an empty outbox, and names for topics.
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

// checkpointTopic is the checkpoint topic.
func (s *fixture) checkpointTopic() string {
	return strings.TrimPrefix(s.env["OUTBOXD_CHECKPOINT"], "kafka:")
}

// withTopics makes the scene's topics and follows them.
func (s *fixture) withTopics() *fixture {
	s.t.Helper()
	harness.CreateTopics(s.t, partitions, s.topics...)
	s.tail = harness.NewTailAt(s.t, s.level, s.topics...)
	return s
}

// exactlyOnce makes the scene's connector deliver exactly once, for readers of
// what is committed. It comes before withTopics.
func (s *fixture) exactlyOnce() *fixture {
	s.level = checker.Committed
	s.env["OUTBOXD_DELIVERY"] = "exactly-once"
	s.env["OUTBOXD_NAME"] = harness.Unique("once-") // the transactional id, which all of Kafka shares
	if s.store == inFile {
		s.store = inTopic
		s.env["OUTBOXD_CHECKPOINT"] = "kafka:" + harness.Unique("checkpoints-")
		harness.DeleteTopicsLater(s.t, s.checkpointTopic())
	}
	return s
}

// smallWindow bounds what a crash may repeat to window events.
func (s *fixture) smallWindow() *fixture {
	s.env["OUTBOXD_CHECKPOINT_MAX_EVENTS"] = "100"
	s.env["OUTBOXD_BUFFER_EVENTS"] = "400"
	return s
}

// maxDuplicates is what one crash may repeat after smallWindow: events delivered and
// not saved, events in flight, and the rest of a transaction at either end.
const maxDuplicates = 100 + 400 + 2*load.MaxTransaction

// command is the connector's with "NAME=value" settings on top.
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

// startActive starts the connector and waits until it reads the log.
func (s *fixture) startActive(settings ...string) *harness.Process {
	s.t.Helper()
	p := s.start(settings...)
	p.WaitActive(s.t)
	return p
}

func (s *fixture) loadConfig() load.Config {
	return load.Config{Types: s.types, Table: s.shape.Load(), Dialect: s.db.Dialect()}
}

// commit has the application commit n events.
func (s *fixture) commit(n int) {
	s.t.Helper()
	cfg := s.loadConfig()
	cfg.Events = n
	if _, err := load.Run(s.t.Context(), s.db.SQL(), cfg); err != nil {
		s.t.Fatalf("load: %v", err)
	}
}

// commitBacklog commits n events in transactions of a few hundred, which costs far less than commit.
func (s *fixture) commitBacklog(n int) {
	s.t.Helper()
	for ; n > 0; n -= 500 {
		s.commitInOneTx(min(n, 500))
	}
}

// commitInOneTx has the application commit n events in one transaction.
func (s *fixture) commitInOneTx(n int) {
	s.t.Helper()
	cfg := s.loadConfig()
	cfg.Events, cfg.SingleTransaction = n, true
	if _, err := load.Run(s.t.Context(), s.db.SQL(), cfg); err != nil {
		s.t.Fatalf("load: %v", err)
	}
}

// startLoad has the application commit until the load is stopped.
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

// stopLoad ends a load.
func (s *fixture) stopLoad(l *load.Load) {
	s.t.Helper()
	if _, err := l.Stop(); err != nil {
		s.t.Fatalf("load: %v", err)
	}
}

// waitRecords waits until n more records were seen.
func (s *fixture) waitRecords(n int) {
	s.t.Helper()
	records, _ := s.tail.Counts()
	s.tail.WaitRecords(s.t, records+n)
}

// waitResumed waits for events that the running load has yet to commit. Unlike more, it is not satisfied by events
// that were in flight before a database fault, so it shows that the connector has reconnected.
func (s *fixture) waitResumed() {
	s.t.Helper()
	s.tail.WaitEvents(s.t, len(s.committedEvents())+100)
}

// waitSaves returns as soon as the checkpoint was saved n more times, so that a kill hits right behind a save.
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
			s.t.Fatalf("%s is not saved any more", path)
		}
	}
}

// committedEvents is every committed event.
func (s *fixture) committedEvents() []checker.Event {
	s.t.Helper()
	return s.db.CommittedEvents(s.t, s.table)
}

// waitDelivered waits until every committed event was seen in Kafka.
func (s *fixture) waitDelivered() {
	s.t.Helper()
	s.tail.WaitEvents(s.t, len(s.committedEvents()))
}

// report compares the table with the topics and prints the one line per fault.
func (s *fixture) report(what string) *checker.Report {
	s.t.Helper()
	return s.compare(what, s.committedEvents())
}

func (s *fixture) compare(what string, truth []checker.Event) *checker.Report {
	s.t.Helper()
	report := checker.Check(truth, harness.RecordsAt(s.t, s.level, s.topics...))
	s.t.Logf("%s on %s: %s", what, s.variant, report.Summary())
	return report
}

// requireDelivered judges: sound, and with at most window repeats, exactly once with none.
func (s *fixture) requireDelivered(what string, truth []checker.Event, window int) {
	s.t.Helper()
	if s.level == checker.Committed {
		window = 0
	}
	checker.Require(s.t, s.compare(what, truth), window)
}

// finish waits for what was committed, stops the connector, and judges.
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
