package e2e

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// pasteIntoShell runs the first command that the last log line suggests, which may begin with a setting.
func (f *fixture) pasteIntoShell(p *harness.Process) {
	f.t.Helper()
	line := strings.Trim(printedFix(f.t, p, "`(OUTBOXD_[^`]+ )?outboxd [^`]+`"), "`")
	shell := exec.CommandContext(f.t.Context(), "sh", "-c", strings.Replace(line, "outboxd recover", `"$BINARY" recover`, 1))
	shell.Dir = f.dir
	shell.Env = []string{"BINARY=" + harness.BinaryPath(f.t)}
	for name, value := range f.env {
		shell.Env = append(shell.Env, name+"="+value)
	}
	if out, err := shell.CombinedOutput(); err != nil {
		f.t.Fatalf("%s: %v\n%s", line, err, out)
	}
}

// The server numbers the existing rows as it finds them, which on MySQL is in the order of their random ids.
func TestColumnAddedAfterTheLossDoesNotOrderTheGap(t *testing.T) {
	t.Run("many rows", func(t *testing.T) { requireAddedColumnIsRefused(t, (*shop).work) })
	t.Run("two rows", func(t *testing.T) { requireAddedColumnIsRefused(t, (*shop).overtake) })
	t.Run("other random ids", func(t *testing.T) {
		requireAddedColumnIsRefused(t, func(s *shop) {
			s.work()
			if !s.isPostgres() {
				s.exec("UPDATE outbox SET id = left(md5(id), 24)")
			}
		})
	})
}

func requireAddedColumnIsRefused(t *testing.T, writeGap func(*shop)) {
	eachParallel(t, defaultServers, func(t *testing.T, v variant) {
		s := newShop(t, v.service, debeziumTable, false)
		s.startActive().Stop(t)
		writeGap(s)
		s.losePosition()
		s.addCounter()
		s.env["OUTBOXD_SNAPSHOT_ORDER_BY"] = "seq"
		s.requireRecoverRefuses(2, "snapshot_order_needed", "orders only later rows")
	})
}

// No delivered event contradicts created_at, but the gap has a transaction that began first and committed second.
func TestRecoveryDoesNotSortByTheStartOfACompetingTransaction(t *testing.T) {
	t.Parallel()
	s := newShop(t, "postgres", uuidNowTable, false)
	p := s.startActive()
	for range 30 {
		s.must(s.begin(0).insert(0).commit())
	}
	s.waitDelivered()
	p.Stop(t)
	s.overtake()
	s.losePosition()
	s.requireRecoveryStops("the transaction ids contradict")
	s.requireRecoverRefuses(2, "decision_needed", "--allow-reorder")
}

// Without a creation time, only the delivered records show that the hosts' clocks differ.
func TestSkewedIDsAreTestedAgainstDeliveredRecords(t *testing.T) {
	eachParallel(t, defaultServers, func(t *testing.T, v variant) {
		s := newShop(t, v.service, snowflakeTable, false)
		s.env["OUTBOXD_SNAPSHOT_ORDER_BY"] = "id"
		p := s.startActive()
		s.overtake()
		s.waitDelivered()
		p.Stop(t)
		if text, works := s.forecast(); works {
			t.Errorf("check trusts the ids:\n%s", text)
		}
		s.overtake()
		s.losePosition()
		s.requireRecoveryStops("does not follow the commit order")
	})
}

func TestWholeSecondsAreNoOrder(t *testing.T) {
	t.Parallel()
	s := newShop(t, "mysql-nogtid", uuidNowTable, false)
	s.exec("ALTER TABLE outbox MODIFY created_at datetime NOT NULL DEFAULT now()")
	p := s.startActive()
	s.must(s.begin(0).insert(0).commit())
	s.waitDelivered()
	p.Stop(t)
	advice, works := s.forecast()
	if works {
		t.Fatalf("check trusts whole seconds:\n%s", advice)
	}
	s.applyOrderFix(advice)
	// If the first new ids ascend by chance, their rows cannot be told from those that the ALTER numbered by id.
	p = s.startActive()
	s.work()
	s.waitDelivered()
	p.Stop(t)
	s.requireForecastHolds(true)
}

// created_at is backdated, as if the second event's transaction had begun an hour before it committed.
func TestLongTransactionIsNotOutOfOrder(t *testing.T) {
	t.Parallel()
	s := newShop(t, "postgres", uuidNowTable, false)
	s.startActive()
	s.must(s.begin(0).insert(0).commit())
	s.exec(`INSERT INTO outbox SELECT gen_random_uuid(), aggregatetype, aggregateid, type, '{"version": 2}', now() - interval '1 hour' FROM outbox`)
	s.tail.WaitEvents(t, 2)
	s.verify(0, "--wait")
}

func TestOneRefusalNamesEverythingThatIsNeeded(t *testing.T) {
	eachParallel(t, defaultServers, func(t *testing.T, v variant) {
		s := newShop(t, v.service, debeziumTable, false)
		p := s.startActive()
		s.work()
		s.waitDelivered()
		p.Stop(t)
		s.exec("DELETE FROM outbox")
		s.work()
		s.losePosition()
		refusal := s.runProcess(2, "recover", "--yes")
		requireExit(t, refusal, 2, "decision_needed", "--accept-gap", "cannot be put in order")
		s.pasteIntoShell(refusal)
		s.waitDelivered()
	})
}

// Debezium's table has no key for the tally but the advised column. The late row's number lies among delivered ones.
func TestLateCommitIsFoundByTheAdvisedColumn(t *testing.T) {
	eachParallel(t, defaultServers, func(t *testing.T, v variant) {
		s := newShop(t, v.service, debeziumTable, false)
		s.addCounter()
		s.env["OUTBOXD_SNAPSHOT_ORDER_BY"] = "seq"
		p := s.startActive()
		s.work()
		s.waitDelivered()
		late := s.begin(0).insert(1)
		for range 30 {
			s.must(s.begin(1).insert(0).commit())
		}
		s.waitDelivered()
		p.Stop(t)
		harness.DeleteRecords(t, s.topics...)
		s.must(late.commit())
		s.requireForecastHolds(true)
	})
}

func (f *fixture) addCounter() {
	f.t.Helper()
	if f.isPostgres() {
		f.exec("ALTER TABLE outbox ADD COLUMN seq bigint GENERATED ALWAYS AS IDENTITY")
	} else {
		f.exec("ALTER TABLE outbox ADD COLUMN seq BIGINT NOT NULL AUTO_INCREMENT, ADD KEY (seq)")
	}
}

func TestAdviceNamesAnExistingCounter(t *testing.T) {
	t.Parallel()
	s := newShop(t, "mysql-nogtid", debeziumTable, false)
	s.addCounter()
	s.deliverHistory()
	advice, _ := s.forecast()
	setting := regexp.MustCompile(`Set OUTBOXD_SNAPSHOT_ORDER_BY='(\S+)',`).FindStringSubmatch(advice)
	if setting == nil {
		t.Fatalf("check does not name the column:\n%s", advice)
	}
	s.env["OUTBOXD_SNAPSHOT_ORDER_BY"] = setting[1]
	s.requireForecastHolds(true)
}

// newCommitTimeShop has delivered some events on a server that tracks commit times, and has counted their inserts.
func newCommitTimeShop(t *testing.T, kind tableKind, column string) *shop {
	t.Parallel()
	s := newShop(t, "postgres-timestamps", kind, false)
	s.db.SQL().SetMaxIdleConns(0) // a session reports its statistics when it ends
	s.exec("ALTER TABLE outbox ADD COLUMN " + column)
	p := s.startActive()
	s.age = day
	s.work()
	s.age = 0
	s.waitDelivered()
	p.Stop(t)
	harness.Eventually(t, "the inserts are counted", func() bool {
		return s.queryString("SELECT (pg_stat_get_tuples_inserted('outbox'::regclass) = count(*))::text FROM outbox") == "true"
	})
	return s
}

func TestTimestampThatIsSetAtTheInsertIsNoMark(t *testing.T) {
	s := newCommitTimeShop(t, debeziumTable, "deliver_by timestamptz")
	for _, value := range []string{"NULL", "now()", "NULL"} {
		s.exec("ALTER TABLE outbox ALTER deliver_by SET DEFAULT " + value)
		s.must(s.begin(0).insert(0).commit())
	}
	s.losePosition()
	s.recoverAndStop()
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
			s.exec("UPDATE outbox SET attempts = 1 WHERE " + c.updated)
			harness.Eventually(t, "the update is counted", func() bool {
				return s.queryString("SELECT pg_stat_get_tuples_updated('outbox'::regclass)") == "1"
			})
			s.exec("SELECT pg_stat_reset()")
			s.losePosition()
			s.requireRecoveryStops("is unknown")
		})
	}
}
