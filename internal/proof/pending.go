package proof

import (
	"context"
	"fmt"

	"github.com/outboxd/outboxd/source"
)

// maxPending bounds the ids, or ranges of consecutive ids, that a proof holds for one table. They take about 20 MB.
const maxPending = 1_000_000

// scanPending adds the events between the proof's checkpoint and mark.
func (p *Prover) scanPending(ctx context.Context, proof *Proof, mark string) error {
	var (
		table    *source.Table
		name     string
		idColumn int
	)
	pending := &proof.pending
	return p.cfg.Log.Unread(ctx, proof.Checkpoint.Position, mark, func(rows []source.Row) error {
		proof.PendingEvents += int64(len(rows))
		for i := range rows {
			row := &rows[i]
			if row.Table != table {
				table, name, idColumn = row.Table, row.Table.String(), -1
				if id, _, err := p.cfg.Columns(table); err == nil {
					idColumn = table.Column(id)
				}
			}
			switch {
			case pending.unknown[name] != "":
			case idColumn < 0 || row.Values[idColumn].State == source.Absent:
				pending.addAll(name, "the log holds a pending event whose id cannot be determined")
			case pending.ids[name] != nil && pending.ids[name].Size() >= maxPending:
				pending.addAll(name, fmt.Sprintf("more than %d events are pending; try again when the connector has caught up", maxPending))
			default:
				pending.add(name, row.Values[idColumn].Data)
			}
		}
		return nil
	})
}
