package purge

import (
	"context"

	"github.com/outboxd/outboxd/source"
)

// provenWindow holds rows, and a proof that was made after they were listed. Without rows it may have none.
type provenWindow struct {
	source.CandidatePage
	evidence Evidence
}

func (r *run) nextWindow(ctx context.Context, t *target, q source.CandidateQuery) (*provenWindow, error) {
	if w := t.first; w != nil {
		t.first = nil
		return w, nil
	}
	w, err := r.list(ctx, t, q, commandWindow)
	if err == nil && len(w.Rows) > 0 {
		w.evidence, err = r.prove(ctx)
	}
	return w, err
}

func (r *run) list(ctx context.Context, t *target, q source.CandidateQuery, limit int) (*provenWindow, error) {
	page, err := readWindow(ctx, t, q, func(rows int) bool {
		r.Progress("old rows found", r.listed+int64(rows))
		return rows >= limit
	})
	r.listed += int64(len(page.Rows))
	return &provenWindow{CandidatePage: page}, err
}

// listAhead lets small tables share a proof, which validates every table and may wait for a checkpoint.
func (r *run) listAhead(ctx context.Context, tables []*target) error {
	if r.DropPartitions || tables[0].first != nil {
		return nil
	}
	rows, n := 0, 0
	for ; n < len(tables) && rows < commandWindow; n++ {
		w, err := r.list(ctx, tables[n], source.CandidateQuery{OlderThan: r.OlderThan}, commandWindow-rows)
		if err != nil {
			return err
		}
		tables[n].first = w
		rows += len(w.Rows)
	}
	if rows == 0 {
		return nil
	}
	evidence, err := r.prove(ctx)
	for _, t := range tables[:n] {
		t.first.evidence = evidence
	}
	return err
}
