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
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/accounting/recovery"
	"github.com/outboxd/outboxd/internal/app"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/selftest/simulation/history"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// recoverer is `outboxd recover`. It takes the steps of recovery.Run, which needs real connections, and replaces the
// comparison of package compare with a set difference. Selecting and publishing the rows is the real code.
type recoverer struct {
	*process
	db    *modelSource
	store leasedStore
	lease database.Lease

	onRequest bool // it compares even if the position is valid

	stored   checkpoint.Checkpoint
	state    *evidence.State
	intent   recovery.Intent
	selector *recovery.Selector
	plan     *recovery.Plan
	lastTx   string

	anyUnverified bool     // some row without a record is older than the ledger
	parkedAgain   []string // the IDs of the parked rows that the plan publishes, because their ID may be reused
}

func (w *world) recoverCommand(reason incident) {
	p := w.newProcess("recover", operatorHost)
	r := &recoverer{process: p, db: p.newSource(), store: newModelStore(p), onRequest: reason == recoverRequested}
	r.db.offer = func() database.Signal { return database.Borrowing }
	p.exit(r.run(p.ctx))
}

func (r *recoverer) run(ctx context.Context) (err error) {
	if _, needed, err := r.diagnose(ctx); !needed && !errors.Is(err, checkpoint.ErrOpen) {
		return err
	}
	waiting, cancel := context.WithTimeout(ctx, command.LeasePatience+r.w.config.DrainTimeout)
	defer cancel()
	if r.lease, err = r.db.Acquire(waiting, nil); err != nil {
		return err
	}
	defer r.lease.Release(ctx)
	r.store = r.store.under(r.lease)
	if r.w.ExactlyOnce {
		fencing, err := r.openSink(ctx)
		if err != nil {
			return err
		}
		_ = fencing.Close(ctx)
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
	// It first pretends that the records before the lost position have expired, which leaves only the tally to go by.
	err = r.compare(ctx, intent, recovery.Choices{}, true)
	if err == nil && r.selector.Counts.Doubtful() > 0 {
		r.plan.Close()
		err = r.compare(ctx, intent, recovery.Choices{}, false)
	}
	// The operator publishes doubtful rows that are older than the ledger. The others are parked or skipped, and
	// --all-missing then includes them.
	if err == nil && r.selector.Counts.Doubtful() > 0 && r.anyUnverified {
		r.plan.Close()
		err = r.compare(ctx, intent, recovery.Choices{AllMissing: true}, false)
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
	if err = r.db.ValidatePosition(ctx, r.stored.Position); fault.ExitCode(err) != fault.ExitPosition && (err != nil || !r.onRequest) {
		return intent, false, err
	}
	return recovery.Intent{Lost: r.stored.Position, SavedAt: r.stored.SavedAt}, true, nil
}

// compare decides about each row of the table and of the readable log.
func (r *recoverer) compare(ctx context.Context, intent recovery.Intent, choices recovery.Choices, expire bool) error {
	restart, err := r.db.PlanRestart(ctx, cmp.Or(intent.Start, intent.Lost), true)
	if err != nil {
		return err
	}
	isFirstAttempt := r.stored.Position.Kind() != source.RecoveryKind
	intent.Start = restart.From
	intent.Complete = restart.Complete && (isFirstAttempt || intent.Complete)
	rules := recovery.Rules{Choices: choices, Evidence: evidence.RecoveryRules{Complete: intent.Complete}}
	r.state, err = evidence.Load(r.stored)
	if err != nil {
		return err
	}
	if event := r.stored.Refused; event != nil && event.Skip {
		r.state.Apply(evidence.Skipped{Table: event.Table, ID: []byte(event.ID)})
	}
	letters := r.newDeadLetters()
	r.stored.Parked, err = letters.Extend(ctx, r.stored.Parked)
	if err != nil {
		return err
	}
	proof, err := evidence.WithoutLog(ctx, r.stored, r.state, tallyColumns, letters, evidence.PositionLost)
	if err != nil {
		return err
	}
	audit := evidence.NewAudit(proof, evidence.Cleanup{})
	rows, err := r.listRows(ctx, restart.From, audit)
	if err != nil {
		return err
	}
	var delivered map[string]bool
	absent := evidence.Absent
	err = r.call(ctx, opFetch, func() error {
		delivered = maps.Clone(r.w.kafka.delivered)
		if lost, err := parsePosition(r.stored.Position); expire && err == nil && lost.snapshot == nil {
			maps.DeleteFunc(delivered, func(id string, _ bool) bool { return r.w.db.row([]byte(id)).lsn <= lost.lsn })
			absent = evidence.MayBeGone
		}
		return nil
	})
	if err != nil {
		return err
	}

	r.plan, err = recovery.NewPlan(r.w.tempDir)
	if err != nil {
		return err
	}
	r.selector = recovery.NewSelector(rules, audit, r.plan)
	for _, row := range rows {
		if delivered[string(row.ID)] {
			err = errors.Join(err, r.selector.Delivered(row))
		}
	}
	for _, row := range rows {
		if !delivered[string(row.ID)] {
			r.anyUnverified = r.anyUnverified || r.state.ExcludedAs(row.Table, row.ID) == evidence.ReasonUnverified
			found := r.selector.Examine(row, absent)
			if choices.AllMissing && found.Status == evidence.Unknown && found.Reason == evidence.ReasonParked {
				r.parkedAgain = append(r.parkedAgain, string(row.ID))
			}
			_, absentErr := r.selector.Absent(compare.Absence{Row: row, Record: absent, At: row.Created})
			err = errors.Join(err, absentErr)
		}
	}
	r.intent = intent
	r.intent.Complete = intent.Complete && !choices.AllMissing
	return errors.Join(err, r.plan.Seal())
}

// listRows returns the rows of the table and of the log after from. A row that is in both counts as a row of the log.
func (r *recoverer) listRows(ctx context.Context, from source.Position, audit *evidence.Audit) (all []evidence.Row, err error) {
	err = r.db.List(ctx, database.Listing{}, func(rows []database.Listed) error {
		for _, row := range rows {
			o := evidence.Row{Table: outbox.String(), ID: row.Values[0].Data, Created: row.Made, Rank: row.Rank}
			audit.AddRow(&o, &row.Row)
			all = append(all, o)
		}
		return nil
	})
	if err != nil || from == "" {
		return all, err
	}
	mark, err := r.db.LogEnd(ctx)
	if err != nil {
		return nil, err
	}
	err = r.db.ScanLog(ctx, from, mark, func(rows []source.Row) error {
		for i, row := range rows {
			id := row.Values[0].Data
			all = slices.DeleteFunc(all, func(o evidence.Row) bool { return slices.Equal(o.ID, id) })
			logged := evidence.Row{Table: outbox.String(), ID: id, Created: row.Tx.CommitAt, Rank: int64(i)}
			audit.AddLogRow(&logged, &row)
			all = append(all, logged)
			r.lastTx = row.Tx.ID
		}
		return nil
	})
	return all, err
}

// execute saves the intent, replaces the slot if necessary, and publishes the gap.
func (r *recoverer) execute(ctx context.Context) (err error) {
	intent, counts, c := r.intent, r.selector.Counts, r.stored
	r.w.locked(func() {
		r.w.record(history.Event{Kind: history.Recovery, Process: r.name, Detail: lazyText(func() string { return fmt.Sprintf("%+v", counts) })})
		for _, id := range r.parkedAgain {
			r.w.record(history.Event{Kind: history.Repeat, Process: r.name, ID: id})
		}
	})
	c.Done = checkpoint.Done{}
	c.Refused = nil
	r.state.Apply(r.selector.Result(""))
	r.state.SaveTo(&c, nil)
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
