package maintenance

import (
	"errors"
	"math"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/postgres/internal/wiretest"
)

const (
	partitionsPart = "c.relpartbound"
	beyondPart     = `SELECT FROM "public"."outbox" WHERE`
	holdersPart    = "l.virtualtransaction"
	lockPart       = "LOCK TABLE"
	digestPart     = "coalesce(sum("
	waitersPart    = "NOT granted"
	dropPart       = "DROP TABLE"
)

// ranges is a scene whose table has two partitions by creation time. The first, old, ended a day ago and holds the rows
// of proven.
type ranges struct {
	*scene
	old, next partition
}

var proven = database.Digest{Rows: 3, Sum: math.MaxUint64 - 1}

func withRanges(s *scene) *ranges {
	s.addLeaf()
	r := &ranges{scene: s}
	r.old = partition{
		OID: leafOID, Parent: outboxOID, Schema: "public", Name: "old", Kind: kindTable, RangeColumn: "created_at", AttachXmin: "80",
		Bound: "FOR VALUES FROM ('2026-03-01 00:00:00+00') TO ('2026-03-09 12:00:00+00')",
	}
	r.next = r.old
	r.next.OID, r.next.Name, r.next.Bound = leafOID+1, "next", "FOR VALUES FROM ('2026-03-09 12:00:00+00') TO (MAXVALUE)"

	s.on(partitionsPart, func() []row { return wiretest.Rows(r.old, r.next) })
	s.Answer(digestPart, row{proven.Rows, proven.Sum})
	for _, part := range []string{holdersPart, lockPart, waitersPart, dropPart} {
		s.Answer(part)
	}
	return r
}

func (r *ranges) endOldAt(bound string) {
	r.old.Bound = "FOR VALUES FROM (MINVALUE) TO (" + bound + ")"
}

// byID partitions the table by its sequence instead. beyond has the rows after the range of old.
func (r *ranges) byID(beyond ...row) {
	r.old.RangeColumn, r.next.RangeColumn = "id", "id"
	r.old.Bound, r.next.Bound = "FOR VALUES FROM (0) TO ('1000')", "FOR VALUES FROM ('1000') TO ('2000')"
	r.Answer(beyondPart, beyond...)
}

// listOld opens the table and returns the first of its partitions.
func (r *ranges) listOld(olderThan time.Duration) (database.MaintainedTable, database.Partition) {
	r.t.Helper()
	table := r.open()
	listed, err := table.Partitions(r.t.Context(), olderThan)
	require.NoError(r.t, "list the partitions", err)
	return table, listed[0]
}

func TestPartitions(t *testing.T) {
	const day = 24 * time.Hour
	tests := []struct {
		name      string
		olderThan time.Duration
		change    func(*ranges)
		keep      string
	}{
		{"offers a range that ended long enough ago", day, func(*ranges) {}, ""},
		{"keeps a range that ended too recently", day + time.Microsecond, func(*ranges) {}, maintain.KeepOpen},
		{"keeps a range for a minute at least", 0, func(r *ranges) { r.endOldAt("'2026-03-10 11:59:01+00'") }, maintain.KeepOpen},
		{"reads the zone of a bound", day, func(r *ranges) { r.endOldAt("'2026-03-09 12:00:00-01'") }, maintain.KeepOpen},
		{"offers a past range of dates", day, func(r *ranges) { r.column("created_at").Base = pgtype.DateOID; r.endOldAt("'2026-03-09'") }, ""},
		{"keeps a current range of dates", day, func(r *ranges) { r.endOldAt("'2026-03-10'") }, maintain.KeepOpen},
		{"offers a past range of local times", day, func(r *ranges) { r.endOldAt("'2026-03-09 12:00:00'") }, ""},
		{"keeps a range up to MAXVALUE", 0, func(r *ranges) { r.endOldAt("MAXVALUE") }, maintain.KeepUnbounded},
		{"keeps a range up to infinity", 0, func(r *ranges) { r.endOldAt("'infinity'") }, maintain.KeepUnbounded},
		{"keeps the default partition", 0, func(r *ranges) { r.old.Bound = "DEFAULT" }, maintain.KeepUnbounded},
		{"keeps the last range", 0, func(r *ranges) { r.next.Bound = "FOR VALUES FROM (MINVALUE) TO ('2026-03-01')" }, maintain.KeepLast},
		{"keeps the last range before the default", 0, func(r *ranges) { r.next.Bound = "DEFAULT" }, maintain.KeepLast},
		{"keeps the last range of its parent", 0, func(r *ranges) { r.next.Parent++ }, maintain.KeepLast},
		{"keeps a foreign table", 0, func(r *ranges) { r.old.Kind = "f" }, "it is a foreign table"},
		{"keeps a list or hash partition", 0, func(r *ranges) { r.old.RangeColumn = "" }, maintain.KeepNotRange},
		{"keeps a range of text", 0, func(r *ranges) { r.old.RangeColumn = "topic" }, maintain.KeepNotRange},
		{"offers a range that its sequence has passed", 0, func(r *ranges) { r.byID(row{}) }, ""},
		{"keeps a range that its sequence may not have passed", 0, func(r *ranges) { r.byID() }, maintain.KeepOpen},
		{"keeps a range of text from a sequence", 0, func(r *ranges) { r.byID(row{}); r.column("id").Base = pgtype.TextOID }, maintain.KeepNotRange},
		{"keeps the last negative range before the default", 0,
			func(r *ranges) { r.byID(row{}); r.endOldAt("'-5'"); r.next.Bound = "DEFAULT" }, maintain.KeepLast},
		{"keeps a range of integers without a sequence", 0, func(r *ranges) { r.byID(row{}); r.column("id").Serial = false }, maintain.KeepNotRange},
	}
	for _, test := range tests {
		run(t, test.name, func(t *testing.T, s *scene) {
			r := withRanges(s)
			test.change(r)
			_, old := r.listOld(test.olderThan)
			expect.Equal(t, "the partition", old.Name, "public.old")
			expect.Equal(t, "the reason to keep it", old.Keep, test.keep)
		})
	}

	run(t, "lists only leaves", func(t *testing.T, s *scene) {
		r := withRanges(s)
		r.old.Kind = kindPartitioned
		_, first := r.listOld(0)
		expect.Equal(t, "the first partition", first.Name, "public.next")
	})

	run(t, "takes only a range on one column for a range", func(t *testing.T, s *scene) {
		withRanges(s).listOld(0)
		expect.Contains(t, "the query", find(t, s.TakeStatements(), partitionsPart),
			"WHERE p.partrelid = i.inhparent AND p.partstrat = 'r' AND p.partnatts = 1)",
			"WHERE c.relispartition AND c.oid <> '100' ORDER BY")
	})

	run(t, "looks for a row beyond a range of ids", func(t *testing.T, s *scene) {
		r := withRanges(s)
		r.byID()
		r.listOld(0)
		expectSQL(t, find(t, s.TakeStatements(), beyondPart), clause{"excludes the range's own rows", beyondPart + ` "id" >= 1000 LIMIT 1`})
	})

	for name, change := range map[string]func(*ranges){"times": func(*ranges) {}, "ids": func(r *ranges) { r.byID() }} {
		t.Run("stops at a failure with "+name, func(t *testing.T) {
			expectStopsAtFailure(t, func(t *testing.T, s *scene) func() error {
				change(withRanges(s))
				table := s.open()
				return func() error { _, err := table.Partitions(t.Context(), 0); return err }
			})
		})
	}
}

func TestDropPartition(t *testing.T) {
	run(t, "locks, compares and then drops", func(t *testing.T, s *scene) {
		table, old := withRanges(s).listOld(0)
		s.TakeStatements()
		expect.NoError(t, "drop", table.DropPartition(t.Context(), old, proven))

		statements := s.TakeStatements()
		expectSteps(t, statements,
			partitionsPart, holdersPart,
			"BEGIN", lockPart, partitionsPart,
			"SET LOCAL statement_timeout = 10000", "SET LOCAL enable_seqscan = on", digestPart,
			waitersPart, "SET LOCAL lock_timeout = '750ms'", dropPart, "COMMIT")
		expectSQL(t, find(t, statements, lockPart), clause{"stops only writes, and only to the partition", `LOCK TABLE "public"."old" IN SHARE MODE`})
		expectSQL(t, find(t, statements, digestPart),
			clause{"counts the rows and adds their fingerprints", "SELECT count(*), (coalesce(sum(" + fingerprintSQL + "), 0)"},
			clause{"wraps around as Digest.Sum does", "% 18446744073709551616 + 18446744073709551616) % 18446744073709551616"},
			clause{"covers the whole partition", `FROM "public"."old"`})
		expectSQL(t, find(t, statements, waitersPart),
			clause{"looks at the partition's locks", "SELECT FROM pg_locks JOIN pg_stat_activity USING (pid) WHERE relation = '101' AND database = datid"},
			clause{"finds the sessions that wait", "AND NOT granted"},
			clause{"ignores only the connector's own", "AND application_name <> current_setting('application_name')"})
		expectSQL(t, find(t, statements, dropPart), clause{"drops the partition and nothing else", `DROP TABLE "public"."old"`})
		expect.Contains(t, "the query for holders", find(t, statements, holdersPart),
			"WHERE l.database = (SELECT oid FROM pg_database WHERE datname = current_database()) AND l.relation IN ( '101' , '100' , (SELECT partdefid FROM pg_partitioned_table WHERE partrelid = '100' )) AND l.mode <> 'SIReadLock' AND l.pid IS DISTINCT FROM pg_backend_pid() ORDER BY")
	})

	run(t, "waits for a brief transaction", func(t *testing.T, s *scene) {
		table, old := withRanges(s).listOld(0)
		holders := []row{{"3/7", "81", "psql", "user app", 0}}
		s.on(holdersPart, func() (rows []row) { rows, holders = holders, nil; return rows })
		expect.NoError(t, "drop", table.DropPartition(t.Context(), old, proven))
	})

	for _, test := range []struct{ name, part, sqlstate, want string }{
		{"gives up if the DROP has to wait", dropPart, "55P03", "is in use by another session"},
		{"explains a dependent view", dropPart, "2BP01", "partition public.old cannot be dropped"},
	} {
		run(t, test.name, func(t *testing.T, s *scene) {
			table, old := withRanges(s).listOld(0)
			s.Fail(test.part, test.sqlstate, "")
			expect.ErrorText(t, table.DropPartition(t.Context(), old, proven), test.want)
			expect.Equal(t, "rollbacks", count(s.TakeStatements(), "ROLLBACK"), 1)
		})
	}

	t.Run("stops at a failure", func(t *testing.T) {
		expectStopsAtFailure(t, func(t *testing.T, s *scene) func() error {
			table, old := withRanges(s).listOld(0)
			return func() error { return table.DropPartition(t.Context(), old, proven) }
		})
	})
}

func TestDropPartitionKeeps(t *testing.T) {
	type attempt struct {
		*ranges
		listed database.Partition
		proven database.Digest
	}
	duringLock := func(change func(*partition)) func(*attempt) {
		return func(a *attempt) { a.on(lockPart, func() []row { change(&a.old); return nil }) }
	}
	heldFor := func(seconds int) func(*attempt) {
		return func(a *attempt) { a.Answer(holdersPart, row{"3/7", "81", "psql", "user app", seconds}) }
	}
	changed, inUse := database.ErrPartitionChanged, database.ErrLockTimeout
	tests := []struct {
		name   string
		change func(*attempt) // after the partition was listed
		is     error
		text   string
		locks  int
	}{
		{"a partition with a reason to keep it", func(a *attempt) { a.listed.Keep = maintain.KeepLast }, nil, maintain.KeepLast, 0},
		{"another role's partition", func(a *attempt) { a.old.OtherOwner = "app" }, nil, `belongs to "app"`, 0},
		{"a replaced partition", func(a *attempt) { a.old.OID = 999 }, changed, "", 0},
		{"a partition that was attached again", func(a *attempt) { a.old.AttachXmin = "90" }, changed, "", 0},
		{"a partition with new bounds", func(a *attempt) { a.endOldAt("MAXVALUE") }, changed, "", 0},
		{"a partition that a transaction has used for seconds", heldFor(5), inUse, "session 81 (psql, user app, open for 5 s)", 0},
		{"a partition that a transaction has used for minutes", heldFor(300), inUse, "open for 5 min", 0},
		{"a partition that cannot be locked", func(a *attempt) { a.Fail(lockPart, "55P03", "") }, inUse, "", 1},
		{"a partition that is replaced before the lock", duringLock(func(p *partition) { p.OID = 999 }), changed, "", 1},
		{"a partition that is renamed before the lock", duringLock(func(p *partition) { p.Name = "other" }), changed, "", 1},
		{"a partition with another number of rows", func(a *attempt) { a.proven.Rows-- }, changed, "", 1},
		{"a partition with other rows", func(a *attempt) { a.proven.Sum-- }, changed, "", 1},
		{"a partition that takes too long to compare", func(a *attempt) { a.Fail(digestPart, "57014", "") }, changed, "too large", 1},
		{"a partition that the application waits for", func(a *attempt) { a.Answer(waitersPart, row{}) }, changed, "too large", 1},
		{"an empty partition that the application waits for",
			func(a *attempt) {
				a.proven = database.Digest{}
				a.Answer(digestPart, row{0, 0})
				a.Answer(waitersPart, row{})
			}, inUse, "", 1},
	}
	for _, test := range tests {
		run(t, test.name, func(t *testing.T, s *scene) {
			a := &attempt{ranges: withRanges(s), proven: proven}
			var table database.MaintainedTable
			table, a.listed = a.listOld(0)
			test.change(a)

			err := table.DropPartition(t.Context(), a.listed, a.proven)
			expect.ErrorText(t, err, test.text)
			expect.Equal(t, "is reported as changed", errors.Is(err, changed), errors.Is(test.is, changed))
			expect.Equal(t, "is reported as in use", errors.Is(err, inUse), errors.Is(test.is, inUse))
			statements := s.TakeStatements()
			expect.Equal(t, "drops", count(statements, dropPart), 0)
			expect.Equal(t, "locks", count(statements, lockPart), test.locks)
			expect.Equal(t, "rollbacks", count(statements, "ROLLBACK"), test.locks)
		})
	}
}
