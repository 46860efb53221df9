package pipeline

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// Engine runs one connector. The supervisor does the work, and the methods here send it commands or read its status.
//
// Run may be called once; the other methods may be called from any goroutine. The Config must not be modified after
// New.
type Engine struct {
	Config

	status     *statusBoard
	commands   *commandQueue
	parked     *parking.Registry
	parker     *parking.Parker
	supervisor *supervisor
}

// New returns an Engine. It does no I/O.
func New(c Config) *Engine {
	c.Hooks.setDefaults()
	e := &Engine{Config: c, parked: &parking.Registry{}}
	e.status = newStatusBoard(e.parked)
	e.commands = newCommandQueue(e.status)

	recorder := evidence.NewRecorder(evidence.RecorderConfig{
		Positions:  c.Positions,
		Tables:     c.Tables,
		Counted:    c.Counted,
		Mappings:   c.Mappings,
		Validated:  c.Validated,
		Today:      c.Today,
		Store:      c.Store,
		Log:        c.Log,
		Recovering: c.Recovering,

		BreaksSaved: c.LedgerReady,
	})
	inspector := newInspector(c.Inspect)
	inspector.standby = standbyCheck{check: c.CheckStandby, log: c.Log}
	inspector.awaitsSignature = func() bool {
		s := e.status.current()
		return c.Instance.Host != "" && s.State == Standby && s.Active == nil && !database.IsBorrower(s.Holder)
	}
	e.status.recorder = recorder
	e.status.tenants = c.tenants()
	e.status.capture = c.Positions
	e.status.standstill = c.Standstill
	e.status.inspector = inspector

	e.parker = parking.New(parking.Config{
		DeadLetters: c.DeadLetters,
		MaxEntries:  c.MaxParkedEntries,
		Policy:      c.OnReject,
		HoldOnStop:  c.HoldOnStop,
		ExactlyOnce: c.Transactions != nil,
		Route:       c.routeParked,
		Recorder:    recorder,
		OnRejected:  c.Hooks.Rejected,
		OnParked:    c.Hooks.DeadLettered,
		Logger:      c.Log,
	}, e.parked)

	e.supervisor = &supervisor{
		cfg:       &e.Config,
		status:    e.status,
		commands:  e.commands,
		parker:    e.parker,
		inspector: inspector,
		states: &stateMachine{
			status:       e.status,
			commands:     e.commands,
			inspector:    inspector,
			log:          c.Log,
			drainTimeout: c.DrainTimeout,
		},
		checkpoints: &checkpointer{
			name:         c.Name,
			transactions: c.Transactions,
			status:       e.status,
			parked:       e.parked,
			recorder:     recorder,
		},
		rejections:     rejectionHistory{},
		suspects:       suspectTopics{},
		retryDelay:     retry.NewBackoff(minRetryDelay, maxRetryDelay),
		reconnectDelay: retry.NewBackoff(minRetryDelay, maxReconnectDelay),
		recoveryDelay:  retry.NewBackoff(time.Second, maxRecoveryDelay),
		heldDelay:      retry.NewBackoff(minHeldDelay, maxHeldDelay),
	}
	return e
}

// Run publishes events until stop is closed, ctx is canceled, or an unrecoverable error occurs.
//
// Closing stop drains the engine: it stops reading, waits up to DrainTimeout for the events in flight, then saves and
// confirms the position (I7). The result is nil or a fault with CodeDrainIncomplete. Canceling ctx aborts the drain.
func (e *Engine) Run(ctx context.Context, stop <-chan struct{}) error {
	var inspecting sync.WaitGroup
	defer inspecting.Wait()
	// running ends when stop is closed. ctx outlives it, for the drain.
	running, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	inspecting.Go(func() { e.supervisor.inspector.run(running) })
	go func() {
		select {
		case <-stop:
			cancel(errStop)
		case <-running.Done():
		}
	}()
	return e.supervisor.run(ctx, running)
}

// Status returns a consistent snapshot of the engine.
func (e *Engine) Status() Status {
	s := e.status.snapshot()
	cmd := e.commands.pendingControl()
	s.PausePending = cmd != nil && cmd.kind == cmdPause
	return s
}

// NoteSaver tells a standby who has signed the checkpoint that Config.Inspect has loaded.
func (e *Engine) NoteSaver(saver checkpoint.Instance) {
	e.status.update(func(s *Status) {
		if s.Active == nil { // once it is known, it stays so until the holder changes
			s.Active = findActive(e.Instance, saver, s.Holder)
		}
	})
}

// Offer implements database.StreamOptions.Offer.
func (e *Engine) Offer() database.Signal { return e.supervisor.inspector.offer() }

// Parked returns the parked entries, sorted by ID.
func (e *Engine) Parked() []checkpoint.Parked { return slices.Clone(e.parked.Entries()) }

// FindParked returns the parked entry with this ID.
func (e *Engine) FindParked(id string) (_ checkpoint.Parked, found bool) { return e.parked.Find(id) }

// RequireCheckpoint returns a fault that says whom to ask, unless the results of Parked and ParkedFix are current.
func (e *Engine) RequireCheckpoint() error {
	s := e.status.current()
	return requireCheckpoint(&s)
}

// ParkedFix is [parking.Parker.Fix].
func (e *Engine) ParkedFix(entry *checkpoint.Parked) fault.Advice { return e.parker.Fix(entry) }

// Pause drains the engine and keeps it idle, holding the lease, until Resume. The pause is stored in the checkpoint, so
// it also applies after a restart or a failover. If ctx ends first, the pause stays pending.
func (e *Engine) Pause(ctx context.Context, by, reason string) error {
	_, err := e.commands.submit(ctx, &command{kind: cmdPause, by: by, reason: reason})
	return err
}

// Resume ends a pause. If the engine has stopped at an error or is waiting to retry, it retries immediately, and Resume
// returns the result.
func (e *Engine) Resume(ctx context.Context) error {
	_, err := e.commands.submit(ctx, &command{kind: cmdResume})
	return err
}

// Skip skips the event that the engine stopped at, which must have the given id, and continues.
func (e *Engine) Skip(ctx context.Context, id, reason string) error {
	_, err := e.commands.submit(ctx, &command{kind: cmdSkip, eventID: id, reason: reason})
	return err
}

// Release publishes the events of a parked entry, as [parking.Parker.Release] describes, and returns their number once
// that is durable. A release that has started continues after ctx ends. onFinish receives its result either way; it is
// not called if the release never started.
func (e *Engine) Release(ctx context.Context, id, skipID string, onFinish func(n int, err error)) (int, error) {
	return e.commands.submitOperation(ctx, e.parker.Release(id, skipID), onFinish)
}

// ReleaseAll releases every parked entry, as [parking.Parker.ReleaseAll] describes. ctx and onFinish work as for
// Release, but only onFinish gets the results.
func (e *Engine) ReleaseAll(ctx context.Context, onFinish func([]parking.Result, error)) error {
	op, results := e.parker.ReleaseAll()
	_, err := e.commands.submitOperation(ctx, op, func(_ int, err error) { onFinish(results(), err) })
	return err
}

// Drop removes a parked entry without publishing its events, and returns the number of events left in the dead-letter
// topic. ctx and onFinish work as for Release.
func (e *Engine) Drop(ctx context.Context, id string, onFinish func(n int, err error)) (int, error) {
	return e.commands.submitOperation(ctx, e.parker.Drop(id), onFinish)
}

// Alter records that an update has changed published columns of the rows with these ids, as [evidence.Recorder.Alter]
// describes.
func (e *Engine) Alter(table string, ids [][]byte) { e.status.recorder.Alter(table, ids) }

// WatchUnlogged is [evidence.NewUnloggedWatch] for the engine's recorder.
func (e *Engine) WatchUnlogged(ids *evidence.IDTables, publishing func() bool) *evidence.UnloggedWatch {
	return evidence.NewUnloggedWatch(ids, e.status.recorder, publishing)
}

// Ledger is [evidence.Recorder.Ledger].
func (e *Engine) Ledger() *evidence.State { return e.status.recorder.Ledger() }

// DropGivenUp is [evidence.Recorder.DropGivenUp].
func (e *Engine) DropGivenUp(l *evidence.Losses) { e.status.recorder.DropGivenUp(l) }

// NotePurged is [evidence.Recorder.NotePurged].
func (e *Engine) NotePurged(table *source.Table, after, before *database.Candidate) {
	e.status.recorder.NotePurged(table, after, before)
}
