package maintenance

import (
	"context"
	"errors"
	"math"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// doubtOf lists one row and returns its doubt.
func (s *scene) doubtOf(table database.MaintainedTable, r stored) string {
	s.t.Helper()
	s.store(r)
	page := list(s.t, table, database.CandidateQuery{})
	require.Equal(s.t, "listed rows", len(page.Rows), 1)
	return page.Rows[0].Doubt
}

// A row without a doubt may be deleted as delivered. In these cases transaction 80 creates the leaf, 100 attaches it,
// and every finished transaction is below 500.
func TestDoubt(t *testing.T) {
	const none, attached, filtered, unlogged = "", database.DoubtAttached, database.DoubtFiltered, database.DoubtUnlogged
	attach := func(s *scene, _ *stored) { s.attachLeaf() }
	updated := func(s *scene) { s.statistics.Updates = 1 }
	// From 2³¹ on, an ID precedes the 0 that stands for none.
	const high = 3 << 30
	attachHigh := func(s *scene, _ *stored) {
		leaf := s.addLeaf()
		leaf.CreatedBy, leaf.AttachedBy = high+80, high+100
		updated(s)
	}
	// attachParent puts the leaf below a partitioned table that transaction 100 has attached.
	attachParent := func(s *scene) *relation {
		s.addLeaf().Parent = leafOID + 1
		s.attachLeaf().Kind = kindPartitioned
		return &s.relations[1]
	}
	filterOn := func(s *scene, name string) { s.addLeaf(); s.rowFilter = name + " IS NOT NULL" }
	commitAttachAgo := func(s *scene, age time.Duration) { s.attachedAt = serverNow.Add(-age).UnixMicro() }

	tests := []struct {
		name   string
		xmin   xid
		change func(*scene, *stored)
		want   string
	}{
		{"a row of an ordinary table", 90, func(s *scene, r *stored) { r.leaf = outboxOID; updated(s) }, none},
		{"a row of a leaf that was created as a partition", 90, func(s *scene, _ *stored) { s.addLeaf(); updated(s) }, none},
		{"a row of an unlogged leaf", 90, func(s *scene, _ *stored) { s.addLeaf().Unlogged = true }, unlogged},
		{"a row of a foreign leaf", 90, func(s *scene, _ *stored) { s.addLeaf().Kind = "f" }, unlogged},
		{"a row of a leaf that was detached meanwhile", 90, func(*scene, *stored) {}, attached},

		{"a row from before the ATTACH", 90, attach, attached},
		{"a row from the transaction of the ATTACH", 100, attach, attached},
		{"a row from before the ATTACH, across wraparound", math.MaxUint32 - 5, attach, attached},
		{"a row from before the ATTACH of a noted leaf", 90, func(s *scene, _ *stored) { s.attachLeaf(); s.note = "100/101/100" }, attached},
		{"a row from before an ATTACH that seems to precede the leaf", 90, func(s *scene, _ *stored) { s.attachLeaf().CreatedBy = 120 }, attached},
		{"a row from before the ATTACH, with high transaction IDs", high + 90, attachHigh, attached},
		{"a later row of a leaf with updates, with high transaction IDs", high + 110, attachHigh, attached},
		{"a later row of a leaf without updates", 110, attach, none},
		{"a row that is newer than the statistics", 500, attach, attached},
		{"a later row of a leaf with updates", 110, func(s *scene, _ *stored) { s.attachLeaf(); updated(s) }, attached},
		{"a later row of a leaf whose update is reported late", 110,
			func(s *scene, _ *stored) { s.attachLeaf(); s.lateStatistics = &statistics{Updates: 1, NextXID: 500} }, attached},
		{"a later row of a leaf with complete statistics", 110,
			func(s *scene, _ *stored) {
				s.attachLeaf()
				s.leafRows, s.statistics.Inserts, s.statistics.Deletes = 70, 100, 30
			}, none},
		{"a later row of a leaf whose statistics were reset", 110,
			func(s *scene, _ *stored) {
				s.attachLeaf()
				s.leafRows, s.statistics.Inserts, s.statistics.Deletes = 70, 99, 30
			}, attached},

		{"an updated row of a noted leaf", 110, func(s *scene, _ *stored) { s.attachLeaf(); updated(s); s.note = "100/101/100" }, none},
		{"an updated row of a leaf that was noted for another ATTACH", 110,
			func(s *scene, _ *stored) { s.attachLeaf(); updated(s); s.note = "100/101/95" }, attached},
		{"an updated row of a leaf that marking notes meanwhile", 110,
			func(s *scene, _ *stored) {
				s.attachLeaf()
				s.on(statisticsPart, func() []row { s.note = "100/101/100"; return []row{{0, 1, 0, 500}} })
			}, none},
		{"an updated row of a leaf that its creator attached empty", 110,
			func(s *scene, _ *stored) { s.attachLeaf().CreatedBy = 100; updated(s) }, none},
		{"an updated row of a leaf that its creator filled and attached", 110,
			func(s *scene, _ *stored) { s.attachLeaf().CreatedBy = 100; updated(s); s.hasEarlierRow = true }, attached},
		{"an updated row that was created after the ATTACH", 110,
			func(s *scene, _ *stored) { s.attachLeaf(); updated(s); commitAttachAgo(s, time.Second) }, none},
		{"an updated row that was created before the ATTACH", 110,
			func(s *scene, r *stored) {
				s.attachLeaf()
				updated(s)
				commitAttachAgo(s, time.Second)
				r.age = time.Hour
			}, attached},
		{"an updated row whose local creation time only looks later", 110,
			func(s *scene, _ *stored) {
				s.attachLeaf()
				updated(s)
				commitAttachAgo(s, time.Second)
				s.column("created_at").Base = pgtype.TimestampOID
			}, attached},

		{"a row from before the ATTACH of the leaf's parent", 90, func(s *scene, _ *stored) { attachParent(s) }, attached},
		{"a row of a leaf that was created after that", 120, func(s *scene, _ *stored) { attachParent(s).CreatedBy = 120; updated(s) }, none},
		{"a row between the leaf's ATTACH and its parent's", 95, func(s *scene, _ *stored) { attachParent(s).AttachedBy = 90 }, attached},
		{"a row between the parent's ATTACH and the leaf's", 105, func(s *scene, _ *stored) { attachParent(s).AttachedBy = 110 }, attached},

		{"a row outside the row filter", 90, func(s *scene, r *stored) { filterOn(s, "id"); r.filtered = true }, filtered},
		{"a row inside a filter on the id", 90, func(s *scene, _ *stored) { filterOn(s, "id"); updated(s) }, none},
		{"a row inside a filter on the aggregate", 90,
			func(s *scene, _ *stored) {
				filterOn(s, "topic")
				updated(s)
				s.cfg.Aggregate = func(*source.Table) ([]string, bool) { return []string{"topic"}, true }
			}, none},
		{"a row that an update may have moved into the filter", 90, func(s *scene, _ *stored) { filterOn(s, "topic"); updated(s) }, filtered},
		{"a row inside the filter of a leaf without updates", 90, func(s *scene, _ *stored) { filterOn(s, "topic") }, none},
	}
	for _, test := range tests {
		run(t, test.name, func(t *testing.T, s *scene) {
			r := stored{id: 1, leaf: leafOID, xmin: test.xmin}
			test.change(s, &r)
			expect.Equal(t, "the doubt", s.doubtOf(s.open(), r), test.want)
		})
	}
}

func TestDoubtOverTime(t *testing.T) {
	later := stored{id: 1, leaf: leafOID, xmin: 110}

	run(t, "clears a new row once the statistics have caught up", func(t *testing.T, s *scene) {
		s.attachLeaf()
		table := s.open()
		newRow := stored{id: 2, leaf: leafOID, xmin: 550}
		s.lateStatistics = &statistics{NextXID: 600}
		expect.Equal(t, "the first doubt", s.doubtOf(table, newRow), database.DoubtAttached)
		time.Sleep(10 * time.Second)
		expect.Equal(t, "the doubt while an update could be unreported", s.doubtOf(table, newRow), database.DoubtAttached)
		time.Sleep(time.Second)
		expect.Equal(t, "the doubt after that", s.doubtOf(table, newRow), "")
	})

	run(t, "remembers an update that a reset has hidden", func(t *testing.T, s *scene) {
		s.attachLeaf()
		table := s.open()
		expect.Equal(t, "the first doubt", s.doubtOf(table, later), "")
		s.statistics.Updates = 1
		expect.Equal(t, "the doubt after an update", s.doubtOf(table, later), database.DoubtAttached)
		s.statistics.Updates = 0
		expect.Equal(t, "the doubt after a reset", s.doubtOf(table, later), database.DoubtAttached)
	})

	run(t, "notices a reset", func(t *testing.T, s *scene) {
		s.attachLeaf()
		s.statistics.Inserts = 5
		table := s.open()
		expect.Equal(t, "the first doubt", s.doubtOf(table, later), "")
		s.statistics.Inserts = 4
		expect.Equal(t, "the doubt after a reset", s.doubtOf(table, later), database.DoubtAttached)
	})

	run(t, "inspects each ATTACH once", func(t *testing.T, s *scene) {
		leaf := s.attachLeaf()
		leaf.CreatedBy = 100
		s.statistics.Updates = 1
		table := s.open()
		expect.Equal(t, "the first doubt", s.doubtOf(table, later), "")
		expect.Equal(t, "the second doubt", s.doubtOf(table, later), "")
		statements := s.TakeStatements()
		expect.Equal(t, "inspections", count(statements, probePart), 1)
		expect.Contains(t, "the search for earlier rows", find(t, statements, probePart),
			`SELECT EXISTS (SELECT FROM "public"."outbox" WHERE tableoid = '101' AND (in_range) AND ctid < '(1000,0)' AND age(xmin) >= age('100'::xid)),`)

		leaf.AttachedBy = 105
		expect.Equal(t, "the doubt after another ATTACH", s.doubtOf(table, later), database.DoubtAttached)
	})

	run(t, "is unknown while the note cannot be read", func(t *testing.T, s *scene) {
		s.attachLeaf()
		s.store(later)
		unavailable := errors.New("the store is unavailable")
		table := s.openWithNote(func(context.Context) (string, error) { return "", unavailable }, nil)
		_, err := table.Candidates(t.Context(), database.CandidateQuery{Limit: 1})
		expect.ErrorIs(t, err, unavailable)
	})

	run(t, "needs no store", func(t *testing.T, s *scene) {
		s.attachLeaf()
		expect.Equal(t, "the doubt", s.doubtOf(s.openWithNote(nil, nil), later), "")
	})
}

func TestRelationsQueryRecognizesAnAttach(t *testing.T) {
	run(t, "conditions", func(t *testing.T, s *scene) {
		s.doubtOf(s.open(), stored{id: 1, leaf: outboxOID})
		expect.Contains(t, "the query", find(t, s.TakeStatements(), relationsPart),
			"c.relpersistence <> 'p', a.xmin::text::bigint,",
			"CASE WHEN c.oid = '100' OR age(i.xmin) < 0 OR age(i.xmin) > published.age OR i.xmin = a.xmin AND EXISTS (",
			"WHERE u.attrelid = c.oid AND u.attnum > 0 AND u.xmin = a.xmin AND u.cmin = a.cmin) THEN 0 ELSE i.xmin::text::bigint END",
			"published ON published.age >= 0")
	})
}
