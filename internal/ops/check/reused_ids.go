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

// checkReusedIDs reports the tables whose next row would stop publishing, because it gets the id of a published event.
func checkReusedIDs(ctx context.Context, c *config.Config, db database.Database, saved checkpoint.Checkpoint, tables []*source.Table) (results []preflight.Result) {
	mysql, ok := db.(database.MySQL)                           // only its log shows DDL
	if !ok || c.PublishesReusedIDs() || saved.Refused != nil { // checkpointResult reports a stop
		return nil
	}
	state, _ := evidence.Load(saved) // it is usable despite an error
	for _, t := range tables {
		if !mysql.CounterMayBeReset(saved.Position, t) {
			continue
		}
		column, highest := routing.PublishedIDColumn(c, t), state.HighestID(t.String())
		if column == "" || highest == 0 {
			continue
		}
		counters, err := db.IDCounters(ctx, []database.IDColumn{{Table: t, Name: column}})
		if err != nil {
			return append(results, preflight.Failed(reusedIDsCheck, err))
		}
		if counter := counters[0]; counter.IsBehind(highest) {
			results = append(results, preflight.Fail(reusedIDsCheck,
				fmt.Sprintf("the ids of %s have gone back to %d, and those up to %d were already published, so its next event would stop publishing", t, counter.Reached, highest),
				fault.SQL("Before the application writes again, run this once as the table's owner:", counter.Raise(highest)+";"),
				reusedids.PublishFix))
		}
	}
	return results
}

const reusedIDsCheck = "table.ids"
