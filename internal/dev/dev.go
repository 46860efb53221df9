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
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/source/database"
)

const (
	minRetryDelay = 20 * time.Millisecond // a test's table may exist for less than a second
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
// The configuration must come from config.LoadDevelopment.
func Run(ctx context.Context, stop <-chan struct{}, p *wiring.Parts, o Options) error {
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
	announce(o.Log, p.Config, o.Ignored)

	var deadline time.Time // for some round to publish all the existing rows; zero if there is none
	if p.StartTimeout > 0 {
		deadline = time.Now().Add(p.StartTimeout)
	}
	progress := &progressLog{log: o.Log}
	delays := newDelays()
	for {
		r, err := newRound(p, o, deadline, progress)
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
		}
		if isPast(deadline) {
			return startTimeout(p.StartTimeout, err)
		}
		delivered := r.engine.Status().EventsDelivered > 0
		progress.roundEnded(r.published || (delivered && isReset(err)), err)
		delay := delays.after(err, r.published, delivered)
		_ = retry.Sleep(running, delay) // after a stop, the next round ends at once
	}
}

// delays paces the rounds.
type delays struct {
	poll   retry.Backoff // until the database and the table are there
	repeat retry.Backoff // between rounds that publish the same rows
}

func newDelays() *delays {
	return &delays{poll: retry.NewBackoff(minRetryDelay, retryDelay), repeat: retry.NewBackoff(retryDelay, maxRetryDelay)}
}

// after returns the delay after a round that ended with err. The round has published all existing rows, or has
// delivered some events, or neither.
func (d *delays) after(err error, published, delivered bool) time.Duration {
	if published {
		d.repeat.Reset()
	}
	if !published && !delivered {
		return d.poll.Next()
	}
	d.poll.Reset()
	if isReset(err) { // the next round has other rows
		return d.poll.Next()
	}
	// A round that keeps failing publishes the same rows each time. Back off, so as not to flood the topics.
	return d.repeat.Next()
}

// isReset reports whether a round ended because its table was dropped or replaced.
func isReset(err error) bool {
	return fault.Is(err, fault.CodeTableMissing) || fault.Is(err, fault.CodePublicationLost) || fault.Is(err, fault.CodeSchemaUnknown)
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
	suggestion, _ := database.TableSuggestion(cause)
	return fault.New(fault.CodeStartTimeout, fault.ExitFailure, cause, fmt.Sprintf("not publishing within %s", limit), suggestion,
		fault.Do("Fix the cause, or unset OUTBOXD_START_TIMEOUT to wait indefinitely."))
}
