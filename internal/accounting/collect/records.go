package collect

import (
	"context"
	"maps"
	"slices"

	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/client/schemaregistry"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/sink/kafka/partitioner"
)

// Records is the name under which AddRecords reports its progress.
const Records = "records"

// AddRecords reads the records in the extents, and adds them to the comparison. missing lists the topics that do not
// exist.
func (c *Collector) AddRecords(ctx context.Context, extents []kafkaconn.Extent, missing []string, comparison *compare.Comparison) error {
	comparison.SetExtents(c.withCleanup(ctx, extents), missing)
	counts := map[string]int32{}
	for _, e := range extents {
		counts[e.Topic] = max(counts[e.Topic], e.Partition+1)
	}
	c.growths = map[string]*partitioner.Growth{}
	for topic, partitions := range counts {
		c.growths[topic] = partitioner.NewGrowth(partitions)
	}
	return c.read(ctx, extents, comparison, func(r *kafkaconn.Record) error {
		record := c.ParseRecord(r)
		if record.ID != nil && len(r.Key) > 0 {
			c.growths[r.Topic].Add(r.Producer, uint32(record.PartitionHash), r.Partition)
		}
		return comparison.AddRecord(record)
	})
}

// GrownUnderTraffic returns the topics of the last AddRecords that got more partitions while their events were published.
func (c *Collector) GrownUnderTraffic() []string {
	if routing.RowsNamePartition(c.cfg) {
		return nil
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(c.growths)), func(topic string) bool { return !c.growths[topic].UnderTraffic() })
}

// withCleanup is ExtentsOf with each topic's cleanup policy.
func (c *Collector) withCleanup(ctx context.Context, extents []kafkaconn.Extent) []compare.Extent {
	ranges := ExtentsOf(extents)
	for i, e := range ranges {
		if _, known := c.cleanups[e.Topic]; !known {
			c.cleanups[e.Topic] = c.topics.Cleanup(ctx, e.Topic)
		}
		ranges[i].Cleanup = c.cleanups[e.Topic]
	}
	return ranges
}

// AnyCompacting reports whether a topic whose records were added is known to be compacted.
func (c *Collector) AnyCompacting() bool {
	return slices.Contains(slices.Collect(maps.Values(c.cleanups)), compare.Compacting)
}

// read visits the records in the extents, and tells the comparison if retention overtakes it.
func (c *Collector) read(ctx context.Context, extents []kafkaconn.Extent, comparison *compare.Comparison, visit func(*kafkaconn.Record) error) error {
	var total int64
	for _, e := range extents {
		from, to := e.Wanted()
		total += max(0, to-from)
	}
	c.reading, c.done = Records, 0
	count := func(r *kafkaconn.Record) error {
		c.CountProgress(Records, max(total, c.done+1))
		return visit(r)
	}
	return c.topics.ReadRetained(ctx, extents, count, func(e kafkaconn.Extent) {
		comparison.ExpireRecords(e.Topic, e.Partition, e.Start)
	})
}

// ParseRecord converts a record for a comparison. Tables with different formats may share a topic, so it uses the first
// format that finds an id in r. If none does, the result has no ID. It is valid until the next call.
func (c *Collector) ParseRecord(r *kafkaconn.Record) *compare.Record {
	formats := c.byTopic[r.Topic]
	if formats == nil { // no row was listed for the topic, as in `verify --against`, so any format may apply
		formats = c.formats
	}
	out := &c.record
	*out = compare.Record{
		Topic:     r.Topic,
		Partition: r.Partition,
		Offset:    r.Offset,
		At:        r.Timestamp,
		Key:       r.Key,
		Value:     r.Value,
	}
	out.PartitionHash = c.partitionHash(&sink.Message{Key: r.Key})
	_, out.Replay = r.Header(compare.ReplayHeader)
	schemaID, body := schemaregistry.SplitValue(r.Value)
	out.SchemaID = schemaID

	for _, format := range formats {
		if format.idErr != nil {
			continue
		}
		out.ID = format.id.Extract(r.Header, body)
		if out.ID != nil {
			out.Value = compare.ClearMember(r.Value, format.timeField)
			out.Position = string(format.position.Extract(r.Header, nil)) // a header, so no value is needed
			break
		}
	}
	return out
}

// ExtentsOf converts partition ranges for a comparison.
func ExtentsOf(extents []kafkaconn.Extent) []compare.Extent {
	out := make([]compare.Extent, len(extents))
	for i, e := range extents {
		out[i] = compare.Extent{
			Topic:     e.Topic,
			Partition: e.Partition,
			Start:     e.Start,
			End:       e.Stable,
			Partial:   e.SkipsOlder(),
			Open:      e.End > e.Stable,
		}
		if e.SkipsOlder() {
			out[i].Start = 0 // the older records exist; they were only not read
		}
	}
	return out
}
