package proof

import (
	"context"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
)

// Letters reads the dead-letter topic.
type Letters interface {
	Read(ctx context.Context, e *checkpoint.Parked, limit int) (letters []parking.Letter, more bool, err error)
}

// parkedEvents returns the events of the entries. It reads the topic only if they have changed.
func (p *Prover) parkedEvents(ctx context.Context, entries []checkpoint.Parked) (eventSet, error) {
	if slices.EqualFunc(entries, p.entries, sameLetters) {
		return p.parked, nil
	}
	var parked eventSet
	for _, e := range entries {
		found := 0
		for more := p.cfg.Letters != nil; more; {
			letters, again, err := p.cfg.Letters.Read(ctx, &e, parking.ReleaseBatchSize)
			if err != nil {
				return parked, err
			}
			for i := range letters {
				parked.add(letters[i].Row.Table.String(), []byte(letters[i].Event()))
				e.Next = letters[i].Next
			}
			found, more = found+len(letters), again
		}
		if found < e.Events {
			parked.addAll(e.Table, fmt.Sprintf("dead letters of %q are missing, so any row may be parked", e.ID))
		}
	}
	p.entries, p.parked = entries, parked
	return parked, nil
}

func sameLetters(a, b checkpoint.Parked) bool {
	return a.ID == b.ID && a.Next == b.Next && a.Last == b.Last && a.Events == b.Events && a.Since.Equal(b.Since)
}
