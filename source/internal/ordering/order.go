package ordering

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/creation"
	"github.com/outboxd/outboxd/source/internal/clause"
	"github.com/outboxd/outboxd/source/sortkey"
)

// Order is the order in which one table's rows are read. For a table with a UUID key named id, and the columns
// aggregate_id and created_at, it is:
//
//	By        created_at, id             the ORDER BY clause
//	Decisive  1                          created_at reflects the commit order; id only makes the sort repeatable
//	Unique    aggregate_id, created_at   two events of one aggregate with the same time could not be ordered
type Order struct {
	// By lists ascending SQL expressions. It ends with the table's key, if there is one.
	By []string
	// Decisive is the number of leading expressions of By that determine the commit order. The commit order of rows
	// that are equal in all of them is unknown.
	Decisive int
	// Unique lists expressions in which no two rows may be equal, or their commit order is unknown.
	// The source must check this against the data. It is empty if no check is needed.
	Unique []string
	// Custom is set if By comes from OUTBOXD_SNAPSHOT_ORDER_BY. The source must check for NULLs.
	Custom bool
	// Partial is set if the table has no key, so rows can tie.
	Partial bool
	// Times replaces Unique if no column identifies the aggregate. Rows that are equal in these expressions may belong
	// to different aggregates, which is harmless. A snapshot must check that with a TieSample.
	Times []string
	// CreationColumn is the name of the creation time column if By starts with it and it is a timestamp.
	CreationColumn string
	// Key says what the order rests on, so that commands can tell how reliable it is. It is not the table's key. The
	// source fills in its remaining fields when it lists the rows.
	Key sortkey.Key

	timeColumns []Column // those of Times
	customTime  string   // the name of the timestamp column that a Custom order starts with, or ""
	byCounter   string   // the setting that would sort by a counter outside the key instead, or ""
}

// UseClock gives o.Key the clock of the table's creation time, which is the named column.
func (o *Order) UseClock(column string, clock creation.Clock) {
	o.Key.Clock = clock
	o.Key.ByCreation = column != "" && (column == o.CreationColumn || column == o.customTime)
}

// Choose returns an order that matches the commit order within each aggregate. It takes the first that applies:
//
//  1. The operator's expressions, orderBy (OUTBOXD_SNAPSHOT_ORDER_BY).
//  2. An integer key whose values are in order.
//  3. Any key, if each row is its own aggregate.
//  4. The offset column of a Watermill table.
//  5. A creation time.
//  6. Any key, provided that the source finds no aggregate with two rows.
//
// quotes lists the SQL dialect's quote characters.
func Choose(t TableInfo, orderBy, quotes string) (Order, error) {
	if orderBy != "" {
		return t.customOrder(orderBy, quotes)
	}
	if len(t.Key) == 0 {
		return Order{}, fault.Config(fault.CodeSnapshotOrder,
			"Set OUTBOXD_SNAPSHOT_ORDER_BY to the columns that reflect the commit order.", nil,
			"table %s has no primary key, so the order of its rows is unknown", t.Name)
	}
	if t.IDs == IDsDisputed {
		return Order{}, t.conflictError()
	}
	if t.IDs == IDsTied {
		return Order{}, UnknownError(t.Name, "its ids begin with the number of a host, and rows of different hosts have the same "+t.creationColumns()[0].Name)
	}
	if key, ok := t.IntegerKey(); ok && t.IDs == IDsInOrder {
		by := appendKey([]string{key.Expr}, t.Key)
		return Order{By: by, Decisive: len(by), Key: t.idKey(key)}, nil
	}

	aggregate, aggregateKnown := t.Aggregate()
	if aggregateKnown && len(aggregate) == 0 { // each row is its own aggregate, so any order will do
		return Order{By: appendKey(nil, t.Key), Key: sortkey.Key{Unique: true}}, nil
	}
	if offset, ok := t.watermillOffset(); ok {
		by := appendKey([]string{offset.Expr}, t.Key) // the offset, and then the transaction id
		return Order{By: by, Decisive: 2, Key: t.idKey(offset)}, nil
	}
	if times := t.creationColumns(); times != nil {
		o := orderByTime(times, t.Key, aggregate, aggregateKnown)
		if t.IDs == IDsPooled {
			return o.withPooledIDs(), nil
		}
		o.byCounter = t.counterOutsideKey()
		return o, nil
	}

	// Nothing orders the rows. That is harmless only if the source finds no aggregate with two of them.
	if !aggregateKnown {
		return Order{}, UnknownError(t.Name, "it has no integer key in commit order and no creation time (a timestamp or number column with a usual name, or in OUTBOXD_COLUMN_TIMESTAMP), and its aggregate IDs are JSON members")
	}
	return Order{By: appendKey(nil, t.Key), Unique: aggregate, byCounter: t.counterOutsideKey()}, nil
}

// withPooledIDs returns an order by creation time in which the ids decide between rows with the same time.
//
// Pooled ids come from blocks that each session reserves, so they are in order only within a session. Rows with one
// time come from one transaction, and so from one session. Their ids are in order, and no ties are left to check.
func (o Order) withPooledIDs() Order {
	o.Decisive = len(o.By)
	o.Unique = nil
	o.Times, o.timeColumns = nil, nil
	o.Key.Unique = true
	return o
}

// TiedUpTo changes o, an order by a counter, so that the commit order of the rows up to number counts as unknown.
//
// When the counter is added to a table, the server numbers the existing rows as it finds them, which says nothing about
// their order. If there were 500, the order becomes GREATEST(counter, 500), counter. Only the first expression then
// determines the commit order, and those 500 rows are equal in it.
func (o Order) TiedUpTo(number int64) Order {
	o.By = slices.Concat([]string{fmt.Sprintf("GREATEST(%s, %d)", o.By[0], number)}, o.By)
	o.Decisive = 1
	return o
}

func (t TableInfo) customOrder(orderBy, quotes string) (Order, error) {
	by, err := parseOrderBy(orderBy, quotes)
	if err != nil {
		return Order{}, fault.Config(fault.CodeConfig,
			"Set OUTBOXD_SNAPSHOT_ORDER_BY to comma-separated SQL expressions. The order is always ascending.", nil,
			"OUTBOXD_SNAPSHOT_ORDER_BY %v", err)
	}

	key := sortkey.Key{Basis: sortkey.Custom, Name: "OUTBOXD_SNAPSHOT_ORDER_BY", Unique: len(t.Key) > 0}
	first, _ := t.column(by[0])
	if len(by) == 1 && first.Basis == sortkey.Counter {
		key = sortkey.Key{Basis: sortkey.Counter, Name: strconv.Quote(first.Name), Unique: true}
	}
	by = appendKey(by, t.Key)
	o := Order{By: by, Decisive: len(by), Custom: true, Partial: len(t.Key) == 0, Key: key}
	if first.Type == Timestamp {
		o.customTime = first.Name
	}
	return o, nil
}

// idKey returns Order.Key for rows that are sorted by the integer column id.
func (t TableInfo) idKey(id Column) sortkey.Key {
	key := sortkey.Key{Basis: sortkey.AssignedID, Name: strconv.Quote(id.Name), Unique: true}
	if id.Basis == sortkey.Counter {
		key.Basis = sortkey.Counter
	}
	times := t.creationColumns()
	key.Dated = len(times) > 0 && times[0].Basis != sortkey.TransactionStart
	return key
}

// orderByTime sorts by the creation times, and then by the key. aggregate and known come from TableInfo.Aggregate.
func orderByTime(times, key []Column, aggregate []string, known bool) Order {
	o := Order{Decisive: len(times)}
	o.Key = sortkey.Key{Basis: sortkey.Time, Name: strconv.Quote(times[0].Name), Coarse: times[0].WholeSeconds}
	if times[0].Basis == sortkey.TransactionStart {
		o.Key.Basis = sortkey.TransactionStart
	}
	if times[0].Type == Timestamp {
		o.CreationColumn = times[0].Name
	}
	for _, c := range times {
		o.By = append(o.By, c.Expr)
	}
	if known {
		o.Unique = slices.Concat(aggregate, o.By)
	} else {
		o.Times, o.timeColumns = slices.Clone(o.By), times
	}
	o.By = appendKey(o.By, key)
	return o
}

// ForListing is Choose for a command that lists rows in order (database.Listing.Ordered). Unlike a snapshot, it
// accepts a table without a usable order: all its rows then tie, and By is only the key, if there is one. Ids that
// contradict the creation times are still an error.
func ForListing(t TableInfo, orderBy, quotes string) (Order, error) {
	o, err := Choose(t, orderBy, quotes)
	if fault.Is(err, fault.CodeSnapshotOrder) && t.IDs != IDsDisputed {
		return Order{By: appendKey(nil, t.Key), Partial: len(t.Key) == 0}, nil
	}
	return o, err
}

// TimeRank returns database.Listed.Rank in an unordered listing of a table for which TableInfo.OrderedByTime holds.
func TimeRank(created time.Time) int64 {
	if created.IsZero() {
		return 0
	}
	return created.UnixMicro()
}

// RankBy returns the parenthesized expressions whose values listing.Buffer.Rank needs.
func (o Order) RankBy() []string { return clause.Parenthesize(o.By[:o.Decisive]) }

// Clause returns an ORDER BY clause with a leading space, or "" if By is empty.
func (o Order) Clause() string {
	if len(o.By) == 0 {
		return ""
	}
	return " ORDER BY " + strings.Join(clause.Parenthesize(o.By), ", ")
}

// UnknownError reports that a table has no usable sort order, for the given reason.
func UnknownError(table, reason string) error {
	return fault.Config(fault.CodeSnapshotOrder,
		fmt.Sprintf("Set OUTBOXD_SNAPSHOT_ORDER_BY to columns or SQL expressions that reflect the commit order (the key is appended automatically), or set OUTBOXD_START=%s to skip the existing rows.", source.StartNow.Dated()), nil,
		"the rows of table %s cannot be published in order: %s", table, reason)
}

// TieError is UnknownError for rows that are equal in o.Unique. It names a counter only under a condition, because one
// that was added later has numbered the rows as the server found them.
func (o Order) TieError(table string) error {
	err := UnknownError(table, "it has no integer key in commit order, and some rows have the same "+strings.Join(o.Unique, ", "))
	if f := fault.As(err); o.byCounter != "" {
		f.SetFix(fault.Do("Set %s, a column that the database numbers, unless it was added after these rows. Otherwise:", o.byCounter), f.Fix.Advice())
	}
	return err
}

// appendKey appends the key columns that by lacks, which makes the order total.
func appendKey(by []string, key []Column) []string {
	for _, c := range key {
		if !slices.Contains(by, c.Expr) && !slices.Contains(by, c.Name) {
			by = append(by, c.Expr)
		}
	}
	return by
}

// WarnOfGuess reports that `outboxd dev` publishes a table's rows although their commit order is unknown.
func WarnOfGuess(log *zap.Logger, table string) {
	log.Warn("the commit order of the existing rows is unknown, so they may be published in another order; new rows are not affected",
		zap.String("table", table))
}

// parseOrderBy splits a list of SQL expressions at its top-level commas. It rejects a descending
// order, because a resumed snapshot compares sort keys with >. quotes has the SQL dialect's quote characters.
func parseOrderBy(text, quotes string) ([]string, error) {
	var by []string
	start := 0 // of the current expression
	depth := 0
	var openQuote byte
	for i := range len(text) {
		c := text[i]
		switch {
		case openQuote != 0:
			if c == openQuote {
				openQuote = 0
			}
		case strings.IndexByte(quotes, c) >= 0:
			openQuote = c
		case c == '(' || c == '[':
			depth++
		case c == ')' || c == ']':
			depth--
		case c == ',' && depth == 0:
			expression, err := ascendingExpression(text[start:i])
			if err != nil {
				return nil, err
			}
			by = append(by, expression)
			start = i + 1
		}
	}
	if openQuote != 0 || depth != 0 {
		return nil, errors.New("has an unclosed quote or bracket")
	}

	last, err := ascendingExpression(text[start:])
	if err != nil {
		return nil, err
	}
	return append(by, last), nil
}

// ascendingExpression returns one item of an ORDER BY list without its ASC. It rejects an item that ends in the word
// DESC, NULLS FIRST or NULLS LAST.
func ascendingExpression(item string) (string, error) {
	expression := strings.TrimSpace(item)
	upper := strings.ToUpper(expression)
	for _, direction := range []string{" DESC", " NULLS FIRST", " NULLS LAST"} {
		if strings.HasSuffix(upper, direction) {
			return "", fmt.Errorf("supports only the default ascending order: %q", expression)
		}
	}
	if strings.HasSuffix(upper, " ASC") {
		expression = strings.TrimSpace(expression[:len(expression)-len(" ASC")])
	}
	if expression == "" {
		return "", errors.New("has an empty expression")
	}
	return expression, nil
}
