package sourcesuite

import (
	"errors"
	"fmt"
	"regexp"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/database"
)

// The scenarios of Maintenance that drop partitions. m.Pick(a, b) is a on Postgres and b on MySQL.

func dropsOnlyProvenPartitions(m Maintained) {
	bounds := []string{daysAgo(30), daysAgo(20), daysAgo(10), daysAgo(-5)}
	const create = "CREATE TABLE outbox (id bigint, created_at %s, PRIMARY KEY (id, created_at)) PARTITION BY RANGE "
	m.Run(m.Pick(
		fmt.Sprintf(create+"(created_at)", "timestamptz"),
		fmt.Sprintf(create+`(to_days(created_at)) (
			PARTITION p1 VALUES LESS THAN (to_days(%s)),
			PARTITION p2 VALUES LESS THAN (to_days(%s)),
			PARTITION p3 VALUES LESS THAN (to_days(%s)),
			PARTITION p4 VALUES LESS THAN MAXVALUE)`, "datetime", bounds[1], bounds[2], bounds[3])))
	for i, upper := range append(bounds[1:], "MAXVALUE") {
		const partition = "CREATE TABLE p%d PARTITION OF outbox FOR VALUES FROM (%s) TO (%s)"
		m.Run(m.Pick(fmt.Sprintf(partition, i+1, bounds[i], upper), "DO 0"))
	}
	m.Run(fmt.Sprintf("INSERT INTO outbox VALUES (1, %s), (2, %[1]s), (3, %s)", daysAgo(25), daysAgo(8)))
	table := m.OpenGranted()
	partitions := m.ExpectDroppable(table, 7*day, "p1 p2")
	m.ExpectDroppable(table, 15*day, "p1")

	digest := func(want string) (d database.Digest) {
		query := database.CandidateQuery{Partition: partitions[0].Name, OlderThan: 7 * day}
		for _, r := range m.ExpectRows(table, query, want) {
			d.Add(r)
		}
		return d
	}
	drop := func(p database.Partition, d database.Digest, want error) {
		m.T.Helper()
		if err := table.DropPartition(m.T.Context(), p, d); !errors.Is(err, want) {
			m.T.Fatalf("drop %s: got %v, want %v", p.Name, err, want)
		}
	}
	proven := digest("1 2")
	fix := m.Refused(table.DropPartition(m.T.Context(), partitions[0], proven), fault.CodeGrantMissing, "drop")
	m.Apply(m.Pick("ALTER TABLE p1 OWNER TO norights; ALTER TABLE p2 OWNER TO norights", fix))
	table = m.Open() // MySQL reads database privileges when a session starts

	// A partition is dropped only if it still has exactly the rows of the digest.
	m.Run("UPDATE outbox SET id = 4 WHERE id = 2")
	drop(partitions[0], proven, database.ErrPartitionChanged)
	drop(partitions[0], database.Digest{}, database.ErrPartitionChanged)
	proven = digest("1 4")
	tx := m.Hold("INSERT INTO outbox VALUES (5, " + daysAgo(0) + ")")
	drop(partitions[0], proven, database.ErrLockTimeout)
	m.Must(tx.Commit())
	drop(partitions[0], proven, nil)
	drop(partitions[0], proven, database.ErrPartitionChanged)
	drop(partitions[1], database.Digest{}, nil)
	m.Expect("SELECT id FROM outbox ORDER BY 1", "3 5")
	m.ExpectDroppable(table, 0, "")

	// With ranges of ids, only the partitions below the newest id can be dropped.
	m.Run("DROP TABLE outbox")
	m.Apply(m.Pick(
		`CREATE TABLE outbox (id bigserial PRIMARY KEY) PARTITION BY RANGE (id); `+
			`CREATE TABLE p1 PARTITION OF outbox FOR VALUES FROM (0) TO (10); `+
			`CREATE TABLE p2 PARTITION OF outbox FOR VALUES FROM (10) TO (20); `+
			`CREATE TABLE p3 PARTITION OF outbox FOR VALUES FROM (20) TO (30); `+
			`CREATE TABLE rest PARTITION OF outbox DEFAULT`,
		`CREATE TABLE outbox (id bigint AUTO_INCREMENT PRIMARY KEY) PARTITION BY RANGE (id) (
			PARTITION p1 VALUES LESS THAN (10),
			PARTITION p2 VALUES LESS THAN (20),
			PARTITION p3 VALUES LESS THAN (30))`))
	m.Run("INSERT INTO outbox VALUES (15)")
	m.ExpectDroppable(m.OpenGranted(), 0, "p1")
}

// GivesWayToAnOpenReader checks that dropping a partition does not queue for the table's lock behind a long
// transaction, because the application's inserts would wait for that request.
func GivesWayToAnOpenReader(m Maintained) {
	m.Apply(m.Pick(
		`CREATE TABLE outbox (id bigserial PRIMARY KEY) PARTITION BY RANGE (id); `+
			`CREATE TABLE p1 PARTITION OF outbox FOR VALUES FROM (0) TO (10); `+
			`CREATE TABLE p2 PARTITION OF outbox FOR VALUES FROM (10) TO (MAXVALUE)`,
		`CREATE TABLE outbox (id bigint AUTO_INCREMENT PRIMARY KEY) PARTITION BY RANGE (id) `+
			`(PARTITION p1 VALUES LESS THAN (10), PARTITION p2 VALUES LESS THAN MAXVALUE)`))
	m.Run("INSERT INTO outbox VALUES (15)")
	table := m.OpenGranted()
	old := m.ExpectDroppable(table, 0, "p1")[0]
	drop := func() error { return m.Open().DropPartition(m.T.Context(), old, database.Digest{}) }
	fix := m.Refused(drop(), fault.CodeGrantMissing, "drop")
	m.Apply(m.Pick("ALTER TABLE p1 OWNER TO norights", fix))

	reader := m.Hold("SELECT count(*) FROM outbox")
	var session string
	var showsLocks, canPoll bool
	describeSession := m.Pick(
		"SELECT pg_backend_pid(), true, false",
		"SELECT connection_id(), @@performance_schema, version() LIKE '%MariaDB%'")
	m.Must(reader.QueryRow(describeSession).Scan(&session, &showsLocks, &canPoll))
	if !showsLocks { // the printed grants do not show other sessions
		m.Apply(grantStatement.FindString(m.Refused(drop(), fault.CodeNotReached, "in use by another session")))
	}

	waiting := m.Pick(
		"SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'relation'",
		"SELECT count(*) FROM information_schema.PROCESSLIST WHERE state LIKE 'Waiting for table%' AND info LIKE concat('%', database(), '%WRITE')")
	result := make(chan error, 1)
	table = m.Open()
	go func() { result <- table.DropPartition(m.T.Context(), old, database.Digest{}) }()
	mustNotQueue := showsLocks || canPoll
	dropIsRunning := func() bool { return len(result) == 0 }
	for mustNotQueue && dropIsRunning() {
		if m.T.Failed() {
			break
		}
		m.Expect(waiting, "0")
		time.Sleep(50 * time.Millisecond)
	}
	err := <-result
	m.Refused(err, fault.CodeNotReached, "session "+session+" (")
	if !errors.Is(err, database.ErrLockTimeout) {
		m.T.Errorf("got %v, want a lock timeout", err)
	}
	m.Must(reader.Commit())
	m.Must(drop())
}

var grantStatement = regexp.MustCompile(`GRANT .*;`)
