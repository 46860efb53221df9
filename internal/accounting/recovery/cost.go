package recovery

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/accounting/spill"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
)

// slowRows is how many rows a recovery must compare with Kafka to count as slow. They take about a quarter of a minute.
const slowRows = 500_000

// work estimates what an automatic recovery would have to do.
type work struct {
	all      int64 // the rows in the tables
	compared int64 // those of them that it would compare with Kafka
	// These are about the table with the most of the latter.
	why string
	fix fault.Advice
}

// estimateWork derives the work from the checkpoint and from each table's estimated rows.
func (f *forecaster) estimateWork(g *gap, estimates map[string]int64) (w work) {
	var most int64
	for _, name := range slices.Sorted(maps.Keys(g.tables)) {
		t := f.workFor(g, name, estimates[name])
		w.all += t.all
		w.compared += t.compared
		if t.compared > most {
			most, w.why, w.fix = t.compared, t.why, t.fix
		}
	}
	return w
}

var (
	keepFewerRows     = fault.Do("To shorten it, keep fewer rows, as with a lower OUTBOXD_PURGE_AFTER.")
	purgeContinuously = fault.Do("To shorten it, let OUTBOXD_PURGE_AFTER delete the old rows.")
)

func (f *forecaster) workFor(g *gap, table string, rows int64) work {
	all := func(why string, fix fault.Advice) work { return work{all: rows, compared: rows, why: why, fix: fix} }
	switch rules := &g.rules.Evidence; {
	case f.cfg.HasPatterns():
		return all("OUTBOXD_TABLES has a pattern", keepFewerRows)
	case !f.diagnosis.state.CountsAllRows() || f.diagnosis.hasSkippedLog():
		return all("the checkpoint has not counted all the rows that were read", fault.Do("That ends with the next recovery."))
	case g.audit.LacksKeys(table):
		return all(table+" has neither an integer id nor a creation time", keepFewerRows)
	case !rules.MayFollowSkimmed(g.tables[table], routing.CountedColumns(f.cfg)(g.tables[table]).ID):
		return all("OUTBOXD_SNAPSHOT_ORDER_BY begins with neither the id, the creation time nor a counter of "+table, keepFewerRows)
	case !f.isPurged(g) && 2*rows < f.diagnosis.state.RowsRead(table): // the estimate is too rough to show fewer deletions
		return all("something other than outboxd deletes rows of "+table, purgeContinuously)
	}

	w := work{all: rows, compared: min(rows, evidence.RecentRows)}
	if !f.isPurged(g) {
		return w
	}
	span, uneven := f.diagnosis.state.WidestSpan(table, rows)
	w.compared = min(rows, w.compared+span)
	w.why, w.fix = "the checkpoint counts that many rows of "+table+" as one range, which purging leaves incomplete", keepFewerRows
	switch {
	case f.cfg.Maintenance.PurgeAfter == nil:
		w.fix = purgeContinuously
	case uneven:
		w.fix = fault.Do("That is normal after an upgrade from 0.6.0 or earlier, and ends once the rows from before it have been purged.")
	}
	return w
}

func (f *forecaster) isPurged(g *gap) bool {
	return f.cfg.Maintenance.PurgeAfter != nil || g.audit.WasPurged()
}

// addCost reports a recovery that would be slow, or would not fit in the temporary directory.
func (f *forecaster) addCost(ctx context.Context, g *gap, w work) {
	if w.all >= slowRows && w.compared < w.all && f.isPurged(g) {
		isCompacted := func(topic string) bool { return f.Kafka.Cleanup(ctx, topic) == compare.Compacting }
		if i := slices.IndexFunc(f.topics, isCompacted); i >= 0 {
			w.compared, w.why, w.fix = w.all, fmt.Sprintf("topic %q is compacted", f.topics[i]), keepFewerRows
		}
	}

	needed := w.compared * spill.BytesPerRow
	if free, known := spill.Room(os.TempDir()); known && free < needed {
		f.found.add(fault.Do("Set TMPDIR to a directory with that much room, on a disk."),
			"it needs up to %d MB of temporary files, and %s has %d MB free", needed/1e6+1, os.TempDir(), free/1e6)
	}
	if w.compared >= slowRows {
		f.slow = Obstacle{Advice: w.fix, Found: fmt.Sprintf("it would compare about %.1f million rows with Kafka, using up to %d MB of temporary files, because %s",
			float64(w.compared)/1e6, needed/1e6, w.why)}
	}
}
