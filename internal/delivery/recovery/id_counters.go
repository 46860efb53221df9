package recovery

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/outboxd/outboxd/internal/base/advice"
	"github.com/outboxd/outboxd/internal/contract/capability"
	"github.com/outboxd/outboxd/internal/wiring/command"
	"github.com/outboxd/outboxd/internal/wiring/components"
	"github.com/outboxd/outboxd/source"
)

// rewoundCounters are the id counters that may be behind the published ids.
//
// Say that the ids 1 to 60 are published, and a backup with 1 to 3 is restored. No row is missing from Kafka, and none
// has reused an id. But the next row gets the id 4, and consumers that deduplicate will ignore its event.
type rewoundCounters struct {
	found      []string // a clause for each table
	statements []string // that raise the counters
	otherSteps advice.Advice
}

// RaiseCounters introduces the statements of Report.Statements.
const RaiseCounters = "First, so that new rows do not get the ids of published events, run this as the table's owner:"

func (c rewoundCounters) fix() advice.Advice {
	if len(c.statements) == 0 {
		return c.otherSteps
	}
	return advice.Join(advice.SQL(RaiseCounters, c.statements...), c.otherSteps)
}

// maxIDStep is the widest average gap between a table's ids that is allowed for. If the records without a row are too
// few to lead from the known ids to their highest, that one is another producer's. A counter that followed it could
// collide with that producer, or overflow its column.
const maxIDStep = 100

// findRewoundCounters compares the counters with the highest published ids. The tally has those up to the checkpoint,
// and the records without a row have the later ones.
//
// Neither shows by itself that the database has gone back. A purge also leaves a table without its highest id, which
// matters if the user may not read the counter, and another producer also writes records that have no row. So the tally
// counts only if events are missing from the database, and the records only if the server is not the checkpoint's.
func (r *recoverer) findRewoundCounters(ctx context.Context, g *gapSearch) (rewound rewoundCounters, _ error) {
	if r.forecasting {
		return rewound, nil
	}
	otherHistory := r.hasOtherHistory(g)
	mayHaveLostRows := otherHistory || len(g.losses.obstacles) > 0
	unsaved := r.highestUnsavedIDs(g)

	var columns []capability.IDColumn
	for _, name := range slices.Sorted(maps.Keys(g.tables)) {
		t := g.tables[name]
		id := components.CountedColumns(r.cfg)(t).ID
		i := t.Column(id)
		isNumbered := i >= 0 && t.Columns[i].Kind == source.Number
		if isNumbered && (unsaved[name] > 0 || (mayHaveLostRows && r.state.HighestID(name) > 0)) {
			columns = append(columns, capability.IDColumn{Table: t, Name: id})
		}
	}
	if len(columns) == 0 {
		return rewound, nil
	}
	counters, promoted, err := r.idCounters(ctx, r.intent.Lost, columns)
	if err != nil {
		return rewound, command.Unreachable(err, command.DatabaseUnreachable, command.DatabaseFix)
	}

	for i, counter := range counters {
		name := columns[i].Table.String()
		var published int64
		if mayHaveLostRows {
			published = r.state.HighestID(name)
		}
		isNear := unsaved[name]-max(r.state.HighestID(name), counter.Reached) <= maxIDStep*g.Extra.Count
		if (otherHistory || promoted) && isNear {
			published = max(published, unsaved[name])
		}
		if published > counter.Reached {
			rewound.add(name, counter, published)
		}
	}
	return rewound, nil
}

func (c *rewoundCounters) add(table string, counter capability.IDCounter, published int64) {
	c.found = append(c.found, fmt.Sprintf(
		"%s has published ids up to %d, but may have gone back to %d: consumers that deduplicate would ignore new events with the ids in between",
		table, published, counter.Reached))
	if counter.Raise == nil {
		c.otherSteps = advice.Join(c.otherSteps,
			advice.Do("If the application takes the ids of %s from a counter in the database, first raise that above %d.", table, published))
		return
	}
	c.statements = append(c.statements, counter.Raise(published)+";")
}

// highestUnsavedIDs returns, by table, the highest id of a record without a row, if it is beyond the tally. A record
// does not name its table, so of those that share its topic, it counts for the one with the highest ids.
func (r *recoverer) highestUnsavedIDs(g *gapSearch) map[string]int64 {
	highest := map[string]int64{}
	for topic, tables := range g.tablesOf {
		table := slices.MaxFunc(slices.Sorted(maps.Keys(tables)), func(a, b string) int {
			return cmp.Compare(r.state.HighestID(a), r.state.HighestID(b))
		})
		if id := g.HighestExtra[topic]; id > r.state.HighestID(table) {
			highest[table] = max(highest[table], id)
		}
	}
	return highest
}
