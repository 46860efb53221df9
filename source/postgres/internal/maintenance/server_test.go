package maintenance

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/wiretest"
)

type row = wiretest.Row

const outboxOID, leafOID, archiveOID = 100, 101, 900

var (
	outbox    = pgsql.Table{Schema: "public", Name: "outbox"}
	serverNow = time.Date(2026, 3, 10, 12, 0, 0, 0, time.UTC)
)

// scene is a server with one outbox table. A test changes the facts that it is about, and then opens the table. The
// server evaluates no SQL, so a condition in a statement is tested by its text; see expectSQL.
type scene struct {
	*wiretest.Server
	t *testing.T

	cfg     Config
	objects catalog.Objects

	id, created  string // the names of those columns
	columns      []column
	key          []string
	rowFilter    string
	canUseSchema bool
	rowSecurity  bool
	relations    []relation // the table, and then its partitions
	blocks       int        // of each leaf
	scans        [][]row    // the results of the next queries for candidates

	// What a leaf shows of its past.
	hasEarlierRow bool // a row's xmin is not after the ATTACH
	attachedAt    any  // in microseconds, or nil
	leafRows      int
	statistics    statistics
	// lateStatistics, if set, replaces statistics 10 s after the first look, as when an idle session reports its changes.
	lateStatistics *statistics

	note      string // the stored attach note
	noteSaves int
}

// run runs a test of a new scene, on a fake clock.
func run(t *testing.T, name string, test func(*testing.T, *scene)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { test(t, newScene(t)) })
	})
}

func newScene(t *testing.T) *scene {
	s := &scene{
		Server:  wiretest.NewServer(t),
		t:       t,
		objects: catalog.Objects{Publication: "pub"},
		id:      "id",
		created: "created_at",
		columns: []column{
			{Name: "id", Type: "bigint", Base: pgtype.Int8OID, Serial: true, Indexed: true},
			{Name: "created_at", Type: "timestamp with time zone", Base: pgtype.TimestamptzOID},
			{Name: "topic", Type: "text", Base: pgtype.TextOID},
			{Name: "sent_at", Type: "timestamp with time zone", Base: pgtype.TimestamptzOID, StartsNull: true},
		},
		key:          []string{"id"},
		canUseSchema: true,
		relations:    []relation{{OID: outboxOID, Schema: "public", Name: "outbox", Kind: kindTable}},
		blocks:       1,
		statistics:   statistics{NextXID: 500},
	}
	s.cfg = Config{
		Tables:     func(context.Context, *catalog.Conn) ([]pgsql.Table, error) { return []pgsql.Table{outbox}, nil },
		Columns:    func(*source.Table) (string, string, error) { return s.id, s.created, nil },
		ColumnZone: func(*source.Table) *time.Location { return nil },
		TimeZone:   "Europe/Paris",
	}
	for _, part := range []string{"BEGIN", "COMMIT", "ROLLBACK", "SET LOCAL", "set_config('timezone'"} {
		s.Answer(part)
	}
	s.answerDefinition()
	s.answerRows()
	s.answerHistory()
	s.Answer("EXPLAIN")
	return s
}

func (s *scene) column(name string) *column {
	return &s.columns[slices.IndexFunc(s.columns, func(c column) bool { return c.Name == name })]
}

// addLeaf makes the table partitioned, and gives it a partition that transaction 80 has created as such.
func (s *scene) addLeaf() *relation {
	s.relations[0].Kind = kindPartitioned
	oid := outboxOID + uint32(len(s.relations))
	s.relations = append(s.relations, relation{
		OID: oid, Parent: outboxOID, Schema: "public", Name: fmt.Sprint("part_", oid), Kind: kindTable, CreatedBy: 80,
	})
	return &s.relations[len(s.relations)-1]
}

// attachLeaf is addLeaf for a table that transaction 100 has attached.
func (s *scene) attachLeaf() *relation {
	leaf := s.addLeaf()
	leaf.AttachedBy = 100
	return leaf
}

// on adds a rule that looks at the scene when the statement arrives.
func (s *scene) on(part string, rows func() []row) {
	s.Handle(part, func(string) ([]row, error) { return rows(), nil })
}

// Parts of the queries that tests look for.
const (
	columnsPart    = "NOT a.attnotnull AND NOT EXISTS"
	relationsPart  = "published.age"
	scanPart       = "SELECT tableoid, ctid, xmin"
	clockPart      = "SELECT CASE WHEN isfinite("
	probePart      = "track_commit_timestamp"
	countLaterPart = "SELECT CASE WHEN NOT EXISTS"
	statisticsPart = "pg_stat_get_tuples_updated"
)

func (s *scene) answerDefinition() {
	s.Answer("SELECT pg_is_in_recovery()", row{false})
	partitioned := func() bool { return s.relations[0].Kind == kindPartitioned }
	s.on("p.rowfilter", func() []row { return []row{{partitioned(), s.rowFilter}} })
	s.on("row_security_active", func() []row { return []row{{outboxOID, partitioned(), s.canUseSchema, s.rowSecurity}} })
	s.on(columnsPart, func() []row { return wiretest.Rows(s.columns...) })
	s.on(relationsPart, func() []row { return wiretest.Rows(s.relations...) })

	perColumn := func(part string, describe func(column) row) {
		s.on(part, func() (rows []row) {
			for _, c := range s.columns {
				rows = append(rows, describe(c))
			}
			return rows
		})
	}
	perColumn("array_position", func(c column) row { return row{c.Name, c.Base, true, slices.Index(s.key, c.Name), false, false, false} })
	perColumn("a.attgenerated::text", func(c column) row { return row{c.Name, c.Base, c.Type, "", true, 170005, true} })
	perColumn("chain(typ, base, next)", func(c column) row { return row{c.Base, c.Base} })
}

func (s *scene) answerRows() {
	s.Answer(clockPart, row{serverNow.UnixMicro()})
	s.Answer("LIMIT 1 OFFSET") // the table ends within the first chunk
	s.on("pg_get_partition_constraintdef", func() []row { return []row{{"in_range", s.blocks}} })
	s.on(scanPart, func() (rows []row) {
		if len(s.scans) > 0 {
			rows, s.scans = s.scans[0], s.scans[1:]
		}
		return rows
	})
}

func (s *scene) answerHistory() {
	s.on("SELECT count(*) FROM", func() []row { return []row{{s.leafRows}} })
	s.on(probePart, func() []row { return []row{{s.hasEarlierRow, s.attachedAt}} })
	s.on(countLaterPart, func() []row {
		if s.hasEarlierRow {
			return []row{{nil}}
		}
		return []row{{s.leafRows}}
	})

	var firstLook time.Time
	s.on(statisticsPart, func() []row {
		if firstLook.IsZero() {
			firstLook = time.Now()
		}
		if s.lateStatistics != nil && time.Since(firstLook) > 10*time.Second {
			return wiretest.Rows(*s.lateStatistics)
		}
		return wiretest.Rows(s.statistics)
	})
}

func (s *scene) connect() (database.Maintenance, error) {
	return Open(s.t.Context(), &catalog.Conn{Conn: s.Connect(), Objects: s.objects}, s.cfg)
}

func (s *scene) loadNote(context.Context) (string, error) { return s.note, nil }

func (s *scene) saveNote(_ context.Context, text string) error {
	s.note = text
	s.noteSaves++
	return nil
}

// open returns the table of a new session, which keeps its attach note in the scene.
func (s *scene) open() database.MaintainedTable { return s.openWithNote(s.loadNote, s.saveNote) }

func (s *scene) openWithNote(load func(context.Context) (string, error), save func(context.Context, string) error) database.MaintainedTable {
	s.t.Helper()
	session, err := s.connect()
	require.NoError(s.t, "open", err)
	session.(database.AttachNoteUser).UseAttachNote(load, save)
	s.TakeStatements()
	return session.Tables()[0]
}

// find returns the first statement that contains part.
func find(t *testing.T, statements []string, part string) string {
	t.Helper()
	for _, statement := range statements {
		if strings.Contains(statement, part) {
			return statement
		}
	}
	t.Fatalf("no statement contains %q:\n%s", part, strings.Join(statements, "\n"))
	return ""
}

// count returns how many statements contain part.
func count(statements []string, part string) (n int) {
	for _, statement := range statements {
		if strings.Contains(statement, part) {
			n++
		}
	}
	return n
}

// expectSteps checks that there is one statement for each part, in the same order, and no other.
func expectSteps(t *testing.T, statements []string, parts ...string) {
	t.Helper()
	if !slices.EqualFunc(statements, parts, strings.Contains) {
		t.Errorf("got the statements\n\t%s\nwant those with\n\t%s", strings.Join(statements, "\n\t"), strings.Join(parts, "\n\t"))
	}
}

// clause is a piece of a statement, and what it achieves.
type clause struct{ purpose, sql string }

// expectSQL checks that a statement consists of exactly these clauses. A failure names the purpose that is in doubt.
func expectSQL(t *testing.T, statement string, clauses ...clause) {
	t.Helper()
	rest := statement
	for _, c := range clauses {
		var ok bool
		rest, ok = strings.CutPrefix(strings.TrimSpace(rest), c.sql)
		if !ok {
			t.Errorf("the statement no longer %s:\ngot  %s\nwant %s", c.purpose, rest, c.sql)
			return
		}
	}
	expect.Equal(t, "the rest of the statement", rest, "")
}

// expectStopsAtFailure fails each statement of an operation in turn. The operation must then return that error, and
// send nothing more but a ROLLBACK. prepare sets the scene, and returns the operation.
func expectStopsAtFailure(t *testing.T, prepare func(*testing.T, *scene) func() error) {
	var total int
	run(t, "no failure", func(t *testing.T, s *scene) {
		operation := prepare(t, s)
		s.TakeStatements()
		require.NoError(t, "the operation", operation())
		total = len(s.TakeStatements())
	})
	for n := 1; n <= total; n++ {
		run(t, fmt.Sprint("statement ", n), func(t *testing.T, s *scene) {
			operation := prepare(t, s)
			s.TakeStatements()
			s.FailNth(n)
			expect.ErrorText(t, operation(), wiretest.InjectedFailure)

			statements := s.TakeStatements()
			var want []string
			if before := statements[:n-1]; slices.Contains(before, "BEGIN") && !slices.Contains(statements[:n], "COMMIT") {
				want = []string{"ROLLBACK"}
			}
			expectSteps(t, statements[n:], want...)
		})
	}
}
