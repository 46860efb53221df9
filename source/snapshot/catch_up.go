package snapshot

import (
	"context"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// CatchUp returns the stream that lets added tables catch up with the known ones.
//
// Say that their snapshot was taken at 100 (from.New), and the known tables have reached 150 (from.Known) when it ends.
// The added tables still lack their rows from 100 to 150, so the log is read again from 100. At 120 the position is
// Pair{Known: 150, New: 120}. From 150 on, all tables share one ordinary position, and the stream ends with
// database.ErrReopen.
//
// log must start at from.New and carry all tables. delivered identifies the rows to drop from it: those of the known
// tables before from.Known. It is nil if log already omits them.
func CatchUp(from Pair, log database.Stream, atOrAfter AtOrAfter, delivered func(*source.Row) bool) database.Stream {
	return &catchUpStream{
		StreamStats:    log,
		log:            log,
		from:           from,
		atOrAfter:      atOrAfter,
		delivered:      delivered,
		startsCaughtUp: atOrAfter(from.New, from.Known),
	}
}

type catchUpStream struct {
	database.StreamStats // those of log
	log                  database.Stream

	from           Pair
	atOrAfter      AtOrAfter
	delivered      func(*source.Row) bool
	startsCaughtUp bool // the added tables start at or after from.Known, so there is nothing to read
	done           bool // the next call of Next ends the stream
}

func (c *catchUpStream) Next(ctx context.Context) (source.Batch, error) {
	switch {
	case c.done:
		return source.Batch{}, database.ErrReopen
	case c.startsCaughtUp:
		c.done = true
		return source.Batch{Position: c.from.New}, nil
	}

	b, err := c.log.Next(ctx)
	c.done = b.Position != "" && c.hasCaughtUp(b.Position)
	if c.delivered != nil {
		b = b.Without(c.delivered)
	}
	return whileAdding(b, c.pairUntilKnown), err
}

func (c *catchUpStream) hasCaughtUp(p source.Position) bool { return c.atOrAfter(p, c.from.Known) }

// pairUntilKnown turns a position of the log into the one to save, which is a Pair while the added tables are behind.
func (c *catchUpStream) pairUntilKnown(p source.Position) source.Position {
	if c.hasCaughtUp(p) {
		return p
	}
	return Pair{Known: c.from.Known, New: p}.Position()
}

func (c *catchUpStream) Confirm(pos source.Position) {
	if p, ok := ParsePair(pos); ok {
		pos = p.earlier(c.atOrAfter)
	}
	c.log.Confirm(pos)
}

func (c *catchUpStream) Close(ctx context.Context) error { return c.log.Close(ctx) }
