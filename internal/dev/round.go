package dev

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/app"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/ops"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/internal/server/activity"
	"github.com/outboxd/outboxd/internal/server/control"
	"github.com/outboxd/outboxd/internal/server/metrics"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/transform"
)

const (
	statusInterval = 100 * time.Millisecond
	// quietRetries is how long the engine may retry before that is logged. A migration causes errors that pass sooner.
	quietRetries = time.Second
)

// Reasons to end a round that the engine does not report as errors.
var (
	errColumns  = errors.New("an outbox table has lost a column that events need")
	errBypassed = errors.New("rows reached an outbox table without passing through the log")
	errTenant   = errors.New("a new table matches OUTBOXD_TABLES")
	errNotYet   = errors.New("the existing rows are not published yet")
)

var errStandby = errors.New("another outboxd dev is publishing this outbox")

// round is one engine's run.
type round struct {
	parts    *wiring.Parts
	deadline time.Time // for the existing rows to be published; may be zero
	log      *zap.Logger
	progress *progressLog
	engine   *pipeline.Engine
	topics   *topicWatch
	listener *listener

	brokers      control.BrokerWatch
	lostColumn   atomic.Bool // a row was rejected because a column is missing
	failingSince time.Time   // zero while the engine has a stream, or waits for the lease
	published    bool        // the existing rows have been delivered
}

// newRound builds an engine, and connects it to the metrics and to the list of recent events. It opens no connection.
func newRound(p *wiring.Parts, o Options, deadline time.Time, progress *progressLog) (*round, error) {
	recent, err := app.NewRecorder(p.Config)
	if err != nil {
		return nil, err
	}
	log := engineLog(o.Log).WithOptions(zap.WrapCore(recent.Core))
	cfg, err := engineConfig(p, o, log)
	if err != nil {
		return nil, err
	}
	r := &round{parts: p, deadline: deadline, log: o.Log, progress: progress}
	r.topics = &topicWatch{lookUp: p.Cluster().TopicIDs, ids: map[string]string{}}

	meters := metrics.New(p.Name, o.Version, o.Commit, func() pipeline.Status { return r.engine.Status() }, time.Now)
	count := app.Hooks(meters, recent)
	cfg.Route = recent.Watch(cfg.Route)
	if !p.PublishesToKafka() { // otherwise the sink rejects such events
		cfg.Route = warnOfTopicNames(cfg.Route, o.Log)
	}
	cfg.Hooks = count
	cfg.Hooks.Delivered = func(table, topic string, n int) {
		count.Delivered(table, topic, n)
		r.topics.delivered(topic)
	}
	cfg.Hooks.Rejected = func(reason string) {
		count.Rejected(reason)
		if reason == transform.ReasonMissingColumn {
			r.lostColumn.Store(true)
		}
	}

	r.engine = pipeline.New(cfg)
	r.listener = &listener{
		serve: func() (func(), error) {
			return control.Serve(p, o.Version, r.engine, &r.brokers, meters, recent, log, nil)
		},
		optional: p.IsDefault("OUTBOXD_HTTP_ADDR"),
		log:      o.Log,
	}
	return r, nil
}

// warnOfTopicNames wraps route to warn once of each topic that Kafka cannot have.
func warnOfTopicNames(route activity.Route, log *zap.Logger) activity.Route {
	var seen sync.Map
	return func(rows []source.Row, dst []sink.Message) ([]sink.Message, error) {
		out, err := route(rows, dst)
		for i := len(dst); i < len(out); i++ {
			if _, known := seen.LoadOrStore(out[i].Topic, nil); !known {
				ops.WarnOfTopicName(out[i].Topic, out[i].TopicFix, log)
			}
		}
		return out, err
	}
}

// engineConfig returns the engine's configuration as for `outboxd run`, but without anything that outlasts the round.
func engineConfig(p *wiring.Parts, o Options, log *zap.Logger) (pipeline.Config, error) {
	cfg, _, err := app.EngineConfig(p, nil, app.Options{Stdout: o.Stdout, Log: log, Development: true})
	if err != nil {
		return cfg, err
	}
	cfg.Store = &memoryStore{}
	cfg.DeadLetters = nil
	cfg.Counted = nil // nothing will ask which rows were delivered
	cfg.Tables = nil
	cfg.StartTimeout = 0 // the timeout covers all rounds together; see round.deadline
	return cfg, nil
}

// run runs the round, and returns why it cannot continue. When running ends, the engine stops reading and waits for the
// events in flight. When ctx ends, it stops waiting.
func (r *round) run(ctx, running context.Context) error {
	if err := r.prepare(running); err != nil {
		return err
	}

	// The first of the engine and the watchers to return ends the others, and its error is the result.
	ctx, end := context.WithCancelCause(ctx)
	var watchers sync.WaitGroup
	watchers.Go(func() { end(r.watchEngine(ctx)) })
	watchers.Go(func() { r.engine.LogWaits(ctx) })
	watchers.Go(func() { r.brokers.Run(ctx, r.parts, r.engine.Status) })
	if r.parts.PublishesToKafka() {
		watchers.Go(func() { end(r.topics.run(ctx)) })
	}
	end(r.engine.Run(ctx, running.Done()))
	watchers.Wait()
	return context.Cause(ctx)
}

func (r *round) prepare(ctx context.Context) error {
	if !r.deadline.IsZero() {
		var cancel context.CancelFunc
		// A round may begin just after the deadline. Give it time to fail with the real cause, not with a timeout.
		ctx, cancel = context.WithDeadline(ctx, r.deadline.Add(2*retryDelay))
		defer cancel()
	}
	// Check that the brokers respond. The engine would wait for them with its snapshot open, whose locks block
	// migrations.
	if r.parts.PublishesToKafka() {
		if _, err := r.topics.lookUp(ctx, nil); err != nil {
			return fmt.Errorf("connect to Kafka: %w", err)
		}
	}
	if r.parts.Source.MySQL() { // only a stored checkpoint shows there that a real connector publishes this outbox
		return rejectCheckpoints(ctx, r.parts)
	}
	return nil
}

// watchEngine returns an error when the round must end although the engine would go on, and nil when ctx ends.
func (r *round) watchEngine(ctx context.Context) error {
	defer r.listener.close()
	for retry.Sleep(ctx, statusInterval) == nil {
		status := r.engine.Status()
		if err := r.obstacle(status); err != nil {
			return err
		}
		if err := r.report(status); err != nil {
			return err
		}
	}
	return nil
}

func (r *round) obstacle(status pipeline.Status) error {
	switch {
	case fault.As(status.Err) != nil: // such as a dropped table, which an engine that has streamed would keep retrying
		return status.Err
	case r.lostColumn.Load(): // the next round waits for the column, instead of skipping every row
		return errColumns
	case status.Unpublished.Any():
		return errBypassed
	case len(status.Tenants) > 0:
		// A tenant has a problem. The next round is a first start, which either accepts the table or says why it
		// cannot.
		return errTenant
	case !r.published && isPast(r.deadline):
		return cmp.Or(status.Err, errNotYet)
	}
	return nil
}

// report logs the engine's progress, and opens or closes the listener.
func (r *round) report(status pipeline.Status) error {
	switch {
	case status.State == pipeline.Standby:
		r.failingSince = time.Time{}
		r.progress.waiting(errStandby)
	case status.State == pipeline.Active:
		r.failingSince = time.Time{}
	case status.Err == nil:
	case r.failingSince.IsZero():
		r.failingSince = time.Now()
	case time.Since(r.failingSince) >= quietRetries:
		r.progress.waiting(status.Err)
	}

	if status.CaughtUp && !r.published {
		r.published = true
		r.log.Info("publishing new rows", zap.Uint64("published", status.EventsDelivered))
	}
	if r.published && status.State == pipeline.Active && !r.topics.unreachable.Load() {
		return r.listener.open()
	}
	r.listener.close()
	return nil
}
