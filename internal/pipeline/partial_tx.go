package pipeline

import (
	"errors"
	"fmt"
	"strings"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/source"
)

// errPartialTxMismatch ends an at-least-once session whose stream does not begin with the rows recorded as delivered.
// Duplicates are preferable to stopping, so the next session skips nothing.
var errPartialTxMismatch = errors.New("the whole transaction will be sent again")

// partialTx skips the rows at the start of a stream that were already delivered. A stream resumes at a commit boundary,
// but delivery may have stopped inside the next transaction:
//
//  1. A transaction has five rows. Two are delivered, and the third is rejected.
//  2. The checkpoint has the position before the transaction, and records the two rows and the id of the second.
//  3. The next stream begins with all five. The first two are skipped, provided that the second still has that id.
//
// The second row may now be another one, for example if a table was added to the configuration. That is a mismatch.
type partialTx struct {
	delivered   checkpoint.Done // zero once these rows have been skipped
	route       routeFunc
	exactlyOnce bool
}

func (p *partialTx) pending() bool { return p.delivered != checkpoint.Done{} }

// skipDelivered removes the delivered rows from b and verifies that they are the recorded ones.
func (p *partialTx) skipDelivered(b *batch) error {
	if !p.pending() {
		return nil
	}
	// An empty batch proves nothing: it may precede the transaction, or follow it if its tables are no longer read.
	// Loose rows are from a snapshot, and independent of the log.
	if len(b.Rows) == 0 || b.Rows[0].Tx.Loose {
		return nil
	}

	for len(b.Rows) > 0 && p.pending() {
		row := &b.Rows[0]
		if row.Tx.ID != p.delivered.Tx || row.Index >= p.delivered.Rows {
			return p.mismatch(fmt.Sprintf("the log now continues with row %d of transaction %s", row.Index, row.Tx.ID))
		}
		if row.Index+1 == p.delivered.Rows {
			if !p.isLastDelivered(row) {
				return p.mismatch("the last of those rows is now a different event")
			}
			p.delivered = checkpoint.Done{}
		}
		b.removeFirst(1)
	}
	if b.Position != "" && p.pending() { // the batch ends at a commit
		return p.mismatch("the transaction now has fewer rows")
	}
	return nil
}

// isLastDelivered reports whether row has the id that was recorded for the last delivered row.
func (p *partialTx) isLastDelivered(row *source.Row) bool {
	want := p.delivered.ID
	if want == "" { // the row was skipped or unroutable
		return true
	}
	messages, err := p.route([]source.Row{*row}, nil)
	if err != nil {
		return false
	}
	// A stored checkpoint may hold the id without its table.
	id := messages[0].ID
	return want == qualifiedID(row, id) || want == parking.IDText(id)
}

// mismatch returns the error for a stream that does not begin with the delivered rows. Sending them again would break
// the promise of exactly-once delivery, so in that mode it is a fault.
func (p *partialTx) mismatch(detail string) error {
	found := fmt.Sprintf("%d rows of transaction %s were already delivered, but %s", p.delivered.Rows, p.delivered.Tx, detail)
	if !p.exactlyOnce {
		return fmt.Errorf("%s: %w", found, errPartialTxMismatch)
	}
	return fault.New(fault.CodeDiverged, fault.ExitPosition, nil, found,
		fault.Do("Undo the change to OUTBOXD_TABLES or the publication."),
		fault.Do("To send the whole transaction again instead, pass the encoded position from `outboxd checkpoint show` to `outboxd checkpoint set --to`."))
}

// qualifiedID prefixes an event id with its table, because ids are unique only within a table.
func qualifiedID(row *source.Row, id []byte) string {
	return strings.ToValidUTF8(row.Table.String(), "?") + "#" + parking.IDText(id)
}
