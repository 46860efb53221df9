package purge

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source/database"
)

// table is an outbox table that can be purged. Its statements are repeated after a lock timeout.
type table struct {
	database.MaintainedTable
	name       string
	deleter    database.Deleter
	undated    database.Undated
	waiver     Boundary        // would include the rows that were kept for a waivable objection
	keptFor    map[string]bool // as in evidence.Objection
	hasMissing bool            // see isMissing
	// alteredOnPurpose is evidence.Objection.Intended. With that setting, it holds for all rows that are kept as altered.
	alteredOnPurpose bool
}

func newTable(m database.MaintainedTable) *table {
	return &table{MaintainedTable: m, name: m.Table().String(), keptFor: map[string]bool{}}
}

// prepareTable checks that the rows of m can be deleted, and listed by age. archive may be "".
func prepareTable(ctx context.Context, m database.MaintainedTable, age time.Duration, archive string) (*table, error) {
	t := newTable(m)
	err := t.retryLocks(ctx, func() (err error) {
		t.deleter, err = m.Deleter(ctx, archive)
		if err != nil {
			return err
		}
		return t.probe(ctx, age)
	})
	if err != nil {
		return nil, err
	}
	return t, nil
}

func (t *table) Candidates(ctx context.Context, query database.CandidateQuery) (page database.CandidatePage, err error) {
	err = t.retryLocks(ctx, func() (err error) {
		page, err = t.MaintainedTable.Candidates(ctx, query)
		return err
	})
	return page, err
}

// ReadRange implements database.MaintainedTable.
func (t *table) ReadRange(ctx context.Context, r database.ColumnRange, limit int) (rows []database.Candidate, ok bool, err error) {
	err = t.retryLocks(ctx, func() (err error) {
		rows, ok, err = t.MaintainedTable.ReadRange(ctx, r, limit)
		return err
	})
	return rows, ok, err
}

// readWindow lists candidates page by page, and returns them as one page. Before each page but the first, goOn receives
// the number of rows so far. It may change the query.
func (t *table) readWindow(ctx context.Context, query *database.CandidateQuery, goOn func(rows int) bool) (window database.CandidatePage, _ error) {
	for {
		page, err := t.Candidates(ctx, *query)
		if err != nil {
			return window, err
		}
		// The window takes Done and Next from the last page, and has the rows of all pages.
		page.Rows = append(window.Rows, page.Rows...)
		window = page
		if window.Done || !goOn(len(window.Rows)) {
			return window, nil
		}
		query.After = page.Next
	}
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
	err = t.retryLocks(ctx, func() (err error) {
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
