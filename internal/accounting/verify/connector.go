package verify

import (
	"context"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source/database"
)

// Connector is everything outside the process that verify reads.
type Connector struct {
	DB interface {
		database.TableReader
		evidence.Log
		database.Ownership
	}
	Store       checkpoint.Store
	Kafka       collect.Topics
	DeadLetters evidence.DeadLetters // in Options.DeadLetter, if that is set
	Today       evidence.Today
}

// mayBeRunning reports false if the server shows that no instance reads its log.
func (c Connector) mayBeRunning(ctx context.Context) bool {
	activity, err := c.DB.Activity(ctx)
	return err != nil || activity == database.Reading
}

// optionalDeadLetters tolerates a dead-letter topic that ACLs prevent reading.
type optionalDeadLetters struct {
	evidence.DeadLetters
	topic  string
	denied bool
}

// ParkedEvents implements evidence.DeadLetters. If the topic is denied, it reports every entry as incomplete.
func (l *optionalDeadLetters) ParkedEvents(
	ctx context.Context,
	entries []checkpoint.Parked,
	visit func(table string, id []byte),
) (incomplete []string, err error) {
	incomplete, err = l.DeadLetters.ParkedEvents(ctx, entries, visit)
	if !fault.Is(err, fault.CodeGrantMissing) {
		return incomplete, err
	}
	l.denied = true
	for _, e := range entries {
		incomplete = append(incomplete, e.ID)
	}
	return incomplete, nil
}
