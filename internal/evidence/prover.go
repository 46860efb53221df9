package evidence

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/tenant"
)

const (
	pollInterval = 100 * time.Millisecond
	// loadTimeout outlasts a commit's open transaction and a change of the partition leader.
	loadTimeout = 15 * time.Second
	// maxAttempts bounds the restarts of a proof whose checkpoint a running instance has replaced.
	maxAttempts = 30
)

// Log is the part of a source that a Prover uses.
type Log interface {
	database.Positions
	database.LogReader
}

// NextSaved returns the latest checkpoint that the running engine has saved or loaded. It blocks while there is none,
// or while the latest is Equal to previous. The first call passes the zero Checkpoint.
type NextSaved func(ctx context.Context, previous checkpoint.Checkpoint) (checkpoint.Checkpoint, error)

// Config configures a Prover. Exactly one of Store and Next is set.
type Config struct {
	Log         Log
	DeadLetters DeadLetters // reads the parked events; nil if the sink has no dead-letter topic
	// Columns returns a table's id column and creation time column, as in database.Listing.
	Columns func(*source.Table) (id, created string, err error)
	// Counted returns the columns by which the tally counts rows, as in RecorderConfig.
	Counted ColumnsFunc
	Today   Today

	// Store is for a command. If its checkpoint does not pass the log end within Wait, the Prover scans the log.
	Store checkpoint.Store
	Wait  time.Duration
	// Tables is the number of entries in OUTBOXD_TABLES. The wait ends early only if the checkpoint covers them all.
	Tables int
	// LongWait, if not 0, is how long it waits after all if the server has no room for the scan.
	LongWait time.Duration
	// Next is for a worker in the running instance, which waits as long as it takes and never scans the log.
	Next NextSaved
}

// Prover makes a [Proof] of which outbox rows were delivered: a saved checkpoint, together with the events that are
// still pending in the log.
//
// Say that a caller has listed the rows 1 to 100. The Prover then notes the end of the log, which follows all of them,
// and gets a saved checkpoint. If that is only at row 90, there are two ways to go on:
//
//   - A worker in the running instance waits until the engine has saved a checkpoint past the log end.
//   - A command cannot count on a running engine. After a short wait it scans the log from the checkpoint to the log
//     end, and finds 91 to 100 pending. The other rows precede the checkpoint.
//
// A Prover is not safe for concurrent use.
type Prover struct {
	cfg Config

	stalled checkpoint.Checkpoint // did not change during a whole wait, so it is not waited for again
	parked  parkedCache
	counts  map[string]*rowCount // the latest count of each table that has needed one
}

// New returns a Prover. It does not connect.
func New(cfg Config) *Prover { return &Prover{cfg: cfg, counts: map[string]*rowCount{}} }

// Reset forgets the counts of rows, which a recovery outdates: it publishes their surplus, and replaces the tally.
func (p *Prover) Reset() { clear(p.counts) }

// Close closes the store, if there is one.
func (p *Prover) Close() error {
	if p.cfg.Store == nil {
		return nil
	}
	return p.cfg.Store.Close()
}

// Prove returns a proof for the rows that were visible before the call. If there is no checkpoint, the error is a
// *fault.Error that wraps checkpoint.ErrNone. If the position is unusable, it is the fault that a start would get.
//
// A caller that is going to purge or mark rows must pass them as listed. Prove may have to count the rows of their
// tables, to detect rows that never were in the log; see [Candidates].
func (p *Prover) Prove(ctx context.Context, listed ...Candidates) (*Proof, error) {
	finish, err := p.Begin(ctx)
	if err != nil {
		return nil, err
	}
	return finish(ctx, listed...)
}

// A ProveFunc finishes a proof. It is like Prove for the rows that were visible before the call of Begin.
type ProveFunc func(ctx context.Context, listed ...Candidates) (*Proof, error)

// Begin is the first step of Prove, which notes the end of the log. A caller that does other work before it finishes the
// proof need not wait as long for a checkpoint. Other proofs may be made meanwhile.
func (p *Prover) Begin(ctx context.Context) (ProveFunc, error) {
	logEnd, err := p.cfg.Log.LogEnd(ctx)
	if err != nil {
		return nil, err
	}
	began := time.Now()
	return func(ctx context.Context, listed ...Candidates) (*Proof, error) {
		proof, err := p.proveUpTo(ctx, logEnd, p.cfg.Wait-time.Since(began))
		if err != nil {
			return nil, err
		}
		return proof, p.countRows(ctx, proof, listed)
	}, nil
}

// prove is Prove without the count of rows.
func (p *Prover) prove(ctx context.Context) (*Proof, error) {
	logEnd, err := p.cfg.Log.LogEnd(ctx)
	if err != nil {
		return nil, err
	}
	return p.proveUpTo(ctx, logEnd, p.cfg.Wait)
}

// proveUpTo builds a proof for the rows before logEnd. wait is what remains of Config.Wait.
func (p *Prover) proveUpTo(ctx context.Context, logEnd string, wait time.Duration) (*Proof, error) {
	if p.cfg.Next == nil { // a command
		return p.proveFromStore(ctx, logEnd, wait)
	}
	saved, err := p.awaitEngine(ctx, logEnd)
	if err != nil {
		return nil, err
	}
	return p.proveAt(ctx, p.cfg.Log, saved, logEnd)
}

// proveFromStore builds a proof on the stored checkpoint. A running instance may move on meanwhile, and the server then
// releases the log at that checkpoint's position. In that case it starts again with the later checkpoint.
func (p *Prover) proveFromStore(ctx context.Context, logEnd string, wait time.Duration) (*Proof, error) {
	idle := idleProbe{prover: p, logEnd: logEnd}
	saved, err := p.awaitStore(ctx, logEnd, wait, idle.try)
	if err != nil || idle.proof != nil {
		return idle.proof, err
	}
	for attempt := 1; ; attempt++ {
		proof, err := p.proveAt(ctx, p.cfg.Log, saved, logEnd)
		if attempt == 1 && p.cfg.LongWait > 0 && fault.Is(err, fault.CodeServerSetting) {
			p.stalled = checkpoint.Checkpoint{}
			if saved, err = p.awaitStore(ctx, logEnd, p.cfg.LongWait, nil); err != nil {
				return nil, err
			}
			continue
		}
		serverIsAhead := errors.Is(err, database.ErrAdvanced) // it has released the log at saved.Position
		mayBeStale := serverIsAhead || fault.ExitCode(err) == fault.ExitPosition
		if !mayBeStale || attempt == maxAttempts {
			return proof, err
		}

		latest, loadErr := p.load(ctx)
		if loadErr != nil {
			return nil, loadErr
		}
		if latest.Position == saved.Position { // nothing has moved on, so another attempt would fail too
			if serverIsAhead {
				return nil, p.explainServerAhead(ctx, saved.Position)
			}
			return nil, err
		}
		saved = latest
	}
}

// explainServerAhead returns the fault for a stored position at, when some instance has confirmed a later position to
// the server without updating this store.
func (p *Prover) explainServerAhead(ctx context.Context, at source.Position) error {
	// If the position is also invalid, that is the better explanation, unless the problem concerns only some tenants.
	invalid := p.cfg.Log.ValidatePosition(ctx, at)
	if tenant.ExceptInterruption(invalid) != nil {
		return invalid
	}
	const fix = "Run the command with the running instance's OUTBOXD_CHECKPOINT, and where it can read that checkpoint."
	return fault.Config(fault.CodeConfig, fix, nil,
		"the server has been confirmed a later position than this checkpoint holds, so it is not the connector's current one")
}

// awaitEngine returns the first saved checkpoint that has passed logEnd.
func (p *Prover) awaitEngine(ctx context.Context, logEnd string) (saved checkpoint.Checkpoint, err error) {
	for {
		saved, err = p.cfg.Next(ctx, saved)
		if err != nil {
			return saved, err
		}
		if saved.Intent() {
			continue
		}
		passed, err := p.cfg.Log.HasPassed(saved.Position, logEnd)
		if err != nil {
			return saved, err
		}
		if passed {
			return saved, nil
		}
	}
}

// awaitStore returns the stored checkpoint, after giving a running instance a moment to pass logEnd and to finish its
// census. It is safe to stop waiting: proveAt scans whatever the checkpoint has not passed, and a suspected gap only
// puts more rows in doubt. It also stops once suffices, which may be nil, accepts a checkpoint.
func (p *Prover) awaitStore(
	ctx context.Context,
	logEnd string,
	wait time.Duration,
	suffices func(context.Context, checkpoint.Checkpoint) bool,
) (checkpoint.Checkpoint, error) {
	first, err := p.load(ctx)
	if err != nil {
		return checkpoint.Checkpoint{}, err
	}
	deadline := time.Now().Add(wait)
	saved := first
	for p.isWorthWaiting(saved, logEnd) {
		if !time.Now().Before(deadline) {
			if saved.Equal(first) {
				p.stalled = saved
			}
			break
		}
		if suffices != nil && suffices(ctx, saved) {
			break
		}
		if err := retry.Sleep(ctx, pollInterval); err != nil {
			return saved, err
		}
		saved, err = p.load(ctx)
		if err != nil {
			return checkpoint.Checkpoint{}, err
		}
	}
	return saved, nil
}

// isWorthWaiting reports whether a checkpoint precedes logEnd or a census, and a later one can be expected.
func (p *Prover) isWorthWaiting(saved checkpoint.Checkpoint, logEnd string) bool {
	passed, err := p.cfg.Log.HasPassed(saved.Position, logEnd)
	if err != nil || isHalted(saved) || saved.Equal(p.stalled) { // proveAt reports an unreadable position
		return false
	}
	if !passed {
		return true
	}
	state, err := Load(saved)
	return err == nil && state.ledger.AwaitsComparison()
}

// isHalted reports whether the connector is paused, or has stopped at a rejected event.
func isHalted(saved checkpoint.Checkpoint) bool { return saved.Paused != nil || saved.Refused != nil }

// load returns the stored checkpoint if a stream could be opened from it. It retries temporary errors for loadTimeout.
func (p *Prover) load(ctx context.Context) (checkpoint.Checkpoint, error) {
	began := time.Now()
	for {
		saved, err := p.cfg.Store.Load(ctx)
		switch {
		case errors.Is(err, checkpoint.ErrNone), err == nil && saved.Intent():
			const fix = "Check OUTBOXD_NAME and OUTBOXD_CHECKPOINT. If the connector is new, start it with `outboxd run` first."
			return saved, fault.Config(fault.CodeConfig, fix, checkpoint.ErrNone, "nothing proves that any row was delivered")
		case err == nil:
			return saved, saved.Position.Unfinished() // an error during a recovery, for example
		case fault.As(err) != nil: // retrying does not help with a fault
			return saved, err
		case time.Since(began) >= loadTimeout:
			return saved, fault.New(fault.CodeNotReached, fault.ExitFailure, err, "could not read the checkpoint",
				fault.Do("Check that the store in OUTBOXD_CHECKPOINT is reachable, then try again."))
		}
		if err := retry.Sleep(ctx, pollInterval); err != nil {
			return saved, err
		}
	}
}

// proveAt builds the proof that rests on saved. It scans log for the pending events.
func (p *Prover) proveAt(ctx context.Context, log Log, saved checkpoint.Checkpoint, logEnd string) (*Proof, error) {
	state, err := Load(saved)
	if err != nil {
		return nil, err
	}
	proof := newProof(saved, state, p.cfg.Counted)
	proof.validated = true // the proof is returned only if validate, below, succeeds
	proof.columns = p.cfg.Columns

	// The scan comes first because a running instance soon releases the log at the position.
	passed, scanErr := p.cfg.Log.HasPassed(saved.Position, logEnd)
	if scanErr == nil && !passed {
		scanErr = proof.scanPending(ctx, log, logEnd)
	}
	if errors.Is(scanErr, database.ErrAdvanced) {
		return nil, scanErr
	}
	// If a table is removed from the Postgres publication, the log silently omits its rows while the position moves on.
	// Validation detects such a change, so it must come after both the checkpoint's save and the scan.
	if err := proof.validate(ctx, p.cfg.Log); err != nil {
		return nil, err
	}
	if scanErr != nil { // reported only now, because an invalid position is the better explanation
		return nil, scanErr
	}

	if err := p.findCoverage(ctx, proof); err != nil {
		return nil, err
	}
	proof.parked, err = p.parked.update(ctx, p.cfg.DeadLetters, saved.Parked)
	if err != nil {
		return nil, fmt.Errorf("read the parked events: %w", err)
	}
	proof.CompareWith(ctx, p.cfg.Today)
	return proof, nil
}

// findCoverage sets proof.covered to the tables whose rows the checkpoint accounts for. That excludes, for example, a
// table whose snapshot is unfinished. For a command, it also finds the tenants that are not covered.
func (p *Prover) findCoverage(ctx context.Context, proof *Proof) error {
	at := proof.Checkpoint.Position
	covered, err := p.cfg.Log.CoveredTables(ctx, at)
	if err != nil {
		return err
	}
	slices.Sort(covered)
	proof.covered = covered
	if p.cfg.Log.Tenants() == nil || p.cfg.Store == nil {
		return nil
	}

	tenants, err := p.cfg.Log.Tenants().Tables(ctx, at)
	if err != nil {
		return err
	}
	// The scan has noted the tables that may have received rows without logging them. The list above may omit those.
	tenants = append(tenants, proof.bypassSuspects...)
	proof.tenantsListed = true
	proof.uncovered = slices.DeleteFunc(tenants, proof.Covers)
	return nil
}
