package recovery

import (
	"context"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source/tenant"
)

// forgottenLetters holds the events in the dead-letter topic of a connector whose checkpoint is gone. The checkpoint
// said which of them were still parked. Now any of them may be.
//
// The recovery compares the tables with Kafka, and removes an event from this set when it finds the event's row. Those
// that remain have no row, so the recovery cannot publish them, and the operator must be told.
type forgottenLetters map[letterID]bool

type letterID struct{ table, id string }

// readForgottenLetters reads the dead-letter topic if the checkpoint store is empty. Otherwise it returns an empty set.
func readForgottenLetters(ctx context.Context, letters Letters, d *diagnosis) (forgottenLetters, error) {
	forgotten := forgottenLetters{}
	if !d.stored.Empty() {
		return forgotten, nil
	}
	err := letters.ReadableEvents(ctx, func(table string, id []byte) {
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
	return fmt.Sprintf("events that were once parked have no row (%s): unless they were released or dropped, topic %q has their only copies. Copy those letters to their own topics first. But one with the header outboxd-dl-form holds its row as JSON, with the values in base64: insert that row into its table again instead",
		tenant.Some(ids), topic)
}

// readOldLetters adds to oldDeadLetters the events that an operator may have dropped without a trace in the checkpoint.
//
// The ledger normally records a dropped event. But a table may have been published before the checkpoint had a ledger.
// An event's letter is then the only sign that it must stay unpublished.
func readOldLetters(ctx context.Context, letters Letters, d *diagnosis, oldDeadLetters evidence.RowIDs) error {
	tables := d.state.Tables()
	lacksDrops := func(table string) bool { return !d.state.RecordsDrops(table) }
	allRecorded := len(tables) > 0 && !slices.ContainsFunc(tables, lacksDrops)
	if d.intent.SavedAt.IsZero() || allRecorded {
		return nil
	}
	// A letter from after the checkpoint cannot have been dropped, because that decision would have been saved.
	return letters.EventsUntil(ctx, d.intent.SavedAt, func(table string, id []byte) {
		if lacksDrops(table) {
			oldDeadLetters.Add(table, id)
		}
	})
}
