package rows

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/base/advice"
	"github.com/outboxd/outboxd/internal/contract/creation"
	"github.com/outboxd/outboxd/internal/contract/sortkey"
	"github.com/outboxd/outboxd/source/internal/clause"
	"github.com/outboxd/outboxd/source/internal/ordering"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	pgsnapshot "github.com/outboxd/outboxd/source/postgres/internal/snapshot"
	"github.com/outboxd/outboxd/source/postgres/internal/table"
)

// chooseOrder sets l.order or, for a listing that needs no order, l.rankByTime. A command such as a recovery needs each
// aggregate's rows in the order of their commits. The first substitute that is available is used:
//
//  1. The operator's OUTBOXD_SNAPSHOT_ORDER_BY.
//  2. A counter column, which the database numbers from a sequence.
//  3. A weaker order, such as by creation time, improved with the rows' headers.
//
// With track_commit_timestamp, the server knows when a row's xmin committed. That takes precedence over a weak order,
// and over a counter (see correctCounter).
//
// from is the table's FROM item, and where is the listing's WHERE clause. chooseOrder returns the FROM item for the
// listing, with a join if the order needs one.
func (l *tableList) chooseOrder(ctx context.Context, cfg pgsnapshot.Config, from, where string) (_ string, err error) {
	info, err := cfg.TableInfo(ctx, l.db, l.name)
	if err != nil {
		return "", err
	}
	info.Skimmed = l.skimmed
	info.IDs, err = cfg.IDOrder(ctx, l.db, l.name, info, from, where)
	if err != nil {
		return "", l.explain(err)
	}
	if !l.listing.Ordered {
		l.rankByTime = l.outbox.HasCreated() && info.OrderedByTime(l.outbox.Created.Name)
		return from, nil
	}
	l.order, err = ordering.ForListing(info, cfg.OrderBy, pgsnapshot.SQLQuotes)
	if err != nil {
		return "", err
	}

	l.order.UseClock(l.outbox.Created.Name, l.clock)
	l.order.Key.Fix = info.OrderFix(l.order.Key, l.addCounterSQL()) // refineByHeaders may know a simpler one
	aggregate, known := info.Aggregate()
	rowsAreIndependent := known && len(aggregate) == 0 // each is its own aggregate, so any order will do
	switch {
	case l.order.Custom:
		err = l.treatBackfilledRowsAsTied(ctx, info, from)
	case !rowsAreIndependent && l.order.Key.Basis != sortkey.Counter:
		from, err = l.refineByHeaders(ctx, info, from, where)
	}
	l.info = info
	l.byCounter = !rowsAreIndependent && l.order.Key.Basis == sortkey.Counter
	return from, l.explain(err)
}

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
	h, err := l.examineHeaders(ctx, l.info, l.from, l.where)
	if err != nil {
		return err
	}
	wereReset := false
	if h.reliable {
		wereReset, err = l.statisticsWereReset(ctx, h, l.from)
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

// refineByHeaders improves a weak l.order with the rows' headers, if those can be trusted. The order (created_at, id)
// becomes at best (commit time, statement, created_at, order of insertion, id). It returns the FROM item, as
// chooseOrder does.
func (l *tableList) refineByHeaders(ctx context.Context, info ordering.TableInfo, from, where string) (string, error) {
	h, err := l.examineHeaders(ctx, info, from, where)
	if err != nil {
		return from, err
	}
	key := &l.order.Key // tells the commands how far they can rely on the order
	if !h.reliable {
		return from, nil
	}
	// Commit times would not help for long if rows are marked. Once a marked row is deleted, the statistics show more
	// updates than there are marked rows, and the headers are no longer trusted.
	if !h.anyMarked && !l.tracksCommits {
		key.Fix = advice.Join(
			advice.Do("Have Postgres record commit times, which orders the rows that are written afterwards."),
			l.db.Provider().SetAndRestart("track_commit_timestamp", "on"))
	}
	key.HasTxIDs = true            // an unmarked row's xmin is the transaction that inserted it
	key.Unmarked = !h.anyMarked    // every row is unmarked
	key.ByCommit = l.tracksCommits // the order begins with the commit time
	if !l.tracksCommits {
		return l.breakTies(ctx, info, h, nil, from, where)
	}
	return l.orderByCommitTime(ctx, info, h, from, where)
}

// orderByCommitTime is the rest of refineByHeaders for a server that records commit times.
func (l *tableList) orderByCommitTime(ctx context.Context, info ordering.TableInfo, h headers, from, where string) (string, error) {
	// Statistics that were reset lack the updates from before the reset.
	wereReset, err := l.statisticsWereReset(ctx, h, from)
	l.order.Key.MayHideUpdates = wereReset
	if err != nil {
		return from, err
	}

	// A marked row has the commit time of its update, which must not be used. But if no row can have been updated, a
	// row that looks marked was inserted that way, and its commit time is right.
	var unmarkedConditions []string
	if h.anyMarked || wereReset {
		unmarkedConditions = h.unmarked
	}
	commitTime := insertCommitSQL(unmarkedConditions)
	statement, err := l.statementSQL(ctx, info, commitTime, from, where)
	if err != nil {
		return from, err
	}
	leading := []string{commitTime, statement}

	from, err = l.breakTies(ctx, info, h, leading, from, where)
	l.order.By = slices.Concat(leading, l.order.By)
	l.order.Decisive += len(leading)
	return from, err
}

// statementSQL returns an expression that orders the rows of one transaction by the statement that inserted them, so
// that a backdated row keeps its place. It also sets the key's OldestCommit. commitTime is from insertCommitSQL.
//
// The expression is 0 for the rows of the table's oldest transaction, which may have restored them in any order. It is
// 0 for all rows if cmin may be that of an update: if updates may be hidden, or if any selected row has the xmax that an
// aborted update or delete leaves.
func (l *tableList) statementSQL(ctx context.Context, info ordering.TableInfo, commitTime, from, where string) (string, error) {
	row, err := l.firstRow(ctx, fmt.Sprintf("SELECT coalesce(min(%s), '%s'), bool_or(xmax::text <> '0' AND %s > '%[2]s') FROM %[4]s%[5]s",
		insertCommitSQL(nil), noCommitTime, commitTime, from, where))
	if err != nil {
		return "", err
	}
	oldest, anyXmax := row[0], row[1] == "t"
	if where != "" && oldest != noCommitTime {
		anyOlder, err := l.hasCommitBefore(ctx, info, oldest, from)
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
	return fmt.Sprintf("CASE WHEN %t AND %s > %s THEN cmin::text::bigint ELSE 0 END",
		!anyXmax && !l.order.Key.MayHideUpdates, commitTime, pgsql.Literal(oldest)), nil
}

// hasCommitBefore reports whether some row of the table has an earlier commit time, or none.
//
// Once purged rows have been replaced, a scan may meet the old rows last. So it first tries the lowest keys, which are
// either the oldest rows or a random sample.
func (l *tableList) hasCommitBefore(ctx context.Context, info ordering.TableInfo, commitTime, from string) (bool, error) {
	var byKey ordering.Order
	for _, c := range info.Key {
		byKey.By = append(byKey.By, c.Expr)
	}
	return session.ReturnsRow(ctx, l.db, fmt.Sprintf(`
		SELECT WHERE EXISTS (SELECT FROM (SELECT xmin FROM %[1]s%[2]s LIMIT 1000) lowest WHERE %[3]s < %[4]s)
		          OR EXISTS (SELECT FROM %[1]s WHERE %[3]s < %[4]s)`,
		from, byKey.Clause(), insertCommitSQL(nil), pgsql.Literal(commitTime)))
}

// firstRow returns the first row of a query as text, with "" for NULL, or nil if there is none. It uses the extended
// protocol, so the operator's SQL cannot add a second statement.
func (l *tableList) firstRow(ctx context.Context, query string) (row []string, _ error) {
	result := l.db.PgConn().ExecParams(ctx, query, nil, nil, nil, nil).Read()
	if result.Err != nil || len(result.Rows) == 0 {
		return nil, result.Err
	}
	for _, value := range result.Rows[0] {
		row = append(row, string(value))
	}
	return row, nil
}

func (l *tableList) addCounterSQL() string {
	return fmt.Sprintf("ALTER TABLE %s ADD COLUMN %s bigint GENERATED ALWAYS AS IDENTITY", l.name, ordering.AddedCounter)
}

// statisticsWereReset reports whether the statistics show far fewer inserts than the table has rows, as after a crash
// or a failover. They also lag by some seconds, so only more than twice as many rows are taken for a reset.
func (l *tableList) statisticsWereReset(ctx context.Context, h headers, from string) (bool, error) {
	rows, err := l.compareRows(ctx, "true", 2*h.inserts)
	if err != nil || rows != uncertain {
		return rows == farMore, err
	}
	return session.ReturnsRow(ctx, l.db, fmt.Sprintf("SELECT FROM %s OFFSET %d LIMIT 1", from, 2*h.inserts))
}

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

// treatBackfilledRowsAsTied handles an order by a counter column that was added to a table with rows. If there were
// 100, ALTER TABLE numbered them 1 to 100 as they were stored, which says nothing about their commits. l.order is then
// changed to treat the numbers up to 100 as equal.
func (l *tableList) treatBackfilledRowsAsTied(ctx context.Context, info ordering.TableInfo, from string) error {
	counter, ok := info.CustomCounter(l.order)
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
	query := fmt.Sprintf("SELECT max(%s)::bigint FROM %s WHERE xmin = $1::text::xid", pgsql.Quote(counter.Name), from)
	if err := l.db.QueryRow(ctx, query, *alterXID).Scan(&last); err != nil {
		return err
	}
	if last != nil { // nil if none of those rows is left
		l.order = l.order.TiedUpTo(*last)
	}
	return nil
}
