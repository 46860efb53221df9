package ops

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/outboxd/outboxd/checkpoint/topic"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

// listConcurrency is how many topics are read at once. Each takes two connections, whose rate some providers limit.
const listConcurrency = 4

// TopicListing is the content of one checkpoint topic, or the error that prevented reading it.
type TopicListing struct {
	Topic      string
	Connectors []topic.Summary
	Err        error
}

// List reads the named checkpoint topics. Without names, it reads the configured topic and those with default names.
func List(ctx context.Context, p *wiring.Parts, names []string) ([]TopicListing, error) {
	conn := p.Cluster()
	existing, err := command.WhileUnreachable(ctx, func() ([]string, error) { return topic.Names(ctx, conn) })
	if err != nil {
		return nil, command.BrokersError(err)
	}
	optional := len(names) == 0
	if optional {
		names = checkpointTopics(existing, p.Checkpoint.Topic)
	}
	names = slices.Compact(slices.Sorted(slices.Values(names)))

	listings := make([]TopicListing, len(names))
	slots := make(chan struct{}, listConcurrency)
	var readers sync.WaitGroup
	for i, name := range names {
		slots <- struct{}{}
		readers.Go(func() {
			defer func() { <-slots }()
			listings[i] = listTopic(ctx, conn, name, optional)
		})
	}
	readers.Wait()
	return listings, ctx.Err()
}

// checkpointTopics selects the topics with default names. It always includes the configured one: the brokers
// omit a topic that the user may not describe, and only reading it reveals that.
func checkpointTopics(existing []string, configured string) []string {
	var names []string
	if configured != "" {
		names = append(names, configured)
	}
	for _, name := range existing {
		if config.IsDefaultCheckpointTopic(name) {
			names = append(names, name)
		}
	}
	return names
}

// listTopic reads one topic. If that does not exist, it is an error unless optional is set.
func listTopic(ctx context.Context, conn kafkaconn.Cluster, name string, optional bool) TopicListing {
	connectors, err := command.WhileUnreachable(ctx, func() ([]topic.Summary, error) {
		connectors, err := topic.List(ctx, conn, name)
		switch {
		case !errors.Is(err, topic.ErrNoTopic):
			return connectors, err
		case optional:
			return nil, nil
		}
		return nil, fault.Config(fault.CodeConfig, "Check --topic and OUTBOXD_KAFKA_BROKERS.", nil,
			"topic %q does not exist", name)
	})
	err = command.Unreachable(err, fmt.Sprintf("could not read checkpoint topic %q", name),
		"Check that the topic's partition has a leader and that the leader is reachable, then try again.")
	return TopicListing{Topic: name, Connectors: connectors, Err: err}
}
