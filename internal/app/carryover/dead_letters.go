package carryover

import (
	"cmp"
	"context"
	"regexp"
	"slices"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/app/command"
	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/config"
)

// deadLetterName matches the topics that are worth searching for parked events.
var deadLetterName = regexp.MustCompile(`(?i)dead|dlq|dlt|parked|reject`)

// findDeadLetters returns a fault if OUTBOXD_DEAD_LETTER_TOPIC was changed while events are parked in the old topic.
// The later events of a parked aggregate would go to the new topic, and a release would publish them before the
// earlier ones.
//
// An entry is the checkpoint's record of a group of parked events, and a letter is one of those events in the topic. If
// the letters are in no topic, the start is allowed, because only a running instance can drop their entry.
func findDeadLetters(ctx context.Context, c *config.Config, parked []checkpoint.Parked) error {
	if len(parked) == 0 || c.Sink != "kafka" {
		return nil
	}

	// Search for the entry whose letters begin at the highest offset (Next), because retention deletes those last.
	newest := slices.MaxFunc(parked, func(a, b checkpoint.Parked) int { return cmp.Compare(a.Next, b.Next) })
	if holds(ctx, c, newest) {
		return nil
	}

	topics, err := singlePartitionTopics(ctx, c)
	if err != nil {
		return err
	}
	for _, topic := range topics {
		if topic == c.DeadLetterTopic || !deadLetterName.MatchString(topic) {
			continue
		}
		other := *c
		other.DeadLetterTopic = topic
		if holds(ctx, &other, newest) {
			fix := "Nothing is lost. Set OUTBOXD_DEAD_LETTER_TOPIC=" + topic + " again, and release or drop the entries (`outboxd parked list`) before you change it."
			return fault.Config(fault.CodeConfig, fix, nil,
				"the parked events of connector %q are in topic %q, but OUTBOXD_DEAD_LETTER_TOPIC is %q",
				c.Name, topic, c.DeadLetterTopic)
		}
	}
	return nil
}

// holds reports whether c's dead-letter topic is known to have a letter of an entry.
func holds(ctx context.Context, c *config.Config, entry checkpoint.Parked) bool {
	ctx, cancel := context.WithTimeout(ctx, command.OpenTransactionWait)
	defer cancel()
	const limit = 1
	letters, _, err := components.NewDeadLetters(c).Read(ctx, &entry, limit)
	return err == nil && len(letters) > 0
}
