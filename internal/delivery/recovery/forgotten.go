package recovery

import (
	"context"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/internal/contract/tenant"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
)

// forgottenLetters holds the dead letters of a connector whose checkpoint is gone, until their rows are found. A
// recovery publishes rows, so it cannot restore the events that remain.
type forgottenLetters map[letterID]bool

type letterID struct{ table, id string }

// readForgottenLetters returns nothing if the store still has the parked entries.
func (r *recoverer) readForgottenLetters(ctx context.Context) (forgottenLetters, error) {
	forgotten := forgottenLetters{}
	if !r.stored.Empty() {
		return forgotten, nil
	}
	err := r.letters.ReadableEvents(ctx, func(table string, id []byte) {
		forgotten[letterID{table, string(id)}] = true
	})
	return forgotten, err
}

func (f forgottenLetters) rowFound(table string, id []byte) {
	if len(f) > 0 {
		delete(f, letterID{table, string(id)})
	}
}

func (f forgottenLetters) doubt(topic string) string {
	ids := make([]string, 0, len(f))
	for letter := range f {
		ids = append(ids, fmt.Sprintf("%.64q", parking.IDText([]byte(letter.id))))
	}
	slices.Sort(ids)
	return fmt.Sprintf("events that were once parked have no row (%s): unless they were released or dropped, copy them from topic %q to their own topics first", tenant.Some(ids), topic)
}
