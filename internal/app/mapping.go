package app

import (
	"fmt"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/transform"
)

// logMapping logs a table's column mapping when it changes. Tables are validated again at each new lease.
func logMapping(log *zap.Logger) func(transform.Mapping) {
	logged := map[string]string{}
	return func(m transform.Mapping) {
		text := fmt.Sprint(m)
		if logged[m.Table] == text {
			return
		}
		logged[m.Table] = text
		log.Info("table", zap.String("table", m.Table), zap.String("id", m.ID), zap.String("aggregate_id", m.AggregateID),
			zap.String("aggregate_type", m.AggregateType), zap.String("event_type", m.EventType), zap.String("payload", m.Payload),
			zap.String("topic", m.Topic), zap.Strings("headers", m.Headers))
		if m.Filter != "" {
			log.Info("publishing only the rows that pass the filter", zap.String("table", m.Table), zap.String("filter", m.Filter))
		}
		if m.Warning != "" {
			log.Warn("table", zap.String("table", m.Table), zap.String("found", m.Warning))
		}
	}
}
