package mysql

import (
	"context"
	"errors"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
)

// committedRows are rows of ours of one committed transaction, and the place behind it.
// A large one comes in pieces, of which the last alone has a place.
type committedRows struct {
	rows []source.Row
	end  *Position
}

// walk reads the log from a start to end, or to the present end of the log when that comes first, and gives the
// transactions that have rows of ours. It is a dump of its own that does not wait at the log's end.
func (s *Source) walk(ctx context.Context, from Start, end Coordinates__b, each func(committedRows) error) error {
	dec, err := newDecoder(s, from, zap.NewNop()) // what there is to say the stream will say
	if err != nil {
		return err
	}
	w := &walker{source: s, dec: dec, end: end, each: each}
	dec.onUpdate = source.UpdateIgnore
	s.answer(ctx, dec, func() {})
	dec.recall = s.recall(ctx, func() {})
	for {
		err := w.read(ctx, from)
		if !errors.Is(err, ErrRewind) {
			return err
		}
		from = dec.Rewind()
	}
}

type walker struct {
	source *Source
	dec    *Decoder
	end    Coordinates__b
	each   func(committedRows) error
}

// read reads one dump.
func (w *walker) read(ctx context.Context, from Start) error {
	from.Auxiliary = true
	conn, checksummed, err := w.source.OpenDump(ctx, from)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	s := newStream(conn, w.dec, nil, nil)
	s.silence, s.seek = w.source.cfg.Silence, w.source.SeekTimeout(from)
	w.dec.Checksummed, w.dec.Flush = checksummed, w.hand
	for w.dec.tx != nil || (Coordinates__b{w.dec.file, w.dec.pos}).Before(w.end) {
		b, err := s.await()
		if err == nil {
			err = s.take(b)
		}
		if err == nil {
			err = w.hand()
		}
		switch {
		case errors.Is(err, errEnded):
			return nil
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case err != nil:
			return err
		}
	}
	return nil
}

// hand gives the rows that are known to be committed.
func (w *walker) hand() error {
	for {
		var t committedRows
		if w.dec.tx != nil {
			b, _ := w.dec.NextChunk()
			t.rows = b.Rows
		} else {
			b, _ := w.dec.NextBatch()
			t.rows = b.Rows
			if b.Position != "" {
				end, err := Parse(b.Position)
				if err != nil {
					return err
				}
				t.end = &end
			}
		}
		if t.rows == nil {
			return nil
		}
		if err := w.each(t); err != nil {
			return err
		}
	}
}
