package recovery

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// pasteIntoShell runs the first command that the last log line suggests, which may begin with a setting.
func pasteIntoShell(f *e2e.Fixture, p *harness.Process) {
	f.T.Helper()
	line := strings.Trim(e2e.PrintedFix(f.T, p, "`(OUTBOXD_[^`]+ )?outboxd [^`]+`"), "`")
	shell := exec.CommandContext(f.T.Context(), "sh", "-c", strings.Replace(line, "outboxd recover", `"$BINARY" recover`, 1))
	shell.Dir = f.Dir
	shell.Env = []string{"BINARY=" + harness.BinaryPath(f.T)}
	for name, value := range f.Env {
		shell.Env = append(shell.Env, name+"="+value)
	}
	if out, err := shell.CombinedOutput(); err != nil {
		f.T.Fatalf("%s: %v\n%s", line, err, out)
	}
}

// The server numbers the existing rows as it finds them, which on MySQL is in the order of their random ids.
func TestColumnAddedAfterTheLossDoesNotOrderTheGap(t *testing.T) {
	t.Run("many rows", func(t *testing.T) { requireAddedColumnIsRefused(t, defaultServers, (*shop).work) })
	t.Run("two rows", func(t *testing.T) { requireAddedColumnIsRefused(t, defaultServers, (*shop).overtake) })
	t.Run("other random ids", func(t *testing.T) {
		requireAddedColumnIsRefused(t, defaultServers[1:], func(s *shop) {
			s.work()
			s.Exec("UPDATE outbox SET id = left(md5(id), 24)")
		})
	})
}

func requireAddedColumnIsRefused(t *testing.T, variants []e2e.Variant, writeGap func(*shop)) {
	e2e.EachParallel(t, variants, func(t *testing.T, v e2e.Variant) {
		s := newShop(t, v.Service, debeziumTable, false)
		s.StartActive().Stop(t)
		writeGap(s)
		s.LosePosition()
		addCounter(s.Fixture)
		s.Env["OUTBOXD_SNAPSHOT_ORDER_BY"] = "seq"
		s.RequireRecoverRefuses(2, "snapshot_order_needed", "orders only later rows")
	})
}

// No delivered event contradicts created_at, but the gap has a transaction that began first and committed second.
func TestRecoveryDoesNotSortByTheStartOfACompetingTransaction(t *testing.T) {
	t.Parallel()
	s := newShop(t, "postgres", uuidNowTable, false)
	p := s.StartActive()
	for range 30 {
		s.must(s.begin(0).insert(0).commit())
	}
	s.waitDelivered()
	p.Stop(t)
	s.overtake()
	s.LosePosition()
	requireRecoveryStops(s.Fixture, "the transaction ids contradict")
	s.RequireRecoverRefuses(2, "decision_needed", "--allow-reorder")
}

// Without a creation time, only the delivered records show that the hosts' clocks differ.
func TestSkewedIDsAreTestedAgainstDeliveredRecords(t *testing.T) {
	t.Parallel()
	s := newShop(t, "postgres", snowflakeTable, false)
	s.Env["OUTBOXD_SNAPSHOT_ORDER_BY"] = "id"
	p := s.StartActive()
	s.overtake()
	s.waitDelivered()
	p.Stop(t)
	if text, works := forecast(s.Fixture); works {
		t.Errorf("check trusts the ids:\n%s", text)
	}
	s.overtake()
	s.LosePosition()
	requireRecoveryStops(s.Fixture, "does not follow the commit order")
}

func TestWholeSecondsAreNoOrder(t *testing.T) {
	t.Parallel()
	s := newShop(t, "mysql-nogtid", uuidNowTable, false)
	s.Exec("ALTER TABLE outbox MODIFY created_at datetime NOT NULL DEFAULT now()")
	p := s.StartActive()
	s.must(s.begin(0).insert(0).commit())
	s.waitDelivered()
	p.Stop(t)
	advice, works := forecast(s.Fixture)
	if works {
		t.Fatalf("check trusts whole seconds:\n%s", advice)
	}
	applyOrderFix(s.Fixture, advice)
	// If the first new ids ascend by chance, their rows cannot be told from those that the ALTER numbered by id.
	p = s.StartActive()
	s.work()
	s.waitDelivered()
	p.Stop(t)
	s.requireForecastHolds(true)
}

// created_at is backdated, as if the second event's transaction had begun an hour before it committed.
func TestLongTransactionIsNotOutOfOrder(t *testing.T) {
	t.Parallel()
	s := newShop(t, "postgres", uuidNowTable, false)
	s.StartActive()
	s.must(s.begin(0).insert(0).commit())
	s.Exec(`INSERT INTO outbox SELECT gen_random_uuid(), aggregatetype, aggregateid, type, '{"version": 2}', now() - interval '1 hour' FROM outbox`)
	s.Tail.WaitEvents(t, 2)
	s.Verify(0, "--wait")
}

//test:tier nightly=mysql-nogtid
func TestOneRefusalNamesEverythingThatIsNeeded(t *testing.T) {
	e2e.EachParallel(t, defaultServers, func(t *testing.T, v e2e.Variant) {
		s := newShop(t, v.Service, debeziumTable, false)
		p := s.StartActive()
		s.work()
		s.waitDelivered()
		p.Stop(t)
		s.Exec("DELETE FROM outbox")
		s.work()
		s.LosePosition()
		refusal := s.RunProcess(2, "recover", "--yes")
		e2e.RequireExit(t, refusal, 2, "decision_needed", "--accept-gap", "cannot be put in order")
		pasteIntoShell(s.Fixture, refusal)
		s.waitDelivered()
	})
}

// Debezium's table has no key for the tally but the advised column. The late row's number lies among delivered ones.
func TestLateCommitIsFoundByTheAdvisedColumn(t *testing.T) {
	t.Parallel()
	s := newShop(t, "mysql-nogtid", debeziumTable, false)
	addCounter(s.Fixture)
	s.Env["OUTBOXD_SNAPSHOT_ORDER_BY"] = "seq"
	p := s.StartActive()
	s.work()
	s.waitDelivered()
	late := s.begin(0).insert(1)
	for range 30 {
		s.must(s.begin(1).insert(0).commit())
	}
	s.waitDelivered()
	p.Stop(t)
	harness.DeleteRecords(t, s.Topics...)
	s.must(late.commit())
	s.requireForecastHolds(true)
}

func addCounter(f *e2e.Fixture) {
	f.T.Helper()
	if f.IsPostgres() {
		f.Exec("ALTER TABLE outbox ADD COLUMN seq bigint GENERATED ALWAYS AS IDENTITY")
	} else {
		f.Exec("ALTER TABLE outbox ADD COLUMN seq BIGINT NOT NULL AUTO_INCREMENT, ADD KEY (seq)")
	}
}

func TestAdviceNamesAnExistingCounter(t *testing.T) {
	t.Parallel()
	s := newShop(t, "mysql-nogtid", debeziumTable, false)
	addCounter(s.Fixture)
	s.deliverHistory()
	advice, _ := forecast(s.Fixture)
	setting := regexp.MustCompile(`Set OUTBOXD_SNAPSHOT_ORDER_BY=\S+,`).FindString(advice)
	if setting == "" {
		t.Fatalf("check does not name the column:\n%s", advice)
	}
	s.Set(configtest.Pasted(t, setting)...)
	s.requireForecastHolds(true)
}

// newCommitTimeShop has delivered some events on a server that tracks commit times, and has counted their inserts.
func newCommitTimeShop(t *testing.T, kind tableKind, column string) *shop {
	t.Parallel()
	s := newShop(t, "postgres-timestamps", kind, false)
	s.DB.SQL().SetMaxIdleConns(0) // a session reports its statistics when it ends
	s.Exec("ALTER TABLE outbox ADD COLUMN " + column)
	p := s.StartActive()
	s.age = day
	s.work()
	s.age = 0
	s.waitDelivered()
	p.Stop(t)
	harness.Eventually(t, "the inserts are counted", func() bool {
		return s.QueryString("SELECT (pg_stat_get_tuples_inserted('outbox'::regclass) = count(*))::text FROM outbox") == "true"
	})
	return s
}

func TestTimestampThatIsSetAtTheInsertIsNoMark(t *testing.T) {
	s := newCommitTimeShop(t, debeziumTable, "deliver_by timestamptz")
	for _, value := range []string{"NULL", "now()", "NULL"} {
		s.Exec("ALTER TABLE outbox ALTER deliver_by SET DEFAULT " + value)
		s.must(s.begin(0).insert(0).commit())
	}
	s.LosePosition()
	recoverAndStop(s.Fixture)
	s.requireVersionsInOrder()
}

// A crash or a failover resets the count of updates. The updated row then looks as if it had been inserted last.
func TestCommitTimeOfAHiddenUpdateIsNoOrder(t *testing.T) {
	for name, c := range map[string]struct {
		kind    tableKind
		updated string // a condition
	}{
		"a missing row has a creation time": {uuid7Table, "created_at = (SELECT created_at FROM outbox ORDER BY 1 DESC LIMIT 1 OFFSET 1)"},
		"a delivered row shows it":          {debeziumTable, "aggregateid = '0' AND payload->>'version' = '1'"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newCommitTimeShop(t, c.kind, "attempts int")
			s.overtake()
			s.update("UPDATE outbox SET attempts = 1 WHERE " + c.updated)
			s.Exec("SELECT pg_stat_reset()")
			s.LosePosition()
			requireRecoveryStops(s.Fixture, "is unknown")
		})
	}
}

// lastRepeatedHour returns the start of the hour that the clocks of Berlin have last shown twice, as they show it.
func lastRepeatedHour(t *testing.T) time.Time {
	zone, err := time.LoadLocation("Europe/Berlin")
	expect.NoError(t, "load the zone", err)
	at := time.Now().Add(-day).In(zone)
	for !at.IsDST() {
		at = at.AddDate(0, -1, 0)
	}
	_, end := at.ZoneBounds()
	if end.After(time.Now().Add(-day)) {
		_, end = at.AddDate(-1, 0, 0).ZoneBounds()
	}
	_, offset := end.Zone()
	return end.UTC().Add(time.Duration(offset) * time.Second)
}

// The application writes local times. On MySQL the ids are random, and only the records show that the times are not in
// UTC. On Postgres the zone is configured.
func TestEndOfSummerTimeDoubtsOnlyItsOwnHour(t *testing.T) {
	e2e.EachParallel(t, defaultServers, func(t *testing.T, v e2e.Variant) {
		s := newShop(t, v.Service, uuid7Table, false)
		if s.IsPostgres() {
			s.Exec("ALTER TABLE outbox ALTER created_at TYPE timestamp")
			s.Env["OUTBOXD_COLUMN_TIMESTAMP_ZONE"] = "Europe/Berlin"
		}
		hour := lastRepeatedHour(t)
		commitAt := func(aggregate int, times ...time.Duration) {
			for _, at := range times {
				s.wallTime = hour.Add(at)
				s.must(s.begin(0).insert(aggregate).commit())
			}
		}
		acrossTheChange := []time.Duration{time.Hour - 5*time.Second, 5 * time.Second}
		s.deliver(func() {
			for aggregate := range shopAggregates {
				commitAt(aggregate, -time.Minute)
			}
			commitAt(0, acrossTheChange...)
		})
		s.Verify(0).RequireCounts(t, "the repeated hour", map[string]int{"suspect": 0})
		if text, works := forecast(s.Fixture); !works {
			t.Errorf("check blames the key:\n%s", text)
		}
		if s.IsPostgres() { // a replay reads no records, so it needs to know the zone
			e2e.RequireExit(t, s.RunProcess(2, "replay", "--aggregate", "0", "--dry-run"), 2, "snapshot_order_needed", "when summer time ends")
		}
		commitAt(0, 2*time.Hour, 3*time.Hour)
		s.LosePosition()
		recoverAndStop(s.Fixture)

		commitAt(1, acrossTheChange...)
		s.LosePosition()
		requireRecoveryStops(s.Fixture, "when summer time ends", "--allow-reorder")
		if s.IsPostgres() {
			s.Env["OUTBOXD_SNAPSHOT_ORDER_BY"] = "(payload->>'version')::int"
		} else {
			s.Env["OUTBOXD_SNAPSHOT_ORDER_BY"] = "CAST(JSON_EXTRACT(payload, '$.version') AS SIGNED)"
		}
		recoverAndStop(s.Fixture)
		s.requireVersionsInOrder()
		s.Run(0, "replay", "--aggregate", "0", "--dry-run")
	})
}

// The application numbers its events, so outboxd compares the ids with the creation times.
func TestEndOfSummerTimeDoesNotDisputeAssignedIDs(t *testing.T) {
	e2e.EachParallel(t, defaultServers, func(t *testing.T, v e2e.Variant) {
		s := newShop(t, v.Service, pooledTable, false)
		if s.IsPostgres() {
			s.Exec("ALTER TABLE outbox ALTER created_at TYPE timestamp, ALTER created_at DROP DEFAULT")
		}
		s.deliver(func() {
			s.wallTime = lastRepeatedHour(t).Add(-time.Minute)
			for aggregate := range shopAggregates {
				s.must(s.begin(0).insert(aggregate).commit())
			}
		})
		for _, at := range []time.Duration{50 * time.Minute, 10 * time.Minute} {
			s.wallTime = lastRepeatedHour(t).Add(at)
			s.must(s.begin(0).insert(0).commit())
		}
		s.LosePosition()
		recoverAndStop(s.Fixture)
		s.requireVersionsInOrder()
	})
}
