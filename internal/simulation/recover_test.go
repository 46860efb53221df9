package simulation

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/app"
	"github.com/outboxd/outboxd/internal/delivery/compare"
	"github.com/outboxd/outboxd/internal/delivery/ledger"
	"github.com/outboxd/outboxd/internal/delivery/recovery"
	"github.com/outboxd/outboxd/internal/simulation/history"
	"github.com/outboxd/outboxd/source"
)

// recoverer is `outboxd recover`. It takes the steps of recovery.Run, which needs real connections, and replaces the
// comparison of package verify with a set difference. Selecting and publishing the rows is the real code.
type recoverer struct {
	*process
	db    *modelSource
	store *modelStore
	lease source.Lease

	stored   checkpoint.Checkpoint
	selector *recovery.Selector
	plan     *recovery.Plan
	lastTx   string
}

func (w *world) recoverCommand() {
	p := w.newProcess("recover")
	r := &recoverer{process: p, db: p.newSource(), store: &modelStore{p: p}}
	p.exit(r.run(p.ctx))
}

func (r *recoverer) run(ctx context.Context) (err error) {
	if _, needed, err := r.diagnose(ctx); !needed && !errors.Is(err, checkpoint.ErrOpen) {
		return err
	}
	waiting, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	if r.lease, err = r.db.Acquire(waiting, nil); err != nil {
		return err
	}
	defer r.lease.Release(ctx)
	if r.w.ExactlyOnce {
		fence, err := r.openSink(ctx)
		if err != nil {
			return err
		}
		_ = fence.Close(ctx)
	}
	intent, needed, err := r.diagnose(ctx)
	if !needed {
		return err
	}
	defer func() {
		if r.plan != nil {
			r.plan.Close()
		}
	}()
	if err = r.compare(ctx, intent, false); err == nil && r.selector.Counts.Unrecorded > 0 { // the operator adds --all-missing
		r.plan.Close()
		err = r.compare(ctx, intent, true)
	}
	if err != nil {
		return err
	}
	return r.execute(ctx)
}

// diagnose loads the checkpoint and reports whether it needs a recovery.
func (r *recoverer) diagnose(ctx context.Context) (intent recovery.Intent, needed bool, err error) {
	if r.stored, err = r.store.Load(ctx); err != nil || r.stored.Intent() {
		return intent, false, err
	}
	if r.stored.Position.Kind() == source.RecoveryKind {
		intent, err = recovery.ParseIntent(r.stored.Position)
		return intent.Restarted(), err == nil, err
	}
	if err = r.db.Judge(ctx, r.stored.Position); fault.ExitCode(err) != fault.ExitPosition {
		return intent, false, err
	}
	return recovery.Intent{Lost: r.stored.Position, SavedAt: r.stored.SavedAt}, true, nil
}

// compare decides about each row of the table and of the readable log.
func (r *recoverer) compare(ctx context.Context, intent recovery.Intent, allMissing bool) error {
	restart, err := r.db.PlanRestart(ctx, cmp.Or(intent.Start, intent.Lost), true)
	if err != nil {
		return err
	}
	intent.Start, intent.Complete = restart.From, restart.Complete && (intent.Complete || r.stored.Position.Kind() != source.RecoveryKind)
	rules := recovery.Rules{AllMissing: allMissing, Intent: intent, Parked: recovery.RowIDs{}}
	if rules.Ledger, err = ledger.Parse(r.stored.Ledger); err != nil {
		return err
	}
	if event := r.stored.Refused; event != nil && event.Skip {
		rules.Ledger.Skip(event.Table, []byte(event.ID))
	}
	rows, err := r.listRows(ctx, restart.From)
	if err != nil {
		return err
	}
	var delivered map[string]bool
	if err := r.call(ctx, opFetch, func() error { delivered = maps.Clone(r.w.kafka.delivered); return nil }); err != nil {
		return err
	}
	letters := r.newDeadLetters()
	if r.stored.Parked, err = letters.Extend(ctx, r.stored.Parked); err != nil {
		return err
	}
	if _, err := letters.ParkedEvents(ctx, r.stored.Parked, rules.Parked.Add); err != nil {
		return err
	}

	if r.plan, err = recovery.NewPlan(r.w.tempDir); err != nil {
		return err
	}
	r.selector = recovery.NewSelector(rules, r.plan)
	for _, row := range rows {
		if delivered[string(row.ID)] {
			err = errors.Join(err, r.selector.Delivered(row))
		}
	}
	for _, row := range rows {
		if !delivered[string(row.ID)] {
			_, absentErr := r.selector.Absent(compare.Absence{Origin: row, Kind: compare.Missing, Earliest: row.Created, Latest: row.Created})
			err = errors.Join(err, absentErr)
		}
	}
	r.selector.Intent.Complete = intent.Complete && !allMissing
	return errors.Join(err, r.plan.Seal())
}

// listRows returns the rows of the table and of the log after from. A row that is in both counts as a row of the log.
func (r *recoverer) listRows(ctx context.Context, from source.Position) (all []compare.Origin, err error) {
	err = r.db.List(ctx, source.Listing{}, func(rows []source.Listed) error {
		for _, row := range rows {
			all = append(all, compare.Origin{Table: outbox.String(), ID: row.Values[0].Data, Created: row.Made, Rank: row.Rank})
		}
		return nil
	})
	if err != nil || from == "" {
		return all, err
	}
	mark, err := r.db.Mark(ctx)
	if err != nil {
		return nil, err
	}
	err = r.db.Unread(ctx, from, mark, func(rows []source.Row) error {
		for i, row := range rows {
			id := row.Values[0].Data
			all = slices.DeleteFunc(all, func(o compare.Origin) bool { return slices.Equal(o.ID, id) })
			all, r.lastTx = append(all, compare.Origin{Table: outbox.String(), ID: id, Created: row.Tx.CommitAt, Rank: int64(i), InLog: true}), row.Tx.ID
		}
		return nil
	})
	return all, err
}

// execute saves the intent, replaces the slot if necessary, and publishes the gap.
func (r *recoverer) execute(ctx context.Context) (err error) {
	intent, counts, c := r.selector.Intent, r.selector.Counts, r.stored
	r.w.locked(func() {
		r.w.record(history.Event{Kind: history.Recovery, Process: r.name, Detail: lazyText(func() string { return fmt.Sprintf("%+v", counts) })})
	})
	r.selector.Record("")
	c.Done, c.Refused, c.Ledger = checkpoint.Done{}, nil, r.selector.Ledger.Encode()
	save := func() error {
		if !r.lease.Valid() {
			return recovery.Interrupted(errors.New("the lease was lost"))
		}
		c.Position, c.SavedAt = intent.Position(), time.Now().UTC()
		return r.store.Save(ctx, c)
	}
	replaced := intent.Start == ""
	if err = save(); err == nil && replaced {
		if intent.Start, err = r.db.Restart(ctx); err == nil {
			err = save()
		}
	}
	if err != nil {
		return err
	}
	from := &recovery.Source{
		DB: r.db, Lease: r.lease, Plan: r.plan, Columns: idColumns, Route: r.w.newRouter().Route,
		ReadTables: replaced || counts.FromTable > 0, Replaced: replaced, LastTx: r.lastTx,
	}
	if err = app.RunRecovery(ctx, r.engineConfig(r.store), from, func(int64) {}); err == nil {
		r.w.locked(func() {
			r.w.counts[recoveredFromTable] += int(counts.FromTable)
			r.w.counts[recoveredFromLog] += int(counts.FromLog)
		})
	}
	return err
}
