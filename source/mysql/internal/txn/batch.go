package txn

import (
	"slices"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/rowmem"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
)

// Batch limits.
const (
	batchRows    = 1000
	maxBatchRows = batchRows + batchRows/2 // a batch may grow this large to end at a transaction boundary
	batchBytes   = 256 << 10
)

// batchBuilder holds decoded rows until they are taken as batches. A row leaves only when its transaction is known to
// commit, and a position is never inside a transaction.
//
// So a batch normally ends with a transaction, and carries the position after it. A large transaction is split into
// chunks instead, of which only the last has a position. That happens in two ways:
//
//   - If the transaction fits in the buffer, it is complete when it is split. take does that.
//   - Otherwise takeChunk returns the rows as they arrive in the second read, and take returns the rest after the
//     commit.
type batchBuilder struct {
	rows      []source.Row
	committed int  // rows[:committed] can be taken; the rest are pending and belong to the open transaction
	bytes     int  // of the values decoded since the last batch
	split     bool // the committed rows belong to one transaction, which is being split in either of the two ways

	boundaries []boundary
	baseGTIDs  string     // the GTIDs before boundaries[0]
	delivered  *Delivered // the rows that omitDelivered drops, because an earlier stream has delivered them; may be nil

	memory rowmem.Allocator
}

// boundary is the end of a transaction within a batch. It has what is needed to compute the position there. Few
// boundaries are ever turned into positions, so it holds no GTID text.
type boundary struct {
	rows    int    // in the batch up to here
	offset  uint64 // after the transaction
	tx      header
	prepare *header // the XA prepare that tx decides, if its GTID is not in the position yet

	// These are the other parts of the position, as they were after the transaction.
	undecided binlog.Coordinates // Position.XAFile and XAOffset
	aliases   string             // Position.Renamed
	columns   string             // Position.Columns
	counters  string             // Position.Counters
	tenants   *encodedTenants
}

func (b *batchBuilder) pending() []source.Row { return b.rows[b.committed:] }

// keepPending removes all but the first n pending rows. The memory of their values is not reused, because the rows of a
// prepared XA transaction are copied elsewhere and then removed here.
func (b *batchBuilder) keepPending(n int) {
	if removed := b.pending()[n:]; len(removed) > 0 {
		clear(removed)
		b.rows = b.rows[:b.committed+n]
		b.memory.Abandon()
	}
}

// omitDelivered removes the rows that were already delivered from those of the open transaction, whose header is h.
func (b *batchBuilder) omitDelivered(h *header) {
	if b.delivered == nil || len(b.rows) == b.committed {
		return
	}
	if b.delivered.inTransaction(h) {
		kept := slices.DeleteFunc(b.pending(), func(r source.Row) bool { return b.delivered.inTable(r.Table) })
		b.keepPending(len(kept))
	}
}

// withSlack returns the capacity for a batch that follows one of n elements, and is probably about as large.
func withSlack(n int) int { return n + n/8 }

// start begins a batch. It allocates new boundaries because the previous batch still refers to the old ones.
func (b *batchBuilder) start(gtids string) {
	b.baseGTIDs = gtids
	b.boundaries = make([]boundary, 0, withSlack(len(b.boundaries)))
}

// BatchDue reports whether a batch must be taken before the next event. The last chunk of a split transaction goes
// alone, because no position would separate it from later transactions in the same batch.
func (d *Decoder) BatchDue() bool {
	b := &d.batch
	full := b.committed >= batchRows || (b.committed > 0 && b.bytes >= batchBytes)
	endsSplit := b.split && !d.tx.isSecondRead()
	return full || endsSplit
}

// NextBatch takes committed rows, if there are any.
func (d *Decoder) NextBatch() (source.Batch, bool) {
	switch {
	case d.batch.committed == 0:
		return source.Batch{}, false
	case d.tx.isSecondRead() && d.tx.isOpen():
		return d.batch.takeChunk()
	}
	return d.batch.take(&d.cursor), true
}

// Idle reports whether no outbox rows are buffered or expected. A transaction of other tables may be open; under load
// one always is.
func (d *Decoder) Idle() bool { return len(d.batch.rows) == 0 && !d.tx.isSecondRead() }

// TakePosition returns the position if it has moved since the last batch. Call it only while the decoder is Idle.
func (d *Decoder) TakePosition() (source.Position, bool) {
	if !d.cursor.moved {
		return "", false
	}
	d.cursor.moved = false
	d.cursor.urgent = false
	return d.Position(), true
}

// DiscardCommitted withdraws the committed rows, after the event that contained them turned out to be corrupt.
func (d *Decoder) DiscardCommitted() { d.batch.committed = 0 }

// take returns all committed rows with the position after them, unless they are too many for one batch. c has the
// decoder's position, which is after the last committed transaction.
//
// Suppose that transactions of 300 and 2,200 rows have committed. The first call returns the 300 rows with the
// position after them. The second returns 1,000 rows without a position, since a position is never inside a
// transaction. The third returns the other 1,200 with the position after both.
//
// Only the last of the committed transactions can be a large one, because a batch is due as soon as batchRows rows have
// committed.
func (b *batchBuilder) take(c *cursor) (batch source.Batch) {
	n, beforeLarge := b.nextCut()
	if beforeLarge {
		batch.At = b.positions(c.at)
		batch.Position = batch.At(n)
	}

	batch.Rows = b.rows[:n:n]
	batch.Recycle = b.memory.Lend(n)
	b.rows = b.rows[n:]
	b.committed -= n
	if b.committed > 0 { // what remains belongs to the large transaction
		b.split = true
		return batch
	}

	// The batch has the last committed row, so it carries the cursor's position.
	if !b.split { // the last chunk of a split transaction has no boundaries inside it
		batch.At = b.positions(c.at)
	}
	batch.Position = c.position().Encode()
	batch.Urgent = c.urgent
	c.moved = false
	c.urgent = false

	// The pending rows move to a new array, with room for a batch like this one.
	capacity := max(len(b.rows), min(withSlack(n), maxBatchRows))
	b.rows = append(make([]source.Row, 0, capacity), b.rows...)
	b.split = false
	b.bytes = 0
	return batch
}

// nextCut returns how many rows take puts into the next batch. beforeLarge means that they are whole transactions, and
// that a large one remains after them.
func (b *batchBuilder) nextCut() (rows int, beforeLarge bool) {
	if b.committed <= maxBatchRows {
		return b.committed, false
	}
	large := len(b.boundaries) - 1 // the index of the large transaction
	if !b.split && large > 0 {
		return b.boundaries[large-1].rows, true
	}
	return batchRows, false // a chunk of the large transaction
}

// takeChunk returns rows of a large transaction during its second read. They count as committed, because the first read
// has seen the commit. It keeps the last row, so that the batch with the final position is not empty.
func (b *batchBuilder) takeChunk() (batch source.Batch, ok bool) {
	full := b.committed > batchRows || b.bytes >= batchBytes
	if b.committed < 2 || !full {
		return batch, false
	}

	n := min(b.committed-1, batchRows)
	batch.Rows = b.rows[:n:n]
	batch.Recycle = b.memory.Lend(n)
	b.rows = append(make([]source.Row, 0, maxBatchRows), b.rows[n:]...)
	b.committed = len(b.rows)
	b.bytes = 0
	return batch, true
}

// positions returns Batch.At: a function that gives the position after a number of the batch's rows, or "" if no
// transaction ends there. That function is rarely called, so it recomputes the GTID set each time. latest is the
// decoder's current position, and supplies the fields that a boundary lacks.
func (b *batchBuilder) positions(latest position.Position) func(rows int) source.Position {
	boundaries := b.boundaries
	base := b.baseGTIDs
	return func(rows int) source.Position {
		gtids, err := position.Position{MariaDB: latest.MariaDB, GTIDs: base}.GTIDSet()
		if err != nil {
			return ""
		}

		// Transactions without outbox rows have the same count as the one before them. The last of them is used.
		var found source.Position
		for i := range boundaries {
			end := &boundaries[i]
			if end.rows > rows {
				break
			}
			if latest.HasGTIDs() {
				if err := end.addTo(gtids); err != nil {
					return ""
				}
			}
			if end.rows == rows {
				found = end.position(latest, gtids).Encode()
			}
		}
		return found
	}
}

// addTo adds the transaction's GTID to a set. An XA transaction has two, one for its prepare and one for its decision,
// and the first may have to be added here too.
func (b *boundary) addTo(gtids mysql.GTIDSet) error {
	if err := gtids.Update(b.tx.String()); err != nil {
		return err
	}
	if b.prepare == nil {
		return nil
	}
	return gtids.Update(b.prepare.String())
}

// position returns the position at the boundary, given a later one and the GTIDs up to the boundary.
func (b *boundary) position(latest position.Position, gtids mysql.GTIDSet) position.Position {
	p := latest
	p.Galera.ForgetCommit() // that of latest may come after the boundary
	b.tx.moveAfter(&p, b.offset)

	p.GTIDs = ""
	if latest.HasGTIDs() {
		p.GTIDs = gtids.String()
	}
	p.LastGTID = b.tx.gtid()
	p.XAFile = b.undecided.File
	p.XAOffset = b.undecided.Offset
	p.Renamed = b.aliases
	p.Columns = b.columns
	p.Counters = b.counters
	b.tenants.copyTo(&p)
	return p
}
