package migrations

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// plainTable is a connector whose table lacks an aggregate type, so that the default topic has the table's name.
type plainTable struct {
	*e2e.Fixture
	name, topic string
}

func newPlainTable(f *e2e.Fixture) plainTable {
	p := plainTable{Fixture: f, name: harness.Unique("events_")}
	p.topic = "outbox.event." + p.name
	f.Topics = []string{p.topic, f.Topics[0]}
	f.WithTopics()
	f.Exec("ALTER TABLE outbox DROP COLUMN aggregate_type")
	f.Exec("ALTER TABLE outbox RENAME TO " + p.name)
	f.Set("OUTBOXD_TABLES=" + p.name)
	return p
}

func (p plainTable) commit(keyColumn, key string) {
	p.Exec(fmt.Sprintf("INSERT INTO %s (%s, event_type, payload) VALUES ('%s', 'made', '{}')", p.name, keyColumn, key))
}

func (p plainTable) keysIn(topic string) string {
	var keys []string
	for _, r := range harness.Records(p.T, topic) {
		keys = append(keys, string(r.Key))
	}
	slices.Sort(keys)
	return strings.Join(keys, " ")
}

func (p plainTable) waitRecords(n int) {
	harness.Eventually(p.T, "the records arrive", func() bool { return len(harness.Records(p.T, p.Topics...)) >= n })
}

// publishWith applies a setting that the stop has printed, and publishes the rest of the log.
func (p plainTable) publishWith(setting string, records int) {
	p.Set(setting)
	if problem := p.Problem("table.mapping"); problem.Status == preflight.StatusFail {
		p.T.Errorf("check still fails: %+v", problem)
	}
	running := p.StartActive()
	p.waitRecords(records)
	running.Stop(p.T)
}

//test:tier nightly=mysql,mariadb
func TestAddedAggregateTypeStopsUntilTheTopicIsChosen(t *testing.T) {
	variants := []e2e.Variant{e2e.On("postgres"), e2e.On("mysql"), e2e.On("mariadb")}
	e2e.EachParallel(t, variants, func(t *testing.T, v e2e.Variant) {
		p := newPlainTable(e2e.NewFixture(t, v))
		running := p.StartActive("OUTBOXD_ON_REJECT=skip")
		p.commit("aggregate_id", "a")
		p.Exec("ALTER TABLE " + p.name + " ADD COLUMN note TEXT") // this one changes nothing
		p.commit("aggregate_id", "b")
		p.waitRecords(2)
		p.Exec(fmt.Sprintf("ALTER TABLE %s ADD COLUMN aggregate_type VARCHAR(99) DEFAULT '%s'", p.name, p.Types[0]))
		p.commit("aggregate_id", "c")
		e2e.RequireExit(t, running, 4, "event_refused", "would change the topic", "OUTBOXD_COLUMN_AGGREGATE_TYPE=aggregate_type")

		restarted := p.Start()
		e2e.RequireExit(t, restarted, 4, "event_refused", "would change the topic")
		expect.Equal(t, "check", p.Problem("table.mapping").Status, preflight.StatusFail)
		for _, command := range []string{"recover --all-missing --yes", "replay --id 1 --yes"} {
			e2e.RequireText(t, p.RunProcess(4, strings.Fields(command)...).Log(), "would change the topic", true)
		}
		for _, command := range []string{"verify", "purge --older-than 1d --dry-run", "teardown --dry-run"} {
			done := harness.Start(t, p.CommandWithArgs(strings.Fields(command)...))
			done.Wait(t)
			e2e.RequireText(t, done.Stdout()+done.Log(), "would change the topic", false)
		}

		p.publishWith(e2e.PrintedFix(t, restarted, `OUTBOXD_\w+=none`), 3)
		expect.Equal(t, "keys in the table's topic", p.keysIn(p.topic), "a b c")
		expect.Equal(t, "keys in the type's topic", p.keysIn(p.Topics[1]), "")
		p.Run(0, "verify")
	})
}

// The events that predate the column would be rejected under the setting that uses it.
func TestMigrationWhileStoppedLetsEarlierEventsPass(t *testing.T) {
	t.Parallel()
	p := newPlainTable(e2e.NewFixture(t, e2e.On("postgres")).ExactlyOnce())
	p.StartActive().Stop(t)
	p.commit("aggregate_id", "before")
	p.Exec(fmt.Sprintf("ALTER TABLE %s ADD COLUMN aggregate_type TEXT NOT NULL DEFAULT '%s'", p.name, p.Types[0]))
	p.commit("aggregate_id", "after")

	stopped := p.Start()
	e2e.RequireExit(t, stopped, 4, "event_refused", "would change the topic")
	p.publishWith(e2e.PrintedFix(t, stopped, `OUTBOXD_\w+=aggregate_type`), 2)
	expect.Equal(t, "keys in the table's topic", p.keysIn(p.topic), "before")
	expect.Equal(t, "keys in the type's topic", p.keysIn(p.Topics[1]), "after")
}

func TestRenamedKeyColumnHoldsThePair(t *testing.T) {
	t.Parallel()
	p := newPlainTable(e2e.NewFixture(t, e2e.Variant{Service: "mysql", Store: e2e.InTopic, Shape: harness.Plain}))
	active := p.StartActive("OUTBOXD_ON_STOP=hold")
	p.commit("aggregate_id", "a")
	p.waitRecords(1)
	p.Exec("ALTER TABLE " + p.name + " RENAME COLUMN aggregate_id TO order_id")

	standby := p.Start()
	harness.Eventually(t, "the standby finds the migration", func() bool { return strings.Contains(standby.Log(), "would change the key") })
	standby.WaitCode(t, "/readyz?for=rollout", http.StatusServiceUnavailable)
	standby.Stop(t)

	p.commit("order_id", "b")
	p.WaitState(active, "held")
	fix := p.CheckFix("table.mapping")
	active.Kill()
	e2e.RequireText(t, fix, "order_id", true)
	p.publishWith(regexp.MustCompile(`OUTBOXD_\w+`).FindString(fix)+"=order_id", 2)
	expect.Equal(t, "keys", p.keysIn(p.topic), "a b")
}
