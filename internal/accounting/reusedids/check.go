package reusedids

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// Checker compares the id counters with the published ids. It changes nothing.
type Checker struct {
	Config *config.Config
	Log    *zap.Logger
	State  *evidence.State // of the checkpoint
	DB     interface {
		database.TableReader
		database.LogReader
	}
	Lister func(table string) (database.TableReader, error) // returns a database that has only one of the tables
	Kafka  collect.Topics

	// Patient permits reading whole topics if the checkpoint has no tally to say where the unsaved records begin.
	Patient bool
}

// CheckPosition is for a position that is valid on another server than the one on which it was saved. It returns a fault
// with the code diverged if that server lacks events that were published after the position, and new rows get their
// ids. Any other error means that it cannot tell.
func (c *Checker) CheckPosition(ctx context.Context, at source.Position) error {
	// Exactly-once delivery commits no event without its checkpoint.
	if !c.Config.PublishesToKafka() || c.Config.PublishesReusedIDs() || c.Config.Delivery == config.ExactlyOnce {
		return nil
	}
	definitions := map[string]*source.Table{}
	noRows := database.Listing{Where: "1 = 0", Columns: collect.Columns(c.Config, func(t *source.Table) { definitions[t.String()] = t })}
	if err := c.DB.List(ctx, noRows, func([]database.Listed) error { return nil }); err != nil {
		return err
	}
	tables, err := c.readCounters(ctx, definitions)
	if err != nil {
		return err
	}
	if err := c.readUnsaved(ctx, tables, nil); err != nil {
		return err
	}
	logErr := c.matchWithLog(ctx, tables, at)    // reported last, because the counters may decide without the log
	if errors.Is(logErr, database.ErrAdvanced) { // an instance has passed this check, and is publishing
		return nil
	}
	if err := c.findRowsAhead(ctx, tables); err != nil {
		return err
	}

	var rewound, doubted Rewound // the former stop the start, and the latter get a warning
	var reused []string
	for _, t := range tables {
		if n, first := t.reusedIDs(); n > 0 {
			reused = append(reused, fmt.Sprintf(
				"%d new rows of %s have the id of a different event in Kafka, such as %d, so consumers that deduplicate will ignore them", n, t.name, first))
		}
		// If the counter cannot be read, Reached is the highest id in the table or the log. That says little if the table
		// is empty or has lost its last saved row, as when rows are deleted, or if the log could not be read.
		counterUnknown := t.Hidden && (t.Reached < max(t.saved, 1) || logErr != nil)
		if t.hasOtherProducer || counterUnknown {
			doubted.add(t, t.highestWithoutRow())
		} else {
			rewound.add(t, t.highestWithoutRow())
		}
	}
	doubted.warn(c.Log)
	if len(reused)+len(rewound.Found) > 0 {
		return c.divergedError(reused, rewound)
	}
	if logErr != nil { // not wrapped, because a fault of the scan must not pass for this function's
		return errors.New("read the log: " + logErr.Error())
	}
	return nil
}

func (c *Checker) divergedError(reused []string, rewound Rewound) error {
	var reasons, relayLog fault.Advice
	for _, found := range slices.Concat(reused, rewound.Found) {
		reasons = fault.Join(reasons, fault.Detail("%s.", found))
	}
	if c.Config.Source.MySQL() {
		relayLog = fault.Do("If this server is still applying its relay log (SHOW REPLICA STATUS), wait and start again.")
	}
	return fault.New(fault.CodeDiverged, fault.ExitPosition, nil, cmdline.DatabaseIsBehind, reasons,
		fault.Risk("The events that it has lost stay in Kafka."),
		relayLog, rewound.Fix(), fault.Run("To continue on this server, run this command, which publishes the events that Kafka lacks:", "outboxd recover"), PublishFix)
}

// Findings are what a recovery has learned from comparing the tables with Kafka.
type Findings struct {
	Tables   map[string]*source.Table
	TablesOf map[string]map[string]bool // by topic, the tables whose rows go there

	MayHaveLostRows bool // events are, or may be, missing from the database
	AnyErased       bool // an erasure excuses some absent rows, which a restore may have undone too
	OtherServer     bool // the server is not the checkpoint's, or has another history
	RepeatsIDs      bool // a table has a delivered row and another one with the same id

	Renumbered map[string]int64 // Reused.From; those tables' statements raise their counters too
}

// readPublished returns the counters of the tables, and after a change of the server their unsaved records.
func (c *Checker) readPublished(ctx context.Context, found Findings) ([]*numberedTable, error) {
	tables, err := c.readCounters(ctx, found.Tables)
	if err != nil || !found.OtherServer {
		return tables, err
	}
	err = c.readUnsaved(ctx, tables, found.TablesOf)
	if fault.Is(err, fault.CodeGrantMissing) { // for a topic that the recovery does not need otherwise
		WarnUnchecked(c.Log, err)
		return tables, nil
	}
	return tables, err
}

// FindRewound returns the counters that an operator must raise before a recovery.
//
// A published id above the counter does not show by itself that the database has gone back. A purge also leaves a table
// without its highest id, which matters if the user may not read the counter, and another producer also writes records
// that have no row. So the saved ids count only with MayHaveLostRows, and the unsaved records only with OtherServer.
// With AnyErased alone, they count against a counter that is certainly behind them.
func (c *Checker) FindRewound(ctx context.Context, found Findings) (rewound Rewound, _ error) {
	if !found.MayHaveLostRows && !found.AnyErased && !found.OtherServer {
		return rewound, nil
	}
	tables, err := c.readPublished(ctx, found)
	if err != nil {
		return rewound, err
	}
	tables = slices.DeleteFunc(tables, func(t *numberedTable) bool { return found.Renumbered[t.name] > 0 })
	if err := c.findRowsAhead(ctx, tables); err != nil {
		return rewound, err
	}

	var doubted Rewound
	for _, t := range tables {
		// Ordinarily, an unsaved record counts only if its row is gone.
		saved, undone := int64(0), t.highestWithoutRow()
		if found.MayHaveLostRows { // even an id that has a row counts, because a restore may copy rows without their counter
			saved, undone = t.saved, t.highestUndone()
		} else if found.AnyErased && t.isCertainlyBehind(t.saved) {
			saved = t.saved
		}
		if t.hasOtherProducer { // only the saved ids are certainly ours
			rewound.add(t, saved)
			doubted.add(t, undone)
		} else {
			rewound.add(t, max(saved, undone))
		}
	}
	doubted.warn(c.Log)
	return rewound, nil
}

// WarnUnchecked logs an error that has kept the ids from being compared with the published ones.
func WarnUnchecked(log *zap.Logger, err error) {
	log.Warn("the server has changed, and it is unknown whether its ids have gone back", zap.Error(err),
		zap.String("fix", "If the failover may have lost commits, raise the table's id counter above the highest id in Kafka."))
}

// Rewound describes the counters that may be behind the published ids.
type Rewound struct {
	Found      []string // a clause for each table
	Statements []string // that raise the counters
	// Certain means that a counter is seen to be behind, and nothing suggests that the ids come from another one.
	Certain bool
	// Published has the highest published id of each of those tables.
	Published  map[string]int64
	otherSteps fault.Advice
}

// RaiseCounters introduces Rewound.Statements. It says "once" because MySQL's statement could lower the counter if it ran
// again later, after newer rows were deleted.
const RaiseCounters = "First, so that new rows do not get the ids of published events, run this once as the table's owner, before the application writes again:"

// Fix returns the steps that raise the counters.
func (r *Rewound) Fix() fault.Advice {
	if len(r.Statements) == 0 {
		return r.otherSteps
	}
	return fault.Join(fault.SQL(RaiseCounters, r.Statements...), r.otherSteps)
}

func (r *Rewound) add(t *numberedTable, published int64) {
	if published <= t.Reached {
		return
	}
	if r.Published == nil {
		r.Published = map[string]int64{}
	}
	r.Published[t.name] = published
	r.Certain = r.Certain || t.isCertainlyBehind(published)
	r.Found = append(r.Found, fmt.Sprintf(
		"%s has published ids up to %d, but may have gone back to %d: consumers that deduplicate would ignore new events with the ids in between",
		t.name, published, t.Reached))
	if t.Raise != nil {
		r.Statements = append(r.Statements, t.Raise(published)+";")
	}
	if t.Raise == nil || t.rowAhead > 0 { // a row above the column's counter suggests that the ids come from another one
		r.otherSteps = fault.Join(r.otherSteps,
			fault.Do("If the application takes the ids of %s from a counter in the database, first raise that above %d.", t.name, published))
	}
}

// warn logs counters that are behind some records, where that may have a harmless cause.
func (r *Rewound) warn(log *zap.Logger) {
	if len(r.Found) > 0 {
		log.Warn("the server has changed, and Kafka has higher ids than the table: a failover undid their events, unless they are another producer's or their rows were deleted",
			zap.Strings("found", r.Found), zap.Stringer("fix", r.Fix()))
	}
}
