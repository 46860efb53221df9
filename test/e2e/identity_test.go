package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// copyScenario is an original connector, and what to expect of a copy of its environment. Without a refusal the copy
// works: as a standby if standsBy is set, and otherwise as a second connector.
type copyScenario struct {
	*fixture
	running      bool // the original is active when the copy starts
	ours, theirs *logOnlyWriter

	standsBy bool
	refusal  *startRefusal
	retries  bool     // after standing by, the copy reports the refusal without exiting
	foreign  bool     // even the commands that replace a checkpoint refuse
	fix      []string // the settings with which a refused copy works as a second connector
}

func (s *copyScenario) expectForeign(theirs *logOnlyWriter) {
	s.refusal = anotherConnectors
	s.foreign = true
	s.theirs = theirs
}

func (s *copyScenario) anotherTable(name string) *logOnlyWriter {
	s.createLikeOutbox(name)
	return newLogOnlyWriter(s.db, name)
}

// shareUserWith lets the original's user read another database.
func (s *copyScenario) shareUserWith(other harness.Database) harness.Database {
	if !s.isPostgres() {
		s.exec("GRANT SELECT ON " + databaseName(other) + ".* TO " + databaseName(s.db))
	}
	return other
}

// urlOf returns the original's URL with another database.
func (s *copyScenario) urlOf(other harness.Database) string {
	return strings.Replace(s.db.URL("cdc"), s.db.Addr()+"/"+databaseName(s.db), s.db.Addr()+"/"+databaseName(other), 1)
}

func (s *copyScenario) topicName(prefix string) string {
	name := harness.Unique(prefix)
	harness.DeleteTopicsLater(s.t, name)
	return name
}

// runCopyCase starts the copy, gives it the chance to take over, and requires that the original has lost nothing.
func runCopyCase(f *fixture, c copyCase, running bool) {
	t := f.t
	s := &copyScenario{
		fixture: f, running: running, ours: newLogOnlyWriter(f.db, "outbox"), theirs: newLogOnlyWriter(f.db, "outbox"),
		fix: []string{"OUTBOXD_NAME=" + harness.Unique("second-")},
	}
	value := c.prepare(s)
	copied := f.copyWith("OUTBOXD_" + c.variable + "=" + value)
	original := f.startActive()
	f.requirePublishes(s.ours)

	var second *harness.Process
	if running {
		second = s.startBesideOriginal(copied)
	}
	original.Stop(t)
	if s.refusal != nil && !running { // while nothing is pending, only the owner's identity can prevent it
		s.requireHarmless(copied, "teardown --yes")
	}
	s.ours.write(t)
	if !running {
		second = copied.start()
	}
	s.requireOutcome(copied, second)
	if s.refusal != nil && !running {
		s.tryCommands(copied)
	}

	original = f.startActive()
	f.requirePublishes(s.ours)
	if s.refusal != nil && s.fix != nil {
		fixed := copied.copyWith(s.fix...)
		harness.DeleteTopicsLater(t, "outboxd.checkpoints."+fixed.env["OUTBOXD_NAME"])
		second = fixed.startActive()
		fixed.requirePublishes(s.theirs)
		f.requirePublishes(s.ours)
		second.Stop(t)
	}
	original.Stop(t)
}

func (s *copyScenario) startBesideOriginal(copied *fixture) *harness.Process {
	p := copied.start()
	harness.Eventually(s.t, "the copy exits, is ready, or says why not", func() bool {
		return !p.Running() || isReady(p, "/readyz?for=rollout") || countWarnings(p, couldNotPublish) > 0
	})
	if s.refusal != nil && s.standsBy && isReady(p, "/readyz?for=rollout") {
		s.t.Error("the copy passes the rollout probe, although it could not take over")
	}
	if standsBy := p.Running() && p.Status()["state"] == "standby"; standsBy != s.standsBy {
		s.t.Fatalf("the copy stands by: %t, want %t", standsBy, s.standsBy)
	}
	s.requirePublishes(s.ours)
	return p
}

// requireOutcome checks what the copy does while the original is stopped, and ends it.
func (s *copyScenario) requireOutcome(copied *fixture, p *harness.Process) {
	switch {
	case s.refusal == nil:
		p.WaitActive(s.t)
		copied.requirePublishes(s.theirs)
		p.Stop(s.t)
	case s.retries && s.running:
		p.WaitLog(s.t, s.refusal.cause, 0)
		p.Kill()
	default:
		s.refusal.require(s.t, p)
	}
}

// tryCommands runs the commands that write state with the environment of a refused copy.
func (s *copyScenario) tryCommands(copied *fixture) {
	copied.run(2, "check")
	s.requireHarmless(copied, "setup --start now --yes", "recover --yes")
	if !s.foreign {
		return
	}
	position := "oldest"
	if s.isPostgres() {
		position = "slot"
	}
	s.requireHarmless(copied, "checkpoint set --yes --to "+position, "checkpoint delete --yes", "teardown --yes --abandon", "recover --yes --new-server --accept-gap moved")
}

// requireHarmless requires that commands leave the original's checkpoint alone, whether or not they succeed.
func (s *copyScenario) requireHarmless(copied *fixture, commands ...string) {
	before := s.connectorState()
	for _, command := range commands {
		p := harness.Start(s.t, copied.commandWithArgs(strings.Fields(command)...))
		s.t.Logf("%s: exit %d: %s", command, p.Wait(s.t), p.Ending())
	}
	if after := s.connectorState(); after != before {
		s.t.Fatalf("%q changed the original's state from\n%s\nto\n%s", commands, before, after)
	}
}

var identityServers = []variant{on("postgres"), on("mysql-nogtid"), on("mariadb")}

//test:tier nightly
func TestCopiedEnvironmentLeavesOriginalIntact(t *testing.T) {
	harness.Disposable(t, "kafka-autocreate") // the other cluster
	eachExclusive(t, identityServers, func(t *testing.T, v variant) {
		for _, c := range copyCases {
			if c.only != "" && (c.only == "postgres") != v.isPostgres() {
				continue
			}
			for _, delivery := range []string{"at-least-once", "exactly-once"} {
				for _, running := range []bool{true, false} {
					t.Run(fmt.Sprintf("%s,%s,%s,running=%t", c.variable, c.change, delivery, running), func(t *testing.T) {
						runCopyCase(newNamedFixture(t, v.service, delivery), c, running)
					})
				}
			}
		}
	})
}

// The most common cases of TestCopiedEnvironmentLeavesOriginalIntact.
//
//test:tier core=postgres
func TestCopyForOtherTablesIsRefused(t *testing.T) {
	changes := map[string]string{"postgres": "other table", "mysql-nogtid": "database", "mariadb": "database and user"}
	eachParallel(t, identityServers, func(t *testing.T, v variant) {
		i := slices.IndexFunc(copyCases, func(c copyCase) bool { return c.change == changes[v.service] })
		runCopyCase(newNamedFixture(t, v.service, "at-least-once"), copyCases[i], v.service != "mariadb")
	})
}

func TestTableIsReplacedInTwoSteps(t *testing.T) {
	eachParallel(t, identityServers[:2], func(t *testing.T, v variant) {
		f := newNamedFixture(t, v.service, "at-least-once")
		f.createLikeOutbox("billing")
		old := newLogOnlyWriter(f.db, "outbox")
		successor := newLogOnlyWriter(f.db, "billing")
		f.startActive().Stop(t)
		old.write(t)
		(&startRefusal{3, "foreign", "both the old and the new"}).require(t, f.start("OUTBOXD_TABLES=billing"))

		p := f.startActive("OUTBOXD_TABLES=outbox,billing")
		p.WaitLog(t, "found the start position of the new tables", 0)
		f.requirePublishes(old)
		f.requirePublishes(successor)
		harness.Eventually(t, "the table is added", func() bool { return !strings.Contains(f.run(0, "checkpoint", "show"), "adding tables") })
		p.Stop(t)
		successor.write(t)
		f.startActive("OUTBOXD_TABLES=billing")
		f.requirePublishes(successor)
	})
}

// A user cannot tell a dropped table from one that it may not read.
func TestDroppedDatabaseDoesNotOwnCheckpoint(t *testing.T) {
	t.Parallel()
	f := newNamedFixture(t, "mysql-nogtid", "at-least-once")
	f.startActive().Stop(t)
	f.exec("DROP TABLE outbox")
	other := f.neighbor()
	moved := f.copyWith("OUTBOXD_SOURCE_URL=" + other.URL("cdc"))
	(&startRefusal{3, "foreign", "grant this user SELECT"}).require(t, moved.start())

	f.exec("GRANT SELECT ON " + databaseName(f.db) + ".* TO " + databaseName(other))
	p := moved.start()
	requireExit(t, p, 2, "start_choice_needed", "which is gone")
	moved.run(0, "checkpoint", "set", "--yes", "--to", setCommand.FindStringSubmatch(printedFix(t, p, setCommand.String()))[1])
	moved.startActive()
	moved.requirePublishes(newLogOnlyWriter(other, "outbox"))
}

func TestCopyDoesNotPurgeOrRecoverByOriginalsCheckpoint(t *testing.T) {
	eachExclusive(t, identityServers, func(t *testing.T, v variant) {
		f := newFixture(t, v).withName().withTopics()
		f.env["OUTBOXD_ON_LOST_POSITION"] = "recover"
		f.createLikeOutbox("billing")
		if v.isPostgres() {
			f.exec("ALTER TABLE billing ADD PRIMARY KEY (id)")
		}
		f.deliverAndStop(3)
		f.commit(3)
		f.exec("INSERT INTO billing SELECT * FROM outbox")
		copied := f.copyWith("OUTBOXD_TABLES=billing")
		if !v.isPostgres() {
			f.exec("GRANT DELETE ON billing TO " + databaseName(f.db))
		}
		copied.run(0, "purge", "--older-than", "0s", "--yes")
		if rows := f.queryString("SELECT count(*) FROM billing"); rows != "6" {
			t.Errorf("the copy's purge has left %s of 6 unpublished rows", rows)
		}
		f.losePosition()
		anotherConnectors.require(t, copied.start())
		copied.requireRecoverRefuses(3, "foreign", "OUTBOXD_NAME")
		f.finish(f.startActive(), "the original's own recovery", 0)
	})
}

// The container image holds instead of exiting, so a refused copy is still there when the original restarts.
func TestHeldCopyDoesNotTakeOver(t *testing.T) {
	t.Parallel()
	f := newNamedFixture(t, "postgres", "at-least-once")
	f.env["OUTBOXD_CHECKPOINT"] = "file:" + checkpointFile
	events := newLogOnlyWriter(f.db, "outbox")
	original := f.startActive()
	copied := f.copyWith("OUTBOXD_ON_STOP=hold")
	copied.dir = t.TempDir() // another disk
	copied.enableCommands()
	held := copied.start()
	copied.waitState(held, "held")
	original.Stop(t)
	events.write(t)
	requireExit(t, copied.runProcess(3, "resume", "--yes"), 3, "foreign")
	f.startActive()
	f.requirePublishes(events)
}
