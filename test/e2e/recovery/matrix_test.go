package recovery

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/e2e"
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

// cell is one set-up of the table in docs/development/accounting.md.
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

// needsFix reports whether that page says that the table recovers only after the fix that check prints.
func (c cell) needsFix() bool {
	if c.service == "postgres" {
		return c.kind != serialTable && c.kind != uuid7Table
	}
	return c.kind == debeziumTable || c.kind == snowflakeTable
}

func (c cell) String() string { return fmt.Sprintf("%s/%s/%s", c.service, c.kind, c.cleanUp) }

// recoversAfterFix reports whether the fix that check prints is needed and sufficient.
func (c cell) recoversAfterFix() bool { return c.needsFix() && c.cleanUp != immediateDeletion }

// sampledCells has each table and each clean-up once on each source.
func sampledCells() (cells []cell) {
	for i, kind := range tableKinds {
		cells = append(cells,
			cell{"postgres", kind, cleanUps[(i+2)%len(cleanUps)]},
			cell{"mariadb-defaults", kind, cleanUps[(i+3)%len(cleanUps)]})
	}
	return cells
}

func allCells() (cells []cell) {
	for _, service := range []string{"postgres", "mysql-nogtid", "mariadb-defaults"} {
		for _, kind := range tableKinds {
			for _, cleanUp := range cleanUps {
				if c := (cell{service, kind, cleanUp}); c.exists() {
					cells = append(cells, c)
				}
			}
		}
	}
	return cells
}

// isOtherServersTurn divides the pairs of a table and a clean-up between MySQL and MariaDB. MariaDB has the sampled ones.
func (c cell) isOtherServersTurn() bool {
	if c.service == "postgres" {
		return false
	}
	onMySQL := cell{"mysql-nogtid", c.kind, c.cleanUp}
	isMySQLsTurn := onMySQL.exists() && (slices.Index(tableKinds, c.kind)+slices.Index(cleanUps, c.cleanUp))%2 == 0
	return isMySQLsTurn != (c == onMySQL)
}

//test:tier nightly
func TestOrdinarySetUpsRecover(t *testing.T) {
	t.Parallel()
	for _, c := range sampledCells() {
		c.runAsItIs(t)
		c.runAfterFix(t)
	}
}

// The remaining pairs of a table and a clean-up, on each source. With the extra cases, every server has every pair.
//
//test:tier nightly
func TestEveryOrdinarySetUpRecovers(t *testing.T) {
	t.Parallel()
	for _, c := range allCells() {
		if slices.Contains(sampledCells(), c) {
			continue
		}
		usual := !c.isOtherServersTurn()
		// A table without an order stops a recovery whatever the clean-up.
		if harness.SelectsCase(usual && (!c.recoversAfterFix() || c.cleanUp == noCleanUp)) {
			c.runAsItIs(t)
		}
		if harness.SelectsCase(usual) {
			c.runAfterFix(t)
		}
	}
}

func (c cell) runAsItIs(t *testing.T) {
	t.Run(c.String(), func(t *testing.T) {
		t.Parallel()
		c.setUp(t).requireForecastHolds(c.cleanUp != immediateDeletion && !c.needsFix())
	})
}

// runAfterFix adds no subtest if the cell has no fix.
func (c cell) runAfterFix(t *testing.T) {
	if !c.recoversAfterFix() {
		return
	}
	t.Run(c.String()+" after the fix", func(t *testing.T) {
		t.Parallel()
		if c.service == "postgres" { // the fix changes the server
			harness.Disposable(t, c.service)
		}
		s := c.setUp(t)
		advice, works := forecast(s.Fixture)
		if works {
			t.Fatalf("check expects a recovery without the fix:\n%s", advice)
		}
		applyOrderFix(s.Fixture, advice)
		p := s.StartActive()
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
		s.Exec("DELETE FROM outbox WHERE type IN ('aged 30', 'aged 10', 'aged 5')")
	case c.cleanUp == longJob:
		s.Exec("DELETE FROM outbox WHERE type = 'aged 30'")
	case c.cleanUp == droppedPartitions && s.IsPostgres():
		s.Exec("DROP TABLE p0, p1, p2")
	case c.cleanUp == droppedPartitions:
		s.Exec("ALTER TABLE outbox DROP PARTITION p0, p1, p2")
	case c.cleanUp == ownPurge && c.kind == debeziumTable:
		s.Run(0, "purge", "--older-than", "0s", "--yes")
	case c.cleanUp == ownPurge:
		s.Run(0, "purge", "--older-than", "3d", "--yes")
	}
	if left := s.QueryString("SELECT count(*) FROM outbox WHERE type = 'aged 30'"); left != "0" && c.cleanUp != noCleanUp {
		t.Fatalf("the clean-up has left %s of the oldest rows", left)
	}
	return s
}

// requireForecastHolds requires check's forecast, loses the log of some events, and requires that it comes true.
func (s *shop) requireForecastHolds(recovers bool) {
	s.T.Helper()
	if text, works := forecast(s.Fixture); works != recovers {
		s.T.Errorf("check expects a recovery: %t, want %t\n%s", works, recovers, text)
	}
	s.work()
	s.LosePosition()
	if !recovers {
		requireRecoveryStops(s.Fixture)
		return
	}
	recoverAndStop(s.Fixture)
	s.requireVersionsInOrder()
}

var (
	serverFix = regexp.MustCompile(`ALTER SYSTEM SET \w+ = 'on'`)
	columnFix = regexp.MustCompile(`set OUTBOXD_SNAPSHOT_ORDER_BY=(\w+)\.(?s:.*):\s+(ALTER TABLE .*)`)
)

// applyOrderFix does what check advises for a table without a reliable order.
func applyOrderFix(f *e2e.Fixture, advice string) {
	f.T.Helper()
	if statement := serverFix.FindString(advice); statement != "" && strings.Contains(advice, "restart the server") {
		harness.Disposable(f.T, f.Service) // no later test may get the changed server
		f.Exec(statement)
		f.DB.SQL().SetMaxIdleConns(0)
		harness.Ctl(f.T, "stop", f.Service)
		harness.Ctl(f.T, "start", f.Service)
		return
	}
	fix := columnFix.FindStringSubmatch(advice)
	if fix == nil {
		f.T.Fatalf("check prints no fix for the order:\n%s", advice)
	}
	f.Exec(fix[2])
	f.Env["OUTBOXD_SNAPSHOT_ORDER_BY"] = fix[1]
}
