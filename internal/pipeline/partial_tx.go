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

// errPartialTxMismatch ends an at-least-once session whose stream does not begin with the rows
// recorded as delivered. Duplicates are preferable to stopping, so the next session skips nothing.
var errPartialTxMismatch = errors.New("the whole transaction will be sent again")

// partialTx skips the rows at the start of a stream that were already delivered. A stream resumes
// at a commit boundary, but delivery may have stopped inside the next transaction.
type partialTx struct {
	delivered   checkpoint.Done // zero once these rows have been skipped
	route       routeFunc
	exactlyOnce bool
}

func (p *partialTx) pending() bool { return p.delivered != checkpoint.Done{} }

// skipDelivered removes the delivered rows from b and verifies that they are the recorded ones.
//
// An empty batch proves nothing: it may precede the transaction, or follow it if its tables are no
// longer read. Snapshot rows are independent of the log.
func (p *partialTx) skipDelivered(b *batch) error {
	if !p.pending() || len(b.Rows) == 0 || b.Rows[0].Tx.Loose {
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
	if p.pending() && b.Position != "" {
		return p.mismatch("the transaction now has fewer rows")
	}
	return nil
}

func (p *partialTx) isLastDelivered(row *source.Row) bool {
	want := p.delivered.ID
	if want == "" { // the row was skipped or unroutable
		return true
	}
	messages, err := p.route([]source.Row{*row}, nil)
	// A stored checkpoint may hold the id without its table.
	return err == nil && (want == qualifiedID(row, messages[0].ID) || want == parking.IDText(messages[0].ID))
}

func (p *partialTx) mismatch(detail string) error {
	found := fmt.Sprintf("%d rows of transaction %s were already delivered, but %s", p.delivered.Rows, p.delivered.Tx, detail)
	if !p.exactlyOnce {
		return fmt.Errorf("%s: %w", found, errPartialTxMismatch)
	}
	return fault.Position(fault.CodeDiverged,
		"Undo the change to OUTBOXD_TABLES or the publication. Or run `outboxd checkpoint set --to` with the encoded position from `outboxd checkpoint show`, which sends the whole transaction again.",
		nil, "%s", found)
}

// qualifiedID prefixes an event id with its table, because ids are unique only within a table.
func qualifiedID(row *source.Row, id []byte) string {
	return strings.ToValidUTF8(row.Table.String(), "?") + "#" + parking.IDText(id)
}
