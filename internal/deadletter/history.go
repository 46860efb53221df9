package deadletter

import (
	"context"
	"errors"

	"github.com/outboxd/outboxd/internal/client/kafkaconn"
)

// AllEvents calls visit for each of the connector's events that the topic still holds, whether it is parked, released
// or dropped. An event may be visited more than once, and id is valid only during the call.
func (l *Log) AllEvents(ctx context.Context, visit func(table string, id []byte)) error {
	extent, err := l.waitStable(ctx, 0)
	if errors.Is(err, errNoTopic) {
		return nil
	}
	if err != nil {
		return err
	}
	return l.cfg.Conn.Read(ctx, []kafkaconn.Extent{extent}, func(r *kafkaconn.Record) error {
		if connector, _ := metadataValue(r.Headers, headerName); string(connector) == l.cfg.Name {
			table, _ := metadataValue(r.Headers, headerTable)
			id, _ := metadataValue(r.Headers, headerID)
			visit(string(table), id)
		}
		return nil
	})
}
