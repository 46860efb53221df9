package rows

import (
	"context"
	"fmt"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/creation"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/clause"
	"github.com/outboxd/outboxd/source/internal/listing"
	"github.com/outboxd/outboxd/source/internal/ordering"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	mysnapshot "github.com/outboxd/outboxd/source/mysql/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/mysql/internal/table"
)

// List implements database.TableReader. All tables are read in one consistent snapshot. Its transaction is read-only and
// its session accepts one statement at a time, so database.Listing.Where cannot change anything.
func (r *Reader) List(ctx context.Context, what database.Listing, emit func([]database.Listed) error) error {
	return r.list(ctx, what, what.Skim, nil, emit)
}

// ListFirst implements database.TableReader.
func (r *Reader) ListFirst(ctx context.Context, columns table.Chooser, limit int, emit func([]database.Listed) error) error {
	return r.list(ctx, database.Listing{Columns: columns}, nil, &limit, func(rows []database.Listed) error {
		limit -= len(rows)
		return emit(rows)
	})
}

func (r *Reader) list(ctx context.Context, what database.Listing, skim database.Skimmer, limit *int, emit func([]database.Listed) error) error {
	if !sqltext.Balanced(what.Where) {
		return fault.Config(fault.CodeConfig, fixWhere, nil, "the condition has unbalanced parentheses")
	}
	q, tables, err := r.Tables.Connect(ctx, r.Client.Refresh)
	if err != nil {
		return err
	}
	q.Disconnect()

	v, err := mysnapshot.OpenView(ctx, r.Client, tables...)
	if err != nil {
		return err
	}
	defer v.Disconnect()
	r.listedServer = r.Client.Server.Identity // LogEnd checks later that it has reached the same server
	if what.Where != "" {
		// Subqueries in the condition may name tables without a database. A failure is ignored, because the user may
		// have no privileges in the URL's database.
		_, _ = v.Query(ctx, "USE "+sqltext.QuoteName(r.Client.Database()))
	}

	for _, t := range tables {
		l := tableLister{reader: r, view: v, name: t, what: what, skim: skim, limit: limit}
		if err := l.list(ctx, emit); err != nil {
			return err
		}
	}
	return nil
}

const fixWhere = "Pass one SQL condition on the table's columns to --where, without the word WHERE."

// tableLister lists the rows of one table.
type tableLister struct {
	reader *Reader
	view   *client.Session
	name   sqltext.TableName
	what   database.Listing
	skim   database.Skimmer // may be nil
	limit  *int             // how many more rows ListFirst wants; nil for List
}

// list runs a single query, which the server pauses while emit blocks.
func (l tableLister) list(ctx context.Context, emit func([]database.Listed) error) error {
	t, err := table.Describe(ctx, l.view, l.name, l.what.Columns)
	if err != nil {
		return err
	}
	// An id that does not fit the column is an error only if it cannot be meant for another table.
	onlyTable := len(l.reader.Tables.Names) == 1
	ids, err := table.NewIDFilter(t, l.what.IDs, onlyTable)
	if err != nil {
		return err
	}
	clock, err := l.reader.creationClock(ctx, l.view, t, l.hasTimeBounds())
	if err != nil {
		return l.explain(err, ordering.Order{})
	}
	if l.limit != nil {
		return l.read(ctx, emit, listQuery{outbox: t, clock: clock})
	}
	where, err := l.condition(t, ids, clock)
	if err != nil {
		return err
	}

	if l.skim != nil {
		where, err = l.skimRows(ctx, t, clock)
		if err != nil {
			return err
		}
		if !l.what.Ordered {
			return l.read(ctx, emit, listQuery{outbox: t, where: where, clock: clock})
		}
	}
	explain := func(err error) error { return l.explain(err, ordering.Order{}) }
	info, err := l.reader.Order.ListingInfo(ctx, l.view, l.name, where, l.skim != nil && where != "", explain)
	if err != nil {
		return err
	}
	var order ordering.Order
	if l.what.Ordered {
		order, err = l.chooseOrder(ctx, info)
		if err != nil {
			return err
		}
		order.UseClock(t.Created.Name, clock)
		l.reader.sortKeys.Set(t.String(), order.Key)
	}
	return l.read(ctx, emit, listQuery{
		outbox:     t,
		where:      where,
		ids:        ids,
		clock:      clock,
		order:      order,
		rankByTime: !l.what.Ordered && info.OrderedByTime(t.Created.Name),
	})
}

// listQuery says how to select, sort and date the rows of one table. A row's rank is its place in the sort order; see
// database.Listed.
type listQuery struct {
	outbox     table.Outbox
	where      string
	ids        table.IDFilter
	clock      creation.Clock // converts the values of the creation time column to instants
	order      ordering.Order // zero unless the listing is ordered
	rankByTime bool           // the listing is not ordered, but the creation time gives each row's rank
}

// read runs the query and emits its rows.
func (l tableLister) read(ctx context.Context, emit func([]database.Listed) error, query listQuery) error {
	// A result row has the table's columns, then the creation time, then the values that give its rank in the order.
	t := query.outbox
	selected := append([]string{table.SelectList(t.Definitions...), t.CreatedMicros()}, query.order.RankBy()...)
	statement := fmt.Sprintf("SELECT %s FROM %s%s%s",
		strings.Join(selected, ", "), l.name, clause.Where(query.where), query.order.Clause()+clause.Limit(l.limit))
	width := len(t.Columns)

	buffer := listing.Buffer{Table: t.Table, Emit: emit, Transient: l.what.Transient}
	add := func(row [][]byte) error {
		created, err := t.ParseMicros(row[width])
		if err != nil {
			return err
		}
		rankValues := row[width+1:]
		// Rank rejects a NULL, but a creation time may be one. Such rows come first, as in a snapshot.
		if query.order.CreationColumn != "" && rankValues[0] == nil {
			rankValues[0] = []byte{}
		}
		rank, err := buffer.Rank(rankValues)
		if err != nil {
			return err
		}
		if query.rankByTime {
			rank = ordering.TimeRank(created)
		}
		tx := source.Tx{CommitAt: query.clock.Instant(created)}
		return buffer.Add(row[:width], tx, database.Listed{Made: created, Rank: rank})
	}

	err := l.query(ctx, statement, query.order, func(row [][]byte) error {
		if !query.ids.Matches(row) { // exactly, whereas the SQL condition compares by the column's collation
			return nil
		}
		return add(row)
	})
	if err != nil {
		return err
	}
	return buffer.Flush()
}

// query passes the rows of a statement to visit. order is as for explain.
func (l tableLister) query(ctx context.Context, statement string, order ordering.Order, visit func(row [][]byte) error) error {
	queryCtx, abandon := context.WithCancel(ctx)
	defer abandon()
	var rowErr error
	err := l.view.QuerySorted(queryCtx, statement, func(_ []client.ResultColumn, row [][]byte) error {
		if rowErr = visit(row); rowErr != nil {
			abandon() // instead of reading the remaining rows
		}
		return rowErr
	})
	if rowErr != nil || err == nil {
		return rowErr
	}
	return l.explain(err, order)
}

func (l tableLister) hasTimeBounds() bool { return !l.what.Since.IsZero() || !l.what.Until.IsZero() }

// condition returns the SQL condition for the listing, or "". The session's time zone is UTC.
func (l tableLister) condition(t table.Outbox, ids table.IDFilter, clock creation.Clock) (string, error) {
	what := l.what
	if l.hasTimeBounds() && !t.HasCreated() {
		const fix = "Omit --since and --until, use --from-id and --to-id if IDs increase, or name a timestamp or number column in OUTBOXD_COLUMN_TIMESTAMP."
		return "", fault.Config(fault.CodeConfig, fix, nil, "table %s has no creation time column", l.name)
	}
	if (what.FromID != "" || what.ToID != "") && !t.HasID() {
		return "", listing.NoRowIDError(l.name.String(), "selecting a range of ids")
	}

	var terms []string
	if !what.Since.IsZero() {
		terms = append(terms, t.CreatedSQL()+" >= "+table.TimeLiteral(clock.Lower(what.Since)))
	}
	if !what.Until.IsZero() {
		terms = append(terms, t.CreatedSQL()+" < "+table.TimeLiteral(clock.Upper(what.Until)))
	}
	if what.FromID != "" {
		terms = append(terms, t.IDSQL()+" >= "+t.IDBound(what.FromID))
	}
	if what.ToID != "" {
		terms = append(terms, t.IDSQL()+" <= "+t.IDBound(what.ToID))
	}
	if ids.Condition != "" {
		terms = append(terms, ids.Condition)
	}
	if what.Where != "" {
		terms = append(terms, clause.Enclose(what.Where))
	}
	return strings.Join(terms, " AND "), nil
}

// explain attributes a failed query to the option or privilege that probably caused it. order is the query's sort
// order, or zero if it has none.
func (l tableLister) explain(err error, order ordering.Order) error {
	hasWhere := l.what.Where != ""
	invalid := client.IsInvalidSQL(err)
	switch {
	case client.IsSelectDenied(err):
		if !hasWhere { // otherwise the privilege may be missing for a table in the condition
			return l.view.Server().SelectDeniedError(l.name, err, "")
		}
	case hasWhere && (invalid || client.IsMissingTable(err)):
		fix := fixWhere
		if order.Custom {
			fix += " Also check OUTBOXD_SNAPSHOT_ORDER_BY."
		}
		return fault.Config(fault.CodeConfig, fix, err, "the server rejects the condition for %s", l.name)
	case invalid && order.Custom:
		return fault.Config(fault.CodeConfig, "Correct OUTBOXD_SNAPSHOT_ORDER_BY.", err,
			"the server rejects the order for %s", l.name)
	case invalid:
		return fault.Config(fault.CodeConfig, "Write the ids as the table has them, and binary ones with the prefix 0x.", err,
			"the server rejects the selection of rows of %s", l.name)
	}
	return fmt.Errorf("read the rows of %s: %w", l.name, client.Explain(err))
}

// SpaceFix implements database.TableReader.
func (*Reader) SpaceFix(err error) string { return client.SpaceFix(err) }
