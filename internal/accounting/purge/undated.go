package purge

import (
	"context"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// How many rows a count of the undated ones may read. A Worker repeats its count with each new definition of a table.
const (
	CommandSample = 10_000
	workerSample  = 1000
)

// probe returns the error that a listing by age would get. With an age, it counts the undated rows instead of listing
// any, which fails for the same reasons. So a Worker learns of those rows without a further request.
func (t *table) probe(ctx context.Context, age time.Duration) (err error) {
	if age > 0 {
		t.undated, err = t.CountUndated(ctx, workerSample)
		return err
	}
	_, err = t.MaintainedTable.Candidates(ctx, database.CandidateQuery{OlderThan: age, StopAtYoung: true, Limit: 1})
	return err
}

// reportUndated adds a table's undated rows to its result. It follows the purge, which has removed the old rows among
// which they were scattered.
func (r *run) reportUndated(ctx context.Context, t *target) error {
	if r.OlderThan > 0 && !t.undated.Exact {
		err := t.retryLocks(ctx, func() (err error) {
			t.undated, err = t.CountUndated(ctx, CommandSample)
			return err
		})
		if err != nil {
			return err
		}
	}
	if t.undated.Rows > 0 {
		t.result.Undated = &t.undated
		t.result.UndatedCommand = UndatedCommand(r.connector.TableFlag, t.Table(), r.ArchiveTo)
	}
	return nil
}

// warnOfUndated logs once that a table has undated rows.
func (w *Worker) warnOfUndated(t *table) {
	const text = "some rows are not purged, because they have no creation time"
	if key := t.name + text; t.undated.Rows > 0 && !w.warned[key] {
		w.warned[key] = true
		w.log.Warn(text, zap.String("table", t.name), zap.String("found", DescribeUndated(t.undated)),
			zap.Stringer("fix", UndatedFix(UndatedCommand(w.connector.TableFlag, t.Table(), ""))))
	}
}

// DescribeUndated returns a phrase such as `3 rows with no creation time in "created_at"`.
func DescribeUndated(u database.Undated) string {
	count := fmt.Sprintf("%d rows", u.Rows)
	if u.Rows == 1 {
		count = "1 row"
	}
	if !u.Exact {
		count = "at least " + count
	}
	return fmt.Sprintf("%s with no creation time in %q", count, u.Column)
}

// UndatedCommand returns the command that deletes a table's undated rows. tableFlag is as in Connector, and archive may
// be "".
func UndatedCommand(tableFlag func(*source.Table) string, t *source.Table, archive string) string {
	command := "outboxd purge --older-than 0s"
	if tableFlag != nil {
		command += " --table " + cmdline.ShellWord(tableFlag(t))
	}
	if archive != "" {
		command += " --archive-to " + cmdline.ShellWord(archive)
	}
	return command
}

// UndatedFix says what to do about undated rows, given the UndatedCommand of each table.
//
// It does not suggest an UPDATE. The ledger bounds rows by their creation times, and a row with a recent one would
// look missing if its record has expired.
func UndatedFix(commands ...string) fault.Advice {
	return fault.Join(
		fault.Do("Rows without a creation time are published, but never become old enough to be purged. Have every insert set that column, or give it a default."),
		fault.Run("To delete the delivered ones, purge the delivered rows of every age. None of them can be replayed afterwards:", commands...))
}
