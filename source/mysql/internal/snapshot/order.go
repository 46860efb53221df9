package snapshot

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/clause"
	"github.com/outboxd/outboxd/source/internal/listing"
	"github.com/outboxd/outboxd/source/internal/ordering"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/mysql/internal/table"
	"github.com/outboxd/outboxd/source/sortkey"
)

// tablePlan says how one table is snapshotted.
type tablePlan struct {
	name  sqltext.TableName
	order ordering.Order
}

// planner finds an ORDER BY that matches the commit order within each aggregate, and checks it against the rows. If it
// finds none, the snapshot fails with fault.CodeSnapshotOrder, unless Config.BestEffort is set.
type planner struct {
	cfg Config
	log *zap.Logger
}

// RequireOrder returns the fault that would keep a snapshot from publishing t's rows in order. It logs nothing.
func RequireOrder(ctx context.Context, q *client.Session, cfg Config, t sqltext.TableName) error {
	_, err := planner{cfg: cfg, log: zap.NewNop()}.plan(ctx, q, []sqltext.TableName{t})
	return err
}

// plan chooses and verifies the sort order of each table. It runs before the snapshot's transaction is opened.
func (p planner) plan(ctx context.Context, q *client.Session, tables []sqltext.TableName) ([]tablePlan, error) {
	plans := make([]tablePlan, len(tables))
	for i, t := range tables {
		if err := p.requireInnoDB(ctx, q, t); err != nil {
			return nil, err
		}
		order, err := p.orderOf(ctx, q, t)
		if err != nil {
			return nil, err
		}
		plans[i] = tablePlan{name: t, order: order}
	}
	return plans, nil
}

func (p planner) requireInnoDB(ctx context.Context, q *client.Session, t sqltext.TableName) error {
	engine, err := q.Engine(ctx, t)
	if err != nil {
		return err
	}
	if engine != "InnoDB" && !p.cfg.BestEffort {
		return fault.New(fault.CodeTableUnusable, fault.ExitConfig, nil,
			fmt.Sprintf("table %s uses the %s engine, which has no consistent snapshots", t, engine),
			fault.SQL("", fmt.Sprintf("ALTER TABLE %s ENGINE = InnoDB", t)),
			fault.Do("Or set OUTBOXD_START=%s to skip the existing rows.", source.StartNow.Dated()))
	}
	return nil
}

// orderOf chooses and verifies the sort order of one table.
func (p planner) orderOf(ctx context.Context, q *client.Session, t sqltext.TableName) (ordering.Order, error) {
	schema, err := loadSchema(ctx, q, t)
	if p.cfg.BestEffort && lacksUsableKey(err) {
		return ordering.Order{By: []string{storedOrder}}, nil
	}
	if err != nil {
		return ordering.Order{}, err
	}
	info := p.cfg.tableInfo(q.Server(), t, schema)
	if err := p.cfg.examineIDs(ctx, q, t, &info, p.cfg.Where); err != nil {
		return ordering.Order{}, p.cfg.queryError(q, t, err)
	}

	// Either step can find that the commit order is unknown: from the definition, or from the rows.
	order, err := ordering.Choose(info, p.cfg.OrderBy, SQLQuotes)
	if err == nil {
		err = p.verifyAndAdjustOrder(ctx, q, tablePlan{name: t, order: order})
	}
	if err == nil && order.Times != nil {
		err = p.checkTies(ctx, q, tablePlan{name: t, order: order}, schema)
	}
	if p.cfg.BestEffort && fault.Is(err, fault.CodeSnapshotOrder) {
		hasRows, err := p.exists(ctx, q, t, clause.Where(p.cfg.Where))
		if hasRows {
			ordering.WarnOfGuess(p.log, t.String())
		}
		return guessOrder(order, info), err
	}
	if err != nil {
		return ordering.Order{}, err
	}
	return order, nil
}

// checkTies is ordering.TieSample.Check for one table.
func (p planner) checkTies(ctx context.Context, q *client.Session, plan tablePlan, schema tableSchema) error {
	described := q.Server().SourceTable(plan.name, schema.columns)
	sample := ordering.TieSample{Table: plan.name.String(), From: plan.name.String(), Where: p.cfg.Where}
	if p.cfg.Aggregates != nil {
		sample.AggregateOf = p.cfg.Aggregates(described)
	}
	sample.Read = func(clauses string, visit func(*source.Row)) error {
		add := listing.EachRow(described, nil, visit)
		query := "SELECT " + table.SelectList(schema.columns...) + " " + clauses
		if err := q.QuerySorted(ctx, query, func(_ []client.ResultColumn, values [][]byte) error { return add(values) }); err != nil {
			return p.cfg.queryError(q, plan.name, err)
		}
		return nil
	}
	return sample.Check(plan.order, p.log)
}

// storedOrder is the sort expression of a table without a usable key. It is constant, so the rows come as they are
// stored. InnoDB stores the rows of a table without a key in the order of their insertion.
const storedOrder = "0 + 0"

// guessOrder replaces an order that is unknown, or under which rows tie. It sorts by the creation time, if there is
// one, and then by the key.
func guessOrder(rejected ordering.Order, t ordering.TableInfo) ordering.Order {
	if rejected.CreationColumn != "" { // By is then that time followed by the key; only the checks are dropped
		return ordering.Order{By: rejected.By}
	}
	var byKey ordering.Order
	for _, c := range t.Key {
		byKey.By = append(byKey.By, c.Expr)
	}
	return byKey
}

// SQLQuotes are the characters that quote a string or a name in an expression.
const SQLQuotes = "'\"`"

// tableInfo returns what is needed to choose a table's sort order.
func (cfg Config) tableInfo(server *client.Server, t sqltext.TableName, schema tableSchema) ordering.TableInfo {
	described := server.SourceTable(t, schema.columns)
	info := ordering.TableInfo{
		Name:      t.String(),
		Columns:   sortColumns(schema.columns),
		Key:       sortColumns(schema.key),
		Aggregate: ordering.QuotedAggregate(cfg.Aggregate, described, sqltext.QuoteName),
	}
	if cfg.HostIDs != nil {
		info.HostIDs, info.HeaderKeys = cfg.HostIDs(described)
	}
	if cfg.Timestamp != nil {
		info.Timestamp = cfg.Timestamp(described)
	}
	return info
}

// ListingInfo returns what decides the order of the rows that condition selects. Unlike a snapshot, a listing can do
// without a key. explain receives the error of a query that the condition may have caused to fail.
func (cfg Config) ListingInfo(
	ctx context.Context,
	q *client.Session,
	t sqltext.TableName,
	condition string,
	skimmed bool,
	explain func(error) error,
) (ordering.TableInfo, error) {
	schema, err := loadSchema(ctx, q, t)
	if lacksUsableKey(err) {
		schema.key = nil
	} else if err != nil {
		return ordering.TableInfo{}, err
	}
	info := cfg.tableInfo(q.Server(), t, schema)
	info.Skimmed = skimmed
	if err := cfg.examineIDs(ctx, q, t, &info, condition); err != nil {
		return info, explain(err)
	}
	return info, nil
}

// sortColumns returns the type of each column, and the expression by which it is sorted.
func sortColumns(definitions []binlog.ColumnDefinition) []ordering.Column {
	columns := make([]ordering.Column, len(definitions))
	for i, d := range definitions {
		c := ordering.Column{Name: d.Name, Expr: sqltext.QuoteName(d.Name), NotNull: d.NotNull}
		switch {
		case d.IsInteger():
			c.Type = ordering.Integer
			if !d.NotNull { // a sort key must be comparable, which NULL is not
				c.Expr = "COALESCE(" + c.Expr + ", 0)"
			}
		case d.IsTimestamp():
			c.Type = ordering.Timestamp
			c.WholeSeconds = d.Fraction == 0
		case d.DataType == "date":
			c.Type = ordering.Date
		case d.DataType == "enum" || d.DataType == "set": // compared by label but sorted by number
			c.Expr += " + 0"
		}
		columns[i] = c
	}
	return columns
}

// verifyAndAdjustOrder checks that the order is unambiguous for the rows that q sees.
//
// It can also change the order. If some rows have no creation time, it rewrites elements of plan.order's
// slices, which the caller shares, so that those rows sort first.
func (p planner) verifyAndAdjustOrder(ctx context.Context, q *client.Session, plan tablePlan) error {
	if plan.order.Custom {
		return p.checkCustomOrder(ctx, q, plan)
	}
	if err := p.placeUndatedRowsFirst(ctx, q, plan); err != nil {
		return err
	}
	return p.rejectTiedRows(ctx, q, plan)
}

// whereWith returns a WHERE clause for the snapshot's rows that also meet a condition.
func (p planner) whereWith(condition string) string {
	if filter := clause.Where(p.cfg.Where); filter != "" {
		return filter + " AND " + condition
	}
	return " WHERE " + condition
}

// checkCustomOrder checks the operator's own order, which is trusted unless one of its expressions is NULL for a row.
func (p planner) checkCustomOrder(ctx context.Context, q *client.Session, plan tablePlan) error {
	hasNull, err := p.exists(ctx, q, plan.name, p.whereWith(clause.AnyIsNull(plan.order.By)))
	if err != nil {
		return err
	}
	if hasNull {
		return ordering.UnknownError(plan.name.String(),
			"an expression of OUTBOXD_SNAPSHOT_ORDER_BY is NULL in some of them")
	}
	return nil
}

// placeUndatedRowsFirst rewrites an order by creation time so that the rows without one sort first. It does so only if
// there are such rows, because the server cannot use an index for the rewritten expression.
func (p planner) placeUndatedRowsFirst(ctx context.Context, q *client.Session, plan tablePlan) error {
	if plan.order.CreationColumn == "" {
		return nil
	}
	column := sqltext.QuoteName(plan.order.CreationColumn)
	hasNull, err := p.exists(ctx, q, plan.name, p.whereWith(column+" IS NULL"))
	if err != nil {
		return err
	}
	if hasNull {
		sortNullsFirst(plan.order.By, column)
		sortNullsFirst(plan.order.Unique, column)
		sortNullsFirst(plan.order.Times, column)
	}
	return nil
}

// rejectTiedRows fails if two rows are equal in the expressions of Order.Unique, so that their commit order is unknown.
func (p planner) rejectTiedRows(ctx context.Context, q *client.Session, plan tablePlan) error {
	order := plan.order
	filter := clause.Where(p.cfg.Where)
	if len(order.Unique) == 0 {
		_, err := p.exists(ctx, q, plan.name, filter) // only so that the server reports an invalid filter
		return err
	}
	tied, err := p.exists(ctx, q, plan.name, filter+clause.Ties(order.Unique))
	if err != nil {
		return err
	}
	if tied {
		return order.TieError(plan.name.String())
	}
	return nil
}

// sortNullsFirst replaces a timestamp column among the expressions with one in which NULL is the earliest time.
func sortNullsFirst(expressions []string, column string) {
	if i := slices.Index(expressions, column); i >= 0 {
		expressions[i] = fmt.Sprintf("COALESCE(%s, TIMESTAMP '1000-01-01 00:00:00')", column)
	}
}

// exists reports whether selecting from t with the given clauses returns a row.
func (p planner) exists(ctx context.Context, q *client.Session, t sqltext.TableName, clauses string) (bool, error) {
	text, err := q.QueryValue(ctx, fmt.Sprintf("SELECT EXISTS (SELECT 1 FROM %s%s)", t, clauses))
	if err != nil {
		return false, p.cfg.queryError(q, t, err)
	}
	found, err := strconv.Atoi(text)
	return found != 0, err
}

// examineIDs completes info. It records which columns the server numbers. If the application assigns the integer key
// instead, it sets info.IDs to whether those ids are in order. condition selects the rows to be sorted, or is "".
func (cfg Config) examineIDs(
	ctx context.Context,
	q *client.Session,
	t sqltext.TableName,
	info *ordering.TableInfo,
	condition string,
) error {
	// AUTO_INCREMENT and MariaDB's sequences have one counter for all sessions.
	numbered, err := q.Query(ctx, `SELECT COLUMN_NAME FROM information_schema.COLUMNS
		WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ?
		AND LOWER(CONCAT_WS(' ', EXTRA, COLUMN_DEFAULT)) REGEXP 'auto_increment|nextval[(]'`, t.Schema, t.Name)
	if err != nil {
		return err
	}
	for row := range numbered.RowNumber() {
		name := numbered.Text(row, 0)
		setCounter(info.Columns, name)
		setCounter(info.Key, name)
	}

	key, hasIntegerKey := info.IntegerKey()
	assignedByApplication := hasIntegerKey && key.Basis != sortkey.Counter
	if assignedByApplication && cfg.OrderBy == "" {
		info.IDs, err = assignedIDOrder(ctx, q, t, *info, condition)
	}
	return err
}

// setCounter records that the server numbers the named column, if it is among columns.
func setCounter(columns []ordering.Column, name string) {
	if i := slices.IndexFunc(columns, func(c ordering.Column) bool { return c.Name == name }); i >= 0 {
		columns[i].Basis = sortkey.Counter
	}
}

// assignedIDOrder finds out whether an integer key that the application assigns can be sorted by.
func assignedIDOrder(
	ctx context.Context,
	q *client.Session,
	t sqltext.TableName,
	info ordering.TableInfo,
	condition string,
) (ordering.IDOrder, error) {
	// Hibernate reserves blocks of ids in a table or sequence named TABLE_seq. If that exists, it explains ids that
	// contradict the creation times.
	generator, err := q.TableProperty(ctx, sqltext.TableName{Schema: t.Schema, Name: t.Name + "_seq"}, "TABLE_NAME")
	if err != nil {
		return ordering.IDsInOrder, err
	}

	queryPairs := func(sql string) (pairs [][2]string, err error) {
		err = q.QuerySorted(ctx, sql, func(_ []client.ResultColumn, row [][]byte) error {
			pairs = append(pairs, [2]string{string(row[0]), string(row[1])})
			return nil
		})
		return pairs, err
	}
	order, err := info.ExamineIDs(t.String(), clause.Where(condition), queryPairs)
	if order == ordering.IDsDisputed && generator != "" {
		order = ordering.IDsPooled
	}
	return order, err
}
