package recovery

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/base/message"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
)

const (
	// A streak is a series of automatic recoveries between which the connector never ran for stableTime. After
	// maxStreak of them, the next loss needs an operator.
	maxStreak  = 5
	stableTime = 5 * time.Minute
	// handoverPatience is how long an automatic recovery waits for the lease. A standby usually takes it first, only
	// to find the position lost too. If that took longer, the two would change roles again and again.
	handoverPatience = 10 * time.Second
)

// errCheckpointChanged ends an automatic recovery if someone else has saved a checkpoint since the engine failed.
var errCheckpointChanged = errors.New("the checkpoint has changed")

// RunAutomatic is Run without an operator. With OUTBOXD_ON_LOST_POSITION=recover, a running connector calls it when its
// position is lost, as when the slot was dropped. saved is the position that the engine could not use, and lost is the
// fault that it got. Set only Progress and Publish in o. The report is nil unless the recovery has finished. Other
// processes can see the recovery only by a label that the caller has given to conn's lease.
//
// The error is as for pipeline.Recoverer: a *fault.Error needs an operator, and any other is temporary. If both results
// are nil, the work has passed to another instance or to an operator.
func RunAutomatic(ctx context.Context, c *config.Config, conn Connector, saved source.Position, lost *fault.Error, o Options, log *zap.Logger) (*Report, error) {
	o.automatic = true
	o.failedAt = saved
	// Instead of asking an operator, go ahead if Kafka responds. While it is down, a new slot would only retain WAL.
	o.Confirm = func(*Report) error { return ReachKafka(ctx, conn.Kafka) }

	result, err := Run(ctx, c, conn, o, log)
	if result != nil && result.finished {
		return result, nil
	}

	if err == nil { // the diagnosis finds nothing wrong with the position, yet the engine cannot use it
		return nil, lost
	}
	if errors.Is(err, errCheckpointChanged) || fault.Is(err, fault.CodeLeaseHeld) { // someone has taken over
		return nil, nil //nolint:nilnil // documented
	}

	return nil, AutomaticError(c, lost, err, result != nil && result.begun)
}

// ReachKafka returns an error unless a broker responds.
func ReachKafka(ctx context.Context, cluster collect.Topics) error {
	ctx, cancel := context.WithTimeout(ctx, command.Timeout)
	defer cancel()
	_, err := cluster.Topics(ctx)
	return err
}

// checkAutomaticAllowed returns an error unless the diagnosis lets the recovery proceed without an operator.
//
// The error is errCheckpointChanged if the checkpoint no longer has the position at which the engine failed, or if an
// operator has paused the connector. The engine then loads the checkpoint again.
func (r *recoverer) checkAutomaticAllowed() error {
	stored := r.diagnosis.stored
	unchanged := stored.Saved && stored.Checkpoint.Position == r.failedAt
	if !unchanged || stored.Checkpoint.Paused != nil {
		return errCheckpointChanged
	}
	return requireRepairable(r.diagnosis.positionFault)
}

// requireRepairable returns an error if positionFault, the reason why the position is unusable, is a matter for an
// operator. Only a position that was lost on this same server is repaired automatically.
func requireRepairable(positionFault *fault.Error) error {
	if positionFault == nil { // the position is usable
		return nil
	}
	if positionFault.Code != fault.CodePositionLost {
		return positionFault
	}
	// A source that suspects the position to be another server's says so with a second fault, wrapped in the first.
	if fault.Is(positionFault.Err, fault.CodeForeign) {
		return message.Config(fault.CodeDecisionNeeded, nil, "the checkpoint may be another server's", message.Fix(positionFault))
	}
	return nil
}

// warnOfOrphansAfterCheckpoint warns if an orphan is newer than the lost position.
func (r *recoverer) warnOfOrphansAfterCheckpoint(orphans evidence.Orphans) {
	if orphans.Newest.After(r.diagnosis.lostPositionSavedAt()) {
		r.log.Warn("some records that are newer than the checkpoint have no row: a failover undid their transactions, or they are another producer's",
			zap.String("fix", "They stay in Kafka. `outboxd verify --out FILE` lists them with the kind \"extra\"."))
	}
}
