package recovery

import (
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/sortkey"
	"github.com/outboxd/outboxd/source/tenant"
)

// A mode is what differs between the command, an automatic recovery and a forecast, in the steps that they share.
type mode struct {
	// confirmed means that an operator confirms the plan. It may then repair the publication, and go ahead despite the
	// unattendedObstacles.
	confirmed bool
	// repairsEarlier means that events which went missing before the lost position are published too. Finding those
	// takes all rows and records.
	repairsEarlier bool
	// reportsSteps means that Options.Progress feeds an instance's status, which names every step.
	reportsSteps bool
	// rehearsal means that the position is intact, and the plan only shows what would happen if no log were left.
	rehearsal bool
}

var (
	commandMode   = mode{confirmed: true, repairsEarlier: true}
	automaticMode = mode{reportsSteps: true}
	forecastMode  = mode{rehearsal: true}
)

// A job is what every step is given. It holds none of their results.
type job struct {
	Connector
	Options
	mode mode
	cfg  *config.Config
	log  *zap.Logger

	previews  bool                // the current plan is made without the lease, and will not be carried out
	onWaiting func(holder string) // may be nil
	borrowed  bool                // an instance has lent the lease, so one is known to run
}

// reportStep reports the start of a step.
func (j *job) reportStep(step string) {
	if j.mode.reportsSteps {
		j.Progress(step, 0, 0)
	}
}

// sortKey returns what the database sorts a table's rows by.
func (j *job) sortKey(table string) sortkey.Key { return j.DB.SortKeys().Get(table) }

// entryOf returns a table's entry: the pattern that it matches, or else its own name.
func (j *job) entryOf(table string) string {
	i := slices.IndexFunc(j.cfg.Tables, func(t config.Table) bool {
		return t.IsPattern() && t.Matches(tenant.Split(table))
	})
	if i < 0 {
		return table
	}
	return j.cfg.Tables[i].String()
}

// takeBypassReport reports whether a scan of the log has met a change that can add rows without logging them, such as a
// RENAME TABLE that swaps in a filled table. Each call covers only the scans since the previous call.
func (j *job) takeBypassReport() bool {
	reports := j.DB.TakeStarts() // the source returns each report only once
	return slices.ContainsFunc(reports, func(s database.TableStart) bool {
		return evidence.Started(s).MayHaveBypassedLog()
	})
}

// describeApplication says how the user's application writes the tables, which helps to tell whether it deletes rows.
// savedAt is the time of the lost position. The tables must have been listed.
func (j *job) describeApplication(savedAt time.Time) evidence.Application {
	return evidence.Application{
		SavedAt: savedAt,
		Entries: len(j.cfg.Tables),
		EntryOf: j.entryOf,
		IDsInOrder: func(table string) bool {
			// A table whose ids come from pools, and so are out of order, is sorted by a time instead.
			basis := j.sortKey(table).Basis
			return basis != sortkey.Time && basis != sortkey.TransactionStart
		},
	}
}
