package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/base/advice"
	"github.com/outboxd/outboxd/internal/base/message"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/contract/fence"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/source"
)

// execute carries out a confirmed plan. This is the only part of a recovery that changes anything:
//
//  1. It saves the intent in place of the checkpoint's position. After a crash at any later point, no engine mistakes
//     the checkpoint for a usable one, and the next attempt compares again.
//  2. If none of the old log is left, it replaces the slot, and adds the new slot's position to the intent.
//  3. It publishes the missing events through an ordinary engine, which ends by saving a usable position.
//  4. It closes the ledger's gaps.
func (r *recoverer) execute(ctx context.Context, lease source.Lease, g *gapSearch) error {
	intent := g.intent
	intent.Automatic = r.automatic
	before := r.stored.String()
	c := r.intentCheckpoint(intent, g)
	if err := r.save(ctx, lease, c); err != nil {
		return err
	}
	r.result.begun = true

	total := g.selector.Counts.FromTable + g.selector.Counts.FromLog
	after := fmt.Sprintf("a new position and %d missing events", total)
	command.Audit(r.log, "recover", r.cfg.Name+" in "+r.cfg.Checkpoint.String(), before, after, r.auditReason())

	src, err := r.newSource(lease, g)
	if err != nil {
		return err
	}
	if src.Replaced {
		r.reportStep(StepSlot)
		intent.Start, err = r.restart(ctx, g.needsOwner)
		if err != nil {
			return err
		}
		c.Position = intent.Position()
		if err := r.save(ctx, lease, c); err != nil {
			return err
		}
		if src.skim != nil {
			if src.late, err = r.findLateRows(ctx, g, src, intent.Start); err != nil {
				return err
			}
		}
		// Two rows that tie in their table's sort order might be published in the wrong order. The comparison has
		// checked the rows that it saw, but more may have been committed before the new slot existed.
		if g.hasTies {
			if err := src.CheckOrder(ctx, intent.Start); err != nil {
				return err
			}
		}
	}

	if err := r.publishMissing(ctx, src, total); err != nil {
		return err
	}
	r.result.finished = true
	r.result.Vanished = max(0, g.selector.Counts.FromTable-src.Planned()) // deleted since the comparison
	return r.finish(ctx, lease, g)
}

// publishMissing runs an engine on src until it ends, and reports its progress towards total events.
func (r *recoverer) publishMissing(ctx context.Context, src *Source, total int64) error {
	err := r.Publish(ctx, src, r.Store, func(delivered int64) {
		r.result.Published = delivered
		r.Progress(StepPublished, delivered, max(total, delivered))
	})
	// The application has deleted missing rows since the comparison. Only an operator may accept that loss.
	if errors.Is(err, errRowsVanished) {
		return r.leaveToOperator(ctx, err)
	}
	return err
}

// intentCheckpoint returns the checkpoint with which publishing begins. It also updates r.state, and writes that to the
// checkpoint.
func (r *recoverer) intentCheckpoint(intent Intent, g *gapSearch) checkpoint.Checkpoint {
	c := r.stored.Checkpoint
	c.Name = r.cfg.Name
	c.Position = intent.Position()
	// These two describe progress from the old position.
	c.Done = checkpoint.Done{}
	c.Refused = nil
	r.state.Apply(
		g.selector.Result(cmp.Or(r.AcceptGapReason, r.Reason)), // what the comparison has found
		evidence.Remapped{Tables: r.Mappings.Current(), AnyParked: len(c.Parked) > 0},
		r.streakNow(), // the number of automatic recoveries in a row
	)
	r.state.SaveTo(&c, r.Store)
	return c
}

// save saves c with the current time, provided that the lease is still held.
func (r *recoverer) save(ctx context.Context, lease source.Lease, c checkpoint.Checkpoint) error {
	if !lease.Valid() {
		return Interrupted(fence.Lost(lease))
	}
	c.SavedAt = time.Now().UTC()
	return command.Unreachable(r.Store.Save(ctx, c), "the checkpoint could not be saved", command.BrokersFix)
}

// finish records that the gaps are closed, once the engine has saved a usable position. A crash before that is
// harmless: the next recovery examines the gaps, and finds nothing missing.
func (r *recoverer) finish(ctx context.Context, lease source.Lease, g *gapSearch) error {
	c, err := command.LoadCheckpoint(ctx, r.Store, r.cfg)
	if err != nil {
		return err
	}
	r.result.Position = c.Position
	r.result.Parked = len(c.Parked)
	for _, entry := range c.Parked {
		r.result.ParkedEvents += entry.Events
	}
	if err := r.closeGaps(ctx, &c, g); err != nil {
		return err
	}
	if err := r.save(ctx, lease, c); err != nil {
		return err
	}
	if err := r.settleLosses(ctx, g); err != nil {
		return err
	}

	if r.result.Vanished == 0 || r.AcceptGapReason != "" {
		return nil
	}
	return message.Failure(fault.CodeVerifyDiffers, nil,
		fmt.Sprintf("the recovery finished, but %d of the missing rows were deleted before they could be published", r.result.Vanished),
		advice.Risk("Those events are not in Kafka."),
		advice.Do("Insert them again from a backup or from the application's data."),
		advice.Do("The connector continues from the new position when you start it."))
}

// newSource returns the source that yields the planned rows to the engine.
func (r *recoverer) newSource(lease source.Lease, g *gapSearch) (*Source, error) {
	router, err := routing.NewRouter(r.cfg)
	if err != nil {
		return nil, err
	}
	replaced := g.noLogLeft()
	src := &Source{
		DB:         r.DB,
		Lease:      lease,
		Plan:       g.plan,
		Columns:    collect.Columns(r.cfg, func(*source.Table) {}),
		Route:      router.Route,
		Selects:    router.Selects,
		ReadTables: replaced || g.selector.Counts.FromTable > 0,
		Replaced:   replaced,
		LastTx:     g.lastTx,
		addColumns: r.AddColumns,
	}
	if r.automatic { // with fewer rows than planned, the stream fails with errRowsVanished
		src.required = g.selector.Counts.FromTable
	}
	if g.selector.SkimmedRows() > 0 {
		src.listSkimming, src.skim = r.Capabilities.ListSkimming, selecting(g.selector.RowsToPublish)
	}
	return src, nil
}

// restart replaces the objects on the server, such as the slot, and returns the new position. needsOwner means that the
// publication must be repaired first, which only the maintenance user may do.
func (r *recoverer) restart(ctx context.Context, needsOwner bool) (source.Position, error) {
	if needsOwner {
		if err := r.RepairPublication(ctx); err != nil {
			return "", command.DatabaseError(err)
		}
	}
	at, err := r.DB.Restart(ctx)
	return at, command.DatabaseError(err)
}

// closeGaps updates the evidence in c after the recovery.
func (r *recoverer) closeGaps(ctx context.Context, c *checkpoint.Checkpoint, g *gapSearch) error {
	state, err := evidence.Load(*c)
	if err != nil {
		return err
	}
	tables, err := r.DB.Covered(ctx, c.Position)
	if err != nil {
		return err
	}
	state.Apply(evidence.GapsClosed{Tables: tables}, g.selector.Finished(), r.streakNow())
	state.SaveTo(c, r.Store)
	return nil
}

// streakNow returns the update that stores r.streak in the checkpoint, with now as the time of its last recovery.
// Only an automatic recovery sets r.streak, so `outboxd recover` stores a count of zero, which ends the streak.
func (r *recoverer) streakNow() evidence.StreakUpdated {
	return evidence.StreakUpdated{Recoveries: r.streak.Recoveries, Last: time.Now()}
}

// leaveToOperator changes the saved Intent so that only `outboxd recover` resumes it, and returns cause with any error
// of its own. It is called after errRowsVanished. Another automatic attempt would not see the deleted rows, so it would
// succeed and hide their loss.
func (r *recoverer) leaveToOperator(ctx context.Context, cause error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), command.LoadTimeout) // also during a stop
	defer cancel()
	c, err := command.LoadCheckpoint(ctx, r.Store, r.cfg)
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
	return errors.Join(cause, r.Store.Save(ctx, c))
}
