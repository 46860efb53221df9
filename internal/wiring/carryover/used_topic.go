package carryover

import (
	"context"
	"path"
	"slices"

	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// UsedTopic returns the option of that name in database.StreamOptions. It is nil if the operator has vouched for the
// first start with a dated choice, or if the sink shows nothing of an earlier run.
func UsedTopic(p *wiring.Parts) database.UsedTopic {
	if !p.PublishesToKafka() || source.Start(p.Start).IsDated() {
		return nil
	}
	isOwn := func(topic string) bool {
		return slices.ContainsFunc(routing.EventSettings(p.Config), func(e config.Event) bool {
			matched, _ := path.Match(routing.TopicPattern(e), topic)
			return matched
		})
	}
	return func(ctx context.Context) (string, error) {
		topic, err := firstWrittenTopic(ctx, p, isOwn)
		if err != nil || topic == "" {
			return "", err
		}
		deleted, err := lastDeletion(ctx, p)
		if err != nil || deleted == ofPosition {
			return "", err
		}
		return topic, nil
	}
}
