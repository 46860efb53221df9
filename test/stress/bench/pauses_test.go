package main

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/release"
	"github.com/outboxd/outboxd/test/support/harness"
)

var (
	withRelease = flag.Bool("release", true, "in Pauses, also measure the latest release")
	databases   = flag.String("databases", "postgres,mysql", "in Pauses, the databases of the events that depend on one")
	waitLimit   = flag.Duration("limit", 45*time.Second, "how long Features waits for a step, and Pauses for a program beyond a planned outage")
	slowRounds  = flag.Int("slow-rounds", 1, "in Pauses, the rounds of Debezium's takeovers and of the release on filled tables")
)

// BenchmarkPauses measures the longest delay of a steady stream of events while servers and instances fail or restart.
// Each group, and each event of a group, can run alone.
func BenchmarkPauses(b *testing.B) {
	b.Run("database", benchmarkDatabasePauses)
	b.Run("instances", benchmarkInstancePauses)
	b.Run("standby", benchmarkStandby)
	b.Run("trips", benchmarkRoundTrips)
	b.Run("first-start", benchmarkFirstStart)
	b.Run("backfill", benchmarkBackfillPauses)
	b.Run("brokers", benchmarkBrokerPauses)
}

func services() []string { return strings.Split(*databases, ",") }

// onDatabase returns the case of an event on a database.
func onDatabase(event, service string) string {
	return event + ", " + map[string]string{"postgres": "Postgres", "mysql": "MySQL", "mariadb": "MariaDB"}[service]
}

func newSerialOutbox(b *testing.B, service string) harness.Database {
	b.Helper()
	db := harness.NewDatabase(b, service)
	db.CreateOutbox(b, harness.Plain)
	return db
}

// build is a binary and a delivery mode.
type build struct{ program, binary, delivery string }

func currentBuilds(b *testing.B) []build {
	b.Helper()
	return []build{{byOutboxd, harness.BinaryPath(b), "at-least-once"}, {byExactlyOnce, harness.BinaryPath(b), "exactly-once"}}
}

func isCurrent(program string) bool { return program == byOutboxd || program == byExactlyOnce }

// builds returns this checkout and the latest release, in both delivery modes.
func builds(b *testing.B) []build {
	b.Helper()
	if !*withRelease {
		return currentBuilds(b)
	}
	binary, err := harness.BuildRelease(release.Latest().Commit)
	if err != nil {
		b.Fatal(err)
	}
	return append(currentBuilds(b), build{byRelease, binary, "at-least-once"}, build{byReleaseExactlyOnce, binary, "exactly-once"})
}

// command returns a new connector of db with the default settings and a checkpoint topic of its own.
func (bd build) command(b *testing.B, db harness.Database, prefix string, settings outboxd) harness.Command {
	b.Helper()
	name, start := harness.Unique("pauses-"), "now"
	if isCurrent(bd.program) { // earlier rounds have used the table and the topics
		start = harness.DatedNow
	}
	return harness.Command{Binary: bd.binary, OnLine: logTo(b, bd.program+" "+name), Env: merged(outboxd{
		"OUTBOXD_SOURCE_URL": db.URL("cdc"), "OUTBOXD_KAFKA_BROKERS": strings.Join(harness.Brokers(b), ","),
		"OUTBOXD_NAME": name, "OUTBOXD_CHECKPOINT": "kafka:" + harness.NewCheckpointTopic(b), "OUTBOXD_DELIVERY": bd.delivery,
		"OUTBOXD_TOPIC": prefix + "{aggregate_type}", "OUTBOXD_START": start, "OUTBOXD_LOG_LEVEL": "info",
	}, settings)}
}

// logTo returns a function that appends lines to a file in the directory pauses, beside the results.
func logTo(b *testing.B, name string) func(harness.Line) {
	b.Helper()
	dir := filepath.Join(filepath.Dir(*results), "pauses", strings.TrimPrefix(b.Name(), "BenchmarkPauses/"))
	if err := os.MkdirAll(dir, 0o755); err != nil {
		b.Fatal(err)
	}
	f, err := os.Create(filepath.Join(dir, strings.NewReplacer(", ", "-", " ", "-").Replace(name)+".log"))
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = f.Close() })
	return func(l harness.Line) { _, _ = fmt.Fprintln(f, l.Text) }
}

// connector is a build that publishes a stream.
type connector struct {
	*lane
	command harness.Command
	active  *harness.Process
}

func (s *stream) newConnector(b *testing.B, bd build, settings outboxd) *connector {
	b.Helper()
	l := s.newLane(b, bd.program)
	return &connector{lane: l, command: bd.command(b, s.db, l.prefix, settings)}
}

// startConnector starts a build, and waits until it delivers.
func (s *stream) startConnector(bd build, settings outboxd) *connector {
	b := s.owner
	b.Helper()
	c := s.newConnector(b, bd, settings)
	c.watch(b, backlogType)
	c.active = c.startInstance()
	c.join(b)
	return c
}

// startConnectors starts each build.
func (s *stream) startConnectors(settings outboxd) (all []*connector) {
	for _, bd := range builds(s.owner) {
		all = append(all, s.startConnector(bd, settings))
	}
	return all
}

func (c *connector) checkpointTopic() string {
	return strings.TrimPrefix(c.command.Env["OUTBOXD_CHECKPOINT"], "kafka:")
}

func (c *connector) startInstance() *harness.Process { return harness.Start(c.stream.owner, c.command) }

// slot returns the name of the connector's slot and publication on Postgres.
func (c *connector) slot() string { return strings.ReplaceAll(c.command.Env["OUTBOXD_NAME"], "-", "_") }

// lanes are the programs that go through an event together, with the reference of each one's stream.
type lanes []*lane

func (s *stream) lanes(connectors ...*connector) lanes {
	all := lanes{s.reference}
	for _, c := range connectors {
		all = append(all, c.lane)
	}
	return all
}

// settle waits until no lane has been a second behind for the duration calm, but at most until the deadline.
func (ls lanes) settle(calm time.Duration, deadline time.Time) bool {
	for since := time.Now(); time.Since(since) < calm; time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			return false
		}
		if slices.ContainsFunc(ls, func(l *lane) bool { return l.lag() > time.Second }) {
			since = time.Now()
		}
	}
	return true
}

// awaitDue waits until the events that were due at a time have arrived, but at most for the limit.
func (ls lanes) awaitDue(at time.Time) {
	isBehind := func(l *lane) bool { return l.stream.due(l.mark().next).Before(at) }
	for slices.ContainsFunc(ls, isBehind) && time.Since(at) < *waitLimit {
		time.Sleep(20 * time.Millisecond)
	}
}

// event is something that may pause a stream.
type event struct {
	workload string
	name     func(*stream) string // returns the case
	calm     time.Duration        // the event is over when the programs have kept up for this long
	extra    time.Duration        // extends the limit, for example by a planned outage
	cause    func()
	repair   func() // optional; it runs once the programs have caught up, or at the limit
}

// measure causes an event, and returns a sample for each lane.
func (ls lanes) measure(b *testing.B, e event) []Sample {
	b.Helper()
	if !ls.settle(e.calm/2, time.Now().Add(*waitLimit)) {
		b.Errorf("%s: a program was behind before the event, so its pause is too long; is the machine busy?", e.name(ls[0].stream))
	}
	marks := make(map[*lane]mark)
	for _, l := range ls {
		marks[l] = l.mark()
	}
	limit := e.extra + *waitLimit
	began := time.Now()
	e.cause()
	// The deadline leaves time for a pause that began a little after the event to pass the limit.
	ls.settle(e.calm, began.Add(limit+2*time.Second))
	if e.repair != nil {
		e.repair()
		ls.settle(e.calm, time.Now().Add(*waitLimit))
	}
	end := time.Now()
	ls.awaitDue(end)

	var samples []Sample
	for _, l := range ls {
		s := l.since(marks[l], end)
		s.Workload, s.Case = e.workload, e.name(l.stream)
		if reference := l.stream.reference; l != reference {
			s.Reference = reference.since(marks[reference], end).Pause
		}
		if s.Pause > limit.Seconds() {
			s.Pause, s.Over = limit.Seconds(), true
		}
		samples = append(samples, s)
	}
	return samples
}

// recordPauses records the samples of an event. Only this checkout's errors fail the benchmark.
func recordPauses(b *testing.B, round int, samples []Sample) {
	b.Helper()
	for _, s := range samples {
		if s.Program == byDebezium {
			s.Heap = workerHeap
		}
		record(b, round, s)
		wrong := s.Missing + s.Reordered
		if s.Program == byExactlyOnce {
			wrong += s.Duplicates
		}
		if wrong > 0 && isCurrent(s.Program) {
			b.Errorf("%s: %s: %d events are missing, %d duplicated and %d reordered", s.Case, s.Program, s.Missing, s.Duplicates, s.Reordered)
		}
	}
}

func named(name string) func(*stream) string { return func(*stream) string { return name } }

func namedByDatabase(name string) func(*stream) string {
	return func(s *stream) string { return onDatabase(name, s.db.Service()) }
}

// How long the programs must keep up after an event. One that affects a server can have late effects.
const (
	serverCalm   = 3 * time.Second
	instanceCalm = 500 * time.Millisecond
)

// stagger lengthens a wait in each round, so that the rounds meet a program's timers at different phases.
func stagger(round int) time.Duration { return time.Duration(round%5) * 1300 * time.Millisecond }
