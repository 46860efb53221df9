package mysqlsource

import (
	"fmt"
	"testing"
	"time"

	"go.uber.org/zap/zaptest"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

func maintained(t *testing.T, server string) sourcesuite.Maintained {
	db, writer := harness.NewMySQL(t, server), harness.Unique("writer_")
	m := sourcesuite.Maintained{Database: db, T: t, WriterURL: fmt.Sprintf("mysql://%s:pw@%s/%s", writer, db.Addr(), db.Name), New: func(url string) database.Database {
		s, err := mysql.New(mysql.Config{URL: url, Name: "test", Tables: []source.TableName{{Name: "outbox"}}, Columns: sourcesuite.IDColumn}, zaptest.NewLogger(t))
		if err != nil {
			t.Fatal(err)
		}
		return s
	}}
	m.Run("CREATE USER " + writer + " IDENTIFIED BY 'pw'")
	t.Cleanup(func() { _, _ = db.SQL().Exec("DROP USER " + writer) })
	return m
}

func TestMaintenance(t *testing.T) {
	t.Parallel()
	each(t, flavors, func(t *testing.T, server string) {
		sourcesuite.Maintenance(t, func(t *testing.T) sourcesuite.Maintained { return maintained(t, server) })
	})
}

// Of the servers, only this one has performance_schema.
func TestMaintenanceSeesWhoHoldsTheTable(t *testing.T) {
	t.Parallel()
	sourcesuite.GivesWayToAnOpenReader(maintained(t, "mysql-nogtid"))
}

func TestMaintenanceRefusesAnotherServerAndTableWithoutKey(t *testing.T) {
	t.Parallel()
	m, other := maintained(t, "mysql"), harness.NewMySQL(t, "mariadb")
	m.Run("CREATE TABLE outbox (id bigint)")
	_, err := m.Maintain(fmt.Sprintf("mysql://%s:cdc-pw@%s/%s", other.Name, other.Addr(), m.Database.(*harness.MySQL).Name))
	m.Refused(err, fault.CodeConfig, "another server")

	_, err = m.OpenGranted().Deleter(t.Context(), "")
	m.Apply(m.Refused(err, fault.CodeTableUnusable, "no primary key"))
	_, err = m.Open().Deleter(t.Context(), "")
	m.Must(err)
}

func TestMaintenanceKeepsTheCounterOfADroppedPartition(t *testing.T) {
	t.Parallel()
	each(t, flavors, func(t *testing.T, server string) {
		m := maintained(t, server)
		m.Run(`CREATE TABLE outbox (id bigint AUTO_INCREMENT, created_at datetime, PRIMARY KEY (id, created_at))
			PARTITION BY RANGE COLUMNS (created_at) (PARTITION old VALUES LESS THAN ('2021-01-01'), PARTITION new VALUES LESS THAN (MAXVALUE))`,
			"INSERT INTO outbox VALUES (1, now()), (7, '2020-01-01')", "DELETE FROM outbox WHERE id = 7")
		table := m.OpenGranted()
		old := m.ExpectDroppable(table, 0, "old")[0]
		m.Apply(m.Refused(table.DropPartition(t.Context(), old, database.Digest{}), fault.CodeGrantMissing, "drop"))
		m.Must(m.Open().DropPartition(t.Context(), old, database.Digest{}))
		m.Run("FLUSH LOCAL TABLES outbox", "INSERT INTO outbox (created_at) VALUES (now())")
		m.Expect("SELECT id FROM outbox ORDER BY 1", "1 8")
	})
}

// West of UTC, a DATETIME in local time looks older than it is.
func TestMaintenanceUsesTheServersTimeZone(t *testing.T) {
	t.Parallel()
	eachExclusive(t, flavors, func(t *testing.T, server string) {
		m := maintained(t, server)
		m.Run("SET GLOBAL time_zone = '-08:00'")
		t.Cleanup(func() { _, _ = m.SQL().Exec("SET GLOBAL time_zone = DEFAULT") })
		m.Run("CREATE TABLE outbox (id bigint PRIMARY KEY, created_at datetime ON UPDATE CURRENT_TIMESTAMP, done_at datetime)",
			"INSERT INTO outbox VALUES (1, utc_timestamp() - INTERVAL 12 HOUR, NULL), (2, utc_timestamp() - INTERVAL 8 HOUR, NULL)")
		table := m.OpenGranted()
		_, err := table.Marker(t.Context(), "done_at = now()", nil)
		m.Apply(m.Refused(err, fault.CodeGrantMissing, "mark"))
		marker, err := table.Marker(t.Context(), "done_at = now()", nil)
		m.Must(err)
		_, err = marker.Mark(t.Context(), [][]byte{[]byte("1")}, acceptAll)
		m.Must(err)
		m.Expect("SELECT round(timestampdiff(MINUTE, utc_timestamp(), done_at) / 60) FROM outbox WHERE id = 1", "-8")
		m.ExpectRows(table, database.CandidateQuery{OlderThan: 2 * time.Hour}, "1")
	})
}

// The key is read in UTC, and the UPDATE runs in the server's zone.
func TestMaintenanceMarksRowsWithATimestampInTheirKey(t *testing.T) {
	t.Parallel()
	eachExclusive(t, flavors, func(t *testing.T, server string) {
		m := maintained(t, server)
		m.Run("SET GLOBAL time_zone = '-08:00'")
		t.Cleanup(func() { _, _ = m.SQL().Exec("SET GLOBAL time_zone = DEFAULT") })
		m.Run("CREATE TABLE outbox (id bigint, created_at timestamp(6), done_at datetime, PRIMARY KEY (id, created_at))",
			"INSERT INTO outbox VALUES (1, now(6), NULL), (2, now(6), NULL)")
		table := m.OpenGranted()
		_, err := table.Marker(t.Context(), "done_at = now()", nil)
		m.Apply(m.Refused(err, fault.CodeGrantMissing, "mark"))
		marker, err := table.Marker(t.Context(), "done_at = now()", nil)
		m.Must(err)
		_, err = marker.Mark(t.Context(), [][]byte{[]byte("1")}, acceptAll)
		m.Must(err)
		m.Expect("SELECT id FROM outbox WHERE done_at IS NOT NULL", "1")
	})
}

func acceptAll([]byte, *source.Row) bool { return true }
