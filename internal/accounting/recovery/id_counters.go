package recovery

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/base/advice"
	"github.com/outboxd/outboxd/internal/base/message"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/contract/capability"
	"github.com/outboxd/outboxd/internal/routing"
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

// RaiseCounters introduces the statements of Report.Statements. MySQL's sets the counter, and so would lower one that
// has moved on since, if its rows were deleted.
const RaiseCounters = "First, so that new rows do not get the ids of published events, run this once as the table's owner, before the application writes again:"

func (c *rewoundCounters) fix() advice.Advice {
	if len(c.statements) == 0 {
		return c.otherSteps
	}
	return advice.Join(advice.SQL(RaiseCounters, c.statements...), c.otherSteps)
}

// add adds a table if its counter is behind the id published.
func (c *rewoundCounters) add(t *numberedTable, published int64) {
	if published <= t.Reached {
		return
	}
	c.found = append(c.found, fmt.Sprintf(
		"%s has published ids up to %d, but may have gone back to %d: consumers that deduplicate would ignore new events with the ids in between",
		t.name, published, t.Reached))
	if t.Raise != nil {
		c.statements = append(c.statements, t.Raise(published)+";")
	}
	if t.Raise == nil || t.rowAhead > 0 {
		c.otherSteps = advice.Join(c.otherSteps,
			advice.Do("If the application takes the ids of %s from a counter in the database, first raise that above %d.", t.name, published))
	}
}

// A numberedTable is a table with integer ids.
type numberedTable struct {
	capability.IDCounter
	name  string
	saved int64 // the highest id before the checkpoint, or 0

	// readUnsaved sets these.
	unsaved []unsavedRecord // sorted by id
	shared  bool            // some of those may be another producer's

	// rowAhead is the highest published id that has a row although the counter has not reached it, or 0. The
	// application then draws its ids elsewhere, unless the rows were copied without their counter. findRowsAhead sets it.
	rowAhead int64
}

// passed returns the highest id that the table is known to have had on this server or before the checkpoint.
func (t *numberedTable) passed() int64 { return max(t.saved, t.Reached) }

// readCounters returns those of the tables that have integer ids, sorted by name.
func (r *recoverer) readCounters(ctx context.Context, tables map[string]*source.Table) (numbered []*numberedTable, _ error) {
	var columns []capability.IDColumn
	for _, name := range slices.Sorted(maps.Keys(tables)) {
		t := tables[name]
		id := routing.CountedColumns(r.cfg)(t).ID
		if i := t.Column(id); i >= 0 && t.Columns[i].Kind == source.Number {
			columns = append(columns, capability.IDColumn{Table: t, Name: id})
		}
	}
	if len(columns) == 0 {
		return nil, nil
	}
	counters, err := r.Capabilities.IDCounters(ctx, columns)
	for i, counter := range counters {
		name := columns[i].Table.String()
		numbered = append(numbered, &numberedTable{IDCounter: counter, name: name, saved: r.state.HighestID(name)})
	}
	return numbered, command.DatabaseError(err)
}

// findRewoundCounters compares the counters with the highest published ids, for a recovery. The tally has those up to
// the checkpoint, and the unsaved records have the later ones.
//
// Neither shows by itself that the database has gone back. A purge also leaves a table without its highest id, which
// matters if the user may not read the counter, and another producer also writes records that have no row. So the tally
// counts only if events are missing from the database, and the records only if the server is not the checkpoint's.
func (r *recoverer) findRewoundCounters(ctx context.Context, g *gapSearch) (rewound rewoundCounters, _ error) {
	if r.forecasting {
		return rewound, nil
	}
	mayHaveLostRows := r.hasOtherHistory(g) || len(g.losses.obstacles) > 0
	otherServer := r.hasOtherHistory(g) || r.Capabilities.ServerChanged(r.intent.Lost)
	if !mayHaveLostRows && !otherServer {
		return rewound, nil
	}
	tables, err := r.readCounters(ctx, g.tables)
	if err != nil {
		return rewound, err
	}
	if otherServer {
		err := r.readUnsaved(ctx, tables, g.tablesOf)
		if fault.Is(err, fault.CodeGrantMissing) { // for a topic that the recovery does not need otherwise
			WarnOfUncheckedIDs(r.log, err)
		} else if err != nil {
			return rewound, err
		}
	}
	if err := r.findRowsAhead(ctx, tables); err != nil {
		return rewound, err
	}

	var doubted rewoundCounters
	for _, t := range tables {
		published, undone := int64(0), t.highestWithoutRow()
		if mayHaveLostRows { // rows that were copied without their counter must not vouch for it
			published, undone = t.saved, t.highestUndone()
		}
		if t.shared {
			doubted.add(t, undone)
		} else {
			published = max(published, undone)
		}
		rewound.add(t, published)
	}
	doubted.warn(r.log)
	return rewound, nil
}

// warn logs counters that are behind some records, where that may have a harmless cause.
func (c *rewoundCounters) warn(log *zap.Logger) {
	if len(c.found) > 0 {
		log.Warn("the server has changed, and Kafka has higher ids than the table: a failover undid their events, unless they are another producer's or their rows were deleted",
			zap.Strings("found", c.found), zap.Stringer("fix", c.fix()))
	}
}

// WarnOfUncheckedIDs logs an error that has kept the ids from being compared with the published ones.
func WarnOfUncheckedIDs(log *zap.Logger, err error) {
	log.Warn("the server has changed, and it is unknown whether its ids have gone back", zap.Error(err),
		zap.String("fix", "If the failover may have lost commits, raise the table's id counter above the highest id in Kafka."))
}

// CheckIDs is for a checkpoint that is valid on another server than the one on which it was saved. It returns a fault
// with the code diverged if that server lacks events that were published after the checkpoint, and new rows get their
// ids. Any other error means that it cannot tell. It changes nothing.
func CheckIDs(ctx context.Context, c *config.Config, conn Connector, saved checkpoint.Checkpoint, log *zap.Logger) error {
	r := newRecoverer(c, conn, Options{automatic: true}, log)
	if err := r.resetDiagnosis(command.StoreContents{Checkpoint: saved, Saved: true}); err != nil {
		return err
	}
	return r.checkIDs(ctx)
}

// checkIDs implements CheckIDs.
//
// Say that the checkpoint is after id 3, and Kafka has 4 to 60 too. After a clean promotion the log has those rows,
// even if the application has updated or deleted them. Otherwise the counter is below 60, or the log has other rows
// with these ids.
func (r *recoverer) checkIDs(ctx context.Context) error {
	if !r.cfg.PublishesToKafka() || r.cfg.Delivery == config.ExactlyOnce { // the latter commits no event without its checkpoint
		return nil
	}
	definitions := map[string]*source.Table{}
	noRows := source.Listing{Where: "1 = 0", Columns: collect.Columns(r.cfg, func(t *source.Table) { definitions[t.String()] = t })}
	if err := r.DB.List(ctx, noRows, func([]source.Listed) error { return nil }); err != nil {
		return err
	}
	tables, err := r.readCounters(ctx, definitions)
	if err != nil {
		return err
	}
	if err := r.readUnsaved(ctx, tables, nil); err != nil {
		return err
	}
	logErr := r.matchWithLog(ctx, tables)
	if errors.Is(logErr, source.ErrAdvanced) { // an instance has passed this check, and is publishing
		return nil
	}
	if err := r.findRowsAhead(ctx, tables); err != nil {
		return err
	}

	var rewound, doubted rewoundCounters
	var reused []string
	for _, t := range tables {
		if n, first := t.reusedIDs(); n > 0 {
			reused = append(reused, fmt.Sprintf(
				"%d new rows of %s have the id of a different event in Kafka, such as %d, so consumers that deduplicate will ignore them", n, t.name, first))
		}
		// A hidden counter is known only by the rows that the table has kept.
		counterUnknown := t.Hidden && (t.Reached < max(t.saved, 1) || logErr != nil)
		if t.shared || counterUnknown {
			doubted.add(t, t.highestWithoutRow())
		} else {
			rewound.add(t, t.highestWithoutRow())
		}
	}
	doubted.warn(r.log)
	if len(reused)+len(rewound.found) == 0 {
		if logErr != nil { // a fault of the scan must not pass for this function's
			return errors.New("read the log: " + logErr.Error())
		}
		return nil
	}

	var reasons, relayLog advice.Advice
	for _, found := range slices.Concat(reused, rewound.found) {
		reasons = advice.Join(reasons, advice.Detail("Reason: %s.", found))
	}
	if r.cfg.Source.MySQL() {
		relayLog = advice.Do("If this server is still applying its relay log (SHOW REPLICA STATUS), wait and start again.")
	}
	return message.Position(fault.CodeDiverged, nil, "the server has changed, and lacks events that were published after the checkpoint", reasons,
		advice.Risk("Those events stay in Kafka. Consumers may discard new events that get their ids."),
		relayLog, rewound.fix(), advice.Run("To continue on this server, run:", "outboxd recover"))
}
