package reusedids

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/tenant"
)

const (
	counterTimeout = time.Minute
	// doubtInterval is the least time between two lookups of a counter that only a doubtful id asks for. Ids from pools
	// raise that doubt all the time.
	doubtInterval = time.Minute
)

// Guard implements pipeline.IDGuard. It is not safe for concurrent use.
type Guard struct {
	Config *config.Config
	// Counter looks up the counter of a column.
	Counter func(context.Context, database.IDColumn) (database.IDCounter, error)

	uncounted map[*source.Table]bool // the versions of tables in which no counter feeds the published id
	nextDoubt time.Time
}

// FirstReused implements pipeline.IDGuard.
func (g *Guard) FirstReused(ctx context.Context, rows []source.Row, read *evidence.Recorder, stopped *checkpoint.Refused) (*pipeline.ReusedID, error) {
	// The counter may have been all that showed the reuse, and have been raised since. So an earlier stop stands.
	if table, id, ok := StoppedAt(stopped); ok {
		if i := g.indexOf(rows, table, id); i >= 0 {
			return g.stop(i, rows[i].Table, id, read.HighestID(table)), nil
		}
	}
	for _, suspect := range read.Suspects(rows) {
		t := rows[suspect.Index].Table
		reused, err := g.isReused(ctx, t, suspect.IDUse)
		if err != nil {
			return nil, fmt.Errorf("look for reused ids: %w", err)
		}
		if reused {
			return g.stop(suspect.Index, t, suspect.ID, suspect.Highest), nil
		}
	}
	return nil, nil
}

// StoppedAt returns the row at which a checkpoint has stopped because of its id. refused may be nil.
func StoppedAt(refused *checkpoint.Refused) (table string, id int64, ok bool) {
	if !refused.HasReusedID() {
		return "", 0, false
	}
	// Release 0.9.0 stores TABLE:ID.
	id, err := strconv.ParseInt(strings.TrimPrefix(refused.ID, refused.Table+":"), 10, 64)
	return refused.Table, id, err == nil
}

func (g *Guard) indexOf(rows []source.Row, table string, id int64) int {
	var previous *source.Table
	column, text := -1, strconv.FormatInt(id, 10)
	for i := range rows {
		if t := rows[i].Table; t != previous {
			previous, column = t, -1
			if t.String() == table {
				column = t.Column(routing.PublishedIDColumn(g.Config, t))
			}
		}
		if column >= 0 && string(rows[i].Values[column].Data) == text {
			return i
		}
	}
	return -1
}

// isReused decides about a new event whose id is not above the published ones.
//
// If the id was certainly read, the counter's value does not matter: it has moved on if the connector lags. Any other id
// may be that of a late commit, or come from a pool, unless the counter itself is behind, or would have given it out an
// hour ago.
func (g *Guard) isReused(ctx context.Context, t *source.Table, use evidence.IDUse) (bool, error) {
	isDoubt := use.Overlap != evidence.IDTaken && !use.AfterDDL
	if g.uncounted[t] || (isDoubt && time.Now().Before(g.nextDoubt)) {
		return false, nil
	}
	var counter database.IDCounter
	if column := routing.PublishedIDColumn(g.Config, t); column != "" {
		ctx, cancel := context.WithTimeout(ctx, counterTimeout)
		defer cancel()
		var err error
		if counter, err = g.Counter(ctx, database.IDColumn{Table: t, Name: column, WithoutRows: true}); err != nil {
			return false, err
		}
	}

	switch {
	case !counter.Exists():
		if g.uncounted == nil || len(g.uncounted) > 2*tenant.Limit {
			g.uncounted = map[*source.Table]bool{}
		}
		g.uncounted[t] = true
		return false, nil
	case use.Overlap == evidence.IDTaken, use.Overlap == evidence.IDRewound && !counter.Pooled:
		return true, nil
	case use.ID <= counter.Reached && (counter.IsBehind(use.Next) || (use.Settled && g.givesEveryID(counter))):
		return true, nil
	}
	g.nextDoubt = time.Now().Add(doubtInterval)
	return false, nil
}

// givesEveryID reports whether a counter that has reached an id has given it out by itself, just before the insert.
// MySQL's also follows the ids that an application chooses.
func (g *Guard) givesEveryID(counter database.IDCounter) bool {
	return !counter.Pooled && !g.Config.Source.MySQL()
}

func (g *Guard) stop(index int, t *source.Table, id, highest int64) *pipeline.ReusedID {
	var newIDs fault.Advice
	if g.Config.PublishesToKafka() {
		newIDs = NewIDsFix
	}
	return &pipeline.ReusedID{
		Index: index,
		ID:    strconv.FormatInt(id, 10),
		Fault: fault.New(fault.CodeEventRefused, fault.ExitRefused, nil, cmdline.DatabaseIsBehind,
			fault.Detail("A new event of %s has the id %d, but ids up to %d were already published. Emptying the table or setting its id counter back has that effect too.", t, id, highest),
			fault.Detail("Consumers that deduplicate by id would discard the new events."),
			fault.Risk("Nothing is lost while the table keeps their rows. The new events have not been published."),
			newIDs, PublishFix),
	}
}

// The two ways on after ids were reused.
var (
	NewIDsFix  = fault.Run("To give the new events new ids, run this command, and then the steps that it prints:", "outboxd recover")
	PublishFix = fault.Do("If no consumer remembers the earlier ids, as in a test system, set OUTBOXD_ON_REUSED_IDS=publish instead.")
)
