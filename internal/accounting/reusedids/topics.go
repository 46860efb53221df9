package reusedids

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

// Both numbers limit the work before a start, and are not measured.
const (
	// sampledTables is how many tables, those with the highest ids, get a query for their topics. A topic to which only
	// other tables publish is not read.
	sampledTables = 20
	// earlierRecords is how many records from before the checkpoint are read in a partition. Another producer that has
	// none among them may pass for this connector.
	earlierRecords = 100
)

// findTopics returns the topics that may have unsaved records. A record does not name its table, so each topic comes
// with the table that has the highest ids of those that are published there.
//
// The topics are those of the rows around the checkpoint. Only if the tables have none are they all that the settings
// allow, which other connectors may use too.
func (c *Checker) findTopics(ctx context.Context, tables []*numberedTable, tablesOf map[string]map[string]bool) (map[string]*numberedTable, error) {
	owners := map[string]*numberedTable{}
	highestFirst := slices.SortedStableFunc(slices.Values(tables), func(a, b *numberedTable) int { return cmp.Compare(b.highestKnown(), a.highestKnown()) })
	for i, t := range highestFirst {
		claim := func(topic string) { owners[topic] = cmp.Or(owners[topic], t) }
		for topic, names := range tablesOf {
			if names[t.name] {
				claim(topic)
			}
		}
		if i >= sampledTables || t.highestKnown() == 0 {
			continue
		}
		from, to := t.aroundCheckpoint()
		if err := c.eachEventBetween(ctx, t, from, to, func(event *compare.Event) { claim(event.Topic) }); err != nil {
			return nil, command.DatabaseError(err)
		}
	}
	delete(owners, "") // that of a rejected row

	resources := routing.EventResources(c.Config)
	if len(owners) > 0 || highestFirst[0].saved == 0 || slices.Contains(resources, kafkaconn.AnyTopic) {
		return owners, nil
	}
	topics, err := c.Kafka.Topics(ctx)
	for _, topic := range topics {
		isEventTopic := slices.ContainsFunc(resources, func(resource string) bool { return kafkaconn.Covers(resource, topic) })
		if isEventTopic && topic != c.Config.DeadLetterTopic && !c.Config.IsStateTopic(topic) {
			owners[topic] = highestFirst[0]
		}
	}
	return owners, command.BrokersError(err)
}

// aroundCheckpoint returns the ids within maxIDJump of the last saved one. The range extends down to a counter that has
// gone back. It never extends up beyond the counter, because the column may not hold higher values.
func (t *numberedTable) aroundCheckpoint() (from, to int64) {
	last := cmp.Or(t.saved, t.Reached)
	return max(0, min(last, t.Reached)-maxIDJump), last + min(maxIDJump, max(0, t.Reached-last))
}

// topicEnds returns the parts of the topics that may have unsaved records, each with its earlierRecords.
func (c *Checker) topicEnds(ctx context.Context, topics []string) ([]kafkaconn.Extent, error) {
	if len(topics) == 0 {
		return nil, nil
	}
	extents, _, err := c.Kafka.Extents(ctx, topics, time.Time{})
	if err != nil || len(extents) == 0 || c.readsWholeTopics() {
		return extents, err
	}

	// The engine stops reading once it has this many events that are unsaved or in flight.
	mostUnsaved := int64(c.Config.Checkpoint.MaxEvents) + int64(c.Config.BufferEvents)
	later := extents // the records that may follow the checkpoint
	if since := c.lastCommit(); since.IsZero() {
		// No time shows where they begin, so they are taken to be spread over the partitions, but at least maxIDJump in each.
		mostUnsaved = max(maxIDJump, mostUnsaved/int64(len(extents)))
	} else if later, _, err = c.Kafka.Extents(ctx, topics, since); err != nil {
		return nil, err
	}
	unsaved := map[kafkaconn.PartitionID]int64{}
	for _, e := range later {
		unsaved[e.PartitionID()] = min(e.Records(), mostUnsaved)
	}
	for i, e := range extents {
		extents[i] = e.From(e.Stable - unsaved[e.PartitionID()] - earlierRecords)
	}
	return extents, nil
}
