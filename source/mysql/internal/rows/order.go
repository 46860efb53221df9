package rows

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/google/uuid"

	"github.com/outboxd/outboxd/source/internal/ordering"
	mysnapshot "github.com/outboxd/outboxd/source/mysql/internal/snapshot"
)

// chooseOrder returns the order in which to list the table. Commands such as recover and replay publish the rows, so it
// must be the order in which they were inserted.
//
// The best order is by a counter, an AUTO_INCREMENT column. But if the counter was added when the table had 500 rows,
// the server numbered those by primary key, and only the numbers from 501 on follow the inserts. So if
// OUTBOXD_SNAPSHOT_ORDER_BY names a counter, the rows that may be older than it are treated as tied, which means that
// their order is unknown.
func (l tableLister) chooseOrder(ctx context.Context, info ordering.TableInfo) (ordering.Order, error) {
	order, err := ordering.ForListing(info, l.reader.Order.OrderBy, mysnapshot.SQLQuotes)
	if err != nil {
		return order, err
	}

	addCounter := fmt.Sprintf("ALTER TABLE %s ADD COLUMN %s BIGINT NOT NULL AUTO_INCREMENT, ADD KEY (%[2]s)",
		l.name, ordering.AddedCounter)
	order.Key.Fix = info.OrderFix(order.Key, addCounter)

	counter, byConfiguredCounter := info.CustomCounter(order)
	if !byConfiguredCounter || len(info.Key) == 0 {
		return order, nil
	}
	last, err := l.lastNumberedByKey(ctx, counter, info.Key[0])
	if err != nil {
		return order, err
	}
	if last > 0 {
		order = order.TiedUpTo(last)
	}
	return order, nil
}

// sortedRun is how many ascending keys are taken to be no accident. Eight random ones ascend once in 40,320 times.
const sortedRun = 8

// lastNumberedByKey returns the highest number that the server may have assigned when the counter was added, or 0.
//
// The server does not record that number, so it is inferred from the rows: up to it, the primary keys ascend with the
// counter. Such a stretch of ascending keys is called a run. If the rows numbered 1 to 5 have the keys b, f, k, c, x,
// the run ends at 3: those rows may have existed already, and 4 and 5 came later.
func (l tableLister) lastNumberedByKey(ctx context.Context, counter, key ordering.Column) (int64, error) {
	// Look at the first few rows before reading the whole table.
	allRows := fmt.Sprintf("SELECT %s AS n, %s AS id FROM %s", counter.Expr, key.Expr, l.name)
	run, err := l.ascendingRun(ctx, fmt.Sprintf("%s ORDER BY n LIMIT %d", allRows, sortedRun))
	if err != nil {
		return 0, err
	}

	// A few keys can ascend by chance, so a short run counts only if it begins with the server's first number.
	longEnough := !run.ended && run.rows == sortedRun
	if !longEnough && !run.fromStart {
		return 0, nil
	}
	if longEnough { // the run may go on, so find its end
		run, err = l.ascendingRun(ctx, allRows)
		if err != nil {
			return 0, err
		}
	}

	if !run.showsNumberingByKey(key) {
		return 0, nil
	}
	return run.last, nil
}

// keyRun describes the rows, in the order of a counter, up to the first whose key is lower than its predecessor's.
type keyRun struct {
	last        int64 // the highest number in the run
	ended       bool  // a row with a lower key follows it
	fromStart   bool  // it has the first number that the server assigns
	rows        int64 // how many were examined, in the run or after it
	looksRandom bool  // the keys differ in their first byte, unlike time-ordered ones, or are random UUIDs
}

// showsNumberingByKey reports whether the run is evidence that the server has numbered its rows by key.
//
// Random keys have no other reason to ascend. But integers and time-ordered UUIDs normally ascend with the inserts too.
// Their run is evidence only if it has ended, which shows that these keys do not always follow the inserts.
func (run keyRun) showsNumberingByKey(key ordering.Column) bool {
	randomKeys := key.Type != ordering.Integer && run.looksRandom
	return randomKeys || run.ended
}

// ascendingRun finds the keyRun in the result of a query with the columns n (the counter) and id (the key).
func (l tableLister) ascendingRun(ctx context.Context, query string) (run keyRun, _ error) {
	// The columns are last, rows, ended, fromStart, and the lowest and highest key.
	result, err := l.view.Query(ctx, fmt.Sprintf(`SELECT
			COALESCE(MIN(CASE WHEN id < prior_id THEN n - 1 END), MAX(n), 0),
			COUNT(*),
			MAX(id < prior_id),
			MIN(n) <= @@auto_increment_offset,
			MIN(id), MAX(id)
		FROM (SELECT n, id, LAG(id) OVER (ORDER BY n) AS prior_id FROM (%s) listed) numbered`, query))
	if err != nil {
		return run, err
	}

	var lastErr, rowsErr error
	run.last, lastErr = strconv.ParseInt(result.Text(0, 0), 10, 64)
	run.rows, rowsErr = strconv.ParseInt(result.Text(0, 1), 10, 64)
	run.ended = result.Text(0, 2) == "1"
	run.fromStart = result.Text(0, 3) == "1"

	lowest := result.Text(0, 4)
	highest := result.Text(0, 5)
	beginAlike := lowest == "" || strings.HasPrefix(highest, lowest[:1])
	run.looksRandom = !beginAlike || isRandomUUID([]byte(lowest))
	return run, errors.Join(lastErr, rowsErr)
}

// isRandomUUID reports whether a value is a UUID of version 4, in text or binary form.
func isRandomUUID(value []byte) bool {
	id, err := uuid.FromBytes(value)
	if err != nil {
		id, err = uuid.ParseBytes(value)
	}
	return err == nil && id.Version() == 4
}
