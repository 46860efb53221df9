package pipeline

import (
	"context"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
)

// An IDGuard keeps a new event from being published under the id of an earlier one.
type IDGuard interface {
	// FirstReused returns the first of the next rows that has such an id, or nil. read has counted the rows before them.
	// stopped is where the checkpoint has stopped, and may be nil. An error is temporary.
	FirstReused(ctx context.Context, rows []source.Row, read *evidence.Recorder, stopped *checkpoint.Refused) (*ReusedID, error)
}

// ReusedID is a row at which an IDGuard stops publishing.
type ReusedID struct {
	Index int // among the rows
	ID    string
	Fault error
}

// A stop is why nothing may follow the last batch.
type stop struct {
	err error
	// These are set if the checkpoint is to record the stop.
	event *checkpoint.Refused
	tx    *source.Tx
}

// stopAtReusedID ends b before the transaction of the first row that has a published id.
func (r *reader) stopAtReusedID(ctx context.Context, b *batch) error {
	if r.ids == nil || len(b.Rows) == 0 {
		return nil
	}
	reused, err := r.ids.FirstReused(ctx, b.Rows, r.recorder, r.storedStop)
	if reused == nil {
		return err
	}
	row := &b.Rows[reused.Index]
	event := identify(row, nil, nil)
	event.ID, event.Reason = reused.ID, checkpoint.ReasonReusedID
	r.stop = stop{err: reused.Fault, event: &event, tx: row.Tx}
	b.endBefore(reused.Index)
	return nil
}

// reachStop returns the error that ends the session, once the rows before the stop are published.
func (r *reader) reachStop() error {
	if r.stop.event != nil {
		r.exceptions.stoppedAt, r.exceptions.stoppedAtCommit = r.stop.event, r.stop.tx.CommitAt
	}
	return r.stop.err
}
