package orms

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// recipe returns the manual's command that begins with prefix.
func recipe(t *testing.T, prefix string) string {
	t.Helper()
	commands := e2e.CodeBlocks(t, devPage, "Test runners", "sh")
	i := slices.IndexFunc(commands, func(command string) bool { return strings.HasPrefix(command, prefix) })
	if i < 0 {
		t.Fatalf("%s has no command that begins with %q", devPage, prefix)
	}
	return commands[i]
}

// runTests runs the project's tests. If ran is set, they have received the events that they have committed.
func (p *project) runTests(command string) (ran bool, output string, err error) {
	p.t.Helper()
	p.env["RUN"] = harness.Unique("run")
	output, err = p.start(command)()
	events := p.printedEvents()
	if strings.Contains(events, "RolledBack") {
		p.t.Errorf("%s: an event was published although its test rolled back", command)
	}
	return strings.Contains(events, "First-"+p.env["RUN"]) && strings.Contains(events, "Second-"+p.env["RUN"]), output, err
}

func (p *project) requireTestsPass(command string) {
	p.t.Helper()
	if ran, output, err := p.runTests(command); !ran || err != nil {
		p.t.Fatalf("%s: events published: %t, error: %v\n%s", command, ran, err, output)
	}
}

func stopQuietDev(t *testing.T, dev *harness.Process) {
	t.Helper()
	dev.Stop(t)
	for _, line := range dev.Lines() {
		if line.Level != "info" {
			t.Errorf("dev logged %s", line.Text)
		}
	}
}

func TestDjangosRunnersBesideDev(t *testing.T) {
	each(t, []orm{django}, func(t *testing.T, p *project) {
		p.generateMigrations()
		database := "test_" + p.database
		t.Cleanup(func() { p.dropDatabase(database) })
		dev := p.startDev(database)

		const withoutKeepDB = "python manage.py test --noinput"
		if p.isPostgres() {
			for _, wantRun := range []bool{true, false} { // the first run fails at its end, and the next at its start
				ran, output, err := p.runTests(withoutKeepDB)
				if ran != wantRun || err == nil || !strings.Contains(output, "logical replication slot") {
					t.Fatalf("without --keepdb: events published: %t, want %t and a refusal to drop the database; error: %v\n%s", ran, wantRun, err, output)
				}
			}
			dev.WaitLog(t, "refuses to drop this database", 0)
		} else {
			p.requireTestsPass(withoutKeepDB)
			p.requireTestsPass(withoutKeepDB)
		}
		p.requireTestsPass(recipe(t, "python manage.py test"))
		p.requireTestsPass(recipe(t, "pytest --reuse-db"))
		stopQuietDev(t, dev)
	})
}

func (p *project) dropDatabase(name string) {
	harness.Eventually(p.t, "Django's database is dropped", func() bool {
		_, err := p.db.SQL().Exec("DROP DATABASE IF EXISTS " + name) // fails until dev's sessions have ended
		return err == nil
	})
}

func TestRunnersThatMigrateDownAndUpBesideDev(t *testing.T) {
	commands := map[orm]string{sqlAlchemy: "pytest\n", knex: "node --test"}
	each(t, []orm{sqlAlchemy, knex}, func(t *testing.T, p *project) {
		p.generateMigrations()
		dev := p.startDev(p.database)
		p.requireTestsPass(recipe(t, commands[p.orm]))
		p.requireTestsPass(recipe(t, commands[p.orm]))
		stopQuietDev(t, dev)
	})
}

func TestDevNeedsNoSettingForTheManualsTable(t *testing.T) {
	each(t, []orm{django, sqlAlchemy, knex}, func(t *testing.T, p *project) {
		p.run(p.generateMigrations())
		dev := p.startDev(p.database)
		p.run(p.scenario + " place")
		p.requireFirstOrderPrinted()
		stopQuietDev(t, dev)
	})
}

func TestDevNamesDjangosDefaultTable(t *testing.T) {
	each(t, []orm{django}, func(t *testing.T, p *project) {
		p.run(`sed -i '/class Meta/,$d' shop/models.py; sed -i 's/TABLE outbox/TABLE shop_outbox/; s/ON outbox TO/ON shop_outbox TO/' ` + p.publication)
		migrate := p.generateMigrations()
		dev := p.startDev(p.database)
		dev.WaitLog(t, "does not exist", 0)
		p.run(migrate)
		p.run(p.scenario + " place")
		line, _ := dev.WaitLog(t, "OUTBOXD_TABLES=", 0)
		dev.Stop(t)

		dev = p.startDev(p.database, regexp.MustCompile(`OUTBOXD_TABLES=\w+`).FindString(line.Text))
		p.requireFirstOrderPrinted()
		stopQuietDev(t, dev)
	})
}

func TestDevNamesTheSettingForACamelCaseColumn(t *testing.T) {
	each(t, []orm{knex}, func(t *testing.T, p *project) {
		p.run(`sed -i 's/aggregate_type/aggregateType/; s/aggregate_id/aggregateId/; s/event_type/eventType/; s/created_at/createdAt/' orders.ts ` + p.publication)
		p.run(p.generateMigrations())
		p.run(p.scenario + " place")
		dev := p.startDev(p.database)
		const setting = "OUTBOXD_COLUMN_EVENT_TYPE=eventType"
		dev.WaitLog(t, setting, 0)
		dev.Stop(t)

		dev = p.startDev(p.database, setting)
		p.requireFirstOrderPrinted()
		stopQuietDev(t, dev)
	})
}

// requireFirstOrderPrinted waits for the event of the scenario "place", and checks that dev has found all its columns.
func (p *project) requireFirstOrderPrinted() {
	p.t.Helper()
	harness.Eventually(p.t, "the event is printed", func() bool { return strings.HasSuffix(p.printedEvents(), "\n") })
	const want = `{"topic":"outbox.event.order","key":"1","headers":{"id":"1","eventType":"OrderPlaced","aggregateType":"order"},`
	if got := p.printedEvents(); !strings.HasPrefix(got, want) {
		p.t.Errorf("dev printed %s, want it to begin with %s", got, want)
	}
}
