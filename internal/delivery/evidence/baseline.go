package evidence

import (
	"context"
	"slices"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/delivery/evidence/internal/tally"
	"github.com/outboxd/outboxd/source"
)

// Baseline counts the rows that precede the position of at, whose gaps must all have been narrowed. It omits a table if
// the log after the position shows that some of its rows may have bypassed it, because those would be counted too.
func (f Tables) Baseline(ctx context.Context, at checkpoint.Checkpoint) (tally.Baseline, error) {
	state, err := Load(at)
	if err != nil {
		return tally.Baseline{}, err
	}
	covered, err := f.DB.Covered(ctx, at.Position)
	if err != nil || len(covered) == 0 {
		return tally.Baseline{}, err
	}
	p := f.proofOf(at, state)
	counter := tally.NewBaselineCounter(f.Counted)
	err = f.list(ctx, p, func(rows []source.Listed) error {
		table := rows[0].Table
		name := table.String()
		idColumn, _, err := f.Columns(table)
		if err != nil {
			return err
		}
		column := table.Column(idColumn)
		countable := column >= 0 && slices.Contains(covered, name)
		if !countable || slices.Contains(p.unlogged, name) {
			return nil
		}
		for i := range rows {
			id := rows[i].Values[column].Data
			excluded := state.ledger.Lookup(name, id, rows[i].Made)
			if f.Selects(&rows[i].Row) && p.standing(name, id, excluded) != tally.Uncounted {
				counter.Add(&rows[i].Row)
			}
		}
		return nil
	})
	if err != nil {
		return tally.Baseline{}, err
	}
	return counter.Baseline(), nil
}
