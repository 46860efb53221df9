package migrations

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// DDL that arrives just after a transaction of outboxd has locked the table finishes (I10). It stays queued for as long
// as the lock is held, so it also meets every later step of that transaction.
//
//test:tier nightly=postgres,mysql
func TestDDLFinishesBehindEachTransaction(t *testing.T) {
	sweepDDL(t, afterEachLock, ddlScenario.behindTransaction)
}

// The same holds at the other steps before and after a statement that names the table, and in a long run before every
// statement.
//
//test:tier nightly
func TestDDLFinishesAtEachStep(t *testing.T) {
	steps := aroundOtherUses
	if harness.Long() {
		steps = everyStatement
	}
	sweepDDL(t, steps, ddlScenario.atStep)
}

// A view locks a table only when it first reads it. On MySQL, DDL before that makes the table unreadable in this view.
//
//test:tier nightly=mysql
func TestSnapshotContinuesAfterDDLThatPrecedesItsFirstRead(t *testing.T) {
	afterBegin := func(*regexp.Regexp) func(string) bool {
		var begun bool
		return func(statement string) bool {
			isStep := begun
			begun = strings.HasPrefix(statement, "START TRANSACTION WITH CONSISTENT SNAPSHOT")
			return isStep
		}
	}
	scenarios := map[string][]string{"mysql": {"snapshot", "resumed-snapshot", "added-table"}, "mariadb-defaults": {"added-table"}}
	e2e.EachParallel(t, []e2e.Variant{e2e.On("mysql"), e2e.On("mariadb-defaults")}, func(t *testing.T, v e2e.Variant) {
		for _, s := range ddlScenarios {
			if !slices.Contains(scenarios[v.Service], s.name) {
				continue
			}
			t.Run(s.name, func(t *testing.T) {
				t.Parallel()
				f := e2e.NewFixture(t, v)
				f.Topics = f.Topics[:1]
				var reached bool
				s.sendDDL(f.WithTopics(), rebuildTable, afterBegin, 0, &reached)
				if !reached {
					t.Error("outboxd has opened no view")
				}
			})
		}
	})
}

// A stepFinder returns a function that is given outboxd's statements in turn, and reports whether a step precedes one.
// use matches the statements that read or write the table.
type stepFinder func(use *regexp.Regexp) func(statement string) bool

func afterEachLock(use *regexp.Regexp) func(string) bool {
	var begun, locked bool
	return func(statement string) bool {
		isStep := locked
		locked = begun && use.MatchString(statement)
		begun = begun && !locked || strings.HasPrefix(statement, "BEGIN") || strings.HasPrefix(statement, "START TRANS")
		return isStep
	}
}

// aroundOtherUses omits the steps of afterEachLock.
func aroundOtherUses(use *regexp.Regexp) func(string) bool {
	var used bool
	followsLock := afterEachLock(use)
	return func(statement string) bool {
		followsUse := used
		used = use.MatchString(statement)
		return !followsLock(statement) && (used || followsUse)
	}
}

func everyStatement(*regexp.Regexp) func(string) bool { return func(string) bool { return true } }

var batchValues = regexp.MustCompile(`[\d?$, ]+`)

// withoutRepeats omits a step if an earlier one lay between the same statements, apart from their values.
func withoutRepeats(steps stepFinder) stepFinder {
	return func(use *regexp.Regexp) func(string) bool {
		isStep, seen := steps(use), map[[2]string]bool{}
		var lastUse string
		return func(statement string) bool {
			shape := fmt.Sprintf("%.200s", batchValues.ReplaceAllString(statement, ""))
			between := [2]string{lastUse, shape}
			if use.MatchString(statement) {
				lastUse = shape
			}
			if !isStep(statement) || seen[between] {
				return false
			}
			seen[between] = true
			return true
		}
	}
}

// ddlScenario is something that outboxd does with a table.
type ddlScenario struct {
	name    string
	table   string
	prepare func(f *e2e.Fixture)
	args    []string
	// finished reports whether a process that keeps running has done its work. It is nil for a command that exits.
	finished func(f *e2e.Fixture, p *harness.Process) bool
	// publishesAll means that every row of the table must reach Kafka, unless the DDL deletes it.
	publishesAll bool
	// isFirstSnapshot means that it certainly runs further statements after it has locked the table.
	isFirstSnapshot bool
	// inBatches means that it repeats its statements for each batch of rows.
	inBatches bool
	// skips is the one of MySQL and MariaDB that only extra cases use. Whatever takes a first position runs on MariaDB,
	// whose binlog names no columns.
	skips string
}

// ddlRows is more than one batch, so outboxd handles rows while the query that reads them is still running.
const ddlRows = 1100

var ddlScenarios = []ddlScenario{
	{name: "start", table: "outbox", skips: "mysql", args: []string{"run"}, finished: isStreaming, prepare: func(f *e2e.Fixture) {
		f.CommitOld("old", ddlRows)
		f.Env["OUTBOXD_START"] = harness.DatedNow
	}},
	{name: "snapshot", table: "outbox", args: []string{"run"}, finished: isStreaming, publishesAll: true,
		isFirstSnapshot: true,
		prepare: func(f *e2e.Fixture) {
			f.CommitOld("old", ddlRows)
			f.Env["OUTBOXD_START"] = harness.DatedSnapshot // a TRUNCATE may come first, and an emptied table suggests a lost checkpoint
		}},
	{name: "resumed-snapshot", table: "outbox", skips: "mysql", args: []string{"run"}, finished: isStreaming, publishesAll: true,
		prepare: func(f *e2e.Fixture) {
			f.CommitOld("old", ddlRows)
			f.Run(0, "setup", "--start", "snapshot", "--yes")
		}},
	{name: "added-table", table: "more", skips: "mysql", args: []string{"run"}, finished: isStreaming, publishesAll: true,
		prepare: func(f *e2e.Fixture) {
			f.Env["OUTBOXD_NAME"] = harness.Unique("adding-")
			f.Run(0, "setup", "--start", harness.DatedNow, "--yes")
			if f.IsPostgres() {
				f.Exec("CREATE TABLE more (LIKE outbox INCLUDING ALL); ALTER TABLE more OWNER TO cdc")
			} else {
				f.Exec("CREATE TABLE more LIKE outbox")
			}
			f.Exec(f.PurgeInsert("more", "old", ddlRows, e2e.PurgeOld, 0))
			f.Env["OUTBOXD_TABLES"] = "outbox,more"
			f.Env["OUTBOXD_START"] = "snapshot"
		}},
	{name: "dev", table: "outbox", skips: "mysql", args: []string{"dev"}, finished: isStreaming, publishesAll: true,
		isFirstSnapshot: true,
		prepare: func(f *e2e.Fixture) {
			f.CommitOld("old", ddlRows)
			f.Env["OUTBOXD_CHECKPOINT"] = "kafka:" + harness.NewCheckpointTopic(f.T)
		}},
	{name: "check", table: "outbox", skips: "mariadb-defaults", args: []string{"check"}, prepare: deliverOldRows},
	{name: "verify", table: "outbox", skips: "mariadb-defaults", args: []string{"verify"}, prepare: deliverOldRows},
	{name: "recover", table: "outbox", skips: "mariadb-defaults", args: []string{"recover", "--yes"}, prepare: func(f *e2e.Fixture) {
		deliverOldRows(f)
		f.Exec(f.PurgeInsert("outbox", "missed", 10, e2e.PurgeOld, 0))
		f.LosePosition()
	}},
	{name: "replay", table: "outbox", skips: "mariadb-defaults", args: []string{"replay", "--yes", "--aggregate", "old"}, prepare: deliverOldRows},
	{name: "purge", table: "outbox", skips: "mysql", args: []string{"purge", "--older-than", "1d", "--yes"}, inBatches: true,
		prepare: func(f *e2e.Fixture) { deliverOldRows(f.AllowPurge()) }},
	{name: "marking", table: "outbox", skips: "mariadb-defaults", args: []string{"run"}, publishesAll: true, inBatches: true,
		prepare: func(f *e2e.Fixture) {
			deliverOldRows(f)
			f.WithMarking()
		},
		finished: func(f *e2e.Fixture, p *harness.Process) bool {
			catchingUp, ok := p.Metric("outboxd_mark_catching_up")
			return ok && catchingUp == 0 && isStreaming(f, p)
		}},
}

func deliverOldRows(f *e2e.Fixture) {
	f.T.Helper()
	p := f.StartActive()
	f.CommitOld("old", ddlRows)
	f.Tail.WaitEvents(f.T, ddlRows)
	p.Stop(f.T)
}

func isStreaming(_ *e2e.Fixture, p *harness.Process) bool {
	code, _ := p.Get("/readyz?role=active")
	return code == http.StatusOK && p.Status()["snapshot"] == nil
}

var everyDDL = []ddl{alterTable, truncateTable, dropTable}

// A ddlChooser returns the usual statements to send at a step, each in a run of its own. The others are extra cases.
// turn advances with each step.
type ddlChooser func(s ddlScenario, v e2e.Variant, turn int) []ddl

// atStep lets the statements take turns.
func (s ddlScenario) atStep(v e2e.Variant, turn int) []ddl {
	if s.name == "dev" && v.IsPostgres() { // a DROP has hung here, behind a snapshot that did not give way
		return []ddl{dropTable}
	}
	return []ddl{everyDDL[turn%len(everyDDL)]}
}

// behindTransaction is like atStep, but a snapshot gets every statement.
func (s ddlScenario) behindTransaction(v e2e.Variant, turn int) []ddl {
	if s.name == "snapshot" {
		return everyDDL
	}
	return s.atStep(v, turn)
}

// sweepDDL runs each scenario on each source.
func sweepDDL(t *testing.T, steps stepFinder, choose ddlChooser) {
	t.Helper()
	variants := []e2e.Variant{e2e.On("postgres"), e2e.On("mysql"), e2e.On("mariadb-defaults")}
	e2e.EachParallel(t, variants, func(t *testing.T, v e2e.Variant) {
		for i, s := range ddlScenarios {
			if v.Service == s.skips && !harness.ExtraCases() {
				continue
			}
			t.Run(s.name, func(t *testing.T) {
				t.Parallel()
				if v.IsPostgres() || s.name == "recover" {
					harness.Exclusive(t, v.Service)
				}
				s.sweep(t, v, steps, choose, i+slices.Index(variants, v))
			})
		}
	})
}

// sweep runs the scenario once for each of its steps, and sends DDL at that step. rotation is the first turn.
func (s ddlScenario) sweep(t *testing.T, v e2e.Variant, steps stepFinder, choose ddlChooser, rotation int) {
	t.Helper()
	if s.inBatches && !harness.Long() {
		steps = withoutRepeats(steps)
	}
	for step := 0; ; step++ {
		statements := everyDDL
		if v.Service != s.skips {
			statements = harness.SelectCases(everyDDL, choose(s, v, rotation+step)...)
		}
		if len(statements) == 0 {
			t.Skip("no extra case")
		}
		for _, statement := range statements {
			reached := false
			t.Run(fmt.Sprintf("%d/%s", step, statement), func(t *testing.T) {
				f := e2e.NewFixture(t, v)
				f.Set("OUTBOXD_ON_REUSED_IDS=publish") // so that a TRUNCATE does not end the scenario
				f.Topics = f.Topics[:1]
				s.sendDDL(f.WithTopics(), statement, steps, step, &reached)
				if !reached && step == 0 && s.isFirstSnapshot {
					t.Error("no statement of outboxd is a step")
				}
			})
			if !reached {
				return
			}
		}
	}
}

// sendDDL runs the scenario beside a writer, and sends the statement at a step. It sets reached if there is such a step.
func (s ddlScenario) sendDDL(f *e2e.Fixture, statement ddl, steps stepFinder, step int, reached *bool) {
	t := f.T
	s.prepare(f)
	m := newMigration(f, statement, s.table)
	use := regexp.MustCompile(`(?i)\b(FROM|UPDATE|TABLE) (ONLY )?\S*\b` + s.table + `\b`)
	isStep := steps(use)
	var used, sent atomic.Bool
	stopVisiting := beforeStatements(f, func(next string) {
		if use.MatchString(next) {
			used.Store(true)
		}
		if !isStep(next) {
			return
		}
		if step--; step == -1 {
			t.Logf("%s precedes %.200s", m.statement, next)
			sent.Store(true)
			m.send()
		}
	})
	stopWriter := startWriter(f, s.table)
	p := harness.Start(t, f.CommandWithArgs(s.args...))
	isOver := func() bool { return !p.Running() || s.finished != nil && s.finished(f, p) }
	harness.Eventually(t, "outboxd has reached the step or finished", func() bool { return sent.Load() || isOver() })
	// Publishing and marking never run out of steps. One may have begun just now, and can set sent until this returns.
	stopVisiting()
	if !sent.Load() {
		if !used.Load() {
			t.Error("no statement of outboxd has used the table")
		}
		if s.finished == nil && p.Wait(t) != 0 || s.finished != nil && !p.Running() {
			t.Errorf("without any DDL, outboxd ended with %s", p.Ending())
		}
		return
	}

	*reached = true
	m.requireFinishes()
	harness.Eventually(t, "outboxd continues or says why it cannot", func() bool {
		return isOver() || statement == dropTable && saysTableIsGone(p)
	})
	if err := stopWriter(); err != nil && statement != dropTable {
		t.Errorf("the application's insert failed: %v", err)
	}
	if p.Running() && statement != dropTable {
		f.Exec(f.PurgeInsert(s.table, "last", 1, e2e.PurgeOld, 0))
		harness.Eventually(t, "a new event is published, or outboxd has stopped", func() bool {
			return !p.Running() || slices.Contains(f.PublishedKeys(), "last")
		})
	}
	switch {
	case !p.Running():
		s.requireExplained(t, p, statement)
	case s.publishesAll && (statement == alterTable || statement == rebuildTable):
		s.requireAllPublished(f)
	}
}

var tableIsGone = regexp.MustCompile(`table_missing|publication_lost|does not exist|doesn't exist|no longer exists|was dropped`)

func saysTableIsGone(p *harness.Process) bool { return tableIsGone.MatchString(p.Log()) }

var interruptedByDDL = regexp.MustCompile(`to release a lock|was rewritten|definition has changed|schema_unknown`)

// requireExplained checks a process that has exited. One that should keep running may end only for a dropped table, or
// for rows that a TRUNCATE has taken from its snapshot.
func (s ddlScenario) requireExplained(t *testing.T, p *harness.Process, statement ddl) {
	t.Helper()
	code := p.Wait(t)
	output := p.Log() + p.Stdout()
	switch {
	case statement == dropTable && tableIsGone.MatchString(output):
	case statement == truncateTable && s.name != "dev" && strings.Contains(output, snapshotLacks):
	case s.finished != nil:
		t.Errorf("outboxd ended with %s", p.Ending())
	case code == 0, interruptedByDDL.MatchString(output):
	case statement == alterTable, strings.Contains(output, `"unexpected"`): // a TRUNCATE may be reason for a refusal
		t.Errorf("outboxd ended with %s\n%s", p.Ending(), p.Stdout())
	}
	t.Logf("outboxd ended with %.400s", p.Ending())
}

// requireAllPublished requires that no event is lost or out of order.
func (s ddlScenario) requireAllPublished(f *e2e.Fixture) {
	f.T.Helper()
	table := f.Table
	table.Name = s.table
	events := f.DB.CommittedEvents(f.T, table)
	f.Tail.WaitEvents(f.T, len(events))
	checker.Require(f.T, f.Compare(s.name, events), len(events))
}
