package snapshot

import (
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/contract/sortkey"
)

// A snapshot must publish a table's rows in order. A counter, a column that the database numbers at each insert, shows
// that order if the application locks an aggregate before it inserts its event. This file advises adding one, and deals
// with the rows that existed when it was added.

// AddedCounter is the name that advice gives to a column which numbers the rows.
const AddedCounter = "outbox_seq"

// OrderFix returns the advice for a table that key does not put in order, for sortkey.Key.Fix. If the table has no
// counter, the advice includes statement, the SQL that adds the column AddedCounter.
func (t TableInfo) OrderFix(key sortkey.Key, statement string) string {
	if key.Basis == sortkey.Counter {
		return "Set OUTBOXD_SNAPSHOT_ORDER_BY to a column that reflects the commit order, such as the aggregate's version. Or have the application lock the aggregate before it inserts the event, and let the database assign " +
			key.Name + ". That takes effect once the earlier rows or their records are gone."
	}
	const everyTable = "The setting applies to every table of the connector, so each needs the column, future tenants too."
	if i := slices.IndexFunc(t.Columns, func(c Column) bool { return c.Basis == sortkey.Counter }); i >= 0 {
		return fmt.Sprintf("Set OUTBOXD_SNAPSHOT_ORDER_BY=%s, a column that the database numbers. %s",
			cmdline.ShellQuote(t.Columns[i].Expr), everyTable)
	}
	return fmt.Sprintf("Add a column that numbers the rows, and set OUTBOXD_SNAPSHOT_ORDER_BY=%s. "+
		"It orders only the rows that are written afterwards. %s The application's inserts must name their columns. "+
		"This blocks writes while it rebuilds the table: %s",
		AddedCounter, everyTable, statement)
}

// CustomCounter returns the counter that o sorts by, if OUTBOXD_SNAPSHOT_ORDER_BY names only that column.
func (t TableInfo) CustomCounter(o Order) (Column, bool) {
	if !o.Custom || o.Key.Basis != sortkey.Counter {
		return Column{}, false
	}
	return t.column(o.By[0])
}

// column returns the column that an SQL expression names.
func (t TableInfo) column(expression string) (Column, bool) {
	i := slices.IndexFunc(t.Columns, func(c Column) bool { return c.Name == strings.Trim(expression, "`\"") })
	if i < 0 {
		return Column{}, false
	}
	return t.Columns[i], true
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
