package e2e

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/harness"
)

// cleanUp is how rows leave an outbox table.
type cleanUp string

const (
	noCleanUp         cleanUp = "none"
	shortJob          cleanUp = "3-day job" // Kafka keeps records for longer
	longJob           cleanUp = "20-day job"
	droppedPartitions cleanUp = "dropped partitions"
	ownPurge          cleanUp = "purge"
	immediateDeletion cleanUp = "immediate deletion"
)

var (
	tableKinds = []tableKind{serialTable, pooledTable, snowflakeTable, uuid7Table, uuidNowTable, debeziumTable}
	cleanUps   = []cleanUp{noCleanUp, shortJob, longJob, droppedPartitions, ownPurge, immediateDeletion}
)

// cell is one set-up of the table in docs/operate/automatic-recovery.md.
type cell struct {
	service string
	kind    tableKind
	cleanUp cleanUp
}

// exists is false for Debezium's table where it has nothing to partition by, and where only commit times would show its
// rows' ages. MySQL does not let a test backdate those, so MariaDB stands for it.
func (c cell) exists() bool {
	if c.kind != debeziumTable {
		return true
	}
	byAge := c.cleanUp == shortJob || c.cleanUp == longJob
	return c.cleanUp != droppedPartitions && (c.service != "mysql-nogtid" || !byAge)
}

// needsFix reports whether the manual says that the table recovers only after the fix that check prints.
func (c cell) needsFix() bool {
	if c.service == "postgres" {
		return c.kind != serialTable && c.kind != uuid7Table
	}
	return c.kind == debeziumTable || c.kind == snowflakeTable
}

// Each table and each clean-up once on each source.
func TestOrdinarySetUpsRecover(t *testing.T) {
	t.Parallel()
	for i, kind := range tableKinds {
		cell{"postgres", kind, cleanUps[(i+2)%len(cleanUps)]}.run(t)
		cell{"mariadb-defaults", kind, cleanUps[(i+3)%len(cleanUps)]}.run(t)
	}
}

//test:tier nightly
func TestEveryOrdinarySetUpRecovers(t *testing.T) {
	t.Parallel()
	for _, service := range []string{"postgres", "mysql-nogtid", "mariadb-defaults"} {
		for _, kind := range tableKinds {
			for _, cleanUp := range cleanUps {
				if c := (cell{service, kind, cleanUp}); c.exists() {
					c.run(t)
				}
			}
		}
	}
}

func (c cell) run(t *testing.T) {
	name := fmt.Sprintf("%s/%s/%s", c.service, c.kind, c.cleanUp)
	keepsRows := c.cleanUp != immediateDeletion
	t.Run(name, func(t *testing.T) {
		t.Parallel()
		c.setUp(t).requireForecastHolds(keepsRows && !c.needsFix())
	})
	if !keepsRows || !c.needsFix() {
		return
	}
	t.Run(name+" after the fix", func(t *testing.T) {
		t.Parallel()
		if c.service == "postgres" { // the fix changes the server
			harness.Disposable(t, c.service)
		}
		s := c.setUp(t)
		advice, _ := s.forecast()
		s.applyOrderFix(advice)
		p := s.startActive()
		for _, s.age = range []time.Duration{2 * time.Hour, 0} { // a fix can take an hour of events to have its effect
			s.work()
			s.waitDelivered()
		}
		p.Stop(t)
		s.requireForecastHolds(true)
	})
}

// setUp returns a stopped connector that has delivered a month of events, which were then cleaned up.
func (c cell) setUp(t *testing.T) *shop {
	s := newShop(t, c.service, c.kind, c.cleanUp == droppedPartitions)
	s.deletesAtOnce = c.cleanUp == immediateDeletion
	s.deliverHistory()
	switch {
	case c.cleanUp == shortJob:
		s.exec("DELETE FROM outbox WHERE type IN ('aged 30', 'aged 10', 'aged 5')")
	case c.cleanUp == longJob:
		s.exec("DELETE FROM outbox WHERE type = 'aged 30'")
	case c.cleanUp == droppedPartitions && s.isPostgres():
		s.exec("DROP TABLE p0, p1, p2")
	case c.cleanUp == droppedPartitions:
		s.exec("ALTER TABLE outbox DROP PARTITION p0, p1, p2")
	case c.cleanUp == ownPurge && c.kind == debeziumTable:
		s.run(0, "purge", "--older-than", "0s", "--yes")
	case c.cleanUp == ownPurge:
		s.run(0, "purge", "--older-than", "3d", "--yes")
	}
	if left := s.queryString("SELECT count(*) FROM outbox WHERE type = 'aged 30'"); left != "0" && c.cleanUp != noCleanUp {
		t.Fatalf("the clean-up has left %s of the oldest rows", left)
	}
	return s
}

// requireForecastHolds requires check's forecast, loses the log of some events, and requires that it comes true.
func (s *shop) requireForecastHolds(recovers bool) {
	s.t.Helper()
	if text, works := s.forecast(); works != recovers {
		s.t.Errorf("check expects a recovery: %t, want %t\n%s", works, recovers, text)
	}
	s.work()
	s.losePosition()
	if !recovers {
		s.requireRecoveryStops()
		return
	}
	s.recoverAndStop()
	s.requireVersionsInOrder()
}

var (
	serverFix = regexp.MustCompile(`ALTER SYSTEM SET \w+ = 'on'`)
	columnFix = regexp.MustCompile(`set OUTBOXD_SNAPSHOT_ORDER_BY=(\w+)\.(?s:.*):\s+(ALTER TABLE .*)`)
)

// applyOrderFix does what check advises for a table without a reliable order.
func (f *fixture) applyOrderFix(advice string) {
	f.t.Helper()
	if statement := serverFix.FindString(advice); statement != "" && strings.Contains(advice, "restart the server") {
		harness.Disposable(f.t, f.service) // no later test may get the changed server
		f.exec(statement)
		f.db.SQL().SetMaxIdleConns(0)
		harness.Ctl(f.t, "stop", f.service)
		harness.Ctl(f.t, "start", f.service)
		return
	}
	fix := columnFix.FindStringSubmatch(advice)
	if fix == nil {
		f.t.Fatalf("check prints no fix for the order:\n%s", advice)
	}
	f.exec(fix[2])
	f.env["OUTBOXD_SNAPSHOT_ORDER_BY"] = fix[1]
}
