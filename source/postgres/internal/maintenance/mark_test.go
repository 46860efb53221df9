package maintenance

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/maintain"
)

const (
	examinePart = `SELECT "id", concat_ws(`
	updatePart  = "SKIP LOCKED"
	lookUpPart  = `SELECT "id", ("sent_at" IS NULL)`
)

// marker returns a marker for a table whose only row, 1, is unmarked.
func (s *scene) marker(table database.MaintainedTable) database.Marker {
	s.t.Helper()
	m, err := table.Marker(s.t.Context(), "sent_at = now()", []string{"topic"})
	require.NoError(s.t, "prepare to mark", err)
	s.TakeStatements()
	s.Answer(examinePart, row{1, "100 (0,1) 70", "orders"})
	s.Answer("UPDATE ", row{1})
	return m
}

func ids(texts ...string) (ids [][]byte) {
	for _, text := range texts {
		ids = append(ids, []byte(text))
	}
	return ids
}

func expectResult(t *testing.T, got database.MarkResult, want string) {
	t.Helper()
	expect.Equal(t, "the result", fmt.Sprintf("marked %d, locked %s, missing %s", got.Marked, got.Locked, got.Missing), want)
}

func TestMark(t *testing.T) {
	refuseDrafts := func(_ []byte, r *source.Row) bool { return string(r.Values[2].Data) != "draft" }

	run(t, "updates only the row versions that were accepted", func(t *testing.T, s *scene) {
		m := s.marker(s.open())
		s.Answer(examinePart, row{1, "100 (0,1) 70", "orders"}, row{2, "100 (0,2) 71", "draft"})
		result, err := m.Mark(t.Context(), ids("1", "2"), refuseDrafts)
		expect.NoError(t, "mark", err)
		expectResult(t, result, "marked 1, locked [], missing []")

		statements := s.TakeStatements()
		expectSteps(t, statements, "BEGIN", examinePart, useZone, updatePart, "COMMIT")
		expectSQL(t, find(t, statements, examinePart),
			clause{"reads each row's version and mapped columns", `SELECT "id", concat_ws(' ', tableoid, ctid, xmin), "topic"`},
			clause{"examines the given rows", `FROM ONLY "public"."outbox" WHERE "id" = ANY ('{"1","2"}')`},
			clause{"passes over marked rows", `AND ("sent_at" IS NULL)`})

		const accepted = `"id" = ANY ('{"1"}') AND concat_ws(' ', tableoid, ctid, xmin) = ANY ('{"100 (0,1) 70"}')`
		expectSQL(t, find(t, statements, "UPDATE "),
			clause{"spares inheritance children", `UPDATE ONLY "public"."outbox"`},
			clause{"makes only the operator's assignment", `SET "sent_at" = (now())`},
			clause{"updates only rows that it has locked", `WHERE "id" = ANY (ARRAY(SELECT "id" FROM ONLY "public"."outbox"`},
			clause{"locks only accepted, unmarked versions", "WHERE " + accepted + ` AND ("sent_at" IS NULL)`},
			clause{"skips the rows that the application has locked", "FOR NO KEY UPDATE SKIP LOCKED))"},
			clause{"spares other rows with the same id", "AND " + accepted},
			clause{"marks a row only once", `AND ("sent_at" IS NULL)`},
			clause{"says which rows it marked", `RETURNING "id"`})
	})

	run(t, "updates nothing if every row is refused", func(t *testing.T, s *scene) {
		m := s.marker(s.open())
		s.Answer(examinePart, row{2, "100 (0,2) 71", "draft"})
		result, err := m.Mark(t.Context(), ids("2"), refuseDrafts)
		expect.NoError(t, "mark", err)
		expectResult(t, result, "marked 0, locked [], missing []")
		expectSteps(t, s.TakeStatements(), "BEGIN", examinePart, "COMMIT")
	})

	run(t, "tells marked, locked and missing rows apart", func(t *testing.T, s *scene) {
		m := s.marker(s.open())
		s.Answer(lookUpPart, row{2, false}, row{3, true})
		result, err := m.Mark(t.Context(), ids("1", "2", "3", "4"), acceptAll)
		expect.NoError(t, "mark", err)
		expectResult(t, result, "marked 1, locked [3], missing [4]")
		find(t, s.TakeStatements(), `WHERE "id" = ANY ('{"2","3","4"}')`)
	})

	run(t, "sends nothing for no rows", func(t *testing.T, s *scene) {
		_, err := s.marker(s.open()).Mark(t.Context(), nil, acceptAll)
		expect.NoError(t, "mark", err)
		expectSteps(t, s.TakeStatements())
	})

	run(t, "writes a binary id in hexadecimal, and omits NULL", func(t *testing.T, s *scene) {
		s.column("id").Type, s.column("id").Base = "bytea", pgtype.ByteaOID
		m := s.marker(s.open())
		s.Answer(examinePart)
		s.Answer(lookUpPart)
		_, err := m.Mark(t.Context(), [][]byte{{0xca, 0xfe}, nil}, acceptAll)
		expect.NoError(t, "mark", err)
		find(t, s.TakeStatements(), `"id" = ANY ('{"\\xcafe"}')`)
	})

	t.Run("stops at a failure", func(t *testing.T) {
		expectStopsAtFailure(t, func(t *testing.T, s *scene) func() error {
			s.attachLeaf()
			s.leafRows, s.statistics.Inserts = 1, 1
			m := s.marker(s.open())
			s.Answer(lookUpPart)
			return func() error { _, err := m.Mark(t.Context(), ids("1", "2"), acceptAll); return err }
		})
	})
}

func TestMarkerRefuses(t *testing.T) {
	tests := []struct {
		name, assignment string
		change           func(*scene)
		want             string
	}{
		{"the id", "id = 0", func(s *scene) { s.key = nil }, maintain.ProtectedMapped},
		{"a mapped column", "topic = 'sent'", func(*scene) {}, maintain.ProtectedMapped},
		{"the creation time", "created_at = '2000-01-01'", func(*scene) {}, maintain.ProtectedCreation},
		{"a partition column", "sent_at = now()", func(s *scene) { s.column("sent_at").InPartitionKey = true }, maintain.ProtectedPartition},
		{"a key column", "sent_at = now()", func(s *scene) { s.key = []string{"id", "sent_at"} }, maintain.ProtectedKey},
		{"a column of the row filter", "sent_at = now()", func(s *scene) { s.rowFilter = "sent_at IS NULL" }, "row filter"},
		{"a table without an index on the id", "sent_at = now()", func(s *scene) { s.column("id").Indexed = false }, "no index"},
	}
	for _, test := range tests {
		run(t, test.name, func(t *testing.T, s *scene) {
			test.change(s)
			_, err := s.open().Marker(t.Context(), test.assignment, []string{"topic"})
			expect.ErrorText(t, err, test.want)
			expectSteps(t, s.TakeStatements())
		})
	}
}

func TestMarkerExplainsErrors(t *testing.T) {
	for _, test := range []struct{ name, sqlstate, message, fix string }{
		{"an invalid value", "22007", "", "OUTBOXD_MARK_DELIVERED"},
		{"an unknown function", "42883", "", "OUTBOXD_MARK_DELIVERED"},
		{"a missing privilege", "42501", "", `GRANT SELECT, UPDATE ("sent_at")`},
		{"an insufficient replica identity", "42P10", "cannot update table", "REPLICA IDENTITY FULL"},
		{"a lock timeout", "55P03", "", ""},
		{"a dropped table", "42P01", "", ""},
	} {
		run(t, test.name, func(t *testing.T, s *scene) {
			table := s.open()
			s.Fail("EXPLAIN", test.sqlstate, test.message)
			_, err := table.Marker(t.Context(), "sent_at = now()", nil)
			expectFix(t, err, test.fix)
			expectSteps(t, s.TakeStatements(), "EXPLAIN UPDATE")
		})
	}
}

// An entry in the note lets a purge delete a leaf's updated rows, so a wrong one loses events.
func TestMarkNotesLeavesWithoutEarlierRows(t *testing.T) {
	const entry = "100/101/100"
	withRows := func(s *scene) { s.leafRows, s.statistics = 70, statistics{Inserts: 100, Deletes: 30} }
	tests := []struct {
		name   string
		change func(*scene)
		want   string
	}{
		{"notes an empty leaf", func(*scene) {}, entry},
		{"notes a leaf whose rows were all inserted later", withRows, entry},
		{"omits a leaf with an earlier row", func(s *scene) { withRows(s); s.hasEarlierRow = true }, ""},
		{"omits a leaf that was updated", func(s *scene) { withRows(s); s.statistics.Updates = 1 }, ""},
		{"omits a leaf whose update is reported late",
			func(s *scene) { withRows(s); s.lateStatistics = &statistics{Inserts: 100, Updates: 1, Deletes: 30} }, ""},
		{"omits a leaf whose statistics were reset", func(s *scene) { withRows(s); s.statistics.Inserts = 99 }, ""},
		{"omits a leaf that takes too long to read", func(s *scene) { s.Fail(countLaterPart, "57014", "timeout") }, ""},
		{"omits a leaf whose rows a policy may hide", func(s *scene) { s.rowSecurity = true }, ""},
		{"omits a leaf that was created as a partition", func(s *scene) { s.relations[1].AttachedBy = 0 }, ""},
		{"omits a leaf that its creator attached", func(s *scene) { s.relations[1].CreatedBy = 100 }, ""},
		{"omits a foreign table", func(s *scene) { s.relations[1].Kind = "f" }, ""},
		{"replaces the entry of an earlier ATTACH", func(s *scene) { s.note = "100/101/90" }, entry},
		{"keeps the entries of other leaves and tables",
			func(s *scene) { s.attachLeaf(); s.note = "100/102/100 1000/1001/7" }, entry + " 100/102/100 1000/1001/7"},
	}
	for _, test := range tests {
		run(t, test.name, func(t *testing.T, s *scene) {
			s.attachLeaf()
			test.change(s)
			result, err := s.marker(s.open()).Mark(t.Context(), ids("1"), acceptAll)
			expect.NoError(t, "mark", err)
			expect.Equal(t, "marked rows", result.Marked, 1)
			expect.Equal(t, "the note", s.note, test.want)
			expect.Equal(t, "the note was saved", s.noteSaves > 0, test.want != "")
		})
	}
}

func TestMarkExaminesALeaf(t *testing.T) {
	run(t, "before its first update, and only then", func(t *testing.T, s *scene) {
		s.attachLeaf()
		s.hasEarlierRow = true
		m := s.marker(s.open())
		_, err := m.Mark(t.Context(), ids("1"), acceptAll)
		require.NoError(t, "mark", err)
		statements := s.TakeStatements()
		expectSteps(t, statements,
			relationsPart, statisticsPart, "pg_get_partition_constraintdef",
			"SET LOCAL statement_timeout = 5000", "SET LOCAL enable_seqscan = on", countLaterPart,
			"BEGIN", examinePart, useZone, updatePart, "COMMIT")
		const inLeaf = `FROM "public"."outbox" WHERE tableoid = '101' AND (in_range)`
		expectSQL(t, find(t, statements, countLaterPart),
			clause{"searches the whole leaf", "SELECT CASE WHEN NOT EXISTS (SELECT " + inLeaf},
			clause{"finds a row so old that its age wraps around", "AND (age(xmin) < 0"},
			clause{"finds a row from the ATTACH or before", "OR age(xmin) >= age('100'::xid)))"},
			clause{"counts the leaf's rows", "THEN (SELECT count(*) " + inLeaf + ") END"})

		_, err = m.Mark(t.Context(), ids("1"), acceptAll)
		expect.NoError(t, "mark again", err)
		expect.Equal(t, "further examinations", count(s.TakeStatements(), countLaterPart), 0)
	})

	run(t, "unless other leaves have used up the time", func(t *testing.T, s *scene) {
		s.attachLeaf()
		s.attachLeaf()
		s.on(countLaterPart, func() []row { time.Sleep(examineTimeout); return []row{{0}} })
		_, err := s.marker(s.open()).Mark(t.Context(), ids("1"), acceptAll)
		expect.NoError(t, "mark", err)
		expect.Equal(t, "the note", s.note, "100/102/100")
	})

	run(t, "unless it is noted", func(t *testing.T, s *scene) {
		s.attachLeaf()
		s.note = "100/101/100"
		_, err := s.marker(s.open()).Mark(t.Context(), ids("1"), acceptAll)
		expect.NoError(t, "mark", err)
		expect.Equal(t, "examinations", count(s.TakeStatements(), countLaterPart), 0)
	})

	run(t, "unless there is no store", func(t *testing.T, s *scene) {
		s.attachLeaf()
		_, err := s.marker(s.openWithNote(nil, nil)).Mark(t.Context(), ids("1"), acceptAll)
		expect.NoError(t, "mark", err)
		expect.Equal(t, "examinations", count(s.TakeStatements(), countLaterPart), 0)
	})
}

func TestMarkWaitsForTheNote(t *testing.T) {
	unavailable := errors.New("the store is unavailable")
	expectNoUpdate := func(t *testing.T, s *scene, table database.MaintainedTable) {
		_, err := s.marker(table).Mark(t.Context(), ids("1"), acceptAll)
		expect.ErrorIs(t, err, unavailable)
		expect.Equal(t, "the fault", fault.As(err), nil)
		expect.Equal(t, "updates", count(s.TakeStatements(), updatePart), 0)
	}
	run(t, "that cannot be loaded", func(t *testing.T, s *scene) {
		s.attachLeaf()
		expectNoUpdate(t, s, s.openWithNote(func(context.Context) (string, error) { return "", unavailable }, s.saveNote))
	})
	run(t, "that cannot be loaded again before it is saved", func(t *testing.T, s *scene) {
		s.attachLeaf()
		var loadErr error
		s.on(countLaterPart, func() []row { loadErr = unavailable; return []row{{0}} })
		expectNoUpdate(t, s, s.openWithNote(func(context.Context) (string, error) { return "", loadErr }, s.saveNote))
	})
	run(t, "that cannot be saved", func(t *testing.T, s *scene) {
		s.attachLeaf()
		expectNoUpdate(t, s, s.openWithNote(s.loadNote, func(context.Context, string) error { return unavailable }))
	})
}

func acceptAll([]byte, *source.Row) bool { return true }
