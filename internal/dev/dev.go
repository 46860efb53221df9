// Package dev implements `outboxd dev`, which publishes the outbox of a database that is often reset.
//
// It works in rounds. Each round starts a new engine, which publishes the existing rows and then follows the log. Its
// checkpoint is in memory, and its source leaves nothing on the server. Whatever would make `outboxd run` ask for a
// decision ends the round instead, and the next one publishes the table again. See docs/development/adr/0028-dev.md.
package dev

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/config"
)

const (
	retryDelay    = 500 * time.Millisecond
	maxRetryDelay = 30 * time.Second
)

// Options are the inputs that are not settings.
type Options struct {
	Ignored         []string  // the variables that this command ignores, from config.LoadDevelopment
	Stdout          io.Writer // receives the events if the sink is not Kafka
	Log             *zap.Logger
	Version, Commit string
}

// Run publishes events until stop is closed, and then drains. Cancelling ctx cuts the drain short.
// c must come from config.LoadDevelopment.
func Run(ctx context.Context, stop <-chan struct{}, c *config.Config, o Options) error {
	// running ends when stop is closed, while ctx lasts through the drain.
	running, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-stop:
			cancel()
		case <-running.Done():
		}
	}()
	announce(o.Log, c, o.Ignored)

	var deadline time.Time // for some round to publish all the existing rows; zero if there is none
	if c.StartTimeout > 0 {
		deadline = time.Now().Add(c.StartTimeout)
	}
	progress := progressLog{log: o.Log}
	repeatDelay := retry.NewBackoff(retryDelay, maxRetryDelay)
	for {
		r, err := newRound(c, o, deadline)
		if err != nil {
			return err
		}
		err = r.run(ctx, running)
		if running.Err() != nil {
			return stopped(o.Log, err)
		}
		if isFatal(err) {
			return err
		}

		if r.published {
			deadline = time.Time{}
			repeatDelay.Reset()
		}
		if isPast(deadline) {
			return startTimeout(c.StartTimeout, err)
		}
		progress.roundEnded(r.published, err)

		// A round that keeps failing midway publishes the same rows each time. Back off, so as not to flood the topics.
		delay := retryDelay
		if r.engine.Status().EventsDelivered > 0 {
			delay = repeatDelay.Next()
		}
		_ = retry.Sleep(running, delay) // after a stop, the next round ends at once
	}
}

// stopped returns the result of Run after a stop. err ended the last round, and matters only if events were in flight.
func stopped(log *zap.Logger, err error) error {
	if fault.Is(err, fault.CodeDrainIncomplete) {
		return err
	}
	log.Info("stopped")
	return nil
}

// isFatal reports whether an error ends the command instead of the round: a real connector publishes this outbox, or
// the configured HTTP address cannot be used.
func isFatal(err error) bool {
	return fault.Is(err, fault.CodeNameTaken) || errors.As(err, new(listenError))
}

func isPast(deadline time.Time) bool { return !deadline.IsZero() && !time.Now().Before(deadline) }

func startTimeout(limit time.Duration, cause error) error {
	return &fault.Error{
		Code:  fault.CodeStartTimeout,
		Exit:  fault.ExitFailure,
		Err:   cause,
		Found: fmt.Sprintf("not publishing within %s", limit),
		Fix:   "Fix the cause, or unset OUTBOXD_START_TIMEOUT to wait indefinitely.",
	}
}
