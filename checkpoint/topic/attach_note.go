package topic

import (
	"context"
	"time"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/contract/attachnote"
)

// noteHolder is the unexported name under which Store embeds the holder.
type noteHolder = attachnote.Holder

// attachNote is the record NAME/attached. Its text is stored as a ledger is, with a checksum.
type attachNote struct{ store *Store }

func (n attachNote) Save(ctx context.Context, text string) error {
	note := recordValue{
		Version: version, Kind: kindAttached, Name: n.store.cfg.Name, SavedAt: time.Now().UTC().Format(time.RFC3339Nano),
		Ledger: text, LedgerChecksum: checkpoint.LedgerChecksum(text),
	}
	k, v := note.record()
	return n.store.saveNote(ctx, kindAttached, &sarama.Record{Key: k, Value: v})
}

func (n attachNote) Load(ctx context.Context) (string, error) {
	value, err := n.store.loadNote(ctx, kindAttached)
	if err != nil {
		return "", err
	}
	if note, err := decode(kindAttached, value); err == nil && note.Name == n.store.cfg.Name {
		return note.Ledger, nil
	}
	return "", nil
}
