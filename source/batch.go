package source

import "time"

// Batch holds the rows of one or more committed transactions, in commit order. It is empty if the log advanced without
// outbox rows. The receiver owns it.
type Batch struct {
	Rows []Row
	// Position is the resume point after Rows. It is zero for a piece of a transaction that continues in the next
	// batch, because a resume point is never inside a transaction. Such a piece contains rows of that transaction only.
	Position Position
	// At returns the resume point after the first n rows, or "" if that is not a commit boundary.
	// It is called only when a row is rejected or needs a schema, and may be nil.
	At func(n int) Position
	// CaughtUp is true if the batch reaches the end of the log as the server last reported it.
	CaughtUp bool
	// Urgent is true if the server is waiting for Position to be confirmed, as during its shutdown.
	// The engine then saves immediately instead of at the next interval.
	Urgent bool
	// Recycle lets the stream reuse the memory of Rows, including their Values and Data. Neither Rows nor At may be
	// used afterwards. The receiver may call it once, from any goroutine. Calling it is optional, and it may be nil.
	Recycle func()
}

// Row is one committed insert into an outbox table.
type Row struct {
	Table  *Table // immutable and shared per schema version, so it can be compared by pointer
	Tx     *Tx
	Index  uint32 // ordinal of the row within its transaction, from 0
	Size   uint32 // bytes of memory retained while any of Values is referenced
	Values []Value
}

// Tx is a row's transaction. ID and Row.Index together identify a row in the log.
type Tx struct {
	CommitAt time.Time
	// Loose is true if another read may return the rows in a different order, as in a snapshot.
	// A row's Index then cannot serve as a resume point.
	Loose bool
	XID   uint32 // the server's number for the transaction, in a Postgres stream; otherwise 0
	ID    string // Postgres: LSN of the commit record; MySQL and MariaDB: GTID, or file:offset
	// CounterResets has the tables whose id counter DDL may have set back, and that have had no row from it before this
	// transaction. The value is the counter's if the DDL has set it, and otherwise 0. Only MySQL's log shows DDL.
	CounterResets map[TableName]int64
}

// Without returns b without the rows for which drop returns true, with At renumbered to match. It reuses b.Rows.
func (b Batch) Without(drop func(*Row) bool) Batch {
	total := len(b.Rows)
	var kept []int // the former index of each remaining row
	for i := range b.Rows {
		if !drop(&b.Rows[i]) {
			b.Rows[len(kept)] = b.Rows[i]
			kept = append(kept, i)
		}
	}
	b.Rows = b.Rows[:len(kept)]
	if b.At != nil && len(kept) < total {
		b.At = renumbered(b.At, kept, total)
	}
	return b
}

// renumbered adapts the At function of a batch of total rows to the rows whose indexes are in kept.
//
// Place n is the point after the first n rows. Say that rows 0 and 3 of five are kept. The new place 1 is then any of
// the former places 1, 2 and 3, because only dropped rows lie between them. The first of those that is a commit
// boundary supplies the position.
func renumbered(at func(int) Position, kept []int, total int) func(int) Position {
	return func(n int) Position {
		first := 0
		if n > 0 {
			first = kept[n-1] + 1
		}
		last := total
		if n < len(kept) {
			last = kept[n]
		}
		for place := first; place <= last; place++ {
			if p := at(place); p != "" {
				return p
			}
		}
		return ""
	}
}

// MapPositions returns b with f applied to each of its positions.
func (b Batch) MapPositions(f func(Position) Position) Batch {
	if at := b.At; at != nil {
		b.At = func(n int) Position {
			if p := at(n); p != "" {
				return f(p)
			}
			return ""
		}
	}
	if b.Position != "" {
		b.Position = f(b.Position)
	}
	return b
}
