package recovery

import (
	"cmp"
	"context"
	"slices"

	"github.com/outboxd/outboxd/source"
)

// logStream yields the log without the rows that Kafka already has, up to the last transaction that was compared.
type logStream struct {
	finalStream
	log    source.Stream
	at     Intent
	plan   *Plan
	ids    idReader
	lastTx string

	reached bool // lastTx has begun
	done    bool
}

func (s *logStream) Next(ctx context.Context) (source.Batch, error) {
	if s.done {
		return s.finalStream.Next(ctx)
	}
	b, err := s.log.Next(ctx)
	if err != nil {
		return source.Batch{}, err
	}
	// An Intent must not follow lastTx, or a stream reopened there would wait for that transaction forever.
	final := map[source.Position]bool{}
	if first := slices.IndexFunc(b.Rows, func(row source.Row) bool { return row.Tx.ID == s.lastTx }); first >= 0 || s.reached {
		s.reached, s.done, b.Urgent, final[b.Position] = true, b.Position != "", true, true
		for n := first + 1; n < len(b.Rows) && b.At != nil; n++ {
			final[b.At(n)] = true
		}
	}
	b = b.Without(func(row *source.Row) bool {
		table, id, idErr := s.ids.read(row)
		action, planErr := s.plan.Lookup(table, id)
		err = cmp.Or(err, idErr, planErr)
		return action == Omit || action == FromTable
	})
	if err != nil {
		return source.Batch{}, err
	}
	return b.MapPositions(func(p source.Position) source.Position {
		if final[p] {
			return p
		}
		at := s.at
		at.Start = p
		return at.Position()
	}), nil
}

func (s *logStream) Confirm(pos source.Position) {
	if at, err := ParseIntent(pos); err == nil {
		pos = at.Start
	}
	s.log.Confirm(pos)
}

func (s *logStream) Close(ctx context.Context) error { return s.log.Close(ctx) }
