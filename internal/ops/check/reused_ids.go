package check

import (
	"context"
	"fmt"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/reusedids"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// checkReusedIDs reports the tables whose next row would stop publishing, because it gets the id of a published event,
// and those in which that could go unnoticed.
func checkReusedIDs(ctx context.Context, c *config.Config, db database.Database, saved checkpoint.Checkpoint, tables []*source.Table) (results []preflight.Result) {
	if c.PublishesReusedIDs() || saved.Refused != nil { // checkpointResult reports a stop
		return nil
	}
	state, _ := evidence.Load(saved) // it is usable despite an error
	mysql, isMySQL := db.(database.MySQL)
	// A counter that is merely behind may be one that the application does not use.
	mayBeReset := func(t *source.Table) bool {
		return state.IDsHaveGoneBack(t.String()) || (isMySQL && mysql.CounterMayBeReset(saved.Position, t))
	}
	var columns []database.IDColumn
	for _, t := range tables {
		// Postgres may hide a sequence. Tenants share their grants, so they are not worth a statement each.
		mayBeHidden := !isMySQL && !c.IsTenant(t.String())
		if column := routing.PublishedIDColumn(c, t); column != "" && state.HighestID(t.String()) > 0 && (mayBeHidden || mayBeReset(t)) {
			columns = append(columns, database.IDColumn{Table: t, Name: column, WithoutRows: true})
		}
	}
	if len(columns) == 0 {
		return nil
	}
	counters, err := db.IDCounters(ctx, columns)
	if err != nil {
		return []preflight.Result{preflight.Failed(reusedIDsCheck, err)}
	}

	for i, counter := range counters {
		t := columns[i].Table
		switch highest := state.HighestID(t.String()); {
		case mayBeReset(t) && counter.IsBehind(highest):
			results = append(results, preflight.Fail(reusedIDsCheck,
				fmt.Sprintf("the ids of %s have gone back to %d, and those up to %d were already published, so its next event would stop publishing", t, counter.Reached, highest),
				fault.SQL("Before the application writes again, run this once as the table's owner:", counter.Raise(highest)+";"),
				reusedids.PublishFix))
		case counter.Grant != "":
			results = append(results, preflight.Warn(reusedIDsCheck,
				fmt.Sprintf("the user may not read the sequence of %s, so if that is set back, new events can be published under old ids", t),
				fault.SQL("As its owner, run:", counter.Grant+";")))
		}
	}
	return results
}

const reusedIDsCheck = "table.ids"
