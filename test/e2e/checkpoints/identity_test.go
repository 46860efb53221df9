package checkpoints

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// copyScenario is an original connector, and what to expect of a copy of its environment. Without a refusal the copy
// works: as a standby if standsBy is set, and otherwise as a second connector.
type copyScenario struct {
	*e2e.Fixture
	running      bool // the original is active when the copy starts
	ours, theirs *e2e.LogOnlyWriter

	standsBy bool
	refusal  *e2e.StartRefusal
	retries  bool     // after standing by, the copy reports the refusal without exiting
	foreign  bool     // even the commands that replace a checkpoint refuse
	fix      []string // the settings with which a refused copy works as a second connector
}

func (s *copyScenario) expectForeign(theirs *e2e.LogOnlyWriter) {
	s.refusal = e2e.AnotherConnectors
	s.foreign = true
	s.theirs = theirs
}

func (s *copyScenario) anotherTable(name string) *e2e.LogOnlyWriter {
	s.CreateLikeOutbox(name)
	return e2e.NewLogOnlyWriter(s.DB, name)
}

// shareUserWith lets the original's user read another database.
func (s *copyScenario) shareUserWith(other harness.Database) harness.Database {
	if !s.IsPostgres() {
		s.Exec("GRANT SELECT ON " + e2e.DatabaseName(other) + ".* TO " + e2e.DatabaseName(s.DB))
	}
	return other
}

// urlOf returns the original's URL with another database.
func (s *copyScenario) urlOf(other harness.Database) string {
	return strings.Replace(s.DB.URL("cdc"), s.DB.Addr()+"/"+e2e.DatabaseName(s.DB), s.DB.Addr()+"/"+e2e.DatabaseName(other), 1)
}

func (s *copyScenario) topicName(prefix string) string {
	name := harness.Unique(prefix)
	harness.DeleteTopicsLater(s.T, name)
	return name
}

// runCopyCase starts the copy, gives it the chance to take over, and requires that the original has lost nothing.
func runCopyCase(f *e2e.Fixture, c copyCase, running bool) {
	t := f.T
	ours := e2e.NewLogOnlyWriter(f.DB, "outbox")
	s := &copyScenario{
		Fixture: f, running: running, ours: ours, theirs: ours.OtherAggregate(),
		fix: []string{"OUTBOXD_NAME=" + harness.Unique("second-")},
	}
	value := c.prepare(s)
	copied := f.CopyWith("OUTBOXD_" + c.variable + "=" + value)
	if !f.IsPostgres() { // otherwise a copy's first start would be refused, because the original uses its table and topics
		copied.Set("OUTBOXD_START=" + harness.DatedNow)
	}
	original := f.StartActive()
	f.RequirePublishes(s.ours)

	var second *harness.Process
	if running {
		second = s.startBesideOriginal(copied)
	}
	original.Stop(t)
	if s.refusal != nil && !running { // while nothing is pending, only the owner's identity can prevent it
		s.requireHarmless(copied, "teardown --yes")
	}
	s.ours.Write(t)
	if !running {
		second = copied.Start()
	}
	s.requireOutcome(copied, second)
	if s.refusal != nil && !running {
		s.tryCommands(copied)
	}

	original = f.StartActive()
	f.RequirePublishes(s.ours)
	if s.refusal != nil && s.fix != nil {
		fixed := copied.CopyWith(s.fix...)
		harness.DeleteTopicsLater(t, "outboxd.checkpoints."+fixed.Env["OUTBOXD_NAME"])
		second = fixed.StartActive()
		fixed.RequirePublishes(s.theirs)
		f.RequirePublishes(s.ours)
		second.Stop(t)
	}
	original.Stop(t)
}

func (s *copyScenario) startBesideOriginal(copied *e2e.Fixture) *harness.Process {
	p := copied.Start()
	harness.Eventually(s.T, "the copy exits, is ready, or says why not", func() bool {
		return !p.Running() || e2e.IsReady(p, "/readyz?for=rollout") || e2e.CountWarnings(p, e2e.CouldNotPublish) > 0
	})
	if s.refusal != nil && s.standsBy && e2e.IsReady(p, "/readyz?for=rollout") {
		s.T.Error("the copy passes the rollout probe, although it could not take over")
	}
	if standsBy := p.Running() && p.Status()["state"] == "standby"; standsBy != s.standsBy {
		s.T.Fatalf("the copy stands by: %t, want %t", standsBy, s.standsBy)
	}
	s.RequirePublishes(s.ours)
	return p
}

// requireOutcome checks what the copy does while the original is stopped, and ends it.
func (s *copyScenario) requireOutcome(copied *e2e.Fixture, p *harness.Process) {
	switch {
	case s.refusal == nil:
		p.WaitActive(s.T)
		copied.RequirePublishes(s.theirs)
		p.Stop(s.T)
	case s.retries && s.running:
		p.WaitLog(s.T, s.refusal.Cause, 0)
		p.Kill()
	default:
		s.refusal.Require(s.T, p)
	}
}

// tryCommands runs the commands that write state with the environment of a refused copy.
func (s *copyScenario) tryCommands(copied *e2e.Fixture) {
	copied.Run(2, "check")
	s.requireHarmless(copied, "setup --start now --yes", "recover --yes")
	if !s.foreign {
		return
	}
	position := "oldest"
	if s.IsPostgres() {
		position = "slot"
	}
	s.requireHarmless(copied, "checkpoint set --yes --to "+position, "checkpoint delete --yes", "teardown --yes --abandon", "recover --yes --new-server --accept-gap moved")
}

// requireHarmless requires that commands leave the original's checkpoint alone, whether or not they succeed.
func (s *copyScenario) requireHarmless(copied *e2e.Fixture, commands ...string) {
	before := s.ConnectorState()
	for _, command := range commands {
		p := harness.Start(s.T, copied.CommandWithArgs(strings.Fields(command)...))
		s.T.Logf("%s: exit %d: %s", command, p.Wait(s.T), p.Ending())
	}
	if after := s.ConnectorState(); after != before {
		s.T.Fatalf("%q changed the original's state from\n%s\nto\n%s", commands, before, after)
	}
}

// A copyRun is a server, a delivery mode and a state of the original in which a copyCase runs.
type copyRun struct {
	service, delivery string
	running           bool
}

// rotatedRuns returns the usual runs of copyCases[i]. On each source, the original is running in one and
// stopped in the other, and they differ in the delivery mode. MySQL and MariaDB take one each.
func rotatedRuns(i int) []copyRun {
	modes, flavors := [...]string{"at-least-once", "exactly-once"}, [...]string{"mysql-nogtid", "mariadb"}
	mode, otherMode := modes[i/2%2], modes[1-i/2%2]
	onPostgres := []copyRun{{"postgres", mode, true}, {"postgres", otherMode, false}}
	onMySQL := []copyRun{{flavors[i%2], otherMode, true}, {flavors[1-i%2], mode, false}}
	switch copyCases[i].variable {
	case "DEAD_LETTER_TOPIC", "CHECKPOINT", "DELIVERY", "SINK": // these name nothing in the database, so one source is enough
		if i%2 == 0 {
			return onPostgres
		}
		return onMySQL
	}
	return append(onPostgres, onMySQL...)
}

//test:tier nightly
func TestCopiedEnvironmentLeavesOriginalIntact(t *testing.T) {
	harness.Disposable(t, "kafka-autocreate") // the other cluster
	e2e.EachExclusive(t, e2e.IdentityServers, func(t *testing.T, v e2e.Variant) {
		for i, c := range copyCases {
			if c.only != "" && (c.only == "postgres") != v.IsPostgres() {
				continue
			}
			for _, delivery := range []string{"at-least-once", "exactly-once"} {
				for _, running := range []bool{true, false} {
					if !harness.SelectsCase(slices.Contains(rotatedRuns(i), copyRun{v.Service, delivery, running})) {
						continue
					}
					t.Run(fmt.Sprintf("%s,%s,%s,running=%t", c.variable, c.change, delivery, running), func(t *testing.T) {
						runCopyCase(e2e.NewNamedFixture(t, v.Service, delivery), c, running)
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
	e2e.EachParallel(t, e2e.IdentityServers, func(t *testing.T, v e2e.Variant) {
		i := slices.IndexFunc(copyCases, func(c copyCase) bool { return c.change == changes[v.Service] })
		runCopyCase(e2e.NewNamedFixture(t, v.Service, "at-least-once"), copyCases[i], v.Service != "mariadb")
	})
}

//test:tier nightly=mysql-nogtid
func TestTableIsReplacedInTwoSteps(t *testing.T) {
	e2e.EachParallel(t, e2e.IdentityServers[:2], func(t *testing.T, v e2e.Variant) {
		f := e2e.NewNamedFixture(t, v.Service, "at-least-once")
		f.CreateLikeOutbox("billing")
		old := e2e.NewLogOnlyWriter(f.DB, "outbox")
		successor := e2e.NewLogOnlyWriter(f.DB, "billing")
		f.StartActive().Stop(t)
		old.Write(t)
		(&e2e.StartRefusal{Exit: 3, Code: "foreign", Cause: "both the old and the new"}).Require(t, f.Start("OUTBOXD_TABLES=billing"))

		p := f.StartActive("OUTBOXD_TABLES=outbox,billing")
		p.WaitLog(t, "found the start position of the new tables", 0)
		f.RequirePublishes(old)
		f.RequirePublishes(successor)
		harness.Eventually(t, "the table is added", func() bool { return !strings.Contains(f.Run(0, "checkpoint", "show"), "adding tables") })
		p.Stop(t)
		successor.Write(t)
		f.StartActive("OUTBOXD_TABLES=billing")
		f.RequirePublishes(successor)
	})
}

// A user cannot tell a dropped table from one that it may not read.
func TestDroppedDatabaseDoesNotOwnCheckpoint(t *testing.T) {
	t.Parallel()
	f := e2e.NewNamedFixture(t, "mysql-nogtid", "at-least-once")
	f.StartActive().Stop(t)
	f.Exec("DROP TABLE outbox")
	other := neighbor(f)
	moved := f.CopyWith("OUTBOXD_SOURCE_URL=" + other.URL("cdc"))
	(&e2e.StartRefusal{Exit: 3, Code: "foreign", Cause: "grant this user SELECT"}).Require(t, moved.Start())

	f.Exec("GRANT SELECT ON " + e2e.DatabaseName(f.DB) + ".* TO " + e2e.DatabaseName(other))
	p := moved.Start()
	e2e.RequireExit(t, p, 2, "start_choice_needed", "which is gone")
	moved.Run(0, "checkpoint", "set", "--yes", "--to", e2e.SetCommand.FindStringSubmatch(e2e.PrintedFix(t, p, e2e.SetCommand.String()))[1])
	moved.StartActive()
	moved.RequirePublishes(e2e.NewLogOnlyWriter(other, "outbox"))
}

//test:tier nightly=postgres
func TestCopyDoesNotPurgeOrRecoverByOriginalsCheckpoint(t *testing.T) {
	e2e.EachExclusive(t, e2e.IdentityServers[:2], func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithName().WithTopics()
		f.Env["OUTBOXD_ON_LOST_POSITION"] = "recover"
		f.CreateLikeOutbox("billing")
		if v.IsPostgres() {
			f.Exec("ALTER TABLE billing ADD PRIMARY KEY (id)")
		}
		f.DeliverAndStop(3)
		f.Commit(3)
		f.Exec("INSERT INTO billing SELECT * FROM outbox")
		copied := f.CopyWith("OUTBOXD_TABLES=billing")
		if !v.IsPostgres() {
			f.Exec("GRANT DELETE ON billing TO " + e2e.DatabaseName(f.DB))
		}
		copied.Run(0, "purge", "--older-than", "0s", "--yes")
		if rows := f.QueryString("SELECT count(*) FROM billing"); rows != "6" {
			t.Errorf("the copy's purge has left %s of 6 unpublished rows", rows)
		}
		f.LosePosition()
		e2e.AnotherConnectors.Require(t, copied.Start())
		copied.RequireRecoverRefuses(3, "foreign", "OUTBOXD_NAME")
		f.Finish(f.StartActive(), "the original's own recovery", 0)
	})
}

// The container image holds instead of exiting, so a refused copy is still there when the original restarts.
func TestHeldCopyDoesNotTakeOver(t *testing.T) {
	t.Parallel()
	f := e2e.NewNamedFixture(t, "postgres", "at-least-once")
	f.Env["OUTBOXD_CHECKPOINT"] = "file:" + e2e.CheckpointFile
	events := e2e.NewLogOnlyWriter(f.DB, "outbox")
	original := f.StartActive()
	copied := f.CopyWith("OUTBOXD_ON_STOP=hold")
	copied.Dir = t.TempDir() // another disk
	copied.EnableCommands()
	held := copied.Start()
	copied.WaitState(held, "held")
	original.Stop(t)
	events.Write(t)
	e2e.RequireExit(t, copied.RunProcess(3, "resume", "--yes"), 3, "foreign")
	f.StartActive()
	f.RequirePublishes(events)
}

// neighbor creates another database with an outbox table on the same server.
func neighbor(f *e2e.Fixture) harness.Database {
	f.T.Helper()
	db := harness.NewDatabase(f.T, f.Service)
	db.CreateOutbox(f.T, harness.Plain)
	return db
}

// They have their own URL database, table and checkpoint topic, but both tables are in one database.
func TestConnectorsWithOneNameBothPublish(t *testing.T) {
	t.Parallel()
	f := e2e.NewNamedFixture(t, "mysql-nogtid", "at-least-once")
	f.CreateLikeOutbox("billing")
	other := neighbor(f)
	f.Exec("GRANT SELECT ON " + e2e.DatabaseName(f.DB) + ".* TO " + e2e.DatabaseName(other))
	second := f.CopyWith("OUTBOXD_SOURCE_URL="+other.URL("cdc"), "OUTBOXD_TABLES="+e2e.DatabaseName(f.DB)+".billing",
		"OUTBOXD_CHECKPOINT=kafka:"+harness.NewCheckpointTopic(t))

	f.StartActive()
	second.StartActive()
	f.RequirePublishes(e2e.NewLogOnlyWriter(f.DB, "outbox"))
	second.RequirePublishes(e2e.NewLogOnlyWriter(f.DB, "billing"))
}
