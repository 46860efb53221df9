package pgoutput

import (
	"slices"
	"sync"

	"github.com/outboxd/outboxd/source"
)

// XIDQueue passes the server's IDs of the transactions with events from a Decoder to the receiver of its batches.
// It is safe for concurrent use.
type XIDQueue struct {
	mu   sync.Mutex
	txs  []*source.Tx
	xids []uint32
}

func (q *XIDQueue) add(tx *source.Tx, xid uint32) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.txs = append(q.txs, tx)
	q.xids = append(q.xids, xid)
}

// Take returns the IDs of the transactions whose first row is in b. It must be called for every batch, in order.
func (q *XIDQueue) Take(b source.Batch) []uint32 {
	if len(b.Rows) == 0 {
		return nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	n := slices.Index(q.txs, b.Rows[len(b.Rows)-1].Tx) + 1 // 0 if b only continues a transaction
	taken := slices.Clone(q.xids[:n])
	q.txs = slices.Delete(q.txs, 0, n)
	q.xids = slices.Delete(q.xids, 0, n)
	return taken
}
