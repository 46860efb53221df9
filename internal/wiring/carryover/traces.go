package carryover

import (
	"context"
	"slices"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/ahead"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/wiring"
)

// Traces are the signs of a connector's earlier state in Kafka and in files.
type Traces struct {
	stores []otherStore

	// For a connector with a position.
	movedLetters error // the result of findDeadLetters

	// For a connector without one.
	topics           []string // those that may hold checkpoints
	listErr          error    // why topics is unknown
	survey           survey
	forgottenLetters error // the result of findForgottenLetters
}

// ReadTraces is the part of Search.Check that needs no database. Its failures are part of the result.
func ReadTraces(ctx context.Context, p *wiring.Parts, own checkpoint.Checkpoint) Traces {
	if !mayBeLost(p, own) {
		return readElsewhere(ctx, p, own)
	}
	steps, ctx := ahead.NewGroup(ctx)
	defer steps.Close()
	forgotten := ahead.Start(steps, func() error { return findForgottenLetters(ctx, p) })
	traces := readElsewhere(ctx, p, own)
	if traces.listErr == nil { // otherwise that error is reported, and the brokers need not time out again
		traces.forgottenLetters = forgotten()
	}
	return traces
}

// readElsewhere reads the traces that findElsewhere needs.
func readElsewhere(ctx context.Context, p *wiring.Parts, own checkpoint.Checkpoint) (t Traces) {
	if own.Position == "" {
		t.topics, t.listErr = checkpointTopics(ctx, p)
		t.survey = surveyTopics(ctx, p, t.topics)
		lacksConnector := func(topic string) bool { return t.survey.lacks(topic, p.Name) }
		t.stores = loadOthers(ctx, p, slices.DeleteFunc(slices.Clone(t.topics), lacksConnector))
		return t
	}

	steps, ctx := ahead.NewGroup(ctx)
	defer steps.Close()
	letters := ahead.Start(steps, func() error { return findDeadLetters(ctx, p, own.Parked) })
	// This happens at every start, so it reads no topics but the two default ones.
	var topics []string
	if p.UsesKafka() {
		topics = []string{config.DefaultCheckpointTopic, config.DefaultCheckpointTopic + "." + p.Name}
	}
	t.stores = loadOthers(ctx, p, topics)
	t.movedLetters = letters()
	return t
}

// survey is the result of checkpoint.TopicSurveyor.Survey.
type survey map[string][]checkpoint.Checkpoint

func surveyTopics(ctx context.Context, p *wiring.Parts, topics []string) survey {
	if len(topics) == 0 {
		return nil
	}
	store := inStore(p, topics[0], "").NewStore(zap.NewNop())
	defer store.Close() //nolint:errcheck // it was only read
	return store.(checkpoint.TopicSurveyor).Survey(ctx, topics)
}

// lacks reports whether a topic is known to have no checkpoint of the named connector.
func (s survey) lacks(topic, name string) bool {
	checkpoints, known := s[topic]
	return known && !slices.ContainsFunc(checkpoints, func(saved checkpoint.Checkpoint) bool { return saved.Name == name })
}

// otherStore is a store other than the configured one, which has a position of the connector or cannot be read.
type otherStore struct {
	parts *wiring.Parts // a copy of p that names the store
	saved checkpoint.Checkpoint
	err   error // temporary
}

// loadOthers loads the connector's checkpoint from the topics and the nearby files. It stops at the first error.
func loadOthers(ctx context.Context, p *wiring.Parts, topics []string) (found []otherStore) {
	var stores []*wiring.Parts
	for _, topic := range topics {
		stores = append(stores, inStore(p, topic, ""))
	}
	for _, path := range checkpointFiles(p) {
		stores = append(stores, inStore(p, "", path))
	}
	for _, other := range stores {
		if other.Checkpoint.String() == p.Checkpoint.String() {
			continue
		}
		saved, err := load(ctx, other)
		if holdsNothing(saved, err) {
			continue
		}
		found = append(found, otherStore{parts: other, saved: saved, err: err})
		if err != nil {
			break
		}
	}
	return found
}
