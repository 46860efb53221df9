package deadletter

import (
	"context"
	"errors"

	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/sink"
)

// DeletionNote returns the record which says that an operator has deleted the connector's checkpoint, and so has given
// up the letters before it. It is no letter, and lacks the header by which the releases find a connector's letters.
func (l *Log) DeletionNote() sink.Message {
	return sink.Message{Topic: l.cfg.Topic, Pinned: true, Headers: []sink.Header{textHeader(headerDeleted, l.cfg.Name)}}
}

// EventsSinceDeletion is AllEvents for the letters after the connector's last DeletionNote. If the checkpoint is gone,
// any of them may still have been parked. It does not wait for open transactions.
func (l *Log) EventsSinceDeletion(ctx context.Context, visit func(table string, id []byte)) error {
	extent, err := l.extent(ctx)
	if errors.Is(err, errNoTopic) {
		return nil
	}
	if err != nil {
		return err
	}

	ignoreExpired := func(kafkaconn.Extent) {}
	const none = -1
	first := int64(none) // the offset of the first such letter
	err = l.cfg.Conn.ReadRetained(ctx, []kafkaconn.Extent{extent}, func(r *kafkaconn.Record) error {
		switch {
		case string(metadataOf(r, headerDeleted)) == l.cfg.Name:
			first = none
		case first == none && string(metadataOf(r, headerConnector)) == l.cfg.Name:
			first = r.Offset
		}
		return nil
	}, ignoreExpired)
	if err != nil || first == none {
		return err
	}
	visitEvent := func(r *kafkaconn.Record) { visit(string(metadataOf(r, headerTable)), metadataOf(r, headerID)) }
	return l.cfg.Conn.ReadRetained(ctx, []kafkaconn.Extent{extent.From(first)}, l.onlyOwn(visitEvent), ignoreExpired)
}
