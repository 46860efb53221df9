package check

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/ahead"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/internal/wiring/carryover"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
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
	parts  *wiring.Parts
	store  func() storeState
	traces func() carryover.Traces

	brokers, registry, checkpointACLs, deadLetters, warnings, eventACLs pendingResults
}

// startServerChecks starts at once each check that reports an unreachable server, so that they time out together. The
// others follow, and only if the brokers respond. That also keeps the connections few, whose rate some providers limit.
func startServerChecks(ctx context.Context, steps *ahead.Group, p *wiring.Parts, store checkpoint.Store) *serverChecks {
	s := &serverChecks{parts: p}
	s.brokers = startIf(steps, p.PublishesToKafka(), func() []preflight.Result { return kafka.Check(ctx, p.SinkConfig()) })
	s.registry = ahead.Start(steps, func() []preflight.Result { return checkRegistry(ctx, p) })
	s.store = ahead.Start(steps, func() storeState { return readStore(ctx, p.Config, store) })
	s.checkpointACLs = startIf(steps, p.Checkpoint.Topic != "", func() []preflight.Result {
		return []preflight.Result{checkCheckpointACLs(ctx, p)}
	})
	s.deadLetters = ahead.Start(steps, func() []preflight.Result { return checkDeadLetters(ctx, p) })

	s.traces = ahead.Start(steps, func() carryover.Traces { return s.readTraces(ctx, steps) })
	s.warnings = ahead.Start(steps, func() []preflight.Result {
		if s.brokersAreDown() || (!p.PublishesToKafka() && s.store().unreachable()) {
			return nil
		}
		return slices.Concat(autoCreateWarning(ctx, p), kafkaWarnings(ctx, p, s.loaded), finishedLetters(ctx, p, s.loaded))
	})
	s.eventACLs = ahead.Start(steps, func() []preflight.Result {
		if !s.kafkaWorks() {
			return nil
		}
		return append(checkEventACLs(ctx, p), checkPurgeACLs(ctx, p)...)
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
			if s.brokersAreDown() {
				cancel()
			}
		})
	}
	return carryover.ReadTraces(ctx, s.parts, state.saved)
}

func (s *serverChecks) loaded() (checkpoint.Checkpoint, error) {
	state := s.store()
	return state.saved, state.loadErr
}

func (s *serverChecks) kafkaWorks() bool {
	return s.parts.PublishesToKafka() && !report(s.brokers()).anyFailed()
}

// brokersAreDown reports whether no broker can be used, for whatever reason.
func (s *serverChecks) brokersAreDown() bool { return report(s.brokers()).has(brokersCheck, failed) }

// checkTopic is topicResults. It needs the brokers, and does not ask again for an ACL.
func (s *serverChecks) checkTopic(ctx context.Context, m *sink.Message) []preflight.Result {
	if s.brokersAreDown() {
		return nil
	}
	results := report(topicResults(ctx, s.parts, m, s.loaded))
	grantsTopic := func(r preflight.Result) bool { return failed(r) && kafkaconn.Covers(r.Subject(), m.Topic) }
	if results.has(writeCheck, grantsTopic) && slices.ContainsFunc(slices.Concat(s.brokers(), s.eventACLs()), grantsTopic) {
		return nil
	}
	return results
}

// checkRegistry checks the connection to the Schema Registry, if a table needs one.
func checkRegistry(ctx context.Context, p *wiring.Parts) []preflight.Result {
	if !p.UsesRegistry() {
		return nil
	}
	if err := p.NewRegistry().Ping(ctx); err != nil {
		return []preflight.Result{preflight.Failed(registryCheck, err)}
	}
	found := fmt.Sprintf("the Schema Registry at %s responds", strings.Join(p.Registry.URLs, ", "))
	return []preflight.Result{preflight.OK(registryCheck, found)}
}

// checkDeadLetters checks that events can be parked.
func checkDeadLetters(ctx context.Context, p *wiring.Parts) []preflight.Result {
	if !p.MayPark() {
		return nil
	}
	if kafka.CheckFeatures(p.SinkConfig()) != nil { // kafka.Check reports that
		return nil
	}
	results := kafka.CheckDeadLetterTopic(ctx, p.SinkConfig())
	if p.Parks() {
		return results
	}

	// Rejected events are not parked, so the dead-letter topic has only one use: with exactly-once delivery, events
	// wait there while their own topic is missing. A start does not need that, so a failure is only a warning.
	for i := range results {
		if r := &results[i]; r.Status != preflight.StatusOK {
			r.Status = preflight.StatusWarn
			r.Found += "; until this is fixed, a missing topic blocks all topics"
		}
	}
	return results
}

// finishedLetters returns a tip if dead letters can be deleted. Other checks report a topic that cannot be read.
func finishedLetters(ctx context.Context, p *wiring.Parts, load checkpointLoader) []preflight.Result {
	hint, _ := p.FinishedLettersHint(ctx, load)
	if hint.Found == "" {
		return nil
	}
	return []preflight.Result{preflight.Caveat("kafka.finished_letters", hint.Found, hint.Fix.Advice())}
}
