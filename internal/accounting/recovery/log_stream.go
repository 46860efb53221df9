package recovery

import (
	"cmp"
	"context"
	"slices"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// logStream is the last stage of a recovery. The recovery has compared the log with Kafka up to the transaction lastTx.
// logStream yields that part of the log, without the rows that the plan does not take from it.
//
// If the process crashes midway, the saved position must show that the recovery is unfinished. An Intent is a position
// that says so, and wraps the source's own. With transactions that end at 10, 20 and 30, the last being lastTx, the
// stream yields Intent{Start: 10}, Intent{Start: 20} and 30. Saving the unwrapped 30 ends the recovery.
type logStream struct {
	finalStream // takes over after lastTx, and yields nothing

	log    database.Stream
	at     Intent // the Intent that it was opened at
	plan   *Plan
	ids    idReader
	lastTx string

	reached bool // lastTx has begun
	done    bool // lastTx has ended
}

func (s *logStream) Next(ctx context.Context) (source.Batch, error) {
	if s.done {
		return s.finalStream.Next(ctx)
	}
	batch, err := s.log.Next(ctx)
	if addColumns := s.ids.source.addColumns; err == nil && addColumns != nil {
		err = addColumns(ctx, batch.Rows)
	}
	if err != nil {
		return source.Batch{}, err
	}

	// An Intent must not follow lastTx, or a stream reopened there would wait for that transaction forever. So the
	// positions after it are collected here, before any row is removed, and are left unwrapped below.
	var afterLastTx map[source.Position]bool
	lastTxStart := slices.IndexFunc(batch.Rows, func(row source.Row) bool { return row.Tx.ID == s.lastTx })
	if lastTxStart >= 0 {
		s.reached = true
	}
	if s.reached {
		s.done = batch.Position != "" // otherwise the transaction continues in the next batch
		batch.Urgent = true           // have the engine save the position at once
		afterLastTx = positionsAfter(batch, lastTxStart)
	}

	batch, err = s.withoutDelivered(batch)
	if err != nil {
		return source.Batch{}, err
	}
	return batch.MapPositions(func(p source.Position) source.Position {
		if afterLastTx[p] {
			return p
		}
		return s.inIntent(p)
	}), nil
}

// inIntent wraps a position of the source, so that saving it leaves the recovery unfinished.
func (s *logStream) inIntent(p source.Position) source.Position {
	intent := s.at
	intent.Start = p
	return intent.Position()
}

// positionsAfter returns the positions of a batch that follow the row with that index. A batch has a position at its
// end, and may have one between any two transactions. With row -1, as when lastTx began in an earlier batch, it returns
// them all.
func positionsAfter(batch source.Batch, row int) map[source.Position]bool {
	positions := map[source.Position]bool{batch.Position: true}
	if batch.At == nil {
		return positions
	}
	for n := row + 1; n < len(batch.Rows); n++ {
		positions[batch.At(n)] = true
	}
	return positions
}

// withoutDelivered removes the rows that the plan omits, and those that were published from their table. A row that the
// plan does not know is kept, because it was committed after the comparison.
func (s *logStream) withoutDelivered(batch source.Batch) (source.Batch, error) {
	var firstErr error
	batch = batch.Without(func(row *source.Row) bool {
		table, id, idErr := s.ids.read(row)
		action, planErr := s.plan.Lookup(table, id)
		firstErr = cmp.Or(firstErr, idErr, planErr)
		return action != FromLog && action != Unknown
	})
	return batch, firstErr
}

// Confirm passes on the source's position, which may be wrapped in an Intent.
func (s *logStream) Confirm(pos source.Position) {
	if intent, err := ParseIntent(pos); err == nil {
		pos = intent.Start
	}
	s.log.Confirm(pos)
}

func (s *logStream) Close(ctx context.Context) error { return s.log.Close(ctx) }

// finalStream yields the position that ends the recovery, unless that is empty, and then nothing.
type finalStream struct {
	database.NoStats
	end source.Position
}

func (f *finalStream) Next(ctx context.Context) (source.Batch, error) {
	if end := f.end; end != "" {
		f.end = ""
		return source.Batch{Position: end, Urgent: true}, nil
	}
	<-ctx.Done()
	return source.Batch{}, context.Cause(ctx)
}

func (*finalStream) Confirm(source.Position) {}

func (*finalStream) Close(context.Context) error { return nil }
