package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// An executor takes the last step, which is the only one that changes anything.
type executor struct {
	*job
	gap        *gap
	lease      database.Lease
	report     *Report // receives the result
	reason     string  // for the audit log
	recoveries int64   // the length of the streak with this one; `outboxd recover` ends a streak by storing 0

	deleted deletedTopics
	loaded  checkpoint.Checkpoint // as it was before the plan, for restoreTopics to go back to

	undone   bool // the intent was replaced by the earlier checkpoint again
	finished bool // the saved position is usable

	result checkpoint.Checkpoint // as the engine has left it
}

// execute carries out a confirmed plan:
//
//  1. It saves the intent in place of the checkpoint's position. After a crash at any later point, no engine mistakes
//     the checkpoint for a usable one, and the next attempt compares again. It then restores any deleted topics.
//  2. If none of the old log is left, it replaces the slot, and adds the new slot's position to the intent.
//  3. If some missing events go ahead of parked ones, it publishes those.
//  4. It publishes the missing events through an ordinary engine, which ends by saving a usable position.
//  5. It closes the ledger's gaps.
func (e *executor) execute(ctx context.Context) error {
	if err := e.requireAheadTopics(); err != nil {
		return err
	}
	g := e.gap
	g.intent.Automatic = !e.mode.confirmed
	g.intent.Command = ""
	if e.Choices != (Choices{}) {
		g.intent.Command = e.commandWith(e.Choices)
	}
	before := g.diagnosis.stored.String()
	c := e.intentCheckpoint()
	if err := e.save(ctx, c); err != nil {
		return err
	}
	e.report.Begun = true
	if err := e.restoreTopics(ctx); err != nil {
		return err
	}

	after := fmt.Sprintf("a new position and %d missing events", g.selector.Counts.toPublish())
	command.Audit(e.log, "recover", e.cfg.Name+" in "+e.cfg.Checkpoint.String(), before, after, e.reason)

	src, err := e.newSource()
	if err != nil {
		return err
	}
	if src.Replaced {
		if err := e.replaceLog(ctx, c, src); err != nil {
			return err
		}
	}
	foundAhead, err := e.publishAhead(ctx)
	if err != nil {
		return err
	}
	if err := e.publishMissing(ctx, src); err != nil {
		return err
	}
	e.finished = true
	e.report.Vanished = max(0, g.selector.Counts.FromTable-foundAhead-src.Planned()) // deleted since the comparison
	return e.finish(ctx)
}

// replaceLog replaces the objects on the server, such as the slot, and adds the new position to the intent in c. It then
// prepares src for the rows that were committed after the comparison, but before that position.
func (e *executor) replaceLog(ctx context.Context, c checkpoint.Checkpoint, src *Source) (err error) {
	e.reportStep(StepSlot)
	if e.gap.needsOwner {
		if err := e.RepairPublication(ctx); err != nil {
			return command.DatabaseError(err)
		}
	}
	intent := e.gap.intent
	if intent.Start, err = e.DB.Restart(ctx); err != nil {
		return command.DatabaseError(err)
	}
	c.Position = intent.Position()
	if err := e.save(ctx, c); err != nil {
		return err
	}

	if src.skim != nil {
		if src.late, err = findLateRows(ctx, e.cfg, e.gap, src, intent.Start); err != nil {
			return err
		}
	}
	// Two rows that tie in their table's sort order might be published in the wrong order. The comparison has checked
	// only the rows that it saw.
	if e.gap.hasTies {
		return src.CheckOrder(ctx, intent.Start)
	}
	return nil
}

// publishMissing runs an engine on src until it ends, and reports its progress.
func (e *executor) publishMissing(ctx context.Context, src *Source) error {
	before := e.report.Published
	err := e.Publish(ctx, src, e.Store, func(delivered int64) {
		e.report.Published = before + delivered
		e.Progress(StepPublished, e.report.Published, max(e.gap.selector.Counts.toPublish(), e.report.Published))
	})
	// The application has deleted missing rows since the comparison. Only an operator may accept that loss.
	if errors.Is(err, errRowsVanished) {
		return e.leaveToOperator(ctx, err)
	}
	return err
}

// intentCheckpoint returns the checkpoint with which publishing begins. It has what the comparison has found.
func (e *executor) intentCheckpoint() checkpoint.Checkpoint {
	g, state := e.gap, e.gap.diagnosis.state
	c := g.diagnosis.stored.Checkpoint
	c.Name = e.cfg.Name
	c.Position = g.intent.Position()
	// These two describe progress from the old position.
	c.Done = checkpoint.Done{}
	c.Refused = nil
	state.Apply(
		g.selector.Result(cmp.Or(e.AcceptGapReason, e.Reason)),
		g.undone,
		evidence.Remapped{Tables: e.Mappings.Current(), AnyParked: len(c.Parked) > 0},
		evidence.Recovering{Topics: slices.Sorted(maps.Keys(g.selector.Topics)), Partitions: g.partitions, ReordersLog: g.OvertakenInLog},
		evidence.PublishingAhead(g.selector.Ahead > 0),
		e.streakNow(),
	)
	state.SaveTo(&c, e.Store)
	return c
}

// save saves c with the current time, provided that the lease is still held.
func (e *executor) save(ctx context.Context, c checkpoint.Checkpoint) error {
	if !e.lease.Valid() {
		return Interrupted(checkpoint.LeaseLost(e.lease))
	}
	c.SavedAt = time.Now().UTC()
	return command.Unreachable(e.Store.Save(ctx, c), "the checkpoint could not be saved", command.BrokersFix)
}

// finish records that the gaps are closed, once the engine has saved a usable position. A crash before that is
// harmless: the next recovery examines the gaps, and finds nothing missing.
func (e *executor) finish(ctx context.Context) error {
	c, err := command.LoadCheckpoint(ctx, e.Store, e.cfg)
	if err != nil {
		return err
	}
	e.report.Position = c.Position
	e.report.Parked = len(c.Parked)
	e.result = c
	state, err := evidence.Load(c)
	if err != nil {
		return err
	}
	tables, err := e.DB.CoveredTables(ctx, c.Position)
	if err != nil {
		return err
	}
	state.Apply(evidence.GapsClosed{Tables: tables}, e.gap.selector.Finished(), e.streakNow())
	state.SaveTo(&c, e.Store)
	return e.save(ctx, c)
}

func (e *executor) streakNow() evidence.StreakUpdated {
	return evidence.StreakUpdated{Recoveries: e.recoveries, Last: time.Now()}
}

// newSource returns the source that yields the planned rows to the engine, except for those that go Ahead.
func (e *executor) newSource() (*Source, error) {
	g := e.gap
	router, err := routing.NewRouter(e.cfg)
	if err != nil {
		return nil, err
	}
	replaced := g.noLogLeft()
	fromTable := g.selector.Counts.FromTable - g.selector.Ahead
	src := &Source{
		DB:         e.DB,
		Lease:      e.lease,
		Plan:       g.plan,
		Columns:    collect.Columns(e.cfg, func(*source.Table) {}),
		Route:      router.Route,
		Selects:    router.Selects,
		ReadTables: replaced || fromTable > 0,
		Replaced:   replaced,
		LastTx:     g.lastTx,
		addColumns: e.AddColumns,
	}
	if g.intent.Automatic { // with fewer rows than planned, the stream fails with errRowsVanished
		src.required = fromTable
	}
	if g.selector.SkimmedRows() > 0 {
		src.skim = selecting(g.selector.RowsToPublish)
	}
	return src, nil
}

// leaveToOperator changes the saved Intent so that only `outboxd recover` resumes it, and returns cause with any error
// of its own. It is called after errRowsVanished. Another automatic attempt would not see the deleted rows, so it would
// succeed and hide their loss.
func (e *executor) leaveToOperator(ctx context.Context, cause error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), command.LoadTimeout) // also during a stop
	defer cancel()
	c, err := command.LoadCheckpoint(ctx, e.Store, e.cfg)
	if err != nil {
		return errors.Join(cause, err)
	}
	intent, err := ParseIntent(c.Position)
	if err != nil {
		return errors.Join(cause, err)
	}
	intent.Automatic = false
	c.Position = intent.Position()
	c.SavedAt = time.Now().UTC()
	return errors.Join(cause, e.Store.Save(ctx, c))
}
