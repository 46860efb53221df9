package pgoutput

import (
	"slices"

	"github.com/jackc/pglogrepl"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/amend"
	"github.com/outboxd/outboxd/source/internal/rowmem"
)

// Batch limits. A larger transaction is delivered in pieces.
const (
	batchRows  = 1000
	batchBytes = 256 << 10
)

// Allocation sizes. Rows and transactions are carved from larger slices.
const (
	rowSlab = 128
	txSlab  = 64
)

// batchBuilder buffers decoded rows until they are taken as a batch.
//
// A stream can resume only at the end of a transaction, so a batch ends at a commit if it can. Say that rows 1 to 3
// were committed at LSN 100, and that row 4 belongs to a transaction which is still being received. take returns rows
// 1 to 3 with position 100, and row 4 stays. A transaction that fills the buffer by itself is returned in pieces, and
// only its last piece has a position.
//
// If holds is set, a transaction may still update its rows. The buffer is then larger, and a piece has only its oldest
// rows. Which rows an update can still reach depends on nothing but holdBytes and the transaction's own rows, so a second
// read gives the same values.
type batchBuilder struct {
	holds     bool
	holdBytes int // limits the weight of the open transaction's rows

	rows      []source.Row
	bytes     int           // the sum of the rows' sizes
	taken     int           // likewise, of the rows that have left, but are still in the array of rows
	overhead  int           // by how much the rows' amend.Weight exceeds bytes
	wasLarge  bool          // held pieces have left since the last batch with a position
	commits   []commitPoint // the ends of the transactions in rows
	committed int           // rows[:committed] belong to committed transactions
	lsn       pglogrepl.LSN // end of the last of those transactions, or 0 if there is none

	memory rowmem.Allocator
	txs    []source.Tx // the unused rest of a slab, for newTx
}

// commitPoint is the end of a transaction within a batch.
type commitPoint struct {
	rows int // number of rows before it
	lsn  pglogrepl.LSN
}

func (b *batchBuilder) newTx() *source.Tx {
	if len(b.txs) == 0 {
		b.txs = make([]source.Tx, txSlab)
	}
	tx := &b.txs[0]
	b.txs = b.txs[1:]
	return tx
}

func (b *batchBuilder) newValues(n int) []source.Value { return b.memory.Values(n, len(b.rows)) }

// retain counts a row's data towards the batch, and returns it in memory that the batch may keep. owned means that the
// caller will not reuse data, so that it need not be copied.
func (b *batchBuilder) retain(data []byte, owned bool) []byte {
	b.bytes += len(data)
	if owned {
		return data
	}
	return b.memory.Copy(data, len(b.rows))
}

// add appends a row, whose data retain has counted.
func (b *batchBuilder) add(row source.Row) {
	b.memory.Count(int(row.Size), len(b.rows))
	b.rows = append(b.rows, row)
	b.overhead += overheadOf(&row)
}

func overheadOf(row *source.Row) int { return amend.Weight(row) - int(row.Size) }

// grow records that an update has made a pending row larger.
func (b *batchBuilder) grow(bytes int) {
	b.bytes += bytes
	b.memory.Count(bytes, len(b.rows)-1)
}

// discard removes all rows. None of them may be committed.
func (b *batchBuilder) discard() {
	b.rows, b.bytes, b.taken, b.overhead = nil, 0, 0, 0
	b.memory.Abandon()
}

// commit records that the rows so far belong to committed transactions, the last of which ends at end.
func (b *batchBuilder) commit(end pglogrepl.LSN) {
	b.lsn = end
	b.committed = len(b.rows)
	if n := len(b.commits); n > 0 && b.commits[n-1].rows == b.committed {
		b.commits[n-1].lsn = end // the transaction had no outbox rows
	} else {
		b.commits = append(b.commits, commitPoint{b.committed, end})
	}
}

// hasCommit reports whether a transaction has ended since the last batch was taken. It need not have had rows.
func (b *batchBuilder) hasCommit() bool { return b.lsn != 0 }

// pending returns the rows of the open transaction.
func (b *batchBuilder) pending() []source.Row { return b.rows[b.committed:] }

func (b *batchBuilder) full() bool {
	fillsBatch := len(b.rows) >= batchRows || b.bytes >= batchBytes
	if b.holds && !b.hasCommit() {
		return fillsBatch && len(b.rows) > 1 && b.bytes+b.overhead > b.room()
	}
	return fillsBatch
}

// room returns the weight that the open transaction's rows may have. Once some have left, half of holdBytes makes way for
// what the editor remembers of those.
func (b *batchBuilder) room() int {
	if b.wasLarge {
		return b.holdBytes / 2
	}
	return b.holdBytes
}

// heldPiece returns how many of the held rows to take as the next piece, or 0 if they need not be split. The last row
// of a transaction is never part of such a piece.
//
// A buffer is full at the usual limits while it has a commit, so a large transaction is alone in it when it commits.
func (b *batchBuilder) heldPiece() (rows int) {
	if !b.holds || len(b.commits) > 1 || !b.full() {
		return 0
	}
	held := b.rows
	if b.hasCommit() {
		held = b.rows[:b.committed]
	}
	for bytes := 0; rows < len(held) && rows < batchRows && bytes < batchBytes; rows++ {
		bytes += int(held[rows].Size)
	}
	switch {
	case rows < len(held):
		return rows
	case b.hasCommit():
		return 0
	}
	return rows - 1
}

// empty reports whether there is neither a row nor a position to be taken.
func (b *batchBuilder) empty() bool { return len(b.rows) == 0 && !b.hasCommit() }

// take removes the next batch, if there is one, and returns it with the LSN of its position. The batch has the
// committed rows or, if there is no commit and the buffer is full, a piece of the open transaction. prefix is the
// encoded position without its LSN.
func (b *batchBuilder) take(prefix string) (batch source.Batch, lsn pglogrepl.LSN, ok bool) {
	// The slices' capacity is limited, so that appending to a batch cannot overwrite the rows that stay here.
	switch piece := b.heldPiece(); {
	case piece > 0:
		return b.takeHeld(piece), 0, true
	case b.hasCommit():
		batch = source.Batch{
			Rows:     b.rows[:b.committed:b.committed],
			Position: positionAt(prefix, b.lsn),
			At:       positionsWithin(prefix, b.commits),
		}
		lsn = b.lsn
		b.committed = 0
		b.lsn = 0
		b.commits = make([]commitPoint, 0, len(b.commits)) // batch.At keeps the old slice
	case b.full(): // a piece of a large transaction, which has no position
		batch = source.Batch{Rows: b.rows[:len(b.rows):len(b.rows)]}
	default:
		return batch, 0, false
	}
	if len(batch.Rows) > 0 {
		batch.Recycle = b.memory.Lend(len(batch.Rows))
	}

	b.removeFirst(len(batch.Rows))
	return batch, lsn, true
}

// takeHeld removes the first n held rows, and returns them as a piece. It copies them, because the others are many and
// must stay where they are, without keeping these reachable.
func (b *batchBuilder) takeHeld(n int) source.Batch {
	piece := source.Batch{Rows: slices.Clone(b.rows[:n]), Recycle: b.memory.Lend(n)}
	for i := range piece.Rows {
		b.bytes -= int(piece.Rows[i].Size)
		b.overhead -= overheadOf(&piece.Rows[i])
	}
	clear(b.rows[:n])
	b.rows = b.rows[n:]
	b.wasLarge = true
	if b.hasCommit() {
		b.committed -= n
		b.commits[0].rows = b.committed
	}
	return piece
}

// removeFirst removes the n rows of a batch.
func (b *batchBuilder) removeFirst(n int) {
	rest := b.rows[n:]
	b.taken += b.bytes
	b.bytes, b.overhead = 0, 0
	for i := range rest {
		b.bytes += int(rest[i].Size)
		b.overhead += overheadOf(&rest[i])
	}
	b.taken -= b.bytes

	// The other rows move to a new array if the next batch, which is expected to be about as large, would not fit. They
	// also do if the old one keeps much delivered data reachable, or has held a large transaction.
	if need := len(b.rows); cap(rest) < need || b.wasLarge || b.taken > max(batchBytes, b.bytes) {
		rest = append(make([]source.Row, 0, max(rowSlab, need+need/8)), rest...)
		b.taken, b.wasLarge = 0, false
	}
	b.rows = rest
}

// positionsWithin returns a Batch.At function, which gives the position after a number of the batch's rows, or "" if no
// transaction ends there. That function runs on another goroutine, so it shares no decoder state.
func positionsWithin(prefix string, commits []commitPoint) func(int) source.Position {
	return func(rows int) source.Position {
		for _, c := range commits {
			if c.rows == rows {
				return positionAt(prefix, c.lsn)
			}
		}
		return ""
	}
}

func positionAt(prefix string, lsn pglogrepl.LSN) source.Position {
	return source.Position(prefix + string(formatLSN(uint64(lsn), new(lsnBuffer))))
}

// lsnBuffer holds the longest LSN: two eight-digit numbers and a slash.
type lsnBuffer [17]byte

// formatLSN matches pglogrepl.LSN.String at a tenth of the cost, which matters for one-row transactions.
//
// The text is the high and the low 32 bits in hexadecimal, as in "1A/16B3748". It is written into b from right to left.
func formatLSN(lsn uint64, b *lsnBuffer) []byte {
	start := b.prependHex(len(b), uint32(lsn))
	start--
	b[start] = '/'
	start = b.prependHex(start, uint32(lsn>>32))
	return b[start:]
}

// prependHex writes n in hexadecimal just before b[end], and returns the index of its first digit.
func (b *lsnBuffer) prependHex(end int, n uint32) (start int) {
	const digits = "0123456789ABCDEF"
	start = end
	for {
		start--
		b[start] = digits[n&15]
		n >>= 4
		if n == 0 {
			return start
		}
	}
}
