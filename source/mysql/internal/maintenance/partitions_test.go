package maintenance

import (
	"slices"
	"testing"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/maintain"
)

const (
	listPartitions = "SELECT PARTITION_NAME, PARTITION_METHOD, PARTITION_EXPRESSION, PARTITION_DESCRIPTION FROM information_schema.PARTITIONS WHERE TABLE_SCHEMA = 'shop' AND TABLE_NAME = 'outbox' AND PARTITION_NAME IS NOT NULL ORDER BY PARTITION_ORDINAL_POSITION"
	digestOfP1     = "COUNT(*), SUM(" + checksumSQL + ") FROM `shop`.`outbox` PARTITION (`p1`)"
	lockOutbox     = "LOCK TABLES `shop`.`outbox` WRITE"
	dropP1         = "ALTER TABLE `shop`.`outbox` DROP PARTITION `p1`"
)

var (
	p1 = row{"p1", "RANGE", "`id`", "100"}
	p2 = row{"p2", "RANGE", "`id`", "200"}
)

// newDrop returns a server on which partition p1 holds the proven rows, and a function that tries to drop it.
func newDrop(t *testing.T, version string) (s *server, drop func() error) {
	s = newServer(t)
	s.version = version
	s.on(listPartitions, rows(p1, p2))
	s.on("SELECT 1 FROM", rows(row{1}))
	s.on(digestOfP1, rows(row{2, 23}))
	s.on("@@performance_schema", rows(row{1}))
	table := s.table()
	partitions, err := table.Partitions(t.Context(), 0)
	must(t, err)
	s.sent = nil
	return s, func() error {
		return table.DropPartition(t.Context(), partitions[0], database.Digest{Rows: 2, Sum: 23})
	}
}

func TestOnlyARangeThatHasEndedMayBeDropped(t *testing.T) {
	const cutoff = "(SELECT TIMESTAMP '2026-07-15 11:00:00' AS `created_at`) cutoff"
	for _, test := range []struct {
		name, method, expression, bound string
		reachedBy                       string // the query that finds a row
		want                            string
	}{
		{"ids that were issued", "RANGE", "`id`", "100", "SELECT 1 FROM `shop`.`outbox` WHERE `id` >= 100 LIMIT 1", ""},
		{"past days", "RANGE", "to_days(`created_at`)", "7", "SELECT 1 FROM " + cutoff + " WHERE to_days(`created_at`) >= 7 LIMIT 1", ""},
		{"past times", "RANGE COLUMNS", "`created_at`", "'2026-07-01'", "SELECT 1 FROM " + cutoff + " WHERE `created_at` >= '2026-07-01' LIMIT 1", ""},
		{"ids that remain", "RANGE", "`id`", "100", "nothing", maintain.KeepOpen},
		{"recent days", "RANGE", "to_days(`created_at`)", "7", "nothing", maintain.KeepOpen},
		{"no upper bound", "RANGE", "`id`", "MAXVALUE", "SELECT 1", maintain.KeepUnbounded},
		{"a list", "LIST", "`id`", "1,2", "SELECT 1", maintain.KeepNotRange},
		{"a hash", "HASH", "`id`", "", "SELECT 1", maintain.KeepNotRange},
		{"an ordinary column", "RANGE COLUMNS", "`payload`", "'m'", "SELECT 1", maintain.KeepNotRange},
		{"two columns", "RANGE COLUMNS", "`id`,`created_at`", "1,2", "SELECT 1", maintain.KeepNotRange},
		{"an expression that repeats", "RANGE", "month(`created_at`)", "7", "SELECT 1", maintain.KeepNotRange},
		{"a remainder", "RANGE", "`id` % 10", "7", "SELECT 1", maintain.KeepNotRange},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := newServer(t)
			s.on(listPartitions, rows(row{"p1", test.method, test.expression, test.bound}, p2))
			s.on(test.reachedBy, rows(row{1}))
			partitions, err := s.table().Partitions(t.Context(), time.Hour)
			must(t, err)
			if got := partitions[0].Keep; got != test.want {
				t.Errorf("the reason to keep it is %q, want %q; the queries were %q", got, test.want, s.sent)
			}
		})
	}
}

func TestATimeRangeMustHaveEndedAMinuteAgo(t *testing.T) {
	s := newServer(t)
	s.on(listPartitions, rows(row{"p1", "RANGE", "year(`created_at`)", "2026"}, p2))
	_, err := s.table().Partitions(t.Context(), 0)
	must(t, err)
	s.wantSentWith("cutoff", "SELECT 1 FROM (SELECT TIMESTAMP '2026-07-15 11:59:00' AS `created_at`) cutoff WHERE year(`created_at`) >= 2026 LIMIT 1")
}

func TestTheLastPartitionIsKeptWithAllItsSubpartitions(t *testing.T) {
	s := newServer(t)
	s.on(listPartitions, rows(p1, p1, p2, p2))
	s.on("SELECT 1", rows(row{1}))
	table := s.table()
	partitions, err := table.Partitions(t.Context(), 0)
	must(t, err)
	var got []string
	for _, p := range partitions {
		got = append(got, p.Name+": "+p.Keep)
	}
	if want := []string{"p1: ", "p2: " + maintain.KeepLast}; !slices.Equal(got, want) {
		t.Fatalf("the partitions are %q, want %q", got, want)
	}

	s.sent = nil
	if err := table.DropPartition(t.Context(), partitions[1], database.Digest{}); err == nil {
		t.Error("dropping a partition that must be kept succeeded")
	}
	s.wantSent()
}

func TestPartitionsReportErrors(t *testing.T) {
	for _, statement := range []string{"PARTITION_NAME", "NOW(6)", "SELECT 1"} {
		t.Run(statement, func(t *testing.T) {
			s := newServer(t)
			s.on(listPartitions, rows(row{"p1", "RANGE", "year(`created_at`)", "2026"}, p2))
			s.on(statement, broken)
			_, err := s.table().Partitions(t.Context(), 0)
			wantError(t, err, errBroken)
		})
	}
}

func TestDropPartitionComparesItsRowsUnderTheLock(t *testing.T) {
	for _, test := range []struct{ version, trial, lock, comparison string }{
		{mysql84, "SELECT /*+ MAX_EXECUTION_TIME(1000) */ ", lockOutbox, "SELECT /*+ MAX_EXECUTION_TIME(2000) */ "},
		{mariaDB114, "SET STATEMENT max_statement_time = 1 FOR SELECT ", lockOutbox + " NOWAIT", "SET STATEMENT max_statement_time = 2 FOR SELECT "},
	} {
		t.Run(test.version, func(t *testing.T) {
			s, drop := newDrop(t, test.version)
			s.outbox.counter = "150"
			must(t, drop())
			s.sent = slices.DeleteFunc(s.sent, looksForHolders)
			s.wantSent(
				listPartitions,
				test.trial+digestOfP1,
				"SET wait_timeout = 5",
				test.lock,
				listPartitions,
				test.comparison+digestOfP1,
				"ALTER TABLE `shop`.`outbox` AUTO_INCREMENT = 150, ALGORITHM = INPLACE",
				dropP1,
				"UNLOCK TABLES",
				commit,
			)
		})
	}
}

func TestDropPartitionKeepsOneThatMayHoldUnprovenRows(t *testing.T) {
	for _, test := range []struct {
		name, statement string
		reply           reply
		want            error
	}{
		{"it has another number of rows", digestOfP1, rows(row{3, 23}), database.ErrPartitionChanged},
		{"a row was replaced", digestOfP1, rows(row{2, 24}), database.ErrPartitionChanged},
		{"it is too large for MySQL", digestOfP1, refusal(3024), database.ErrPartitionChanged},
		{"it is too large for MariaDB", digestOfP1, refusal(1969), database.ErrPartitionChanged},
		{"it has just been dropped", digestOfP1, refusal(mysql.ER_UNKNOWN_PARTITION), database.ErrPartitionChanged},
		{"its rows cannot be read", digestOfP1, broken, errBroken},
		{"it is gone", listPartitions, rows(p2, row{"p3", "RANGE", "`id`", "300"}), database.ErrPartitionChanged},
		{"it has another bound", listPartitions, rows(row{"p1", "RANGE", "`id`", "150"}, p2), database.ErrPartitionChanged},
		{"it has another expression", listPartitions, rows(row{"p1", "RANGE", "`shard`", "100"}, p2), database.ErrPartitionChanged},
		{"it has another method", listPartitions, rows(row{"p1", "LIST", "`id`", "100"}, p2), database.ErrPartitionChanged},
		{"it has become the last", listPartitions, rows(p1), database.ErrPartitionChanged},
		{"its definition cannot be read", listPartitions, broken, errBroken},
	} {
		t.Run(test.name+" at the trial", func(t *testing.T) {
			s, drop := newDrop(t, mysql84)
			s.on(test.statement, test.reply)
			wantError(t, drop(), test.want)
			s.wantSentWith("LOCK TABLES")
			s.wantSentWith("ALTER")
		})
		for _, version := range []string{mysql84, mariaDB114} {
			t.Run(test.name+" under the lock of "+version, func(t *testing.T) {
				s, drop := newDrop(t, version)
				s.on(lockOutbox, reply{before: func() { s.on(test.statement, test.reply) }})
				wantError(t, drop(), test.want)
				s.wantSentWith("ALTER")
				s.wantReleased("UNLOCK TABLES")
			})
		}
	}
}

func TestDropPartitionKeepsOneWhoseIDsCouldBeIssuedAgain(t *testing.T) {
	for _, step := range []string{"TableProperty outbox", "AUTO_INCREMENT ="} {
		t.Run(step, func(t *testing.T) {
			s, drop := newDrop(t, mysql84)
			s.outbox.counter = "150"
			s.on(step, broken)
			wantError(t, drop(), errBroken)
			s.wantSentWith("DROP")
			s.wantReleased("UNLOCK TABLES")
		})
	}
}

func TestDropPartitionNamesTheGrantsThatItNeeds(t *testing.T) {
	const grants = "GRANT SELECT, ALTER, DROP ON `shop`.`outbox` TO 'janitor'@'%'; GRANT LOCK TABLES ON `shop`.* TO 'janitor'@'%';"
	for version, want := range map[string]string{mysql84: grants + " GRANT SELECT ON performance_schema.metadata_locks", mariaDB114: grants} {
		s, drop := newDrop(t, version)
		s.on(lockOutbox, refusal(mysql.ER_DBACCESS_DENIED_ERROR))
		wantFault(t, drop(), fault.CodeGrantMissing, want)
	}
}
