package purge

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/maintenance"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// table is an outbox table that can be purged. Its statements wait for their turn, and are repeated after a lock timeout.
type table struct {
	database.MaintainedTable
	name        string
	inTurn      turnFunc
	rowsPerRead int // in one turn; 0 means all
	deleter     database.Deleter
	undated     database.Undated
	waiver      Boundary        // would include the rows that were kept for a waivable objection
	keptFor     map[string]bool // as in evidence.Objection
	hasMissing  bool            // see isMissing
	// alteredOnPurpose is evidence.Objection.Intended. With that setting, it holds for all rows that are kept as altered.
	alteredOnPurpose bool
	listingTime      time.Duration // of all calls of Candidates, without the waits for their turns
}

func newTable(m database.MaintainedTable, inTurn turnFunc) *table {
	return &table{MaintainedTable: m, name: m.Table().String(), inTurn: inTurn, keptFor: map[string]bool{}}
}

// prepare checks that the rows can be deleted, and listed by age. archive may be "".
func (t *table) prepare(ctx context.Context, age time.Duration, archive string) error {
	return t.retryLocks(ctx, func() (err error) {
		t.deleter, err = t.Deleter(ctx, archive)
		if err != nil {
			return err
		}
		return t.probe(ctx, age)
	})
}

func (t *table) Candidates(ctx context.Context, query database.CandidateQuery) (page database.CandidatePage, err error) {
	err = t.statement(ctx, func() (err error) {
		began := time.Now()
		page, err = t.MaintainedTable.Candidates(ctx, query)
		t.listingTime += time.Since(began)
		return err
	})
	return page, err
}

// ReadRange implements database.MaintainedTable.
func (t *table) ReadRange(ctx context.Context, r database.ColumnRange, limit int) (rows []database.Candidate, ok bool, err error) {
	err = t.statement(ctx, func() (err error) {
		rows, ok, err = t.MaintainedTable.ReadRange(ctx, r, limit)
		return err
	})
	return rows, ok, err
}

// ReadRows implements database.MaintainedTable. It is not repeated, because it may have visited some rows.
func (t *table) ReadRows(ctx context.Context, rows []database.Candidate, columns []string, visit func(int, *source.Row) error) error {
	size := cmp.Or(t.rowsPerRead, len(rows))
	for first := 0; first < len(rows); first += size {
		err := t.inTurn(ctx, func() error {
			some := rows[first:min(first+size, len(rows))]
			return t.MaintainedTable.ReadRows(ctx, some, columns, func(i int, row *source.Row) error { return visit(first+i, row) })
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// readWindow is maintenance.ListWindow for a query, which goOn may change.
func (t *table) readWindow(ctx context.Context, query *database.CandidateQuery, goOn func(rows int) bool) (database.CandidatePage, error) {
	return maintenance.ListWindow(query.After, func(after string) (database.CandidatePage, error) {
		query.After = after
		return t.Candidates(ctx, *query)
	}, goOn)
}

// sift returns the rows to which there is no objection, or one that the boundary waives. It counts the others in kept,
// and notes in t what would let them go. It overwrites rows.
func (t *table) sift(rows []database.Candidate, objections []evidence.Objection, boundary Boundary, kept Counts) []database.Candidate {
	passed := rows[:0]
	for i, objection := range objections {
		if objection.Reason == "" || (objection.Waivable && boundary.includes(&rows[i])) {
			passed = append(passed, rows[i])
			continue
		}
		kept[Reason(objection.Reason)]++
		t.alteredOnPurpose = t.alteredOnPurpose || objection.Intended
		if objection.Waivable {
			t.waiver.widen(&rows[i])
		}
		if objection.KeptFor != "" {
			t.keptFor[objection.KeptFor] = true
		}
		t.hasMissing = t.hasMissing || isMissing(objection)
	}
	return passed
}

// requireSameResult refuses a purge with other settings than the connector's, unless they make no difference to these
// rows. A record in the connector's earlier topic, or an expired one in a mistaken topic, shows nothing.
func requireSameResult(proof Proof, t *table, seen []evidence.Sighting) error {
	mismatch := proof.OtherSettings(t.Table())
	isOutdated := mismatch.OtherPlace && mismatch.Outdated
	for _, s := range seen {
		switch {
		case s.Location.Topic == "": // Kafka was not read
		case s.Record == evidence.Present && !isOutdated:
		case mismatch.OtherPlace || s.Record == evidence.Differs || s.Record == evidence.Absent || s.Record == evidence.NoTopic:
			return otherSettings(proof, t)
		}
	}
	return nil
}

func otherSettings(proof Proof, t *table) error {
	return fault.New(fault.CodeConfig, fault.ExitConfig, nil, "the rows of "+t.name+" cannot be compared with their records, because "+proof.OtherSettings(t.Table()).Found,
		noRisk, fault.Do("%s", evidence.OtherSettingsFix))
}

// deleteRows deletes rows in one transaction, and counts those that stay in kept.
func (t *table) deleteRows(ctx context.Context, rows []database.Candidate, kept Counts) (deleted int, err error) {
	err = t.statement(ctx, func() (err error) {
		deleted, err = t.deleter.Delete(ctx, rows)
		return err
	})
	if err != nil {
		return 0, err
	}
	if deleted < len(rows) {
		kept[Locked] += int64(len(rows) - deleted)
	}
	return deleted, nil
}

// statement runs a call in its turn, and repeats it after a lock timeout.
func (t *table) statement(ctx context.Context, call func() error) error {
	return t.retryLocks(ctx, func() error { return t.inTurn(ctx, call) })
}

// retryLocks repeats a statement after a lock timeout. The pause lets the statements that queued behind it run.
func (t *table) retryLocks(ctx context.Context, statement func() error) error {
	for attempt := 1; ; attempt++ {
		err := statement()
		if !errors.Is(err, database.ErrLockTimeout) {
			return err
		}
		if attempt == lockAttempts {
			return fault.New(fault.CodeNotReached, fault.ExitFailure, err,
				fmt.Sprintf("another session holds a lock on %s, and purging gave way %d times", t.name, lockAttempts),
				noRisk, fault.Do("Purging can continue when that session's transaction has ended."))
		}
		if err := retry.Sleep(ctx, lockPause); err != nil {
			return err
		}
	}
}
