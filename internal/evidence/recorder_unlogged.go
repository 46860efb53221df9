package evidence

import (
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
)

// reading returns the evidence at the last position that the reader has reached, and the number of its stream.
func (r *Recorder) reading() (_ reading, stream int) {
	at, stream := r.tally.last()
	return r.readingAt(at), stream
}

// readingAt adds a copy of the ledger to a point. Facts are applied before the position moves, so it has all that apply.
func (r *Recorder) readingAt(at tallyPoint) reading {
	r.mu.Lock()
	r.updateLedgerLocked()
	encoded := r.encodedLedger
	r.mu.Unlock()
	copied, _ := ledger.Parse(encoded) // this version has written or read it
	return reading{position: at.pos, ledger: copied, tally: at.tally}
}

// recordUnlogged makes some sorted ids a known loss, and asks for a save. They were found by the tally of a stream, and
// are not recorded if that has ended: a recovery may have published them since.
func (r *Recorder) recordUnlogged(stream int, table string, ids []int64) error {
	rows := rowsWithIDs(ids)
	r.mu.Lock()
	if _, current := r.tally.last(); current != stream {
		r.mu.Unlock()
		return errStreamEnded
	}
	r.cfg.Log.Info("the table has rows that the log lacks, among these ids",
		zap.String("table", table), zap.Int64("from", ids[0]), zap.Int64("to", ids[len(ids)-1]))
	r.state.ledger.AddUnlogged(table, rows)
	r.encodeLedgerLocked()
	requestSave := r.requestSave
	r.mu.Unlock()
	if requestSave != nil {
		requestSave()
	}
	return nil
}
