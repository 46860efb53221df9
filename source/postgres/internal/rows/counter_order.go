package rows

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/source/creation"
	"github.com/outboxd/outboxd/source/internal/clause"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/table"
)

// correctCounter puts the commit time before a counter in l.order, if a row was overtaken: it was committed after the next
// row of its aggregate. That happens if a transaction draws number 3, and then waits for the aggregate's lock, which the
// one with number 4 holds.
//
// Otherwise the counter's order stays, because an index provides it. It also stays if a commit time may be that of an
// update. The key then has CommitsInDoubt, so that a command asks before it publishes against those times.
// It examines only the rows in l.where, so it is called once the old ones are skimmed.
func (l *tableList) correctCounter(ctx context.Context) error {
	if !l.byCounter || !l.tracksCommits {
		return nil
	}
	h, err := l.examineHeaders(ctx)
	if err != nil {
		return err
	}
	wereReset := false
	if h.reliable {
		wereReset, err = l.statisticsWereReset(ctx, h)
		if err != nil {
			return err
		}
	}

	// l.committed becomes NULL where it may not be the time of the insert. A row whose commit follows its creation by more
	// than a time zone explains may have been copied, and a marked one was updated.
	const xminTime = "pg_xact_commit_timestamp(xmin)"
	ofInsert := []string{fmt.Sprintf("(%s < %s - interval '%g hours') IS NOT TRUE", l.outbox.CreatedSQL(), xminTime, creation.ZoneMargin.Hours())}
	if h.anyMarked || wereReset {
		ofInsert = append(ofInsert, h.unmarked...)
	}
	l.committed = fmt.Sprintf("CASE WHEN %s THEN %s END", strings.Join(ofInsert, " AND "), xminTime)
	if !h.reliable {
		l.order.Key.CommitsInDoubt = true
		return nil
	}

	// A row is compared with the next of its peers: the rows of its aggregate that have a commit time, in the counter's order.
	aggregate, _ := l.info.Aggregate()
	peers := []string{l.committed + " IS NULL"}
	for _, column := range aggregate {
		peers = append(peers, column+`::text COLLATE "C"`)
	}
	window := "PARTITION BY " + strings.Join(peers, ", ") + l.order.Clause()
	overtaken := fmt.Sprintf("%[1]s > lead(%[1]s) OVER peers", l.committed)

	// The statistics lack the updates from before a reset, and those of the last seconds. An overtaken row may be such an
	// update if its transaction got its id after the one that overtook it. But it may also have waited for the aggregate,
	// which the other one had locked before either of them inserted its event. So it is only doubtful.
	notUpdated := strings.Join(append([]string{fmt.Sprint(!wereReset)}, h.unmarked...), " AND ")
	doubtful := fmt.Sprintf("NOT (%s) AND age(xmin) < lead(age(xmin)) OVER peers", notUpdated)
	ofFirstRow := "SELECT " + table.Micros(xminTime) + " FROM " + l.from + l.order.Clause() + " LIMIT 1"

	var anyOvertaken, mayBeUpdated bool
	var firstCommit int64
	err = l.db.QueryRow(ctx, fmt.Sprintf(`
		SELECT count(*) > 0, bool_or(doubtful) IS TRUE, coalesce((%s), 0)
		FROM (SELECT %s AS overtaken, %s AS doubtful
		      FROM %s WINDOW peers AS (%s)) pairs
		WHERE overtaken`,
		ofFirstRow, overtaken, doubtful, l.from+l.where, window,
	)).Scan(&anyOvertaken, &mayBeUpdated, &firstCommit)
	if err != nil {
		return err
	}
	if mayBeUpdated {
		l.order.Key.CommitsInDoubt = true
		l.order.Key.MayHideUpdates = true
		return nil
	}

	l.order.Key.HasCommitTimes = true
	l.order.Key.OldestCommit = firstCommit // if the table was rewritten or restored, its first row has the time of that
	if anyOvertaken {
		// A row without a commit time takes the earliest of the rows with higher numbers, and so stays before them all.
		descending := strings.Join(clause.Parenthesize(l.order.By), " DESC, ") + " DESC"
		leading := fmt.Sprintf("coalesce(%[1]s, min(%[1]s) OVER (ORDER BY %[2]s), 'infinity')", l.committed, descending)
		l.order.By = slices.Concat([]string{leading}, l.order.By)
		l.order.Decisive++
		l.order.Key.MayHideUpdates = wereReset
	}
	return nil
}

// treatBackfilledRowsAsTied handles an order by a counter column that was added to a table with rows. If there were
// 100, ALTER TABLE numbered them 1 to 100 as they were stored, which says nothing about their commits. l.order is then
// changed to treat the numbers up to 100 as equal.
func (l *tableList) treatBackfilledRowsAsTied(ctx context.Context) error {
	counter, ok := l.info.CustomCounter(l.order)
	if !ok {
		return nil
	}

	// The ALTER TABLE rewrote the table, so the backfilled rows have the same xmin as the column's row in pg_attribute.
	// relfilenode equals oid until a table is rewritten, and is 0 for a partitioned table, whose partitions count
	// instead. Without a rewrite no row matches, which max turns into NULL.
	var alterXID *string
	err := l.db.QueryRow(ctx, `
		SELECT max(a.xmin::text)
		FROM pg_attribute a JOIN pg_class c
		  ON c.oid = a.attrelid OR c.oid IN (SELECT relid FROM pg_partition_tree($1::text::regclass))
		WHERE a.attrelid = $1::text::regclass AND a.attname = $2 AND c.relfilenode NOT IN (c.oid, 0)`,
		l.name.String(), counter.Name).Scan(&alterXID)
	if err != nil {
		return err
	}
	if alterXID == nil {
		return nil
	}

	var last *int64
	query := fmt.Sprintf("SELECT max(%s)::bigint FROM %s WHERE xmin = $1::text::xid", pgsql.Quote(counter.Name), l.from)
	if err := l.db.QueryRow(ctx, query, *alterXID).Scan(&last); err != nil {
		return err
	}
	if last != nil { // nil if none of those rows is left
		l.order = l.order.TiedUpTo(*last)
	}
	return nil
}
