package rows

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/source/internal/clause"
	"github.com/outboxd/outboxd/source/internal/ordering"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
)

// maxUntimedRows is the most rows of one transaction whose headers are trusted in a table without a creation time. A
// larger transaction may be the restore of a dump, whose headers show only how the rows were stored before.
const maxUntimedRows = 1000

// statistics is what the server records about a table and its partitions.
type statistics struct {
	counted          bool // track_counts is on
	inserts, updates int64
	neverRewritten   bool // they still have their first files
}

func (l *tableList) readStatistics(ctx context.Context) (s statistics, err error) {
	// relfilenode equals oid until a table is rewritten. It is 0 for a partitioned table, which has no file.
	err = l.db.QueryRow(ctx, `
		SELECT current_setting('track_counts')::bool,
		       sum(pg_stat_get_tuples_updated(oid))::bigint,
		       sum(pg_stat_get_tuples_inserted(oid))::bigint,
		       bool_and(relfilenode IN (oid, 0))
		FROM pg_class
		WHERE oid = $1::text::regclass OR oid IN (SELECT relid FROM pg_partition_tree($1::text::regclass))`,
		l.name.String()).Scan(&s.counted, &s.updates, &s.inserts, &s.neverRewritten)
	return s, err
}

// headers says how far the headers of a table's rows can be trusted to show the order of insertion. Only those of rows
// that were never updated do. SQL cannot see which rows those are, but it can often be inferred.
//
// A row is marked if a nullable timestamp column, such as published_at, is set. Setting it after delivery is the usual
// update of an outbox row. If the server's statistics show 40 updates of the table and 40 rows are marked, no other row
// was updated, and the headers of the unmarked rows are used. If they show 41, no header is trusted.
//
// A crash or a failover resets the server's count, so the rows themselves must show no sign of an update either.
type headers struct {
	statistics
	reliable  bool     // the marks explain all updates, so the unmarked rows have their original headers
	unmarked  []string // SQL conditions; see unmarkedSQL
	anyMarked bool     // the server has counted an update
}

// examineHeaders compares the server's statistics with the table's rows.
func (l *tableList) examineHeaders(ctx context.Context) (h headers, err error) {
	h.statistics, err = l.readStatistics(ctx)
	if err != nil || !h.counted { // without the number of updates, no header is reliable
		return h, err
	}
	h.unmarked = unmarkedSQL(l.info, slices.Concat(l.order.By, []string{l.outbox.CreatedSQL()}))
	h.anyMarked = h.updates > 0
	h.reliable, err = l.marksExplain(ctx, h)
	return h, err
}

// breakTies adds the order of insertion to l.order, if some rows of an aggregate would otherwise tie. The events of one
// transaction often tie in every column that could order them, such as created_at. Their headers can break the tie:
// cmin orders the statements, and within a page, one statement's rows are stored in order.
//
// leading has the sort expressions that the caller will put before l.order. If there are ties, l.from becomes the
// table joined with a query that numbers the tied rows. The order (created_at, id) then becomes (created_at, that
// number, id).
func (l *tableList) breakTies(ctx context.Context, h headers, leading []string) error {
	if l.order.Key.Unique {
		return nil
	}
	aggregate, _ := l.info.Aggregate()
	// The first Decisive expressions of the order reflect the commit order. The others only make the order repeatable.
	times := l.order.By[:l.order.Decisive]
	tied, err := l.findTies(ctx, h, slices.Concat(aggregate, leading, times), times)
	if err != nil || tied == nil {
		return err
	}

	rows, err := l.db.OwnRows(ctx, l.name)
	if err != nil {
		return err
	}
	// The savepoints of a transaction have their own ids, like unrelated transactions. Only their commit time, if the
	// order begins with it, shows that they belong together. They share the transaction's count of statements.
	transaction := "xmin::text"
	if l.order.Key.ByCommit {
		transaction = fmt.Sprintf("coalesce(nullif(%s, '%s')::text, xmin::text)", leading[0], noCommitTime)
	}
	numbered := insertOrderQuery(l.from, transaction, h, tied)
	// A join hides system columns, so the subquery selects them by name.
	l.from = fmt.Sprintf("(SELECT *, xmin, cmin, tableoid, ctid FROM %s%s) %s LEFT JOIN (%s) outboxd_inserted ON outboxd_relation = tableoid AND outboxd_tid = ctid",
		rows.From, clause.Where(rows.Filter), pgsql.Quote(l.name.Name), numbered)
	l.order.By = slices.Insert(slices.Clone(l.order.By), l.order.Decisive, "coalesce(outboxd_number, 1)")
	l.order.Decisive++
	// Partial means that the table has no key, so rows can still tie. The join may return those in any order, but a
	// resumed recovery needs the same order again.
	if l.order.Partial {
		l.order.By = append(l.order.By, "tableoid", "ctid")
	}
	l.hasJoin = true
	return nil
}

// unmarkedSQL returns the conditions that an unmarked row meets: IS NULL for each nullable timestamp column, such as
// published_at. The columns in times hold creation times rather than marks, and are left out.
func unmarkedSQL(info ordering.TableInfo, times []string) (conditions []string) {
	for _, c := range info.Columns {
		isCreationTime := slices.Contains(times, c.Expr) || slices.Contains(times, pgsql.Quote(c.Name))
		if c.Type == ordering.Timestamp && !c.NotNull && !isCreationTime {
			conditions = append(conditions, pgsql.Quote(c.Name)+" IS NULL")
		}
	}
	return conditions
}

// marksExplain reports whether the table has a marked row for each update, which leaves none for the other rows.
//
// One update can make the difference, so only a count of the whole table can confirm that. The count is spared if it
// would fall far short, as it does once marked rows are purged, or if a selection has no unmarked row that it could help.
func (l *tableList) marksExplain(ctx context.Context, h headers) (bool, error) {
	if h.updates == 0 || len(h.unmarked) == 0 {
		return h.updates == 0, nil
	}
	isUnmarked := strings.Join(h.unmarked, " AND ")
	if l.where != "" && !l.skimmed && h.updates > sampleRows {
		anyUnmarked, err := session.ReturnsRow(ctx, l.db, "SELECT FROM "+l.from+l.where+" HAVING bool_or("+isUnmarked+")")
		if err != nil || !anyUnmarked {
			return false, err
		}
	}
	isMarked := "NOT (" + isUnmarked + ")"
	marked, err := l.compareRows(ctx, isMarked, h.updates)
	if err != nil || marked == farFewer {
		return false, err
	}
	// The query returns a row if at least as many rows are marked as there were updates.
	return session.ReturnsRow(ctx, l.db, fmt.Sprintf("SELECT FROM %s WHERE %s OFFSET %d LIMIT 1", l.from, isMarked, h.updates-1))
}

// insertOrderQuery returns a query that groups the rows by the expressions in tied.by, and numbers each group's rows in
// the order of their insertion. It omits a whole group if any of its rows has an unreliable header. The first row of a
// group is omitted too, because breakTies gives every omitted row the number 1. transaction is an expression that is
// equal for the rows of one transaction.
//
// The query has three levels. "headers" reads each row's header, and splits its ctid into page and item. "judged"
// decides whether that header is reliable. "numbered" sorts each group by statement and ctid.
func insertOrderQuery(from, transaction string, h headers, tied *ties) string {
	// An aborted update or delete overwrites cmin, and leaves its xmax.
	unchanged := append([]string{"xmax::text = '0'"}, h.unmarked...)

	// A transaction that wrote rows of several creation times may have updated or copied them. Any other has all its rows
	// in tied.tiedRows. Without a creation time, only the size of the transaction can be tested.
	txInsertedThem := fmt.Sprintf("count(*) OVER (PARTITION BY xid) <= %d", maxUntimedRows)
	transactions := ""
	if tied.created != "" {
		txInsertedThem = "has_one_time"
		transactions = fmt.Sprintf(` JOIN (
			SELECT xmin::text::bigint AS xid, min(%[1]s) = max(%[1]s) AS has_one_time
			FROM %[2]s WHERE %[3]s AND xmin::text IN (SELECT xmin::text FROM %[2]s%[4]s) GROUP BY 1) transactions USING (xid)`,
			tied.created, from, tied.related, tied.tiedRows)
	}

	withHeaders := fmt.Sprintf(`SELECT tableoid AS relation, ctid AS tid,
			(ctid::text::point)[0]::bigint AS page, (ctid::text::point)[1]::bigint AS item,
			xmin::text::bigint AS xid, cmin::text::bigint AS cid,
			%s AS transaction, %s AS unchanged, dense_rank() OVER (%s) AS tie
		FROM %s%s`,
		transaction, strings.Join(unchanged, " AND "), ordering.Order{By: tied.by}.Clause(), from, tied.tiedRows)
	withReliability := fmt.Sprintf(`SELECT relation, tid, transaction, cid, tie, unchanged AND %s AND (%s) AS reliable
		FROM (%s) headers%s
		WINDOW statement AS (PARTITION BY xid, cid), peers AS (PARTITION BY xid, cid, tie)`,
		txInsertedThem, peersInOrderSQL(h.neverRewritten), withHeaders, transactions)
	// A group must come from one transaction.
	return `SELECT relation AS outboxd_relation, tid AS outboxd_tid, number AS outboxd_number
		FROM (
			SELECT relation, tid, row_number() OVER (ties ORDER BY cid, tid) AS number,
			       bool_and(reliable) OVER ties AND min(transaction) OVER ties = max(transaction) OVER ties AS known
			FROM (` + withReliability + `) judged
			WINDOW ties AS (PARTITION BY tie)) numbered
		WHERE known AND number > 1`
}

// peersInOrderSQL returns the condition, for insertOrderQuery, under which the ctids of a row and its peers show their
// order of insertion. Peers are rows that tie and were written by one statement, so only their ctids can order them.
func peersInOrderSQL(neverRewritten bool) string {
	const onePage = "min(relation) OVER peers = max(relation) OVER peers AND min(page) OVER peers = max(page) OVER peers"

	// A statement that fills a page continues on any page with room. Only the start of the next page is certainly
	// later: a statement with the ctids (7,58), (7,59), (8,1) and (8,2) wrote them in that order. So the four lines
	// require that the statement's rows:
	//
	//  1. are in one relation,
	//  2. span two adjacent pages,
	//  3. begin after item 1 of the first page (page * 65536 + item is a ctid as one number), and
	//  4. include item 1 of the second.
	const ontoNextPage = `min(relation) OVER statement = max(relation) OVER statement
		AND max(page) OVER statement = min(page) OVER statement + 1
		AND min(page * 65536 + item) OVER statement % 65536 > 1
		AND count(*) FILTER (WHERE item = 1) OVER statement = 1`

	// A row without peers needs no ctid. For the others, the table must not have been rewritten, as by CLUSTER, because
	// that moves the rows.
	return fmt.Sprintf("count(*) OVER peers = 1 OR (%t AND ((%s) OR (%s)))", neverRewritten, onePage, ontoNextPage)
}

// statisticsWereReset reports whether the statistics show far fewer inserts than the table has rows, as after a crash
// or a failover. They also lag by some seconds, so only more than twice as many rows are taken for a reset.
func (l *tableList) statisticsWereReset(ctx context.Context, h headers) (bool, error) {
	rows, err := l.compareRows(ctx, "true", 2*h.inserts)
	if err != nil || rows != uncertain {
		return rows == farMore, err
	}
	return session.ReturnsRow(ctx, l.db, fmt.Sprintf("SELECT FROM %s OFFSET %d LIMIT 1", l.from, 2*h.inserts))
}
