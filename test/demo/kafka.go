package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/test/demo/orders"
)

const (
	topic       = "outbox.event." + orders.AggregateType
	springTopic = "outbox.event.account" // of examples/spring
	partitions  = 6
)

// startKafka starts an in-process fake Kafka. It creates the topics,
// because outboxd does not create event topics by default.
func startKafka() (*kfake.Cluster, error) {
	kafka, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(partitions, topic, springTopic))
	if err != nil {
		return nil, fmt.Errorf("start Kafka: %w", err)
	}
	return kafka, nil
}

// record is one consumed event. ID is 0 when the record has no readable id.
type record struct {
	ID        int64
	Key       string
	EventType string
	Value     string
	Partition int32
	Offset    int64
}

// consumer reads the topic from the beginning and keeps every record.
type consumer struct {
	client   *kgo.Client
	onRecord func(r record, duplicate bool)

	mu      sync.Mutex
	records []record
	ids     map[int64]bool
	next    map[int32]int64 // offset after the last record of each partition
	changed chan struct{}   // closed and replaced after each record
}

// newConsumer returns a consumer whose run method calls onRecord for each record.
func newConsumer(brokers []string, onRecord func(r record, duplicate bool)) (*consumer, error) {
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.ConsumeTopics(topic),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	if err != nil {
		return nil, fmt.Errorf("create consumer: %w", err)
	}
	return &consumer{
		client:   client,
		onRecord: onRecord,
		ids:      map[int64]bool{},
		next:     map[int32]int64{},
		changed:  make(chan struct{}),
	}, nil
}

// run consumes until ctx is done.
func (c *consumer) run(ctx context.Context) error {
	for {
		fetches := c.client.PollFetches(ctx)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err := fetches.Err(); err != nil {
			return fmt.Errorf("consume: %w", err)
		}
		fetches.EachRecord(func(r *kgo.Record) { c.add(parseRecord(r)) })
	}
}

func parseRecord(r *kgo.Record) record {
	rec := record{Key: string(r.Key), Value: string(r.Value), Partition: r.Partition, Offset: r.Offset}
	for _, h := range r.Headers {
		switch h.Key {
		case "id":
			rec.ID, _ = strconv.ParseInt(string(h.Value), 10, 64) // 0 is reported as never committed
		case "eventType":
			rec.EventType = string(h.Value)
		}
	}
	return rec
}

func (c *consumer) add(r record) {
	c.mu.Lock()
	duplicate := c.ids[r.ID]
	c.ids[r.ID] = true
	c.records = append(c.records, r)
	c.next[r.Partition] = r.Offset + 1
	close(c.changed)
	c.changed = make(chan struct{})
	c.mu.Unlock()
	c.onRecord(r, duplicate)
}

// await blocks until done returns true. It calls done after each record, with c.mu held.
func (c *consumer) await(ctx context.Context, done func(c *consumer) bool) error {
	for {
		c.mu.Lock()
		ok := done(c)
		changed := c.changed
		c.mu.Unlock()
		if ok {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// drain waits until the topic's current end offsets are reached and returns all records.
func (c *consumer) drain(ctx context.Context) ([]record, error) {
	ends, err := kadm.NewClient(c.client).ListEndOffsets(ctx, topic)
	if err == nil {
		err = ends.Error()
	}
	if err != nil {
		return nil, fmt.Errorf("list end offsets of %q: %w", topic, err)
	}
	err = c.await(ctx, func(c *consumer) bool {
		all := true
		ends.Each(func(end kadm.ListedOffset) { all = all && c.next[end.Partition] >= end.Offset })
		return all
	})
	if err != nil {
		return nil, fmt.Errorf("consume to the end: %w", err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.records, nil
}

// hasAll reports whether all rows have been consumed. The caller must hold c.mu.
func (c *consumer) hasAll(rows []row) bool {
	return !slices.ContainsFunc(rows, func(r row) bool { return !c.ids[r.ID] })
}
