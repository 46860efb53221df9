package ops

import (
	"context"

	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink/kafka"
)

// checkDeadLetters checks that events can be parked.
func checkDeadLetters(ctx context.Context, c *config.Config) []preflight.Result {
	if !components.MayPark(c) || kafka.CheckFeatures(components.Kafka(c)) != nil { // kafka.Check reports that
		return nil
	}
	results := kafka.CheckDeadLetterTopic(ctx, components.Kafka(c))
	for i := range results {
		if r := &results[i]; !components.Parks(c) && r.Status != preflight.OK {
			r.Status = preflight.Warn
			r.Found += "; until this is fixed, a missing topic blocks all topics"
		}
	}
	return results
}
