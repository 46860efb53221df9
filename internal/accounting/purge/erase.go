package purge

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

const (
	// MaxSelected limits an erasure, so that the loss note has room for its ids.
	MaxSelected = 10_000
	// noteSettlingTime outlasts the time from another process's load of the loss note to its save.
	noteSettlingTime = time.Second
)

// Selection has the rows that --aggregate and --where select.
type Selection struct {
	Rows    map[string][]*SelectedRow // by table
	Counted evidence.ColumnsFunc
	// Confirm, if not nil, receives results that have only their Selected. An error ends the erasure before any change.
	Confirm func([]*TableResult) error
}

// SelectedRow is a row of a Selection.
type SelectedRow struct {
	evidence.ErasedRow
	Topic string // "" if it cannot become a record
}

// Selected describes the rows of a table that an erasure is about.
type Selected struct {
	// Topics counts the rows that are old enough, and Others the remaining ones, which are too young or already gone.
	Topics map[string]int64
	Others int64
	// Skipped has the ids of the rows that were kept because their events were skipped or dropped.
	Skipped [][]byte
}

// Erase deletes the delivered rows of a selection, by the same rule as Run. It leaves the purge note alone, which would
// excuse every earlier deletion, and stores the rows' ids in the loss note instead.
func Erase(ctx context.Context, c Connector, o Options, s Selection) ([]*TableResult, error) {
	e := &erasure{run: newRun(c, o), Selection: s}
	e.Select = func(t *source.Table) (bool, error) {
		selected, err := o.Select(t)
		return selected && len(s.Rows[t.String()]) > 0, err
	}
	session, err := e.open(ctx)
	if err != nil {
		return nil, err
	}
	defer session.Close()
	if len(e.tables) < len(s.Rows) {
		return nil, fault.New(fault.CodeTableUnusable, fault.ExitConfig, nil, "some of the selected rows are in a table that cannot be purged",
			fault.Detail("Nothing was deleted."), noRisk, fault.Run("This command says what is wrong with the table:", "outboxd check"))
	}

	var results []*TableResult
	for _, t := range e.tables {
		results = append(results, &t.result)
	}
	listed, err := e.listSelected(ctx)
	if err == nil && s.Confirm != nil && len(e.tables) > 0 {
		err = s.Confirm(results)
	}
	if err == nil {
		err = e.begin(ctx)
	}
	// Marking or continuous purging may change or delete a row after it was listed, so those that stay are tried again.
	for attempt := 1; err == nil; attempt++ {
		err = e.erase(ctx, listed)
		anyLocked := slices.ContainsFunc(results, func(r *TableResult) bool { return r.Kept[Locked] > 0 })
		if err != nil || !anyLocked || attempt == lockAttempts {
			break
		}
		if err = retry.Sleep(ctx, lockPause); err == nil {
			listed, err = e.listSelected(ctx)
		}
	}
	return results, err
}

// erasure is one call of Erase.
type erasure struct {
	*run
	Selection
}

// listSelected returns, for each table, the selected rows that it still has and that are old enough.
func (e *erasure) listSelected(ctx context.Context) (listed []evidence.Candidates, _ error) {
	for _, t := range e.tables {
		rows, err := e.candidates(ctx, t, 0)
		if err == nil && e.OlderThan > 0 {
			rows, err = e.candidates(ctx, t, e.OlderThan)
		}
		if err != nil {
			return nil, err
		}
		listed = append(listed, evidence.Candidates{Table: t.table, Rows: rows})
		if t.result.Selected == nil {
			selected := &Selected{Topics: map[string]int64{}, Others: int64(len(e.Rows[t.name]))}
			for _, row := range e.rowsOf(t, rows) {
				selected.Topics[row.Topic]++
				selected.Others--
			}
			t.result.Selected = selected
		}
	}
	return listed, nil
}

// candidates lists a table's selected rows of some age. It fails if their ids would select other rows too.
func (e *erasure) candidates(ctx context.Context, t *target, age time.Duration) ([]database.Candidate, error) {
	query := database.CandidateQuery{OlderThan: age, IDs: [][]byte{}, Limit: 2 * len(e.Rows[t.name])}
	var rows []database.Candidate
	expected := map[string]int{}
	for _, row := range e.Rows[t.name] {
		if row.ID == nil {
			rows = append(rows, database.Candidate{})
			continue
		}
		query.IDs = append(query.IDs, row.ID)
		expected[string(row.ID)]++
	}
	page, err := t.Candidates(ctx, query)
	if err != nil {
		return nil, err
	}
	isAmbiguous := len(page.Rows) == query.Limit
	for _, row := range page.Rows {
		left, isSelected := expected[string(row.ID)] // the server may ignore case
		if isSelected {
			rows, expected[string(row.ID)] = append(rows, row), left-1
			isAmbiguous = isAmbiguous || left == 0
		}
	}
	if isAmbiguous {
		return nil, fault.New(fault.CodeTableUnusable, fault.ExitConfig, nil, "other rows of "+t.name+" have the same ids as the selected ones",
			noRisk, fault.Do("Set OUTBOXD_COLUMN_ROW_ID to a unique column, or delete the rows with SQL."))
	}
	return rows, nil
}

// rowsOf returns the selected rows that have the ids of some candidates.
func (e *erasure) rowsOf(t *target, candidates []database.Candidate) []*SelectedRow {
	ids := idsOf(candidates)
	return slices.DeleteFunc(slices.Clone(e.Rows[t.name]), func(row *SelectedRow) bool { return !ids[string(row.ID)] })
}

func idsOf(rows []database.Candidate) map[string]bool {
	ids := make(map[string]bool, len(rows))
	for i := range rows {
		ids[string(rows[i].ID)] = true
	}
	return ids
}

// erase deletes the delivered ones among the listed rows, and counts the others in the results.
func (e *erasure) erase(ctx context.Context, listed []evidence.Candidates) error {
	proof, err := e.proveSelected(ctx, listed)
	if err != nil {
		return err
	}
	deletable := make([][]database.Candidate, len(e.tables))
	for i, t := range e.tables {
		t.result.Kept, t.result.Note, t.result.Selected.Skipped = Counts{}, proof.Obstacle(t.name), nil
		for _, row := range listed[i].Rows {
			if e.reasonWithBoundary(proof.VerdictFor(t.Table(), &row), t, &row) == Reason(evidence.ReasonSkipped) {
				t.result.Selected.Skipped = append(t.result.Selected.Skipped, row.ID)
			}
		}
		if deletable[i], err = e.deletable(ctx, t, proof, listed[i].Rows, t.result.Kept); err != nil {
			return err
		}
	}
	if e.DryRun {
		for i, t := range e.tables {
			t.result.Deleted = int64(len(deletable[i]))
		}
		return nil
	}

	if err := e.record(ctx, deletable); err != nil {
		return fmt.Errorf("store the ids of the rows: %w", err)
	}
	for i, t := range e.tables {
		if err := e.deleteAtRate(ctx, t, deletable[i], t.result.Kept); err != nil {
			return err
		}
	}
	return nil
}

// proveSelected returns a proof for the listed rows.
//
// A proof may count the rows around its candidates, to find out whether one has bypassed the log. An aggregate's rows are
// all over the table, so that would read all of it. It is needless while each of them has an equal record.
func (e *erasure) proveSelected(ctx context.Context, listed []evidence.Candidates) (Proof, error) {
	proof, err := e.prove(ctx, e.connector.prove)
	if err != nil {
		return nil, err
	}
	for i, t := range e.tables {
		delivered := slices.DeleteFunc(slices.Clone(listed[i].Rows), func(row database.Candidate) bool {
			return reasonToKeep(proof.VerdictFor(t.Table(), &row), &row) != ""
		})
		seen, err := e.keeper.look(ctx, proof, t.table, delivered, nil)
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(seen, func(s evidence.Sighting) bool { return s.Record != evidence.Present }) {
			return e.prove(ctx, e.connector.prove, listed...)
		}
	}
	return proof, nil
}

// record stores the ids of the rows that are about to be deleted from each table.
//
// The store cannot save conditionally. An instance or another command may have loaded the note before this save, and
// replace it afterwards. So the note is read again a moment later, until the ids have stayed.
func (e *erasure) record(ctx context.Context, deletable [][]database.Candidate) error {
	var erasures []*evidence.Erasure
	for i, t := range e.tables {
		if len(deletable[i]) == 0 {
			continue
		}
		page, err := t.Candidates(ctx, database.CandidateQuery{Limit: len(deletable[i]) + pageSize})
		if err != nil {
			return err
		}
		erased := idsOf(deletable[i])
		others := slices.DeleteFunc(page.Rows, func(row database.Candidate) bool { return erased[string(row.ID)] })
		var rows []*evidence.ErasedRow
		for _, row := range e.rowsOf(t, deletable[i]) {
			rows = append(rows, &row.ErasedRow)
		}
		erasures = append(erasures, evidence.NewErasure(rows, e.Counted, others, page.Done))
	}
	if len(erasures) == 0 {
		return nil
	}

	purged, _ := e.connector.LastPurge(ctx) // after an error, the earlier erasures only stay for longer
	for {
		saved := false
		err := e.keeper.update(ctx, func() bool {
			saved = e.keeper.losses.AddErasures(erasures, purged)
			return saved
		})
		if err != nil || !saved {
			return err
		}
		if err := retry.Sleep(ctx, noteSettlingTime); err != nil {
			return err
		}
	}
}

// RemainingError returns the failure of an erasure that has kept a selected row, or nil.
func RemainingError(results []*TableResult) error {
	var details fault.Advice
	for _, r := range results {
		if r.Selected != nil && r.Kept.Total() > 0 {
			details = fault.Join(details, fault.Detail("%s still has %d of them.", r.Table, r.Kept.Total()))
		}
	}
	if len(details.Details) == 0 {
		return nil
	}
	return fault.New(fault.CodeUnfinished, fault.ExitFailure, nil, "some of the selected rows must stay for now", details, noRisk,
		fault.Do("Follow the steps in the result, and then run the command again."))
}
