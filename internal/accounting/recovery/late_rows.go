package recovery

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

var errOldRowWritten = errors.New("an old row was written while the position was being replaced")

// findLateRows returns the rows that were committed after the comparison, but before start, where the new log begins.
// The plan does not know them, but neither does it know the skimmed rows, from which they must be told apart.
//
// That is impossible for a row that was written since, has an old creation time, and has no integer id: it may be a
// backdated insert or an update. The attempt then ends, and the next one counts that row like the others.
func findLateRows(ctx context.Context, cfg *config.Config, g *gap, src *Source, start source.Position) (evidence.RowIDs, error) {
	late, ids := evidence.RowIDs{}, idReader{source: src}
	listing := database.Listing{Where: writtenSinceListing(cfg, g), Columns: src.Columns}
	err := src.eachEvent(ctx, listing, nil, start, func(row *database.Listed, logged evidence.RowIDs) error {
		table, id, err := ids.read(&row.Row)
		if err != nil {
			return err
		}
		if action, err := g.plan.Lookup(table, id); err != nil || action != Unknown || logged.Contains(table, id) {
			return err
		}
		switch g.selector.AddIfLate(table, row) {
		case source.MaybeMember:
			return Interrupted(errOldRowWritten)
		case source.Member:
			late.Add(table, id)
		default:
		}
		return nil
	})
	return late, command.DatabaseError(err)
}

// writtenSinceListing returns a condition for at least the rows that the comparison has not seen, or "" for all rows.
func writtenSinceListing(cfg *config.Config, g *gap) string {
	if g.shortcut.horizon == nil {
		return ""
	}
	condition := g.shortcut.horizon.condition()
	t := g.soleTable(cfg)
	if t == nil {
		return condition
	}
	// No index serves that condition, so Postgres would read the whole table again. One on integer ids can find the rows
	// that were not skimmed.
	id := `"` + strings.ReplaceAll(routing.CountedColumns(cfg)(t).ID, `"`, `""`) + `"`
	if others := notAmong(id, g.selector.SkimmedIDs(t.String())); others != "" {
		return fmt.Sprintf("(%s) AND (%s)", others, condition)
	}
	return condition
}

// Limits of the condition that notAmong returns.
const (
	maxHoleIDs    = 100_000
	maxHoleRanges = 100
	shortHole     = 64 // the ids of a longer hole are written as a range
)

// notAmong returns a Postgres condition that an index on the column can serve, for the rows whose ids are not in ids.
// It returns "" if ids is nil or empty, or has too many holes.
func notAmong(column string, ids *source.IDBitmap) string {
	if ids == nil || ids.Len() == 0 {
		return ""
	}
	var terms, singles []string
	var previous int64
	for first, last := range ids.Ranges() {
		switch {
		case terms == nil:
			terms = append(terms, fmt.Sprintf("%s < %d", column, first))
		case first-previous > shortHole:
			terms = append(terms, fmt.Sprintf("%s BETWEEN %d AND %d", column, previous+1, first-1))
		default:
			for id := previous + 1; id < first; id++ {
				singles = append(singles, strconv.FormatInt(id, 10))
			}
		}
		if len(terms) > maxHoleRanges || len(singles) > maxHoleIDs {
			return ""
		}
		previous = last
	}
	if singles != nil {
		terms = append(terms, fmt.Sprintf("%s = ANY ('{%s}')", column, strings.Join(singles, ",")))
	}
	return strings.Join(append(terms, fmt.Sprintf("%s > %d", column, previous)), " OR ")
}
