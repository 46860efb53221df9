package proof

import (
	"context"

	"github.com/outboxd/outboxd/internal/delivery/ledger"
	"github.com/outboxd/outboxd/source"
)

// scanPending adds the events between the proof's checkpoint and mark.
func (p *Proof) scanPending(ctx context.Context, log source.LogScanner, mark string) error {
	var (
		table    *source.Table
		name     string
		idColumn int
	)
	err := log.Unread(ctx, p.Checkpoint.Position, mark, func(rows []source.Row) error {
		p.PendingEvents += int64(len(rows))
		for i := range rows {
			row := &rows[i]
			if row.Table != table {
				table, name, idColumn = row.Table, row.Table.String(), -1
				if id, _, err := p.columns(table); err == nil {
					idColumn = table.Column(id)
				}
			}
			if idColumn < 0 || row.Values[idColumn].State == source.Absent {
				p.pending.addAll(name, "the log holds an event whose id cannot be determined")
			} else {
				p.pending.add(name, row.Values[idColumn].Data)
			}
		}
		return nil
	})
	if reporter, ok := log.(source.StartReporter); ok {
		for _, start := range reporter.Starts() {
			switch {
			case ledger.IsChildReport(start):
				p.children = append(p.children, start.Table)
			case start.Unknown && start.Supplement:
				p.unlogged = append(p.unlogged, start.Table)
			}
		}
	}
	return err
}
