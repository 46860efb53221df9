package purge

import (
	"cmp"
	"context"
	"sync"

	"github.com/outboxd/outboxd/internal/accounting/maintenance"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source/database"
)

// listedWindow holds rows, and a proof that began after they were listed. It has none if there are no rows.
type listedWindow struct {
	database.CandidatePage
	finishProof ProveFunc // until it has been called
	proof       Proof
}

// forEachPart passes the deletable rows of each part of each window to take, and counts the others in kept. It lists the
// old rows of a partition, or of the whole table if partition is "".
//
// It lists a window and begins its proof before it handles the one before. A running instance has then usually saved the
// checkpoint that the proof needs by the time that it is finished. There is no room for that beside undated rows, which
// are compared all at once.
func (r *run) forEachPart(ctx context.Context, t *target, partition string, kept Counts, take func([]database.Candidate) error) (err error) {
	query := database.CandidateQuery{OlderThan: r.OlderThan, Partition: partition}
	window := t.listedAhead
	t.listedAhead = nil
	for {
		if window == nil {
			if window, err = r.beginWindow(ctx, t, query); err != nil {
				return err
			}
		}
		query.After = window.Next
		var next *listedWindow
		if !window.Done && !maintenance.AreUndated(window.Rows) {
			if next, err = r.beginWindow(ctx, t, query); err != nil {
				return err
			}
		}
		if err := r.handleWindow(ctx, t, window, kept, take); err != nil || window.Done {
			return err
		}
		window = next
	}
}

// handleWindow is forEachPart for one window. It compares a part while take has the one before, because the first mostly
// occupies this process and the second the server.
func (r *run) handleWindow(ctx context.Context, t *target, window *listedWindow, kept Counts, take func([]database.Candidate) error) (err error) {
	if len(window.Rows) == 0 {
		return nil
	}
	if window.proof == nil {
		if window.proof, err = r.prove(ctx, window.finishProof, evidence.Candidates{Table: t.table, Rows: window.Rows}); err != nil {
			return err
		}
	}
	t.result.Note = cmp.Or(window.proof.Obstacle(t.name), t.result.Note)

	maintenance.SortByAge(t, window.Rows)
	comparing, cancel := context.WithCancel(ctx)
	var comparison sync.WaitGroup
	defer comparison.Wait()
	defer cancel()
	var cleared []database.Candidate
	for part := range maintenance.Parts(t, window.Rows) {
		earlier, keptOfPart := cleared, Counts{}
		var comparisonErr error
		comparison.Go(func() { cleared, comparisonErr = r.deletable(comparing, t, window.proof, part, keptOfPart) })
		if err := take(earlier); err != nil {
			return err
		}
		clear(earlier) // or the garbage collector would go on following their pointers
		comparison.Wait()
		kept.Add(keptOfPart)
		if comparisonErr != nil {
			return comparisonErr
		}
	}
	return take(cleared)
}

// beginWindow lists a window, and begins its proof.
func (r *run) beginWindow(ctx context.Context, t *target, query database.CandidateQuery) (*listedWindow, error) {
	window, err := r.list(ctx, t, query, maintenance.WindowRows)
	if err == nil && len(window.Rows) > 0 {
		window.finishProof, err = r.connector.BeginProof(ctx)
	}
	return window, err
}

// listAhead lets small tables share one proof. Making a proof is slow: it validates every table, and may wait for a
// checkpoint.
//
// tables are those that remain to be purged. listAhead lists the first window of as many as fit into one window, and
// leaves it in target.listedAhead for forEachPart. A hundred tables of 500 old rows thus need one proof.
func (r *run) listAhead(ctx context.Context, tables []*target) error {
	if r.DropPartitions || len(tables) == 1 || tables[0].listedAhead != nil {
		return nil
	}

	var listed []evidence.Candidates
	rows := 0
	for _, t := range tables {
		window, err := r.list(ctx, t, database.CandidateQuery{OlderThan: r.OlderThan}, maintenance.WindowRows-rows)
		if err != nil {
			return err
		}
		t.listedAhead = window
		listed = append(listed, evidence.Candidates{Table: t.table, Rows: window.Rows})
		rows += len(window.Rows)
		if rows >= maintenance.WindowRows {
			break
		}
	}
	if rows == 0 {
		return nil
	}

	proof, err := r.prove(ctx, r.connector.prove, listed...)
	if err != nil {
		return err
	}
	for _, t := range tables[:len(listed)] {
		t.listedAhead.proof = proof
	}
	return nil
}

// list reads a window of about limit rows, which has no proof yet.
func (r *run) list(ctx context.Context, t *target, q database.CandidateQuery, limit int) (*listedWindow, error) {
	q.Limit = pageSize
	page, err := t.readWindow(ctx, &q, func(rowsSoFar int) bool {
		r.Progress("old rows found", r.listed+int64(rowsSoFar))
		return rowsSoFar < limit
	})
	r.listed += int64(len(page.Rows))
	return &listedWindow{CandidatePage: page}, err
}
