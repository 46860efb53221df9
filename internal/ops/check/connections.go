package check

import (
	"context"
	"errors"
	"fmt"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// checkConnections fails if the database user may open too few connections for what is configured. It warns of a limit
// that only keeps an instance from its periodic checks, and has no result for a higher one.
func checkConnections(ctx context.Context, c *config.Config, db database.Database, load checkpointLoader) []preflight.Result {
	id := "pg.connections"
	if c.Source.MySQL() {
		id = "mysql.connections"
	}
	limit, err := db.ConnectionLimit(ctx)
	gates := countTrue(c.WaitForVisibility, c.Postgres.WaitForStandby) // each has a connection of its own
	enough := database.InstanceConnections + gates
	if err != nil || limit.Allowed == 0 || limit.Allowed >= enough { // other checks report an outage
		return nil
	}

	ownLogin := countTrue(c.Maintenance.Login.URL != "") // the workers' connection may be another user's
	purging := database.InstanceConnections - ownLogin
	if c.Source.MySQL() { // a proof needs the fourth for as long as the instance runs
		purging += gates
	}
	_, err = load()
	for _, use := range []struct {
		name   string
		wanted bool
		needs  int
	}{
		{"publishing", true, 2},
		{"the snapshot", c.StartMode() == source.StartSnapshot && errors.Is(err, checkpoint.ErrNone), limit.ForSnapshot},
		{"purging", c.Maintenance.PurgeAfter != nil, purging},
		{"marking", c.Maintenance.MarkDelivered != "", limit.ForMarking - ownLogin},
	} {
		if use.wanted && limit.Allowed < use.needs {
			found := fmt.Sprintf("the user's connection limit is %d, and %s needs %d", limit.Allowed, use.name, use.needs)
			return []preflight.Result{preflight.Fail(id, found, fault.SQL("", limit.Raise))}
		}
	}
	found := fmt.Sprintf("the user's connection limit is %d, and an instance needs up to %d", limit.Allowed, enough)
	return []preflight.Result{preflight.Warn(id, found, fault.SQL("", limit.Raise))}
}

func countTrue(conditions ...bool) (n int) {
	for _, holds := range conditions {
		if holds {
			n++
		}
	}
	return n
}
