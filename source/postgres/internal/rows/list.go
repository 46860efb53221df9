package rows

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/creation"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/clause"
	"github.com/outboxd/outboxd/source/internal/listing"
	"github.com/outboxd/outboxd/source/internal/ordering"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/fixes"
	"github.com/outboxd/outboxd/source/postgres/internal/pgoutput"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	"github.com/outboxd/outboxd/source/postgres/internal/table"
	"github.com/outboxd/outboxd/source/sortkey"
)

// List implements database.TableReader. It reads all tables in one read-only transaction.
func (r *Reader) List(ctx context.Context, listing database.Listing, emit func([]database.Listed) error) error {
	return r.list(ctx, listing, listing.Skim, nil, emit)
}

// ListFirst implements database.TableReader.
func (r *Reader) ListFirst(ctx context.Context, columns table.Chooser, limit int, emit func([]database.Listed) error) error {
	return r.list(ctx, database.Listing{Columns: columns}, nil, &limit, func(rows []database.Listed) error {
		limit -= len(rows)
		return emit(rows)
	})
}

func (r *Reader) list(ctx context.Context, listing database.Listing, skim database.Skimmer, limit *int, emit func([]database.Listed) error) error {
	db, tables, err := r.open(ctx, r.Dialer.ConnectForReading)
	if err != nil {
		return err
	}
	defer db.Close()
	if _, err := session.QueryText(ctx, db, session.BeginView); err != nil {
		return client.Wrap(err, "begin a transaction")
	}

	// Every query is prepared before the first row is emitted, so that an invalid selection emits nothing.
	lists := make([]*tableList, len(tables))
	for i, t := range tables {
		lists[i] = &tableList{db: db, name: t, listing: listing, limit: limit, skim: skim, keys: &r.sortKeys}
		if err := lists[i].prepare(ctx, r); err != nil {
			return err
		}
	}
	if err := requireValidIDs(namedIDs(listing), lists); err != nil {
		return err
	}
	// A table that ALTER TABLE has rewritten since the transaction's snapshot would look empty.
	if err := db.RequireNotRewritten(ctx, tables); err != nil {
		return err
	}

	for _, l := range lists {
		if skim != nil {
			if err := l.skimRows(ctx, r); err != nil {
				return err
			}
		}
		if err := l.correctCounter(ctx); err != nil {
			return l.explain(err)
		}
		if err := l.read(ctx, emit); err != nil {
			return err
		}
	}
	return nil
}

// tableList lists one table.
type tableList struct {
	db      *catalog.Conn
	name    pgsql.Table
	listing database.Listing
	limit   *int             // how many more rows ListFirst wants; nil for List
	skim    database.Skimmer // may be nil
	keys    *sortkey.Keys    // receives the table's sort key, so that the caller knows how reliable the order is

	// Set by prepare.
	tracksCommits bool // track_commit_timestamp is on
	outbox        table.Outbox
	clock         creation.Clock // converts between instants and the values of the creation time column
	info          ordering.TableInfo
	order         ordering.Order
	skimmed       bool // see ordering.TableInfo.Skimmed
	byCounter     bool // the order is by a counter, and matters
	hasJoin       bool // the query has a join that numbers the rows in order of insertion
	// rankByTime derives the ranks from the creation times. It is for a listing that is not sorted, of a table whose
	// ids are known to be out of order.
	rankByTime bool

	// The parts of the query.
	committed   string // a row's commit time, which may be NULL
	from, where string
}

func (l *tableList) query() string {
	columns := slices.Concat(table.QuotedColumns(l.outbox.Table), []string{"xmin", l.committed, l.outbox.CreatedSQL()}, l.order.RankBy())
	return "SELECT " + strings.Join(columns, ", ") + " FROM " + l.from + l.where + l.order.Clause() + clause.Limit(l.limit)
}

// prepare builds the query and has the server check it. That also locks the table against being rewritten.
func (l *tableList) prepare(ctx context.Context, r *Reader) (err error) {
	l.outbox, err = table.Describe(ctx, l.db, l.name, l.listing.Columns)
	if err != nil {
		return err
	}
	if l.hasIDRange() && !l.outbox.HasID() {
		return listing.NoRowIDError(l.name.String(), "selecting a range of ids")
	}
	err = l.db.QueryRow(ctx, "SELECT current_setting('track_commit_timestamp')::bool").Scan(&l.tracksCommits)
	if err != nil {
		return client.Wrap(err, "read the server's settings")
	}
	l.committed, err = l.commitTimeSQL()
	if err != nil {
		return err
	}
	l.clock, err = r.creationClock(ctx, l.db, l.outbox, l.hasTimeBounds())
	if err != nil {
		return l.explain(err)
	}

	l.from, err = l.db.PublishedRows(ctx, l.name, session.WithSystemColumns)
	if err != nil {
		return err
	}
	if err := l.checkWhere(ctx); err != nil {
		return err
	}
	if err := l.requireUsableUntil(ctx); err != nil {
		return err
	}
	l.where = l.condition(l.committed)
	if strings.ContainsRune(l.where+r.Order.OrderBy, 0) {
		return l.invalidSelectionError(errors.New("a value contains a NUL byte"))
	}
	if l.limit == nil && l.skim == nil { // skimRows chooses the order of the rows that it selects
		if err := l.chooseOrder(ctx, r.Order); err != nil {
			return err
		}
	}
	_, err = l.db.PgConn().Prepare(ctx, "", l.query(), nil)
	return l.explain(err)
}

func (l *tableList) hasIDRange() bool { return l.listing.FromID != "" || l.listing.ToID != "" }

func (l *tableList) hasTimeBounds() bool {
	return !l.listing.Since.IsZero() || !l.listing.Until.IsZero()
}

// untracked is the SQL for a commit time that the server does not track.
const untracked = "NULL"

// commitTimeSQL returns SQL for a row's commit time, which may be NULL. It fails if the listing has time bounds, but
// the rows have neither a commit time nor a creation time.
func (l *tableList) commitTimeSQL() (string, error) {
	if l.tracksCommits {
		return "pg_xact_commit_timestamp(xmin)", nil
	}
	if l.hasTimeBounds() && !l.outbox.HasCreated() {
		return "", fault.New(fault.CodeConfig, fault.ExitConfig, nil, fmt.Sprintf("table %s has no creation time column", l.name),
			fault.Do("Omit --since and --until. Or use --from-id and --to-id if ids increase."),
			fault.Do("Or name a timestamp or number column in OUTBOXD_COLUMN_TIMESTAMP."),
			fault.Do("Or, for future rows, have Postgres record commit times."),
			l.db.Provider().SetAndRestart("track_commit_timestamp", "on"))
	}
	return untracked, nil
}

// checkWhere ensures that the operator's condition is a single expression. The query puts it in parentheses, so one
// such as `true) OR (true` would override the other bounds. The server therefore parses it here without parentheses.
func (l *tableList) checkWhere(ctx context.Context) error {
	if l.listing.Where == "" || strings.ContainsRune(l.listing.Where, 0) { // prepare reports a NUL byte
		return nil
	}
	statement, err := l.db.PgConn().Prepare(ctx, "", "SELECT FROM "+l.from+" WHERE "+l.listing.Where, nil)
	if err == nil && len(statement.ParamOIDs) > 0 {
		return l.invalidSelectionError(errors.New("the condition has a parameter"))
	}
	return l.explain(err)
}

// read streams the rows. After an error the session is unusable, because the remaining rows are not discarded.
func (l *tableList) read(ctx context.Context, emit func([]database.Listed) error) error {
	// If the planner expects few rows, it chooses a nested loop, which would number the whole table again for each row.
	if l.hasJoin {
		if _, err := l.db.Exec(ctx, "SET LOCAL enable_nestloop = off"); err != nil {
			return l.explain(err)
		}
	}
	if l.listing.Ordered { // the caller may still need the key of an earlier listing
		l.keys.Set(l.outbox.String(), l.order.Key)
	}
	buf := listing.Buffer{
		Table:     l.outbox.Table,
		Decode:    pgoutput.DecodeText,
		Emit:      emit,
		Transient: l.listing.Transient,
	}
	// ExecParams uses the extended protocol, so the operator's SQL cannot add a second statement.
	rows := l.db.PgConn().ExecParams(ctx, l.query(), nil, nil, nil, nil)
	for rows.NextRow() {
		if err := l.add(&buf, rows.Values()); err != nil {
			return err
		}
	}
	if _, err := rows.Close(); err != nil {
		return l.explain(err)
	}
	return buf.Flush()
}

// add passes one row of l.query to buf.
func (l *tableList) add(buf *listing.Buffer, values [][]byte) (err error) {
	n := len(l.outbox.Columns)
	xmin := values[n]
	committed := values[n+1]
	created := values[n+2]
	rankBy := values[n+3:]

	createdAt := table.ParseTimestamp(created)
	hasCommitTime := committed != nil
	tx := source.Tx{ID: string(xmin), CommitAt: l.clock.Instant(createdAt)}
	if hasCommitTime {
		tx.CommitAt = table.ParseTimestamp(committed)
	}

	row := database.Listed{Made: createdAt, Exact: hasCommitTime}
	row.Rank, err = buf.Rank(rankBy) // rows with equal rankBy values share a rank
	if err != nil {
		return err
	}
	l.recordFirstCommitRank(rankBy, row.Rank)
	if l.rankByTime {
		row.Rank = ordering.TimeRank(createdAt)
	}
	return buf.Add(values[:n], tx, row)
}

// recordFirstCommitRank tells l.keys from which rank on the rows are in true commit order. It is called for each row.
//
// A listing that is sorted by commit time, rankBy[0], begins with the rows that have none. If the ranks 1 to 40 are
// from before the server tracked commit times, it records 41.
func (l *tableList) recordFirstCommitRank(rankBy [][]byte, rank int64) {
	key := &l.order.Key
	if key.ByCommit && key.CommitsFrom == 0 && string(rankBy[0]) != noCommitTime {
		key.CommitsFrom = rank
		l.keys.Set(l.outbox.String(), *key)
	}
}

// explain turns an error from the query into a fault if privileges or the operator's input are the likely cause. It
// returns nil for nil.
func (l *tableList) explain(err error) error {
	hasInput := l.hasIDRange() || len(l.listing.IDs) > 0 || l.listing.Where != "" || l.order.Custom
	switch {
	case client.PermissionDenied(err):
		return fault.New(fault.CodeGrantMissing, fault.ExitConfig, err, fmt.Sprintf("role %q may not read %s", l.db.Role(), l.name),
			fixes.GrantSelect(l.db.Provider(), l.name, l.db.Role(), l.db.ColumnList(l.name)))
	case hasInput && client.HasCode(err, badInputClasses...):
		return l.invalidSelectionError(err)
	}
	return client.Wrap(err, "read the rows of %s", l.name)
}

// badInputClasses are the SQLSTATE classes for an unsupported feature, a subquery with several rows, invalid data, a
// write in a read-only transaction, an unknown schema, and a syntax error or unknown name.
var badInputClasses = []string{"0A", "21", "22", "25", "3F", "42"}

func (l *tableList) invalidSelectionError(cause error) error {
	fix := fmt.Sprintf("Check that each id is a valid %s, and that a condition is one read-only SQL expression over the table's columns.",
		l.outbox.ID.Type)
	if l.order.Custom {
		fix += " Check OUTBOXD_SNAPSHOT_ORDER_BY too."
	}
	return fault.Config(fault.CodeConfig, fix, cause, "the selection is not valid for table %s", l.name)
}

// condition returns the WHERE clause for the listing, or "". committed is the result of commitTimeSQL.
func (l *tableList) condition(committed string) string {
	listing := l.listing
	id := l.outbox.ID
	if selectsOneID(listing) && !table.CanHold(id, listing.FromID) {
		return clause.Where("false") // the one id is of another table's type
	}
	var conditions []string
	if l.hasTimeBounds() {
		conditions = append(conditions, l.periodSQL(committed))
	}
	if listing.FromID != "" {
		conditions = append(conditions, l.outbox.IDSQL()+" >= "+table.IDBound(id, listing.FromID))
	}
	if listing.ToID != "" {
		conditions = append(conditions, l.outbox.IDSQL()+" <= "+table.IDBound(id, listing.ToID))
	}
	if len(listing.IDs) > 0 && l.outbox.HasID() {
		conditions = append(conditions, table.IDIn(id, listing.IDs))
	}
	if listing.Where != "" {
		conditions = append(conditions, clause.Enclose(listing.Where))
	}
	return clause.Where(strings.Join(conditions, " AND "))
}

// periodSQL returns the condition for the listing's time bounds. It compares a row's creation time, in that column's time
// zone. Only if the row has none does it compare the commit time, which an update or a rewrite replaces. An index on the
// column can serve this form:
//
//	created_at >= since AND created_at < until OR created_at IS NULL AND committed >= since AND committed < until
func (l *tableList) periodSQL(committed string) string {
	created := l.outbox.CreatedSQL()
	var creationBounds, commitBounds []string
	if since := l.listing.Since; !since.IsZero() {
		creationBounds = append(creationBounds, created+" >= "+table.TimeLiteral(l.clock.Lower(since)))
		commitBounds = append(commitBounds, committed+" >= "+table.TimeLiteral(since))
	}
	if until := l.listing.Until; !until.IsZero() {
		creationBounds = append(creationBounds, created+" < "+table.TimeLiteral(l.clock.Upper(until)))
		commitBounds = append(commitBounds, committed+" < "+table.TimeLiteral(until))
	}
	byCreation, byCommit := strings.Join(creationBounds, " AND "), strings.Join(commitBounds, " AND ")
	switch {
	case !l.outbox.HasCreated():
		return byCommit
	case committed == untracked, l.outbox.Created.NotNull:
		return byCreation
	}
	return fmt.Sprintf("(%s OR %s IS NULL AND %s)", byCreation, created, byCommit)
}

// requireUsableUntil fails if only commit times can select the rows before listing.Until, and those may have been
// replaced by later ones. The listing would then omit rows without a sign. With listing.Since, it merely includes some
// older rows.
func (l *tableList) requireUsableUntil(ctx context.Context) error {
	if l.listing.Until.IsZero() || l.outbox.HasCreated() {
		return nil
	}
	stats, err := l.readStatistics(ctx)
	if err != nil {
		return err
	}
	// A rewrite gives its commit time to all rows, so it is harmless if some row is still before the bound.
	const query = `SELECT FROM %[1]s HAVING max(pg_xact_commit_timestamp(xmin)) >= %[2]s
		AND (%[3]t OR (%[4]t AND min(pg_xact_commit_timestamp(xmin)) >= %[2]s))`
	mayOmitRows, err := session.ReturnsRow(ctx, l.db,
		fmt.Sprintf(query, l.from, table.TimeLiteral(l.listing.Until), stats.updates > 0, !stats.neverRewritten))
	if err != nil || !mayOmitRows {
		return l.explain(err)
	}
	return fault.Config(fault.CodeConfig,
		"Omit --until. Or use --from-id and --to-id if ids increase. Or name a timestamp or number column in OUTBOXD_COLUMN_TIMESTAMP.", nil,
		"table %s has no creation time column, and updates or a rewrite may have replaced the commit times of its rows", l.name)
}

func selectsOneID(l database.Listing) bool { return l.FromID != "" && l.FromID == l.ToID }

// namedIDs returns the ids of the rows that a listing asks for one by one.
func namedIDs(l database.Listing) []string {
	if selectsOneID(l) {
		return append(slices.Clone(l.IDs), l.FromID)
	}
	return l.IDs
}

// requireValidIDs rejects an id that none of the tables can hold.
func requireValidIDs(ids []string, lists []*tableList) error {
	if len(lists) == 0 {
		return nil
	}
	for _, id := range ids {
		if !slices.ContainsFunc(lists, func(l *tableList) bool { return table.CanHold(l.outbox.ID, id) }) {
			return fault.Config(fault.CodeConfig,
				"Write the id as that column has it. To replay by any other value, use --where.", nil,
				"%q is not a valid id: column %q of table %s has type %s",
				id, lists[0].outbox.ID.Name, lists[0].name, lists[0].outbox.ID.Type)
		}
	}
	return nil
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

// SpaceFix implements database.TableReader.
func (*Reader) SpaceFix(err error) string { return client.SpaceFix(err) }
