package pipeline

import (
	"errors"
	"fmt"
	"strings"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
)

// rest drops the rows at the head of the stream that are delivered. They must be
// what the checkpoint says they were. A batch without rows tells nothing of them: it may stand before
// their transaction, or behind it when its tables are not read any more.
func (r *run) rest(batch source.Batch) (source.Batch, error) {
	if r.doneBefore == (checkpoint.Done{}) || len(batch.Rows) == 0 || batch.Rows[0].Tx.Loose { // those of a snapshot come beside the log
		return batch, nil
	}
	n := 0
	for n < len(batch.Rows) && r.doneBefore != (checkpoint.Done{}) {
		row := batch.Rows[n]
		if row.Tx.ID != r.doneBefore.Tx || row.Index >= r.doneBefore.Rows {
			return batch, r.strange(fmt.Sprintf("row %d of transaction %s comes first", row.Index, row.Tx.ID))
		}
		n++
		if row.Index+1 < r.doneBefore.Rows {
			continue
		}
		if r.doneBefore.ID != "" { // else it was one without a message
			messages, err := r.Route([]source.Row{row}, nil)
			if err != nil || !isNamed(r.doneBefore.ID, row, messages[0].ID) {
				return batch, r.strange("the last of these rows is another event")
			}
		}
		r.doneBefore = checkpoint.Done{}
	}
	if r.doneBefore != (checkpoint.Done{}) && batch.Position != "" {
		return batch, r.strange("it ends before the last of them")
	}
	return behind(batch, n), nil
}

// nameOf names an event by its table and id, for another table may have the same ids.
func nameOf(row source.Row, id []byte) string {
	return strings.ToValidUTF8(row.Table.String(), "?") + "#" + idText(id)
}

// isNamed reports whether name is that of an event. Earlier builds left out its table.
func isNamed(name string, row source.Row, id []byte) bool {
	return name == nameOf(row, id) || name == idText(id)
}

// errOthers ends a session that found other rows than those that are delivered. The next one sends
// all of that transaction: at least once that is better than to stop.
var errOthers = errors.New("all that comes of that transaction is sent again")

func (r *run) strange(found string) error {
	if r.committer == nil {
		return fmt.Errorf("%d rows of transaction %s were delivered before, but now %s: %w", r.doneBefore.Rows, r.doneBefore.Tx, found, errOthers)
	}
	return fault.Position(fault.CodeDiverged,
		"undo what changed what the log gives (OUTBOXD_TABLES, the publication); or run `outboxd checkpoint set --to` with the place that `outboxd checkpoint show` has: it goes on from there, and all that comes of that transaction is sent again", nil,
		"%d rows of transaction %s are delivered, but at that place %s", r.doneBefore.Rows, r.doneBefore.Tx, found)
}
