package recovery

import (
	"context"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/internal/contract/tenant"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/internal/evidence"
)

// forgottenLetters holds the events in the dead-letter topic of a connector whose checkpoint is gone. The checkpoint
// said which of them were still parked. Now any of them may be.
//
// The recovery compares the tables with Kafka, and removes an event from this set when it finds the event's row. Those
// that remain have no row, so the recovery cannot publish them, and the operator must be told.
type forgottenLetters map[letterID]bool

type letterID struct{ table, id string }

// readForgottenLetters reads the dead-letter topic if the checkpoint store is empty. Otherwise it returns an empty set.
func (r *recoverer) readForgottenLetters(ctx context.Context) (forgottenLetters, error) {
	forgotten := forgottenLetters{}
	if !r.stored.Empty() {
		return forgotten, nil
	}
	err := r.Letters.ReadableEvents(ctx, func(table string, id []byte) {
		forgotten[letterID{table, string(id)}] = true
	})
	return forgotten, err
}

// noteRowFound removes the event of a row that the comparison has found.
func (f forgottenLetters) noteRowFound(table string, id []byte) {
	if len(f) > 0 {
		delete(f, letterID{table, string(id)})
	}
}

// doubt returns the warning for the operator about the remaining events. topic is the dead-letter topic.
func (f forgottenLetters) doubt(topic string) string {
	ids := make([]string, 0, len(f))
	for letter := range f {
		ids = append(ids, fmt.Sprintf("%.64q", parking.IDText([]byte(letter.id))))
	}
	slices.Sort(ids)
	return fmt.Sprintf("events that were once parked have no row (%s): unless they were released or dropped, copy them from topic %q to their own topics first",
		tenant.Some(ids), topic)
}

// readOldLetters adds to oldDeadLetters the events that an operator may have dropped without a trace in the checkpoint.
//
// The ledger normally records a dropped event. But a table may have been published before the checkpoint had a ledger.
// An event's letter is then the only sign that it must stay unpublished.
func (r *recoverer) readOldLetters(ctx context.Context, oldDeadLetters evidence.RowIDs) error {
	tables := r.state.Tables()
	lacksDrops := func(table string) bool { return !r.state.RecordsDrops(table) }
	allRecorded := len(tables) > 0 && !slices.ContainsFunc(tables, lacksDrops)
	if r.intent.SavedAt.IsZero() || allRecorded {
		return nil
	}
	// A letter from after the checkpoint cannot have been dropped, because that decision would have been saved.
	return r.Letters.EventsUntil(ctx, r.intent.SavedAt, func(table string, id []byte) {
		if lacksDrops(table) {
			oldDeadLetters.Add(table, id)
		}
	})
}
