package app

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/recovery"
	"github.com/outboxd/outboxd/internal/accounting/reusedids"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/ops"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// recoveryPollInterval is how often RunRecovery reads the engine's status.
const recoveryPollInterval = 20 * time.Millisecond

// PublishRecovery publishes the events that a recovery has found missing. Package recovery offers them as a source,
// from, whose positions are of source.RecoveryKind. An engine runs on that source until it has saved an ordinary
// position again. If ctx ends first, the engine drains. progress receives the number of delivered events.
func PublishRecovery(ctx context.Context, p *wiring.Parts, from database.Source, store checkpoint.Store, progress func(int64), log *zap.Logger) error {
	cfg, err := recoveryEngineConfig(p, store, Options{Log: log})
	if err != nil {
		return err
	}
	return RunRecovery(ctx, cfg, from, progress)
}

// recoveryEngineConfig is EngineConfig for an engine that publishes old rows and logs only warnings and errors.
func recoveryEngineConfig(p *wiring.Parts, store checkpoint.Store, o Options) (pipeline.Config, error) {
	o.oldRows = true
	if o.Log.Level() < zap.WarnLevel {
		o.Log = o.Log.WithOptions(zap.IncreaseLevel(zap.WarnLevel))
	}
	cfg, _, err := EngineConfig(p, store, o)
	return cfg, err
}

// RunRecovery is PublishRecovery for an engine that is already configured.
func RunRecovery(ctx context.Context, cfg pipeline.Config, from database.Source, progress func(int64)) error {
	cfg.Source = from
	cfg.Recovering = true
	cfg.IgnorePause = true
	cfg.HoldOnStop = false
	cfg.SinkOutage = nil // the lease is the recovery's, so the engine must not give it up
	// These two work with the positions of the configured source, not with those of a recovery.
	cfg.Positions = nil
	cfg.Tables = nil
	engine := pipeline.New(cfg)

	stop := make(chan struct{})
	result := make(chan error, 1)
	go func() { result <- engine.Run(context.WithoutCancel(ctx), stop) }()
	cause := awaitRecovery(ctx, engine, progress)
	close(stop)
	err := <-result

	status := engine.Status()
	progress(int64(status.EventsDelivered))
	switch {
	case recoveryFinished(status): // if a later event was rejected, `outboxd run` deals with it
		return nil
	case cause != nil:
		return cause
	}
	return err
}

// awaitRecovery reports progress until the recovery has finished or the engine has stopped, and then returns nil.
// It returns an error if the engine must be stopped early.
func awaitRecovery(ctx context.Context, engine *pipeline.Engine, progress func(int64)) error {
	tick := time.Tick(recoveryPollInterval)
	for {
		status := engine.Status()
		progress(int64(status.EventsDelivered))
		if recoveryFinished(status) || status.State == pipeline.Stopped {
			return nil
		}
		cause := reasonToAbandon(ctx, status)
		<-tick
		if cause != nil {
			return cause
		}
	}
}

// reasonToAbandon returns why a recovery must end although its engine would keep trying, or nil.
func reasonToAbandon(ctx context.Context, status pipeline.Status) error {
	switch {
	case fault.As(status.Err) != nil: // the engine retries some faults, but a command must end
		return status.Err
	case ctx.Err() != nil:
		return recovery.Interrupted(ctx.Err())
	case errors.Is(status.SaveErr, checkpoint.ErrLeaseLost): // the engine has only borrowed the lease, and cannot give it up
		return recovery.Interrupted(status.SaveErr)
	}
	return nil
}

// recoveryFinished reports whether the engine has saved a position that is not a recovery's.
func recoveryFinished(status pipeline.Status) bool {
	return status.Saved != "" && status.Saved.Kind() != source.RecoveryKind
}

const (
	idCheckTimeout = time.Minute
	// idCheckPatience is how long checkIDs repeats a failed attempt. A MySQL server may still be applying the events
	// that it seems to have lost.
	idCheckPatience = 15 * time.Second
)

// checkIDs keeps an instance from continuing on a promoted server whose ids have gone back. If that cannot be found
// out, it only warns: publishing needs neither to read the topics nor a second reader of the log.
func checkIDs(ctx context.Context, p *wiring.Parts, saved checkpoint.Checkpoint, log *zap.Logger) error {
	log.Info("the server has changed; comparing its ids with the published ones")
	began := time.Now()
	delay := retry.NewBackoff(time.Second, idCheckPatience/3)
	for {
		limited, cancel := context.WithTimeout(ctx, idCheckTimeout)
		err := ops.CheckIDs(limited, p, saved, log)
		cancel()
		diverged := fault.Is(err, fault.CodeDiverged)
		mayPass := !fault.Is(err, fault.CodeGrantMissing) && (!diverged || p.Source.MySQL())
		switch {
		case err == nil:
			return nil
		case mayPass && time.Since(began) < idCheckPatience:
			if err := delay.Wait(ctx); err != nil {
				return err
			}
			continue
		case diverged:
			return err
		}
		// While Kafka is down nothing can be published either, so the engine may as well try again.
		if err := recovery.ReachKafka(ctx, p.Topics()); err != nil {
			return err
		}
		reusedids.WarnUnchecked(log, err)
		return nil
	}
}

// autoRecoverer implements pipeline.Recoverer for OUTBOXD_ON_LOST_POSITION=recover.
type autoRecoverer struct {
	parts   *wiring.Parts
	options Options
	hooks   pipeline.Hooks // the connector's
}

// recoverySteps describes the steps of a recovery for the status.
var recoverySteps = map[string]string{
	recovery.StepDiagnosis: "examining the checkpoint and the log",
	recovery.StepRows:      "reading the tables",
	recovery.StepLogRows:   "reading the remaining log",
	recovery.StepRecords:   "comparing with Kafka",
	recovery.StepSlot:      "creating a slot, which waits for open transactions",
	recovery.StepPublished: "publishing the missed events",
}

// Resumes implements pipeline.Recoverer. While a recovery is unfinished, the checkpoint holds a recovery.Intent in
// place of a position. Resumes accepts only one that was saved by an automatic recovery.
func (autoRecoverer) Resumes(at source.Position) (source.Position, bool) {
	intent, err := recovery.ParseIntent(at)
	return intent.Latest(), err == nil && intent.Automatic
}

// Recover implements pipeline.Recoverer.
func (a autoRecoverer) Recover(
	ctx context.Context,
	saved source.Position,
	lost *fault.Error,
	report func(pipeline.RecoveryProgress),
) (bool, error) {
	if err := recovery.ReachKafka(ctx, a.parts.Topics()); err != nil {
		return false, fmt.Errorf("%w: %w", pipeline.ErrRecoveryWaits, err)
	}

	var progress pipeline.RecoveryProgress
	options := recovery.Options{
		Progress: func(step string, done, total int64) {
			progress.Step = recoverySteps[step]
			progress.Done = done
			progress.Total = total
			if step == recovery.StepPublished {
				progress.Published = done
				progress.Captured = true // publishing begins only after the new position is saved
			}
			report(progress)
		},
		Publish: func(ctx context.Context, from database.Source, store checkpoint.Store, delivered func(int64)) error {
			cfg, err := recoveryEngineConfig(a.parts, store, a.options)
			if err != nil {
				return err
			}
			cfg.Hooks = a.hooks
			cfg.Hooks.Latency = nil // a row from a table has no commit time
			err = RunRecovery(ctx, cfg, from, delivered)
			if fault.ExitCode(err) == fault.ExitRefused {
				// The checkpoint names the rejected event. If it cannot be loaded, the next attempt reports the event.
				stopped, _ := store.Load(ctx)
				progress.Rejected = stopped.Refused
				report(progress)
			}
			return err
		},
	}
	log := a.options.Log.Named("recovery")
	result, err := ops.RecoverAutomatically(ctx, a.parts, saved, lost, options, log)
	if result == nil { // err is nil too if the work has passed to another instance or to an operator
		return false, err
	}

	if result.Assumption != "" {
		log = log.With(zap.String("assumption", result.Assumption))
	}
	log.Warn("recovered from a lost position",
		zap.String("cause", result.Cause),
		zap.Int64("published", result.Published),
		zap.String("position", wiring.DescribePosition(result.Position)))
	return true, nil
}
