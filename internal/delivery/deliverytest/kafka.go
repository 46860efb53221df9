package deliverytest

import (
	"context"
	"time"

	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/internal/delivery/compare"
)

// This file makes a World act as Kafka. Its one topic holds w.records, of which retention has deleted the first
// w.expired.

const topic = "outbox.event.order"

// Topics implements collect.Topics.
func (w *World) Topics(context.Context) ([]string, error) { return []string{topic}, nil }

// Extents implements collect.Topics. The topic has one partition.
func (w *World) Extents(context.Context, []string, time.Time) (_ []kafkaconn.Extent, missing []string, _ error) {
	end := int64(len(w.records))
	all := kafkaconn.Extent{Topic: topic, Start: int64(w.expired), Stable: end, End: end}
	return []kafkaconn.Extent{all.From(all.Start)}, nil, nil
}

// ReadRetained implements collect.Topics.
func (w *World) ReadRetained(
	_ context.Context,
	_ []kafkaconn.Extent,
	visit func(*kafkaconn.Record) error,
	expired func(kafkaconn.Extent),
) error {
	for i := w.expired; i < len(w.records); i++ {
		if err := visit(&w.records[i]); err != nil {
			return err
		}
		if w.expiresDuringRead > w.expired {
			w.expired = w.expiresDuringRead
			expired(kafkaconn.Extent{Topic: topic, Start: int64(w.expired)})
			i = w.expired - 1
		}
	}
	return nil
}

// ExpireDuringRead deletes the present records once the next read has visited the first of them.
func (w *World) ExpireDuringRead() { w.expiresDuringRead = len(w.records) }

// Cleanup implements collect.Topics.
func (w *World) Cleanup(context.Context, string) compare.Cleanup { return compare.NotCompacting }
