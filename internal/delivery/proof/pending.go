package proof

import (
	"context"

	"github.com/outboxd/outboxd/source"
)

// scanPending adds the events between the proof's checkpoint and mark.
func (p *Prover) scanPending(ctx context.Context, proof *Proof, mark string) error {
	var (
		table    *source.Table
		name     string
		idColumn int
	)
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
			if idColumn < 0 || row.Values[idColumn].State == source.Absent {
				proof.pending.addAll(name, "the log holds an event whose id cannot be determined")
			} else {
				proof.pending.add(name, row.Values[idColumn].Data)
			}
		}
		return nil
	})
}
