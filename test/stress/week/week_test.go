package week

import (
	"flag"
	"fmt"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/support/harness"
)

var chosen = flag.String("scenario", "", "run only this scenario, such as mysql-uuid-expired")

func TestMain(m *testing.M) { harness.Main(m) }

// scenarios returns the scenarios of this run. The extra ones have every pair of a database and a history.
func scenarios(t *testing.T) []Scenario {
	t.Helper()
	if *chosen != "" {
		s, err := ParseScenario(*chosen)
		require.NoError(t, "-scenario", err)
		return []Scenario{s}
	}
	var pairs []Scenario
	for d, database := range Databases {
		for h, history := range Histories {
			pairs = append(pairs, Scenario{database, Shapes[(d+h)%len(Shapes)], history})
		}
	}
	return harness.SelectCases(pairs,
		Scenario{"postgres", Serial, Streamed},
		Scenario{"postgres", UUID, Dated},
		Scenario{"mysql", Serial, Expired},
	)
}

const small, large = 30_000, 300_000 // rows

// The bounds are the same at both sizes, except for the passes over the table that they allow. A cost that grows with the
// table shows at the large size, so only the extra cases have both.
func TestCostsFollowTheQuestion(t *testing.T) {
	sizes := []int{large}
	if harness.ExtraCases() || *chosen != "" {
		sizes = []int{small, large}
	}
	for _, s := range scenarios(t) {
		t.Run(s.String(), func(t *testing.T) {
			t.Parallel()
			StartServer(t, s, large)
			for _, rows := range sizes {
				t.Run(fmt.Sprint(rows), func(t *testing.T) { expectBoundedCosts(t, s, rows) })
			}
		})
	}
}

// bound is the most that an operation may cost. The fixed costs of any process are allowed in addition.
type bound struct {
	compared int // rows that travel in full, and may be in temporary files
	ids      int // rows of which only the id and the creation time travel, in a pass over the table
	counted  int // rows of a span that purging or marking counts
	swept    int // young rows that a sweep of purging passes over
	records  int // that are fetched
	searches int // places in the topic at which a read begins; each may fetch too much of every partition
	passes   int // of the server over the table, besides its reading of the compared rows
}

func (b bound) plus(c bound) bound {
	return bound{b.compared + c.compared, b.ids + c.ids, b.counted + c.counted, b.swept + c.swept, b.records + c.records, b.searches + c.searches, b.passes + c.passes}
}

// The sizes of one row.
const (
	rowBytes       = 400 // from the database
	idBytes        = 100
	countedBytes   = 180
	temporaryBytes = 370
)

// readsPerComparedRow allows for the queries that find the compared rows and test their order.
const readsPerComparedRow = 5

// What any process may cost.
const (
	memory        = 128 << 20
	greetingBytes = 512 << 10 // from each server: its catalog or metadata, and the checkpoints
	fetchBytes    = 1 << 20   // of a partition
	sampledRows   = 15_000
)

func expectBoundedCosts(t *testing.T, s Scenario, rows int) {
	t.Helper()
	o := New(t, s, Size{Rows: rows, Earlier: harness.Repetitions(2*small, 9*rows), Padded: true})
	o.LimitServerFiles(t, true)
	table := rows + OldRows + 2*NewRows

	within := func(operation string, c Cost, b bound) {
		t.Helper()
		t.Logf("%s: %s", operation, c)
		atMost := func(what string, got int64, most int) {
			t.Helper()
			expect.AtMost(t, operation+": "+what, int(got), most)
		}
		atMost("peak RSS", c.Memory, memory)
		atMost("bytes of temporary files", c.TemporaryBytes, max(b.compared, b.records)*temporaryBytes)
		atMost("bytes from Kafka", c.KafkaBytes, greetingBytes+int(float64(b.records)*o.RecordBytes)+b.searches*Partitions*fetchBytes)
		atMost("bytes from the database", c.DatabaseBytes, greetingBytes+b.compared*rowBytes+b.ids*idBytes+b.counted*countedBytes)
		atMost("rows that the server read", c.RowsRead, sampledRows+b.passes*table+readsPerComparedRow*b.compared+b.counted+2*b.swept)
		// A counter that never grows is broken, and would meet every bound.
		expect.AtLeast(t, operation+": the least of the counts", min(c.Memory, c.KafkaBytes, c.DatabaseBytes, c.RowsRead), 1)
	}

	// A time is no range of ids, so without an index the server scans the table for it.
	scans := 1
	if s.Shape == UUID {
		scans = 0
	}
	hourScans := scans
	if s.Shape == Pooled { // the ids do not give the order, and the server tests the one that does
		hourScans++
	}
	hour := rows/(7*24) + 1
	searches := 1
	if s.History == Snapshot { // the records are not at the times of their rows
		searches++
	}
	within("verify of an id", o.VerifyID(t), bound{compared: 1, records: hour, searches: searches})
	within("verify of an hour", o.VerifyHour(t), bound{compared: hour, records: 2 * hour, searches: searches, passes: hourScans})

	// A recovery compares the newest rows and the gap, and the span of the tally that purging is working through.
	const recent = 20_000
	const span = 35_000
	compared := min(table, recent+NewRows+span)
	recovery := bound{compared: compared, ids: table, records: compared, searches: 2, passes: 1}
	if s.isPostgres() && s.Shape == UUID {
		recovery.passes++ // to find the recent rows
	}
	c := o.Recover(t)
	within("recovery", c, recovery)
	expect.Lacks(t, "the recovery's log", c.Output, "comparing more rows and records")
	if rows == large { // fewer rows fit in memory
		expect.AtLeast(t, "recovery: bytes of temporary files", c.TemporaryBytes, 1)
	}
	checked := o.Check(t)
	expect.Contains(t, "the output of check", checked.Output, "OK   table.recovery")
	checking := recovery
	if rows == small { // if the server's statistics leave the size in doubt, check reads a small table in growing scans
		checking.compared += table
	}
	within("check", checked, checking)

	within("replay of an hour", o.ReplayHour(t), bound{compared: hour, passes: hourScans})

	// Before it deletes, purging counts the ids of the old rows' span.
	purging := bound{compared: 2 * OldRows, counted: span, records: 2 * OldRows, searches: 1}
	if s.History == Expired && s.Shape == UUID { // the search for an absent record widens, up to those of the span
		purging.records = span
	}
	dryRun := purging
	// A search without an index goes through ranges of the key. One pass finds their ends, and another reads them.
	dryRun.passes = 2 * scans
	within("purge --dry-run", o.PurgeDryRun(t), dryRun)

	// Soon after a start, the instance makes a dry run of a recovery if the table is small.
	var forecast bound
	if rows == small {
		forecast = recovery
	}
	// The first sweep follows the first deletion at once. It ends at the first young row after one empty page. That is
	// its second page if a row has become old since the deletion, as one does every few seconds.
	purging.swept = 2 * 21_000
	within("a start with purging", o.StartPurging(t), purging.plus(forecast))
	marking := bound{compared: 2 * NewRows, counted: span, records: NewRows, searches: 1, passes: 2}
	within("a start with marking", o.StartMarking(t), marking.plus(forecast))

	expect.AtMost(t, "bytes of the largest checkpoint", o.CheckpointBytes(t), 8000)
}
