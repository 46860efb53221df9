package rows

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/contract/creation"
	"github.com/outboxd/outboxd/source/internal/clause"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/table"
)

// correctCounter puts the commit time before a counter in l.order, if the two disagree. They do if a transaction draws
// number 3, and then waits for the aggregate's lock, which the one with number 4 holds.
//
// It examines only the rows in l.where, so it is called once the old ones are skimmed. If those of each aggregate were
// committed in the counter's order, that order stays, because an index provides it. It also stays if a commit time may be
// that of an update. The key then has CommitsInDoubt, so that a command asks before it publishes against those times.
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

	// A row that was committed long after its creation may have been copied, and a marked one was updated.
	const xminTime = "pg_xact_commit_timestamp(xmin)"
	ofInsert := []string{fmt.Sprintf("(%s < %s - interval '%g hours') IS NOT TRUE", l.outbox.CreatedSQL(), xminTime, creation.ZoneMargin.Hours())}
	if h.anyMarked || wereReset {
		ofInsert = append(ofInsert, h.unmarked...)
	}
	committed := fmt.Sprintf("CASE WHEN %s THEN %s END", strings.Join(ofInsert, " AND "), xminTime)
	l.committed = committed
	if !h.reliable {
		l.order.Key.CommitsInDoubt = true
		return nil
	}

	// The statistics lack the updates from before a reset, and those of the last seconds. An overtaken row may be such an
	// update if its transaction got its id after the one that overtook it. But it may also have waited for the aggregate,
	// which the other one had locked before either of them inserted its event.
	notUpdated := strings.Join(append([]string{fmt.Sprint(!wereReset)}, h.unmarked...), " AND ")
	aggregate, _ := l.info.Aggregate()
	peers := []string{committed + " IS NULL"}
	for _, column := range aggregate {
		peers = append(peers, column+`::text COLLATE "C"`)
	}
	var anyOvertaken, mayBeUpdated bool
	var firstCommit int64
	err = l.db.QueryRow(ctx, fmt.Sprintf(`
		SELECT count(*) > 0, bool_or(doubtful) IS TRUE, coalesce((SELECT %[1]s FROM %[2]s%[4]s LIMIT 1), 0)
		FROM (SELECT %[5]s > lead(%[5]s) OVER peers AS overtaken, NOT (%[6]s) AND age(xmin) < lead(age(xmin)) OVER peers AS doubtful
		      FROM %[2]s%[3]s WINDOW peers AS (PARTITION BY %[7]s%[4]s)) pairs
		WHERE overtaken`,
		table.Micros(xminTime), l.from, l.where, l.order.Clause(), committed, notUpdated, strings.Join(peers, ", "),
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
	l.order.Key.OldestCommit = firstCommit // a rewrite or a restore has included the first row
	if anyOvertaken {
		// A row without a commit time keeps its place before all those with higher numbers.
		descending := strings.Join(clause.Parenthesize(l.order.By), " DESC, ") + " DESC"
		leading := fmt.Sprintf("coalesce(%[1]s, min(%[1]s) OVER (ORDER BY %[2]s), 'infinity')", committed, descending)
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
