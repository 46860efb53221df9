package maintenance

import (
	"errors"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres/internal/wiretest"
)

const (
	deletePart     = "WITH deleted AS"
	useZone        = "SELECT set_config('timezone', 'Europe/Paris', true)"
	fingerprintSQL = `hashtextextended(coalesce("id"::text, '') COLLATE "C", 0)`
)

var twoRows = []database.Candidate{
	{Key: "100 (0,1) 70", Fingerprint: 11},
	{Key: "100 (3,2) 71", Fingerprint: math.MaxUint64},
}

// twoRowsUnchanged is the condition for twoRows.
var twoRowsUnchanged = []clause{
	{"fetches the rows by location", `ctid = ANY ('{"(0,1)","(3,2)"}')`},
	{"compares each row's leaf, location, version and id", "AND (concat_ws(' ', tableoid, ctid, xmin, " + fingerprintSQL + ")"},
	{"requires them to be as listed", `IN (SELECT unnest('{"100 (0,1) 70 11","100 (3,2) 71 -1"}'::text[]))) IS TRUE`},
}

var skipsLockedRows = clause{"skips locked rows",
	"AND (xmax = '0' OR xmax NOT IN (SELECT transactionid FROM pg_locks WHERE locktype = 'transactionid'))"}

func (s *scene) deleter(archive string) database.Deleter {
	s.t.Helper()
	d, err := s.open().Deleter(s.t.Context(), archive)
	require.NoError(s.t, "prepare to delete", err)
	s.TakeStatements()
	return d
}

func TestDelete(t *testing.T) {
	run(t, "deletes only rows that are unchanged and not locked", func(t *testing.T, s *scene) {
		d := s.deleter("")
		s.Answer(deletePart, row{1, 1})
		deleted, err := d.Delete(t.Context(), twoRows)
		expect.NoError(t, "delete", err)
		expect.Equal(t, "deleted rows", deleted, 1)

		statements := s.TakeStatements()
		expectSteps(t, statements, "BEGIN", useZone, deletePart, "COMMIT")
		expectSQL(t, find(t, statements, deletePart), slices.Concat(
			[]clause{{"spares inheritance children", `WITH deleted AS (DELETE FROM ONLY "public"."outbox" WHERE`}},
			twoRowsUnchanged,
			[]clause{skipsLockedRows, {"counts the rows", "RETURNING 1) SELECT count(*), count(*) FROM deleted"}})...)
	})

	run(t, "reaches partitions through their table", func(t *testing.T, s *scene) {
		s.addLeaf()
		d := s.deleter("")
		s.Answer(deletePart, row{2, 2})
		_, err := d.Delete(t.Context(), twoRows)
		expect.NoError(t, "delete", err)
		find(t, s.TakeStatements(), `DELETE FROM "public"."outbox" WHERE`)
	})

	run(t, "sends nothing for no rows", func(t *testing.T, s *scene) {
		_, err := s.deleter("").Delete(t.Context(), nil)
		expect.NoError(t, "delete", err)
		expectSteps(t, s.TakeStatements())
	})

	run(t, "refuses a row that it did not list", func(t *testing.T, s *scene) {
		_, err := s.deleter("").Delete(t.Context(), []database.Candidate{twoRows[0], {Key: "7"}})
		expect.ErrorText(t, err, "not listed by this source")
		expectSteps(t, s.TakeStatements())
	})

	run(t, "tests its privileges without deleting", func(t *testing.T, s *scene) {
		table := s.open()
		s.Fail("EXPLAIN", "42501", "permission denied")
		_, err := table.Deleter(t.Context(), "")
		expect.Fault(t, err, fault.CodeGrantMissing)
		expectSteps(t, s.TakeStatements(), "EXPLAIN "+deletePart)
	})

	run(t, "closes a session that cannot roll back", func(t *testing.T, s *scene) {
		d := s.deleter("")
		s.Fail(deletePart, "XX000", "first")
		s.Fail("ROLLBACK", "XX000", "second")
		_, err := d.Delete(t.Context(), twoRows)
		expect.ErrorText(t, err, "first")
		_, err = d.Delete(t.Context(), twoRows)
		expect.ErrorText(t, err, "conn closed")
	})

	t.Run("stops at a failure", func(t *testing.T) {
		expectStopsAtFailure(t, func(t *testing.T, s *scene) func() error {
			d := s.deleter("")
			s.Answer(deletePart, row{2, 2})
			return func() error {
				deleted, err := d.Delete(t.Context(), twoRows)
				expect.Equal(t, "reports deleted rows", deleted > 0, err == nil)
				return err
			}
		})
	})
}

func TestDeleteExplainsErrors(t *testing.T) {
	tests := []struct {
		name, sqlstate, message, archive string
		lockTimeout                      bool
		fix                              string // "" for an error that is no fault
	}{
		{name: "a lock timeout", sqlstate: "55P03", lockTimeout: true},
		{name: "a deadlock", sqlstate: "40P01", lockTimeout: true},
		{name: "a moved row", sqlstate: "40001", lockTimeout: true},
		{name: "a missing privilege", sqlstate: "42501", fix: "GRANT SELECT, DELETE"},
		{name: "no replica identity", sqlstate: "55000", message: "cannot delete from table", fix: "REPLICA IDENTITY FULL"},
		{name: "another error with that SQLSTATE", sqlstate: "55000", message: "something else"},
		{name: "a constraint without an archive", sqlstate: "23505"},
		{name: "a constraint of the archive", sqlstate: "23505", archive: "old", fix: "from the archive table"},
		{name: "a missing privilege with an archive", sqlstate: "42501", archive: "old", fix: `GRANT INSERT ON "public"."old"`},
	}
	for _, test := range tests {
		run(t, test.name, func(t *testing.T, s *scene) {
			s.addArchive()
			d := s.deleter(test.archive)
			s.Fail(deletePart, test.sqlstate, test.message)
			_, err := d.Delete(t.Context(), twoRows)
			expect.Equal(t, "is a lock timeout", errors.Is(err, database.ErrLockTimeout), test.lockTimeout)
			expectFix(t, err, test.fix)
		})
	}
}

// expectFix checks that err is a fault whose fix contains part, or another error if part is "".
func expectFix(t *testing.T, err error, part string) {
	t.Helper()
	require.ErrorText(t, err, "")
	require.Equal(t, "is a fault: "+err.Error(), fault.As(err) != nil, part != "")
	if part != "" {
		expect.Contains(t, "the fix", fault.As(err).Fix.String(), part)
	}
}

// archiveTable is a table that --archive-to can name.
type archiveTable struct {
	missing, hiddenSchema, notDurable, related bool
	columns                                    []column
}

const separatePart = "parents(oid)"

// addArchive adds a table like the outbox table.
func (s *scene) addArchive() *archiveTable {
	a := &archiveTable{columns: slices.Clone(s.columns)}
	s.on("SELECT c.oid, has_schema_privilege", func() []row {
		if a.missing {
			return nil
		}
		return []row{{archiveOID, !a.hiddenSchema}}
	})
	s.on(separatePart, func() []row { return []row{{!a.notDurable, a.related}} })
	s.Handle(columnsPart, func(statement string) ([]row, error) {
		if strings.Contains(statement, "'900'") {
			return wiretest.Rows(a.columns...), nil
		}
		return wiretest.Rows(s.columns...), nil
	})
	return a
}

func TestDeleteWithArchive(t *testing.T) {
	run(t, "copies the rows in the statement that deletes them", func(t *testing.T, s *scene) {
		s.addArchive()
		d := s.deleter("history.old")
		s.Answer(deletePart, row{2, 2})
		_, err := d.Delete(t.Context(), twoRows)
		expect.NoError(t, "delete", err)

		const columns = `"id", "created_at", "topic", "sent_at"`
		expectSQL(t, find(t, s.TakeStatements(), deletePart), slices.Concat(
			[]clause{{"spares inheritance children", `WITH deleted AS (DELETE FROM ONLY "public"."outbox" WHERE`}},
			twoRowsUnchanged,
			[]clause{
				skipsLockedRows,
				{"returns every column", "RETURNING " + columns + "),"},
				{"archives every column", `archived AS (INSERT INTO "history"."old" (` + columns + ") OVERRIDING SYSTEM VALUE"},
				{"archives every row", "SELECT " + columns + " FROM deleted RETURNING 1)"},
				{"counts both", "SELECT (SELECT count(*) FROM deleted), (SELECT count(*) FROM archived)"},
			})...)
	})

	run(t, "keeps the rows if the archive discards one", func(t *testing.T, s *scene) {
		s.addArchive()
		d := s.deleter("old")
		s.Answer(deletePart, row{2, 1})
		deleted, err := d.Delete(t.Context(), twoRows)
		expect.ErrorText(t, err, "discards or redirects rows")
		expect.Equal(t, "deleted rows", deleted, 0)
		expectSteps(t, s.TakeStatements(), "BEGIN", useZone, deletePart, "ROLLBACK")
	})

	run(t, "asks whether the archive is durable and separate", func(t *testing.T, s *scene) {
		s.addArchive()
		_, err := s.open().Deleter(t.Context(), "old")
		require.NoError(t, "prepare to delete", err)
		expectSQL(t, find(t, s.TakeStatements(), separatePart),
			clause{"finds its descendants", "WITH RECURSIVE tree(oid) AS ( SELECT '900' ::oid UNION SELECT inhrelid FROM pg_inherits JOIN tree ON inhparent = tree.oid) ,"},
			clause{"finds its ancestors", "parents(oid) AS ( SELECT '900' ::oid UNION SELECT inhparent FROM pg_inherits JOIN parents ON inhrelid = parents.oid)"},
			clause{"requires logged tables", "SELECT bool_and(relkind IN ('r', 'p') AND relpersistence = 'p'),"},
			clause{"looks for an outbox below it", "bool_or(oid = ANY ( '{100}' ))"},
			clause{"looks for an outbox above it", "OR EXISTS (SELECT FROM parents WHERE oid = ANY ( '{100}' ))"},
			clause{"covers the whole tree", "FROM tree JOIN pg_class USING (oid)"})
	})

	for archive, wanted := range map[string]bool{"history.old": true, "public.old": false} {
		run(t, "asks only for another schema's privilege: "+archive, func(t *testing.T, s *scene) {
			s.addArchive().hiddenSchema = true
			s.Fail("EXPLAIN", "42501", "permission denied")
			_, err := s.open().Deleter(t.Context(), archive)
			require.Fault(t, err, fault.CodeGrantMissing)
			expect.Equal(t, "the fix grants USAGE", strings.Contains(fault.As(err).Fix.String(), "GRANT USAGE"), wanted)
		})
	}

	t.Run("stops at a failure", func(t *testing.T) {
		expectStopsAtFailure(t, func(t *testing.T, s *scene) func() error {
			s.addArchive()
			table := s.open()
			return func() error { _, err := table.Deleter(t.Context(), "old"); return err }
		})
	})
}

func TestArchiveMustKeepEveryValue(t *testing.T) {
	const id, topic = 0, 2
	integer := column{Name: "id", Type: "integer", Base: pgtype.Int4OID}
	withoutTopic := func(a *archiveTable) { a.columns = slices.Delete(a.columns, topic, topic+1) }
	tests := []struct {
		name   string
		change func(*scene, *archiveTable)
		fix    string // "" if the archive is accepted
		copies string
	}{
		{name: "refuses a missing table", change: func(_ *scene, a *archiveTable) { a.missing = true }, fix: `CREATE TABLE "public"."old"`},
		{name: "refuses an unlogged table", change: func(_ *scene, a *archiveTable) { a.notDurable = true }, fix: "separate, ordinary table"},
		{name: "refuses a relative of the outbox", change: func(_ *scene, a *archiveTable) { a.related = true }, fix: "separate, ordinary table"},
		{name: "refuses a missing column", change: func(_ *scene, a *archiveTable) { withoutTopic(a) }, fix: `ADD COLUMN "topic" text`},
		{name: "refuses a narrower integer", change: func(_ *scene, a *archiveTable) { a.columns[id] = integer }, fix: `ALTER COLUMN "id" TYPE bigint`},
		{name: "refuses an integer for text",
			change: func(_ *scene, a *archiveTable) {
				a.columns[topic].Type, a.columns[topic].Base = "bigint", pgtype.Int8OID
			},
			fix: `ALTER COLUMN "topic" TYPE text`},
		{name: "accepts a wider integer", change: func(s *scene, _ *archiveTable) { s.columns[id] = integer },
			copies: `"id", "created_at", "topic", "sent_at"`},
		{name: "accepts text for anything", change: func(_ *scene, a *archiveTable) { a.columns[id].Type, a.columns[id].Base = "text", pgtype.TextOID },
			copies: `"id", "created_at", "topic", "sent_at"`},
		{name: "copies a generated column to an ordinary one", change: func(s *scene, _ *archiveTable) { s.columns[topic].Generated = true },
			copies: `"id", "created_at", "topic", "sent_at"`},
		{name: "omits a generated column that the archive lacks",
			change: func(s *scene, a *archiveTable) { s.columns[topic].Generated = true; withoutTopic(a) },
			copies: `"id", "created_at", "sent_at"`},
		{name: "omits a column that both generate",
			change: func(s *scene, a *archiveTable) { s.columns[topic].Generated, a.columns[topic].Generated = true, true },
			copies: `"id", "created_at", "sent_at"`},
	}
	for _, test := range tests {
		run(t, test.name, func(t *testing.T, s *scene) {
			test.change(s, s.addArchive())
			_, err := s.open().Deleter(t.Context(), "old")
			if test.fix != "" {
				expectFix(t, err, test.fix)
				return
			}
			require.NoError(t, "prepare to delete", err)
			find(t, s.TakeStatements(), `INSERT INTO "public"."old" (`+test.copies+")")
		})
	}
}
