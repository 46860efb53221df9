package marking

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/accounting/maintenance"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source/database"
)

const (
	pageSize = 5000
	// sweepInterval separates sweeps, each of which may read the whole table.
	sweepInterval = 5 * time.Second

	reasonOfDelivered evidence.Reason = ""
)

// sweeper finds the delivered rows that are not marked.
type sweeper struct {
	worker *Worker
	prover Prover
	// emit receives the rows to mark.
	emit      func(ctx context.Context, table string, rows []row) error
	nextSaved evidence.NextSaved // waits for a checkpoint; nil once the engine has stopped

	changed map[string]bool // the ids of the current table's rows that have changed since they were listed
}

// run sweeps on request until ctx ends.
func (s *sweeper) run(ctx context.Context) {
	failures := failureLog{worker: s.worker}
	maintenance.Repeat(ctx, maintenance.Job{
		Session:   s.worker.cfg.Session,
		Pass:      s.sweepWhenDue,
		Succeeded: failures.reset,
		Failed: func(err error) {
			failures.report("sweep", "cannot search for delivered rows that are not marked", connectFix, err)
		},
	})
}

// sweepWhenDue waits for a request and sweeps. It returns the earliest time for the next sweep.
func (s *sweeper) sweepWhenDue(ctx context.Context) (next time.Time, _ error) {
	queue := s.worker.queue
	for {
		select {
		case <-queue.sweepDue:
		case <-ctx.Done():
			return next, ctx.Err()
		}
		if queue.startSweep() {
			err := s.sweep(ctx)
			queue.endSweep(err == nil)
			return time.Now().Add(sweepInterval), err
		}
	}
}

// sweep emits the delivered, unmarked rows of every table. One table's failure does not keep it from the others.
func (s *sweeper) sweep(ctx context.Context) error {
	db := newMarkedTables(&s.worker.cfg)
	s.worker.cfg.Session.Expire() // an earlier definition could make rows look updated
	opening, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	tables, err := s.worker.cfg.Session.Tables(opening)
	for _, t := range tables {
		err = errors.Join(err, s.sweepTable(ctx, db, t.Name))
	}
	return err
}

// sweepTable lists a table's unmarked rows, and emits the delivered ones after each window.
func (s *sweeper) sweepTable(ctx context.Context, db *markedTables, name string) error {
	counts := map[evidence.Reason]int{}
	s.changed = map[string]bool{}
	for window := (database.CandidatePage{}); !window.Done; {
		var err error
		if window, err = listWindow(ctx, db, name, window.Next); err != nil {
			return err
		}
		if err := s.emitDelivered(ctx, db, name, window.Rows, counts); err != nil {
			return err
		}
	}

	// A pending row is one that the checkpoint has not passed yet. The queue may already have dropped its id, and then
	// only another sweep finds it.
	engineRuns := s.nextSaved != nil
	if counts[evidence.ReasonPending] > 0 && engineRuns {
		s.worker.queue.requestSweep()
	}
	delivered := counts[reasonOfDelivered]
	delete(counts, reasonOfDelivered)
	if delivered > 0 || len(counts) > 0 {
		s.worker.cfg.Log.Info("checked the unmarked rows",
			zap.String("table", name), zap.Int("delivered", delivered), zap.Any("not_delivered", counts))
	}
	return s.revisitChanged(ctx, db, name)
}

// revisitChanged requests another sweep if a row in s.changed is still unmarked. Usually none is, because the change
// was the updater's own mark. Under steady writes every sweep meets such rows, so they must not cause the next.
func (s *sweeper) revisitChanged(ctx context.Context, db *markedTables, name string) (err error) {
	var page database.CandidatePage
	for len(s.changed) > 0 && !page.Done {
		page, err = listUnmarked(ctx, db, name, page.Next)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(page.Rows, func(row database.Candidate) bool { return s.changed[string(row.ID)] }) {
			s.worker.queue.requestSweep()
			break
		}
	}
	return nil
}

// listWindow returns as many pages of unmarked rows as one proof serves.
func listWindow(ctx context.Context, db *markedTables, name, after string) (database.CandidatePage, error) {
	limit := maintenance.WindowRows
	return maintenance.ListWindow(after, func(after string) (database.CandidatePage, error) {
		page, err := listUnmarked(ctx, db, name, after)
		if maintenance.AreUndated(page.Rows) {
			limit = maintenance.UndividedRows
		}
		return page, err
	}, func(rows int) bool { return rows < limit })
}

func listUnmarked(ctx context.Context, db *markedTables, name, after string) (database.CandidatePage, error) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	t, err := db.openTable(ctx, name)
	if err != nil {
		return database.CandidatePage{}, err
	}
	return t.Candidates(ctx, database.CandidateQuery{Unmarked: t.marker, After: after, Limit: pageSize})
}

// emitDelivered emits those of the listed rows that are proven delivered. It adds every row to counts, under the reason
// of its verdict. It overwrites rows.
func (s *sweeper) emitDelivered(ctx context.Context, db *markedTables, table string, rows []database.Candidate, counts map[evidence.Reason]int) error {
	if len(rows) == 0 {
		return nil
	}
	t, err := db.openTable(ctx, table)
	if err != nil {
		return err
	}
	proof, err := s.prove(ctx, evidence.Candidates{Table: t, Rows: rows})
	if err != nil {
		return err
	}
	if err := proof.CheckMapping(t.Table()); err != nil {
		return err
	}

	maintenance.SortByAge(t, rows)
	for part := range maintenance.Parts(t, rows) {
		delivered := part[:0]
		for i := range part {
			if verdict := proof.VerdictFor(t.Table(), &part[i]); verdict.Status != evidence.Delivered {
				counts[verdict.Reason]++
			} else if part[i].ID != nil {
				delivered = append(delivered, part[i])
			}
		}
		toMark, err := s.screen(ctx, t, proof, delivered, counts)
		if err != nil {
			return err
		}
		clear(part)                                                    // or the garbage collector would go on following their pointers
		for some := range slices.Chunk(toMark, maintenance.PartRows) { // more might overflow the queue
			if err := s.emit(ctx, table, some); err != nil {
				return err
			}
		}
	}
	return nil
}

// screen returns those of the delivered rows that Kafka has as they are now, and adds all to counts.
func (s *sweeper) screen(
	ctx context.Context,
	t table,
	proof *evidence.Proof,
	delivered []database.Candidate,
	counts map[evidence.Reason]int,
) (rows []row, _ error) {
	reader := contentReader{t, make(map[string]*evidence.Content, len(delivered))}
	seen, err := s.worker.cfg.Compare.Look(ctx, proof.IgnoresAbsence, reader, delivered)
	if err != nil {
		return nil, err
	}
	if err := reader.readOthers(ctx, delivered); err != nil {
		return nil, err
	}
	rows = make([]row, 0, len(delivered))
	var updated [][]byte
	for i := range delivered {
		candidate := &delivered[i]
		objection := proof.ObjectionTo(t.Table(), candidate, seen[i])
		if objection.Updated {
			updated = append(updated, candidate.ID)
		}
		if objection.Reason != "" {
			counts[objection.Reason]++
		} else if content := reader.contents[candidate.Key]; content != nil {
			counts[reasonOfDelivered]++
			rows = append(rows, row{id: candidate.ID, content: *content, key: candidate.Key})
		} else {
			s.changed[string(candidate.ID)] = true
		}
	}
	if len(updated) > 0 && s.worker.cfg.Remember != nil {
		s.worker.cfg.Remember(t.Name, updated)
	}
	return rows, nil
}

// prove returns a proof that covers the rows' table. While the table is being added or its snapshot is unfinished, no
// checkpoint does, so prove waits for later ones.
func (s *sweeper) prove(ctx context.Context, listed evidence.Candidates) (*evidence.Proof, error) {
	table := listed.Table.Table().String()
	backoff := maintenance.NewBackoff()
	for {
		proof, err := s.prover.Prove(ctx, listed)
		if err != nil {
			return nil, err
		}
		if proof.Covers(table) {
			return proof, nil
		}

		// Waiting is useless if the engine has stopped. It may be endless for a tenant, because adding one can need an
		// operator.
		if s.nextSaved == nil || s.worker.cfg.isTenant(table) {
			return nil, fmt.Errorf("%s: %s", table, proof.Obstacle(table))
		}
		_, nextErr := s.nextSaved(ctx, proof.Checkpoint)
		waitErr := backoff.Wait(ctx)
		if err := errors.Join(nextErr, waitErr); err != nil {
			return nil, err
		}
	}
}
