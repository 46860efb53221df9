package migrations

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// An application writes numbered events of three aggregates, to the columns that its last deploy has named.
type application struct {
	*e2e.Fixture

	mu      sync.Mutex
	columns map[string]string // the value of each, in which KEY and SEQ are the event's
	events  int
}

// newApplication creates a table that has Debezium's names, and no event type.
func newApplication(f *e2e.Fixture) *application {
	f.WithTopics().AllowPurge().WithDeadLetter()
	id, created := "BIGINT AUTO_INCREMENT", "DATETIME(3) DEFAULT CURRENT_TIMESTAMP(3)"
	if f.IsPostgres() {
		id, created = "BIGSERIAL", "TIMESTAMPTZ DEFAULT now()"
	}
	f.Exec("DROP TABLE outbox")
	f.Exec("CREATE TABLE outbox (id " + id + " PRIMARY KEY, aggregatetype VARCHAR(255), aggregateid VARCHAR(255), payload TEXT NOT NULL, created_at " + created + ")")
	if f.IsPostgres() {
		f.Exec("ALTER TABLE outbox OWNER TO cdc")
	}
	return &application{Fixture: f, columns: map[string]string{"aggregatetype": f.Types[0], "aggregateid": "KEY", "payload": "SEQ"}}
}

// startStandby starts an instance at an address of its own.
func (a *application) startStandby() *harness.Process {
	return a.Start("OUTBOXD_HTTP_ADDR=" + harness.FreeAddr(a.T))
}

func (a *application) startPair() [2]*harness.Process {
	return [2]*harness.Process{a.StartActive(), a.startStandby()}
}

func (a *application) write() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.events++
	names := slices.Sorted(maps.Keys(a.columns))
	var values []string
	for _, name := range names {
		values = append(values, strings.NewReplacer("KEY", fmt.Sprint("k", a.events%3), "SEQ", fmt.Sprint(a.events)).Replace(a.columns[name]))
	}
	insert := fmt.Sprintf("INSERT INTO outbox (%s) VALUES ('%s')", strings.Join(names, ", "), strings.Join(values, "', '"))
	if _, err := a.DB.SQL().ExecContext(a.T.Context(), insert); err != nil {
		a.T.Errorf("%s: %v", insert, err)
	}
}

// startTraffic writes events until stop is called.
func (a *application) startTraffic() (stop func()) {
	done := make(chan struct{})
	var writer sync.WaitGroup
	writer.Go(func() {
		for {
			select {
			case <-done:
				return
			case <-time.After(20 * time.Millisecond):
				a.write()
			}
		}
	})
	stop = sync.OnceFunc(func() { close(done); writer.Wait() })
	a.T.Cleanup(stop)
	return stop
}

// deploy runs a migration, if there is one, and changes what is written. A column with an empty value is no longer named.
func (a *application) deploy(migration string, columns map[string]string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if migration != "" {
		a.Exec("ALTER TABLE outbox " + migration)
	}
	maps.Copy(a.columns, columns)
	maps.DeleteFunc(a.columns, func(_, value string) bool { return value == "" })
}

func (a *application) add(column, value string) {
	a.deploy("ADD COLUMN "+column+" VARCHAR(255)", map[string]string{column: value})
}

func (a *application) rename(from, to string) {
	a.deploy("RENAME COLUMN "+from+" TO "+to, map[string]string{from: "", to: a.columns[from]})
}

// requireRecords waits for the events so far. Each must have the record that the first had, and follow its aggregate's last.
func (a *application) requireRecords() {
	a.T.Helper()
	a.mu.Lock()
	events := a.events
	a.mu.Unlock()
	harness.Eventually(a.T, "the records arrive", func() bool {
		last, seen := map[string]int{}, map[int]bool{}
		for _, r := range harness.RecordsAt(a.T, a.Level, a.Topics[0]) {
			var seq int
			_, _ = fmt.Sscan(string(r.Value), &seq) // 0 fits no key
			got := string(r.Key)
			for _, h := range r.Headers {
				if h.Name != "source" && !strings.HasPrefix(h.Name, "outboxd") {
					got += " " + h.Name
				}
			}
			require.Equal(a.T, fmt.Sprint("the key and headers of event ", seq), got, fmt.Sprint("k", seq%3, " id aggregateType"))
			require.Equal(a.T, "the id is a number", strings.Trim(e2e.EventID(r), "0123456789"), "")
			if !seen[seq] {
				require.Equal(a.T, fmt.Sprint("event ", seq, " is in order"), seq > last[got], true)
				seen[seq], last[got] = true, seq
			}
		}
		return len(seen) >= events
	})
}

// requireNoAlarm requires that the active instance has nothing parked or missing, and that check knows of no move.
func (a *application) requireNoAlarm(p *harness.Process) {
	a.T.Helper()
	a.Run(0, "verify", "--wait", "--allow-repeats")
	losses, _ := p.Metric("outboxd_known_losses")
	expect.Equal(a.T, "known losses", losses, 0)
	expect.Equal(a.T, "parked entries", len(a.ParkedList()), 0)
	e2e.RequireText(a.T, a.Run(0, "check"), "give-up", false)
}

// Columns are added and renamed in a random order, between restarts and takeovers. Then the key moves to a new column.
//
//test:tier nightly=mariadb
func TestSeriesOfMigrationsKeepsTheRecords(t *testing.T) {
	variants := []e2e.Variant{{Service: "postgres", Store: e2e.InTopic}, {Service: "mysql", Store: e2e.InTopic}, {Service: "mariadb", Store: e2e.InTopic}}
	e2e.EachExclusive(t, variants, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v)
		if v.Service == "mysql" {
			f.ExactlyOnce()
		}
		a := newApplication(f)
		random := rand.New(rand.NewPCG(harness.Seeds(t)(), 0))
		pair := a.startPair()
		a.write()
		stopTraffic := a.startTraffic()

		migrations := []func(){
			func() { a.add("event_id", "other-SEQ") },
			func() { a.add("type", "other") },
			func() { a.add("aggregate_id", "KEY") },
			func() { a.rename("aggregatetype", "aggregate_type") },
		}
		disruptions := []func(migrate func()){
			func(migrate func()) { migrate() },
			func(migrate func()) { // a takeover
				migrate()
				pair[0].Stop(t)
				pair[1].WaitActive(t)
				pair = [2]*harness.Process{pair[1], a.startStandby()}
			},
			func(migrate func()) { // a crash
				migrate()
				pair[0].Kill()
				pair[1].WaitActive(t)
				pair = [2]*harness.Process{pair[1], a.startStandby()}
			},
			func(migrate func()) { // a deploy, with events from both sides of it waiting
				pair[1].Stop(t)
				pair[0].Stop(t)
				a.write()
				migrate()
				a.write()
				pair = a.startPair()
			},
		}
		order := random.Perm(len(disruptions))
		for i, m := range random.Perm(len(migrations)) {
			a.requireRecords()
			pair[1].WaitReady(t)
			disruptions[order[i]](migrations[m])
			a.write()
		}
		pair[1].WaitReady(t)
		stopTraffic()
		a.requireRecords()
		pair[1].Stop(t)
		pair[0].Stop(t)

		// The commands use the same columns.
		a.RequireReplay(0, 1, map[string]int{}, "--id", "1")
		a.write()
		a.LosePosition()
		a.RecoverJSON(0, nil)
		a.requireRecords()
		p := a.StartActive()
		a.requireNoAlarm(p)
		expect.Equal(t, "rows that purging would delete", a.Purge("--older-than", "0s", "--dry-run").Deleted, a.events)
		warning := a.Problem("table.mapping")
		expect.Equal(t, "check", warning.Status, preflight.StatusWarn)
		e2e.RequireText(t, warning.Fix, "OUTBOXD_COLUMN_ID=id and OUTBOXD_COLUMN_AGGREGATE_ID=aggregateid and OUTBOXD_COLUMN_EVENT_TYPE=none", true)

		// New instances of the application fill only the new column, while an old one still fills only the old.
		for _, columns := range []map[string]string{{"aggregateid": ""}, {"aggregateid": "KEY", "aggregate_id": ""}, {"aggregateid": "", "aggregate_id": "KEY"}} {
			a.deploy("", columns)
			a.write()
		}
		a.deploy("DROP COLUMN aggregateid", nil)
		a.write()
		e2e.RequireExit(t, p, 4, "event_refused", "has no aggregate id")
		p = a.StartActive(e2e.PrintedFix(t, p, `OUTBOXD_\w+=\w+`))
		a.requireRecords()
		expect.Equal(t, "parked entries", len(a.ParkedList()), 0)
		p.Stop(t)
	})
}

//test:tier nightly=mysql
func TestRenamedKeyColumnRaisesNoAlarm(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("postgres"), e2e.On("mysql")}, func(t *testing.T, v e2e.Variant) {
		a := newApplication(e2e.NewFixture(t, v))
		p := a.StartActive()
		a.write()
		a.requireRecords()

		// The second rename needs a setting, and the third stops until that is changed.
		for _, step := range [][3]string{{"aggregateid", "aggregate_id"}, {"aggregate_id", "order_id", "OUTBOXD_COLUMN_AGGREGATE_ID=order_id"}} {
			p.Stop(t)
			a.write()
			a.rename(step[0], step[1])
			a.write()
			if step[2] != "" {
				a.Set(step[2])
			}
			p = a.StartActive()
			a.requireRecords()
			a.requireNoAlarm(p)
		}
		a.rename("order_id", "entity_id")
		a.write()
		a.write()
		e2e.RequireExit(t, p, 4, "event_refused", "OUTBOXD_COLUMN_AGGREGATE_ID")
		a.Set("OUTBOXD_COLUMN_AGGREGATE_ID=entity_id")
		p = a.StartActive()
		a.requireRecords()
		a.requireNoAlarm(p)
		p.Stop(t)

		// Another column is a move. The waiting event that lacks it must not look like a move back.
		a.write()
		a.add("entityid", "KEY")
		a.Exec("UPDATE outbox SET entityid = entity_id")
		a.deploy("DROP COLUMN entity_id", map[string]string{"entity_id": ""})
		a.write()
		a.Set("OUTBOXD_COLUMN_AGGREGATE_ID=entityid", "OUTBOXD_ON_UPDATE=ignore")
		for range 2 {
			p = a.StartActive()
			a.requireRecords()
			p.Stop(t)
		}
		e2e.RequireText(t, a.Run(0, "check"), "missing from", false)
	})
}

func TestRemovedKeyColumnHoldsThePair(t *testing.T) {
	t.Parallel()
	a := newApplication(e2e.NewFixture(t, e2e.Variant{Service: "mysql", Store: e2e.InTopic}))
	first := a.StartActive()
	a.write()
	a.requireRecords()
	first.Stop(t)
	active := a.StartActive("OUTBOXD_ON_STOP=hold")
	a.rename("aggregateid", "order_id")

	const found = "a migration has removed the aggregate id"
	standby := a.startStandby()
	harness.Eventually(t, "the standby finds the migration", func() bool { return strings.Contains(standby.Log(), found) })
	standby.WaitCode(t, "/readyz?for=rollout", http.StatusServiceUnavailable)
	standby.Stop(t)

	a.write()
	a.WaitState(active, "held")
	fix := a.CheckFix("table.mapping")
	active.Kill()
	for _, command := range []string{"recover --all-missing --yes", "replay --id 1 --yes"} {
		e2e.RequireText(t, a.RunProcess(4, strings.Fields(command)...).Log(), found, true)
	}
	for _, command := range []string{"verify", "purge --older-than 1d --dry-run", "teardown --dry-run"} {
		done := harness.Start(t, a.CommandWithArgs(strings.Fields(command)...))
		done.Wait(t)
		e2e.RequireText(t, done.Stdout()+done.Log(), found, false)
	}

	a.Set(regexp.MustCompile(`OUTBOXD_\w+`).FindString(fix) + "=order_id")
	p := a.StartActive()
	a.requireRecords()
	a.requireNoAlarm(p)
	p.Stop(t)

	a.DeleteCheckpoint()
	a.add("aggregate_type", "")
	a.Set("OUTBOXD_COLUMN_AGGREGATE_TYPE=aggregatetype", "OUTBOXD_COLUMN_AGGREGATE_ID=")
	a.Set("OUTBOXD_LOG_FORMAT=console")
	plan := harness.Start(t, a.CommandWithArgs("recover", "--dry-run"))
	plan.Wait(t)
	e2e.RequireText(t, strings.Join(strings.Fields(plan.Stdout()+plan.Log()), " "), `topic outbox.event.{aggregatetype} and key column "id"`, true)
}
