package snapshot

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgtype"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/clause"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/internal/listing"
	"github.com/outboxd/outboxd/source/internal/ordering"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/pgoutput"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	"github.com/outboxd/outboxd/source/postgres/internal/table"
	"github.com/outboxd/outboxd/source/sortkey"
)

// chooseOrders returns the sort order of each table, verified against its current rows. It runs before anything is
// created on the server.
//
// A table does not record the order of its commits. ordering.Choose picks columns that reflect it, given a
// description of the table.
func (s *Snapshotter) chooseOrders(ctx context.Context, db *catalog.Conn, tables []pgsql.Table) ([]ordering.Order, error) {
	if err := db.RequireSelect(ctx, tables); err != nil {
		return nil, err
	}
	orders := make([]ordering.Order, len(tables))
	for i, t := range tables {
		order, err := s.chooseOrder(ctx, db, t)
		if err != nil {
			return nil, err
		}
		orders[i] = order
	}
	return orders, nil
}

// RequireTenantOrder checks that a snapshot can publish the rows of a new tenant in order. It may be called from any
// goroutine.
func (s *Snapshotter) RequireTenantOrder(ctx context.Context, db *catalog.Conn, t pgsql.Table) error {
	trial := Snapshotter{cfg: s.configured, log: zap.NewNop()}
	trial.cfg.Where = "" // the snapshot of a new tenant has all its rows
	orders, err := trial.chooseOrders(ctx, db, []pgsql.Table{t})
	if err == nil && anyPartial(orders) { // without a key, a resumed snapshot could see the rows in another order
		return fault.Config(fault.CodeSnapshotOrder, "Add a primary key to the table.", nil,
			"%s has rows that are not in the log, and no primary key to read them by", t)
	}
	return follow.WithTenantOrderFix(err)
}

func (s *Snapshotter) chooseOrder(ctx context.Context, db *catalog.Conn, t pgsql.Table) (ordering.Order, error) {
	info, err := s.cfg.TableInfo(ctx, db, t)
	if err != nil {
		return ordering.Order{}, err
	}
	from, err := db.PublishedRows(ctx, t, session.WithoutSystemColumns) // a FROM item
	if err != nil {
		return ordering.Order{}, err
	}
	where := clause.Where(s.cfg.Where)
	info.IDs, err = s.cfg.IDOrder(ctx, db, t, info, from, where)
	if err != nil {
		return ordering.Order{}, s.cfg.explain(db, t, err)
	}

	order, err := ordering.Choose(info, s.cfg.OrderBy, SQLQuotes)
	if err == nil {
		err = s.cfg.verifyOrder(ctx, db, t, from, order)
	}
	if err == nil && order.Times != nil {
		err = s.checkTies(ctx, db, t, from, order)
	}
	if fault.Is(err, fault.CodeSnapshotOrder) && s.cfg.BestEffort {
		hasRows, err := s.cfg.exists(ctx, db, t, "SELECT FROM "+from+where)
		if hasRows {
			ordering.WarnOfGuess(s.log, t.String())
		}
		return guessOrder(order, info), err
	}
	if err != nil {
		return ordering.Order{}, err
	}
	return order, nil
}

// checkTies is ordering.TieSample.Check for the rows in from.
func (s *Snapshotter) checkTies(ctx context.Context, db *catalog.Conn, t pgsql.Table, from string, order ordering.Order) error {
	described, err := db.Describe(ctx, t)
	if err != nil {
		return err
	}
	sample := ordering.TieSample{Table: t.String(), From: from, Where: s.cfg.Where}
	if s.cfg.Aggregates != nil {
		sample.AggregateOf = s.cfg.Aggregates(described)
	}
	sample.Read = func(clauses string, visit func(*source.Row)) error {
		query := "SELECT " + strings.Join(table.QuotedColumns(described), ", ") + " " + clauses
		if err := session.ForEachRow(ctx, db, query, listing.EachRow(described, pgoutput.DecodeText, visit)); err != nil {
			return s.cfg.explain(db, t, err)
		}
		return nil
	}
	return sample.Check(order, s.log)
}

// guessOrder replaces an order that is unknown, or under which rows tie. After the creation time, if there is one, it
// sorts by the transaction and the statement that last wrote a row.
func guessOrder(rejected ordering.Order, t ordering.TableInfo) ordering.Order {
	by := []string{"xmin::text::bigint", "cmin::text::bigint", "tableoid", "ctid"}
	if rejected.CreationColumn != "" {
		by = slices.Insert(by, 0, rejected.By[0])
	}
	return ordering.Order{By: by, Partial: len(t.Key) == 0}
}

// SQLQuotes are the characters that quote strings and names.
const SQLQuotes = `'"`

// TableInfo describes t for the choice of its order, except for the field IDs; see IDOrder.
func (c Config) TableInfo(ctx context.Context, db *catalog.Conn, t pgsql.Table) (ordering.TableInfo, error) {
	columns, key, err := db.ColumnsAndKey(ctx, t)
	if err != nil {
		return ordering.TableInfo{}, err
	}
	table, err := db.Describe(ctx, t)
	if err != nil {
		return ordering.TableInfo{}, err
	}
	info := ordering.TableInfo{
		Name:      t.String(),
		Columns:   sortColumns(columns),
		Key:       sortColumns(key),
		Aggregate: ordering.QuotedAggregate(c.Aggregate, table, pgsql.Quote),
	}
	if c.HostIDs != nil {
		info.HostIDs, info.HeaderKeys = c.HostIDs(table)
	}
	if c.Timestamp != nil {
		info.Timestamp = c.Timestamp(table)
	}
	return info, nil
}

// anyPartial reports whether an order may differ when it is repeated, because its table has no primary key.
func anyPartial(orders []ordering.Order) bool {
	return slices.ContainsFunc(orders, func(o ordering.Order) bool { return o.Partial })
}

// sortColumns describes columns as candidates for a sort key.
func sortColumns(columns []catalog.Column) []ordering.Column {
	out := make([]ordering.Column, len(columns))
	for i, c := range columns {
		out[i] = ordering.Column{Name: c.Name, Expr: pgsql.Quote(c.Name), NotNull: c.NotNull}
		switch c.BaseType {
		case pgtype.Int2OID, pgtype.Int4OID, pgtype.Int8OID, pgtype.NumericOID:
			out[i].Type = ordering.Integer
			if c.Numbered {
				out[i].Basis = sortkey.Counter
			}
			if !c.NotNull {
				out[i].Expr = fmt.Sprintf("coalesce(%s, 0)", out[i].Expr)
			}
		case pgtype.XID8OID:
			out[i].Type = ordering.TransactionID
		case pgtype.DateOID:
			out[i].Type = ordering.Date
		case pgtype.TimestampOID, pgtype.TimestamptzOID:
			out[i].Type = ordering.Timestamp
			out[i].WholeSeconds = c.WholeSeconds
			if c.DefaultsToNow {
				out[i].Basis = sortkey.TransactionStart
			}
			if !c.NotNull { // a sort key must be comparable, which NULL is not
				out[i].Expr = fmt.Sprintf("coalesce(%s, '-infinity')", out[i].Expr)
			}
		}
	}
	return out
}

// verifyOrder checks the order's assumptions against the rows in from. It also detects an invalid c.Where.
func (c Config) verifyOrder(ctx context.Context, db *catalog.Conn, t pgsql.Table, from string, o ordering.Order) error {
	query := "SELECT FROM " + from + clause.Where(c.Where)
	var violation error // what it means if the query returns a row
	switch {
	case o.Custom: // the operator chose the order
		keyword := " AND"
		if c.Where == "" {
			keyword = " WHERE"
		}
		query += keyword + " " + clause.AnyIsNull(o.By)
		violation = ordering.UnknownError(t.String(), "an expression of OUTBOXD_SNAPSHOT_ORDER_BY is NULL in some rows")
	case len(o.Unique) > 0:
		query += clause.Ties(o.Unique)
		violation = o.TieError(t.String())
	}
	found, err := c.exists(ctx, db, t, query)
	if found && violation != nil {
		return violation
	}
	return err
}

// exists reports whether a query of t returns a row.
func (c Config) exists(ctx context.Context, db *catalog.Conn, t pgsql.Table, query string) (found bool, err error) {
	if err := db.QueryRow(ctx, "SELECT EXISTS ("+query+")").Scan(&found); err != nil {
		return false, c.explain(db, t, err)
	}
	return found, nil
}

// IDOrder finds out whether a table's integer key follows the order of the inserts. It does not if the ids are pooled:
// each session or process reserves a block of them, so a later row can have a lower id. from is the table's FROM item,
// and where is its WHERE clause or "". No rows are read for an ordinary serial or identity column.
func (c Config) IDOrder(ctx context.Context, db *catalog.Conn, t pgsql.Table, info ordering.TableInfo, from, where string) (ordering.IDOrder, error) {
	key, ok := info.IntegerKey()
	if !ok || c.OrderBy != "" { // the rows will not be sorted by id, so the answer does not matter
		return ordering.IDsInOrder, nil
	}
	query := func(sql string) ([][2]string, error) { return textPairs(ctx, db, sql) }
	sequence, hasSequence, err := db.SequenceOf(ctx, t, key.Name)
	switch {
	case err != nil:
		return ordering.IDsInOrder, err
	case !hasSequence: // the application generates the ids, so only the rows can tell
		return info.ExamineIDs(from, where, query)
	case sequence.Cache > 1: // each session caches its own block of values
		return ordering.IDsPooled, nil
	case sequence.Increment <= 1:
		return ordering.IDsInOrder, nil
	}
	return info.ExamineIncrement(from, where, sequence.Increment, query)
}

// textPairs runs a query that has two columns, and returns its rows as text.
func textPairs(ctx context.Context, db *catalog.Conn, sql string) (pairs [][2]string, err error) {
	result := db.PgConn().ExecParams(ctx, sql, nil, nil, nil, nil).Read()
	for _, row := range result.Rows {
		pairs = append(pairs, [2]string{string(row[0]), string(row[1])})
	}
	return pairs, result.Err
}
