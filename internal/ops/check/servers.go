package check

import (
	"context"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/ahead"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/wiring/carryover"
	"github.com/outboxd/outboxd/internal/wiring/components"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka"
)

// pendingResults waits for the results of a check that has been started.
type pendingResults func() []preflight.Result

// startIf starts a check if it applies. Otherwise it has no results.
func startIf(steps *ahead.Group, applies bool, check func() []preflight.Result) pendingResults {
	if !applies {
		return func() []preflight.Result { return nil }
	}
	return ahead.Start(steps, check)
}

// serverChecks are the parts of Run that need no database.
type serverChecks struct {
	config *config.Config
	store  func() storeState
	traces func() carryover.Traces

	brokers, registry, checkpointACLs, deadLetters, warnings, eventACLs pendingResults
}

// startServerChecks starts at once each check that reports an unreachable server, so that they time out together. The
// others follow, and only if the brokers respond. That also keeps the connections few, whose rate some providers limit.
func startServerChecks(ctx context.Context, steps *ahead.Group, c *config.Config, store components.Store) *serverChecks {
	s := &serverChecks{config: c}
	s.brokers = startIf(steps, c.Sink == "kafka", func() []preflight.Result { return kafka.Check(ctx, components.Kafka(c)) })
	s.registry = ahead.Start(steps, func() []preflight.Result { return checkRegistry(ctx, c) })
	s.store = ahead.Start(steps, func() storeState { return readStore(ctx, c, store) })
	s.checkpointACLs = startIf(steps, c.Checkpoint.Topic != "", func() []preflight.Result {
		return []preflight.Result{checkCheckpointACLs(ctx, c)}
	})
	s.deadLetters = ahead.Start(steps, func() []preflight.Result { return checkDeadLetters(ctx, c) })

	s.traces = ahead.Start(steps, func() carryover.Traces { return s.readTraces(ctx, steps) })
	s.warnings = ahead.Start(steps, func() []preflight.Result {
		if s.outage() != nil || (c.Sink != "kafka" && s.store().unreachable()) {
			return nil
		}
		return append(autoCreateWarning(ctx, c), kafkaWarnings(ctx, c, s.loaded)...)
	})
	s.eventACLs = ahead.Start(steps, func() []preflight.Result {
		if !s.kafkaWorks() {
			return nil
		}
		return checkEventACLs(ctx, c)
	})
	return s
}

// readTraces is carryover.ReadTraces for the stored checkpoint.
func (s *serverChecks) readTraces(ctx context.Context, steps *ahead.Group) carryover.Traces {
	state := s.store()
	if !state.readable() {
		return carryover.Traces{} // checkStore does not ask for them
	}
	if state.saved.Position != "" && len(state.saved.Parked) == 0 {
		// This search retries an error and then ignores it, so without brokers it would only use up the time.
		var cancel context.CancelFunc
		ctx, cancel = context.WithCancel(ctx)
		defer cancel()
		steps.Go(func() {
			if s.outage() != nil {
				cancel()
			}
		})
	}
	return carryover.ReadTraces(ctx, s.config, state.saved)
}

func (s *serverChecks) loaded() (checkpoint.Checkpoint, error) {
	state := s.store()
	return state.saved, state.loadErr
}

func (s *serverChecks) kafkaWorks() bool { return s.config.Sink == "kafka" && !anyFailed(s.brokers()) }

// outage returns the failure of kafka.Check if it could not connect to any broker, and otherwise nil.
func (s *serverChecks) outage() *preflight.Result {
	results := s.brokers()
	if len(results) != 1 || indexOfFailure(results, "kafka.reachable") < 0 {
		return nil
	}
	return &results[0]
}

// checkTopic is topicResults, but does not wait again for brokers that have not responded.
func (s *serverChecks) checkTopic(ctx context.Context, m *sink.Message) []preflight.Result {
	if outage := s.outage(); outage != nil {
		r := *outage
		r.ID = writeCheck
		return []preflight.Result{r}
	}
	return topicResults(ctx, s.config, m, s.loaded)
}
