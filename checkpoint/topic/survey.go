package topic

import (
	"context"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/checkpoint"
)

var _ checkpoint.TopicSurveyor = (*Store)(nil)

// Survey implements checkpoint.TopicSurveyor.
func (s *Store) Survey(ctx context.Context, topics []string) map[string][]checkpoint.Checkpoint {
	tables := map[string]*table{}
	for _, topic := range topics {
		tables[topic] = newTable()
	}
	finished := s.cfg.Conn.ReadCompacted(ctx, topics, func(topic string, b *sarama.RecordBatch) error {
		for _, r := range b.Records {
			if err := tables[topic].apply(b, r); err != nil {
				return err
			}
		}
		return nil
	})

	found := map[string][]checkpoint.Checkpoint{}
	for _, topic := range finished {
		found[topic] = nil
		for _, summary := range tables[topic].summaries(topic) {
			c := summary.Checkpoint
			c.Ledger = tables[topic].ledger(c.Name)
			found[topic] = append(found[topic], c)
		}
	}
	return found
}

// ledger returns the ledger of a connector's checkpoint, or "" if it is missing or damaged.
func (t *table) ledger(name string) string {
	v, err := decode(kindCheckpoint, t.committed[key(name, kindCheckpoint)].value)
	if err != nil {
		return ""
	}
	if v.Ledger != "" {
		return v.Ledger
	}
	separate, _ := decodeLedger(t.committed[key(name, kindLedger)].value, v.LedgerChecksum) // "" after an error
	return separate
}
