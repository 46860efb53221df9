package rows

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/source/internal/ordering"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	"github.com/outboxd/outboxd/source/postgres/internal/table"
)

// noCommitTime is the text of insertCommitSQL for a row whose commit time is unknown. It sorts first, which is right
// for a row from before the server tracked commit times, and for a marked row, which was delivered before the unmarked
// ones.
const noCommitTime = "-infinity"

// insertCommitSQL returns the expression for the commit time of a row's insert. It yields noCommitTime for a row that
// fails one of unmarkedConditions, such as published_at IS NULL.
func insertCommitSQL(unmarkedConditions []string) string {
	conditions := slices.Concat([]string{"true"}, unmarkedConditions)
	return fmt.Sprintf("coalesce(CASE WHEN %s THEN pg_xact_commit_timestamp(xmin) END, '%s')",
		strings.Join(conditions, " AND "), noCommitTime)
}

func (l *tableList) orderByCommitTime(ctx context.Context, h headers) error {
	wereReset, err := l.statisticsWereReset(ctx, h)
	l.order.Key.MayHideUpdates = wereReset
	if err != nil {
		return err
	}

	// A marked row has the commit time of its update, which must not be used. But if no row can have been updated, a
	// row that looks marked was inserted that way, and its commit time is right.
	var unmarkedConditions []string
	if h.anyMarked || wereReset {
		unmarkedConditions = h.unmarked
	}
	commitTime := insertCommitSQL(unmarkedConditions)
	statement, err := l.statementSQL(ctx, commitTime)
	if err != nil {
		return err
	}
	leading := []string{commitTime, statement}

	err = l.breakTies(ctx, h, leading)
	l.order.By = slices.Concat(leading, l.order.By)
	l.order.Decisive += len(leading) // rows that differ in these have a known commit order
	return err
}

// statementSQL returns an expression that orders the rows of one transaction by the statement that inserted them, so
// that a backdated row keeps its place. It also sets the key's OldestCommit. commitTime is from insertCommitSQL.
//
// The expression is 0 for the rows of the table's oldest transaction, which may have restored them in any order. It is
// 0 for all rows if cmin may be that of an update: if updates may be hidden, or if any selected row has the xmax that an
// aborted update or delete leaves.
func (l *tableList) statementSQL(ctx context.Context, commitTime string) (string, error) {
	oldestSQL := fmt.Sprintf("coalesce(min(%s), '%s')", insertCommitSQL(nil), noCommitTime)
	anyXmaxSQL := fmt.Sprintf("bool_or(xmax::text <> '0' AND %s > '%s')", commitTime, noCommitTime)
	row, err := l.firstRow(ctx, "SELECT "+oldestSQL+", "+anyXmaxSQL+" FROM "+l.from+l.where)
	if err != nil {
		return "", err
	}
	oldest, anyXmax := row[0], row[1] == "t"
	if l.where != "" && oldest != noCommitTime { // the oldest selected row need not be the table's oldest
		anyOlder, err := l.hasCommitBefore(ctx, oldest)
		if err != nil {
			return "", err
		}
		if anyOlder {
			oldest = noCommitTime
		}
	}
	if oldest != noCommitTime {
		l.order.Key.OldestCommit = table.ParseTimestamp([]byte(oldest)).UnixMicro()
	}
	cminIsOfInsert := !anyXmax && !l.order.Key.MayHideUpdates
	return fmt.Sprintf("CASE WHEN %t AND %s > %s THEN cmin::text::bigint ELSE 0 END", cminIsOfInsert, commitTime, pgsql.Literal(oldest)), nil
}

// hasCommitBefore reports whether some row of the table has an earlier commit time, or none.
//
// Once purged rows have been replaced, a scan may meet the old rows last. So it first tries the lowest keys, which are
// either the oldest rows or a random sample. Their number, a judgement, affects only the time: if none is older, it scans.
func (l *tableList) hasCommitBefore(ctx context.Context, commitTime string) (bool, error) {
	var byKey ordering.Order
	for _, c := range l.info.Key {
		byKey.By = append(byKey.By, c.Expr)
	}
	return session.ReturnsRow(ctx, l.db, fmt.Sprintf(`
		SELECT WHERE EXISTS (SELECT FROM (SELECT xmin FROM %[1]s%[2]s LIMIT 1000) lowest WHERE %[3]s < %[4]s)
		          OR EXISTS (SELECT FROM %[1]s WHERE %[3]s < %[4]s)`,
		l.from, byKey.Clause(), insertCommitSQL(nil), pgsql.Literal(commitTime)))
}
