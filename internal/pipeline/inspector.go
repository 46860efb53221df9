package pipeline

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/tenant"
)

// Bounds of the delay between two inspections that find something missing.
const (
	minInspectionDelay = 250 * time.Millisecond
	maxInspectionDelay = 5 * time.Second
)

// reinspectionInterval is the delay after an inspection that finds every table captured. The inspections go on because
// a slot can be lost, or a table removed, while the same instance stays active.
const reinspectionInterval = 30 * time.Second

// signaturePatience is for how long a standby looks often for the signature of a new holder of the lease. It is limited
// because a holder may never sign.
const signaturePatience = 10 * time.Second

var errNotInspected = errors.New("the checkpoint has not been read yet")

// inspector finds out whether the configured tables are captured while this instance is not reading the log itself: as
// a standby, and when it is paused. The rows of a table that is not captured could be missed, so the instance must not
// report ready (I8). That another instance is active proves nothing, because it may be a first start that waits for its
// slot, or a recovery. And during a rollout, its OUTBOXD_TABLES may differ.
//
// The inspector also remembers the tables that are captured but not configured, for supervisor.requireCurrentTables.
//
// An inspection reads the checkpoint once. A series is the inspections from a call of start to the next start or
// stop. An inspector is safe for concurrent use.
type inspector struct {
	inspect   func(context.Context) (database.TableChanges, error) // nil: nothing is inspected
	requested chan struct{}                                        // tells run to begin a series of inspections
	// awaitsSignature reports whether this is a standby that cannot name the active instance yet. It may be nil.
	awaitsSignature func() bool
	standby         standbyCheck // follows each inspection of a standby

	mu     sync.Mutex
	cancel context.CancelFunc // of the current series; may be nil
	wanted bool               // start was called, and stop has not been called since

	// The latest result.
	uncaptured []string // configured tables
	err        error
	passedAt   time.Time // when the latest inspection began, if it has succeeded; otherwise zero

	// removable are the tables and patterns that this instance may remove from the checkpoint. They are those that its
	// configuration lacked when it first saw the checkpoint. The list is cleared once they are removed.
	removable     []string
	sawCheckpoint bool

	loaded bool // the supervisor has got an answer from the store, if only that there is no checkpoint
}

func newInspector(inspect func(context.Context) (database.TableChanges, error)) *inspector {
	in := &inspector{inspect: inspect, requested: make(chan struct{}, 1)}
	in.assume(nil, errNotInspected)
	return in
}

// assume ends the current series, and sets the result that holds until the next one has its own.
func (in *inspector) assume(uncaptured []string, err error) {
	if in.inspect == nil {
		return
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	in.stopLocked()
	in.uncaptured = uncaptured
	in.err = err
	in.passedAt = time.Time{}
}

// start begins a new series of inspections.
func (in *inspector) start() {
	if in.inspect == nil {
		return
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	in.stopLocked()
	in.wanted = true
	signal(in.requested)
}

func (in *inspector) stop() {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.stopLocked()
}

func (in *inspector) stopLocked() {
	in.wanted = false
	if in.cancel != nil {
		in.cancel()
	}
}

// result returns the configured tables that are not captured. Its error says why the checkpoint is not known to have a
// usable position.
func (in *inspector) result() (uncaptured []string, _ error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.uncaptured, in.err
}

// passedRecently reports whether the latest inspection has found the checkpoint to be this connector's and usable.
// One that is overdue, as in a process that was frozen, does not count.
func (in *inspector) passedRecently() bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return time.Since(in.passedAt) < 2*reinspectionInterval
}

func (in *inspector) noteLoad() {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.loaded = true
}

// everReadCheckpoint reports whether this instance has been able to read the store, in any state.
func (in *inspector) everReadCheckpoint() bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.loaded || in.sawCheckpoint
}

// offer returns what a standby tells the holder of the lease.
func (in *inspector) offer() database.Signal {
	if !in.standby.mayPublish() {
		return database.NoSignal
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.sawCheckpoint {
		return database.CanContinue
	}
	return database.ReachesKafka
}

// run performs a series of inspections after each start, until ctx ends.
func (in *inspector) run(ctx context.Context) {
	for {
		select {
		case <-in.requested:
			in.inspectRepeatedly(ctx)
		case <-ctx.Done():
			return
		}
	}
}

// inspectRepeatedly is one series. It returns on a stop or a start, or when ctx ends.
func (in *inspector) inspectRepeatedly(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	in.mu.Lock()
	in.cancel = cancel
	wanted := in.wanted
	captured := in.err == nil && len(in.uncaptured) == 0
	in.mu.Unlock()
	if !wanted {
		return
	}

	delay := retry.NewBackoff(minInspectionDelay, maxInspectionDelay)
	seriesBegan := time.Now()
	for {
		began := time.Now()
		changes, err := in.inspect(ctx)
		in.notePass(ctx, began, err)
		// Once the tables are captured, only a success or an unusable position replaces that result. Any other error,
		// such as an outage of Kafka, does not undo a saved position.
		conclusive := err == nil || fault.ExitCode(err) == fault.ExitPosition
		if conclusive || !captured {
			in.record(ctx, changes, err)
			captured = err == nil && len(changes.Added) == 0
		}

		in.standby.runIfDue(ctx, len(changes.Added) > 0)

		pause := reinspectionInterval
		maySign := time.Since(seriesBegan) < signaturePatience && in.awaitsSignature != nil && in.awaitsSignature()
		if !captured || in.standby.result() != nil || maySign {
			pause = delay.Next()
		}
		if retry.Sleep(ctx, pause) != nil {
			return
		}
	}
}

// notePass updates passedAt after an inspection, unless its series has ended.
func (in *inspector) notePass(series context.Context, began time.Time, err error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if series.Err() != nil {
		return
	}
	in.passedAt = time.Time{}
	if err == nil {
		in.passedAt = began
	}
}

// record stores the result of an inspection, unless its series has ended.
func (in *inspector) record(series context.Context, changes database.TableChanges, err error) {
	if err == nil {
		in.noteUnconfigured(changes.Removed) // only to update in.removable
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	if series.Err() == nil { // otherwise a stop or a start has made this result obsolete
		in.uncaptured = changes.Added
		in.err = err
	}
}

// noteUnconfigured takes the tables that are captured but not configured, and returns those that another instance has
// added while this one was running. It tells them apart by when they were first seen. For an instance that is
// configured with only the table a, successive checkpoints give:
//
//  1. Tables a and b. Because b is there at the first call, the operator has left it out on purpose.
//  2. Tables a, b and c. Table c has appeared since, and is returned.
//  3. Only table a. The removal of b is done.
//  4. Tables a and b. Another instance has added b again, so now it is returned.
func (in *inspector) noteUnconfigured(tables []string) (addedByOther []string) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if !in.sawCheckpoint || len(tables) == 0 { // steps 1 and 3
		in.removable = tables
		in.sawCheckpoint = true
	}
	for _, table := range tables {
		// A removable pattern also covers the matching tables that were created since.
		includes := func(entry string) bool { return tenant.Includes(entry, table) }
		if !slices.ContainsFunc(in.removable, includes) {
			addedByOther = append(addedByOther, table)
		}
	}
	return addedByOther
}
