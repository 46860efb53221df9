package maintenance

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/maintain"
)

// stored is a row of the outbox table.
type stored struct {
	id       int
	leaf     uint32
	xmin     xid
	age      time.Duration
	filtered bool
}

// scanned returns the row as a scan in the order of ids selects it.
func (r stored) scanned() row {
	return row{r.leaf, fmt.Sprintf("(0,%d)", r.id), r.xmin, r.id, -r.id, serverNow.Add(-r.age).UnixMicro(), !r.filtered, r.id}
}

// store makes the next scan find rows.
func (s *scene) store(rows ...stored) {
	var result []row
	for _, r := range rows {
		result = append(result, r.scanned())
	}
	s.scans = append(s.scans, result)
}

func list(t *testing.T, table database.MaintainedTable, q database.CandidateQuery) database.CandidatePage {
	t.Helper()
	if q.Limit == 0 {
		q.Limit = 10
	}
	page, err := table.Candidates(t.Context(), q)
	require.NoError(t, "list", err)
	return page
}

func idsOf(page database.CandidatePage) (ids string) {
	for _, c := range page.Rows {
		ids += string(c.ID)
	}
	return ids
}

// selections returns what follows WHERE in each query for candidates.
func selections(statements []string) (tails []string) {
	for _, statement := range statements {
		if strings.HasPrefix(statement, scanPart) {
			_, tail, _ := strings.Cut(statement, " WHERE ")
			tails = append(tails, tail)
		}
	}
	return tails
}

func TestCandidates(t *testing.T) {
	run(t, "identifies each row's version", func(t *testing.T, s *scene) {
		s.rowFilter = "id > 0"
		s.store(stored{id: 1, leaf: outboxOID, xmin: 70, age: time.Hour})
		page := list(t, s.open(), database.CandidateQuery{})
		require.Equal(t, "ids", idsOf(page), "1")
		expect.Equal(t, "the key", page.Rows[0].Key, "100 (0,1) 70")
		expect.Equal(t, "the fingerprint", page.Rows[0].Fingerprint, math.MaxUint64)
		expect.Equal(t, "the creation time", page.Rows[0].Created, serverNow.Add(-time.Hour))
		expect.Equal(t, "done", page.Done, true)

		statements := s.TakeStatements()
		expectSteps(t, statements, "SET LOCAL enable_sort = off", scanPart, relationsPart) // the catalog after the rows
		expectSQL(t, statements[1],
			clause{"reads the key, the id and the fingerprint", scanPart + `, "id", ` + fingerprintSQL + ","},
			clause{"reads the creation time", `CASE WHEN isfinite("created_at") THEN (extract(epoch FROM "created_at") * 1000000)::bigint END,`},
			clause{"evaluates the row filter", `(id > 0), "id"`},
			clause{"spares inheritance children", `FROM ONLY "public"."outbox"`},
			clause{"follows the key", `WHERE "id" IS NOT NULL ORDER BY "id" LIMIT 500`})
	})

	run(t, "omits young rows", func(t *testing.T, s *scene) {
		s.store(stored{id: 1, leaf: outboxOID, age: time.Hour, filtered: true}, stored{id: 2, leaf: outboxOID, age: time.Hour - time.Microsecond})
		page := list(t, s.open(), database.CandidateQuery{OlderThan: time.Hour})
		require.Equal(t, "ids", idsOf(page), "1")
		expect.Equal(t, "the doubt of a row at the cutoff", page.Rows[0].Doubt, database.DoubtFiltered)
	})

	run(t, "refuses the marker of another table", func(t *testing.T, s *scene) {
		m := s.marker(s.open())
		s.Answer("row_security_active", row{outboxOID + 1, false, true, false})
		_, err := s.open().Candidates(t.Context(), database.CandidateQuery{Unmarked: m, Limit: 1})
		expect.ErrorText(t, err, "another table")
	})

	run(t, "reads on after a full chunk", func(t *testing.T, s *scene) {
		s.store(slices.Repeat([]stored{{id: 1, leaf: outboxOID, age: -1000 * time.Hour}}, 500)...)
		s.store(stored{id: 2, leaf: outboxOID, age: time.Hour})
		expect.Equal(t, "ids", idsOf(list(t, s.open(), database.CandidateQuery{OlderThan: time.Hour, StopAtYoung: true})), "2")
	})

	run(t, "continues after the last row", func(t *testing.T, s *scene) {
		table := s.open()
		s.store(stored{id: 1, leaf: outboxOID}, stored{id: 2, leaf: outboxOID})
		first := list(t, table, database.CandidateQuery{Limit: 1})
		expect.Equal(t, "done", first.Done, false)
		s.TakeStatements()
		list(t, table, database.CandidateQuery{After: first.Next})
		expectSteps(t, selections(s.TakeStatements()), `"id" >= '1' AND ("id") > ('1') ORDER BY "id"`)
	})

	t.Run("stops at a failure", func(t *testing.T) {
		expectStopsAtFailure(t, func(t *testing.T, s *scene) func() error {
			s.attachLeaf()
			s.key = nil
			s.store(stored{id: 1, leaf: leafOID, xmin: 110, age: time.Hour})
			table := s.open()
			return func() error {
				_, err := table.Candidates(t.Context(), database.CandidateQuery{OlderThan: time.Minute, Limit: 1})
				return err
			}
		})
	})
}

func TestCandidatesRefuses(t *testing.T) {
	tests := []struct {
		name   string
		change func(*scene)
		query  database.CandidateQuery
		want   string
	}{
		{"an age without a creation time", func(s *scene) { s.created, s.columns = "", s.columns[:1] },
			database.CandidateQuery{OlderThan: time.Hour}, "no creation time column"},
		{"a partition that is gone", func(*scene) {}, database.CandidateQuery{Partition: "public.old"}, database.ErrPartitionChanged.Error()},
		{"a physical cursor for an index", func(*scene) {}, database.CandidateQuery{After: "100\x00(0,1)"}, "indexes have changed"},
		{"an index's cursor for physical order", func(s *scene) { s.key = nil }, database.CandidateQuery{After: "7"}, "indexes have changed"},
		{"a renamed table", func(s *scene) { s.relations[0].Name = "other" }, database.CandidateQuery{}, "dropped or renamed"},
		{"a replaced table", func(s *scene) { s.relations[0].OID++ }, database.CandidateQuery{}, "dropped or renamed"},
		{"another source's marker", func(*scene) {}, database.CandidateQuery{Unmarked: struct{ database.Marker }{}}, "another table"},
	}
	for _, test := range tests {
		run(t, test.name, func(t *testing.T, s *scene) {
			test.change(s)
			s.store(stored{id: 1, leaf: outboxOID})
			test.query.Limit = 10
			_, err := s.open().Candidates(t.Context(), test.query)
			expect.ErrorText(t, err, test.want)
		})
	}
}

// A clock that is ahead of the column's makes young rows look old.
func TestAgeIsByTheColumnsClock(t *testing.T) {
	zoneless := func(s *scene) {
		s.column("created_at").Type, s.column("created_at").Base = "timestamp without time zone", pgtype.TimestampOID
	}
	west := func(s *scene) {
		s.cfg.ColumnZone = func(*source.Table) *time.Location { return time.FixedZone("west", -5*60*60) }
	}
	tests := []struct {
		name   string
		change func(*scene)
		clock  string
		ids    string
	}{
		{"a column with a zone", func(*scene) {}, "now()", "12"},
		{"a column with a zone ignores the configured one", west, "now()", "12"},
		{"an unknown zone", zoneless, "least(now() AT TIME ZONE 'UTC', localtimestamp)", "12"},
		{"a configured zone", func(s *scene) { zoneless(s); west(s) }, "now()", "1"},
	}
	for _, test := range tests {
		run(t, test.name, func(t *testing.T, s *scene) {
			test.change(s)
			s.store(stored{id: 1, leaf: outboxOID, age: 6*time.Hour + time.Second}, stored{id: 2, leaf: outboxOID, age: 5 * time.Hour})
			expect.Equal(t, "ids", idsOf(list(t, s.open(), database.CandidateQuery{OlderThan: time.Hour})), test.ids)
			expectSteps(t, s.TakeStatements()[:2], useZone, clockPart+test.clock+")")
		})
	}
}

func TestScanOrder(t *testing.T) {
	const physical, byTime = "ORDER BY tableoid, ctid", `ORDER BY "created_at", tableoid, ctid`
	untilYoung := database.CandidateQuery{OlderThan: time.Hour, StopAtYoung: true}
	timeIndex := func(s *scene) { s.key, s.column("created_at").Indexed = nil, true }
	tests := []struct {
		name         string
		change       func(*scene)
		query        database.CandidateQuery
		order        string
		missingIndex string
	}{
		{"an integer key", func(*scene) {}, untilYoung, `ORDER BY "id" `, ""},
		{"an integer and a time", func(s *scene) { s.key = []string{"id", "created_at"} }, untilYoung, `ORDER BY "id", "created_at"`, ""},
		{"a key that starts with the time", func(s *scene) { s.key = []string{"created_at", "topic"} }, untilYoung, `ORDER BY "created_at", "topic"`, ""},
		{"an integer and text", func(s *scene) { s.key = []string{"id", "topic"} }, untilYoung, physical, "CREATE INDEX CONCURRENTLY"},
		{"a text key", func(s *scene) { s.addLeaf(); s.key = []string{"topic"} }, untilYoung, physical, "CREATE INDEX ON"},
		{"an index on the time", timeIndex, untilYoung, byTime, ""},
		{"that index, for a full scan", timeIndex, database.CandidateQuery{OlderThan: time.Hour}, physical, ""},
		{"that index, for rows of any age", timeIndex, database.CandidateQuery{StopAtYoung: true}, physical, ""},
		{"no creation time", func(s *scene) { s.key, s.created, s.columns = nil, "", s.columns[:1] }, database.CandidateQuery{}, physical, ""},
	}
	for _, test := range tests {
		run(t, test.name, func(t *testing.T, s *scene) {
			test.change(s)
			table := s.open()
			page := list(t, table, test.query)
			expectSteps(t, selections(s.TakeStatements()), test.order)
			expect.Equal(t, "resumable", page.Resumable, test.order != physical)

			advice, _, _ := strings.Cut(table.MissingAgeIndex(), ` "public"`)
			expect.Equal(t, "the missing index", strings.TrimSuffix(advice, " ON"), strings.TrimSuffix(test.missingIndex, " ON"))
		})
	}
}

func TestPhysicalOrder(t *testing.T) {
	inRange := func(leaf int, after, before string) string {
		return fmt.Sprintf("tableoid = '%d' AND (in_range) AND ctid > '%s' AND ctid < '%s' ORDER BY", leaf, after, before)
	}
	threeLeaves := func(s *scene) database.MaintainedTable {
		s.addLeaf()
		s.addLeaf().Kind = "f"
		s.addLeaf()
		s.blocks = 40
		return s.open()
	}

	run(t, "reads every block of every local leaf", func(t *testing.T, s *scene) {
		s.key = nil
		page := list(t, threeLeaves(s), database.CandidateQuery{})
		expect.Equal(t, "done", page.Done, true)
		expectSteps(t, selections(s.TakeStatements()),
			inRange(101, "(0,0)", "(32,0)"), inRange(101, "(32,0)", "(64,0)"),
			inRange(103, "(0,0)", "(32,0)"), inRange(103, "(32,0)", "(64,0)"))
	})

	run(t, "reads only the requested partition", func(t *testing.T, s *scene) {
		list(t, threeLeaves(s), database.CandidateQuery{Partition: "public.part_101"})
		expectSteps(t, selections(s.TakeStatements()), inRange(101, "(0,0)", "(32,0)"), inRange(101, "(32,0)", "(64,0)"))
	})

	run(t, "starts the next leaf if the cursor's is gone", func(t *testing.T, s *scene) {
		s.key = nil
		list(t, threeLeaves(s), database.CandidateQuery{After: "102\x00(20,5)"})
		expectSteps(t, selections(s.TakeStatements()), inRange(103, "(0,0)", "(32,0)"), inRange(103, "(32,0)", "(64,0)"))
	})

	run(t, "continues inside a range that has more rows", func(t *testing.T, s *scene) {
		s.key = nil
		var full []row
		for id := 1; id <= 500; id++ {
			r := stored{id: id, leaf: outboxOID}.scanned()
			full = append(full, append(r[:colOrder], outboxOID, r[colTID]))
		}
		s.scans = [][]row{full}
		table := s.open()
		list(t, table, database.CandidateQuery{After: list(t, table, database.CandidateQuery{Limit: 500}).Next})
		expectSteps(t, selections(s.TakeStatements()), inRange(100, "(0,0)", "(32,0)"), inRange(100, "(0,500)", "(32,0)"))
	})
}

func TestReadRows(t *testing.T) {
	const readPart = "SELECT concat_ws(' ', tableoid, ctid, xmin)"
	found := func(c database.Candidate, topic string) row {
		return row{c.Key, fmt.Sprint(int64(c.Fingerprint)), topic}
	}
	read := func(s *scene, rows []database.Candidate, visitErr error) (visited string, err error) {
		err = s.open().ReadRows(s.t.Context(), rows, []string{"topic"}, func(i int, r *source.Row) error {
			visited += fmt.Sprintf("%d:%s ", i, r.Values[2].Data)
			return visitErr
		})
		return visited, err
	}

	run(t, "reads the versions that a purge would delete", func(t *testing.T, s *scene) {
		rewritten, replaced := twoRows[0], twoRows[1]
		rewritten.Fingerprint++
		replaced.Key += "0"
		s.Answer(readPart, found(rewritten, "x"), found(twoRows[1], "b"), found(replaced, "y"), found(twoRows[0], "a"))
		visited, err := read(s, twoRows, nil)
		expect.NoError(t, "read", err)
		expect.Equal(t, "the visited rows", visited, "1:b 0:a ")
		expectSQL(t, find(t, s.TakeStatements(), readPart),
			clause{"reads the columns", readPart + ", " + fingerprintSQL + `, "topic" FROM ONLY "public"."outbox" WHERE`}, twoRowsUnchanged[0])
	})

	run(t, "numbers the rows of a later chunk", func(t *testing.T, s *scene) {
		results := [][]row{nil, {found(twoRows[1], "b")}}
		s.on(readPart, func() (rows []row) { rows, results = results[0], results[1:]; return rows })
		visited, err := read(s, append(slices.Repeat(twoRows[:1], maintain.RowsPerRead), twoRows[1]), nil)
		expect.NoError(t, "read", err)
		expect.Equal(t, "the visited rows", visited, fmt.Sprintf("%d:b ", maintain.RowsPerRead))
	})

	run(t, "stops at the visitor's error", func(t *testing.T, s *scene) {
		s.Answer(readPart, found(twoRows[0], "a"), found(twoRows[1], "b"))
		stop := errors.New("stop")
		visited, err := read(s, twoRows, stop)
		expect.ErrorIs(t, err, stop)
		expect.Equal(t, "the visited rows", visited, "0:a ")
	})
}
