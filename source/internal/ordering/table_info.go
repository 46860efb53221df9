package ordering

import (
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/creation"
	"github.com/outboxd/outboxd/source/sortkey"
)

// ColumnType classifies a column for Choose.
type ColumnType int

// The column types that affect the sort order.
const (
	Other ColumnType = iota
	Integer
	Timestamp
	Date
	TransactionID // Postgres xid8
)

// Column is a column that may be part of a sort order.
type Column struct {
	Name    string
	Expr    string // SQL expression that sorts by the column
	Type    ColumnType
	NotNull bool
	// Basis says where the column's values come from. It is sortkey.Counter if the database numbers the column, and
	// sortkey.TransactionStart if the column defaults to the time at which the transaction began.
	Basis sortkey.Basis
	// WholeSeconds is set for a timestamp without a fraction.
	WholeSeconds bool
}

// TableInfo is what Choose needs to know about a table.
type TableInfo struct {
	Name    string // for error messages
	Columns []Column
	Key     []Column // the primary key or an equivalent unique index, in index order
	// Aggregate returns the quoted columns that identify a row's aggregate. It returns no columns if
	// each row is its own aggregate, and known is false if no column identifies it.
	Aggregate func() (columns []string, known bool)
	// Timestamp is the column of OUTBOXD_COLUMN_TIMESTAMP, or "".
	Timestamp string
	// IDs says whether the integer key, if there is one, can be sorted by.
	IDs IDOrder
	// HostIDs means that each id begins with the number of the host that has drawn it, as CAP's do.
	HostIDs bool
	// HeaderKeys means that only the rows whose Content has the header cap-kafka-key share a key with any other.
	HeaderKeys bool
	// Skimmed means that a recovery has dealt with the table's old rows, so that only the recent ones are sorted.
	Skimmed bool
}

// QuotedAggregate returns TableInfo.Aggregate for a table. configured is the source's setting that names the columns of
// an aggregate, and may be nil.
func QuotedAggregate(
	configured func(*source.Table) (columns []string, known bool),
	table *source.Table,
	quote func(name string) string,
) func() (columns []string, known bool) {
	return func() (quoted []string, known bool) {
		if configured == nil {
			return nil, false
		}
		names, known := configured(table)
		for _, name := range names {
			quoted = append(quoted, quote(name))
		}
		return quoted, known
	}
}

// IntegerKey returns the column by which the table is sorted if its ids are in order.
func (t TableInfo) IntegerKey() (Column, bool) {
	if i := indexOfSoleInteger(t.Key); i >= 0 {
		return t.Key[i], true
	}
	return Column{}, false
}

// indexOfSoleInteger returns the index of the key's only integer column, provided that all other key
// columns are times or dates, as in a partitioned table. Otherwise it returns -1.
func indexOfSoleInteger(key []Column) int {
	found := -1
	for i, c := range key {
		switch {
		case c.Type == Integer && found < 0:
			found = i
		case c.Type != Timestamp && c.Type != Date:
			return -1
		}
	}
	return found
}

// watermillOffset returns the integer column of a key that consists of a transaction id and an integer, as in the
// tables of the Watermill library.
func (t TableInfo) watermillOffset() (Column, bool) {
	if len(t.Key) != 2 {
		return Column{}, false
	}
	return t.Key[1], t.Key[0].Type == TransactionID && t.Key[1].Type == Integer
}

// OrderedByTime reports whether the rows are sorted by the named creation time column, because their ids are pooled.
func (t TableInfo) OrderedByTime(column string) bool {
	if t.IDs != IDsPooled {
		return false
	}
	times := t.creationColumns()
	return len(times) > 0 && times[0].Name == column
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

// named returns a column of the given type that has one of the names, preferring earlier names. The names must be in
// lower case and without underscores: "createdat" matches both created_at and CreatedAt.
func (t TableInfo) named(of ColumnType, names ...string) (Column, bool) {
	for _, name := range names {
		for _, c := range t.Columns {
			if c.Type == of && creation.Fold(c.Name) == name {
				return c, true
			}
		}
	}
	return Column{}, false
}

func (t TableInfo) exactly(of ColumnType, name string) (Column, bool) {
	for _, c := range t.Columns {
		if c.Type == of && c.Name == name {
			return c, true
		}
	}
	return Column{}, false
}

// usualTime returns a timestamp column that has a usual name for a creation time, as creation.Column defines those.
func (t TableInfo) usualTime() (Column, bool) {
	var times source.Table
	for _, c := range t.Columns {
		if c.Type == Timestamp {
			times.Columns = append(times.Columns, source.Column{Name: c.Name, Type: "timestamp", NotNull: c.NotNull})
		}
	}
	name, _ := creation.Column(&times, "")
	return t.exactly(Timestamp, name)
}

// creationColumns returns the columns that sort rows by creation, or none. A second column breaks ties of the first.
//
// The column of OUTBOXD_COLUMN_TIMESTAMP may hold a business time, such as the date of an order, so a column whose name
// says that it is the creation time, such as created_at, takes precedence.
func (t TableInfo) creationColumns() []Column {
	createdAt, hasCreatedAt := t.named(Timestamp, creation.PrimaryNames...)
	configured, hasConfigured := t.exactly(Timestamp, t.Timestamp)
	if !hasConfigured {
		configured, hasConfigured = t.exactly(Integer, t.Timestamp)
	}
	breaksTies := hasConfigured && configured != createdAt && configured.NotNull
	switch {
	case hasCreatedAt && breaksTies:
		return []Column{createdAt, configured}
	case hasCreatedAt:
		return []Column{createdAt}
	case hasConfigured:
		return []Column{configured}
	}

	// Guess from the less certain names: first among the timestamps, and then among the integers.
	if c, ok := t.usualTime(); ok {
		return []Column{c}
	}
	if c, ok := t.named(Integer, numericTimeNames...); ok {
		return []Column{c}
	}
	return nil
}

// numericTimeNames are the usual names of a creation time that is a number, which sorts correctly whatever its unit.
// "created" and "added" are not among them, because such a number may be a flag.
var numericTimeNames = []string{
	"createdat", "createdon", "creationtime", "createdtime", "createtime", "occurredat", "occurredon", "timestamp",
}

// AddedCounter is the name that advice gives to a column which numbers the rows.
const AddedCounter = "outbox_seq"

// OrderFix returns the advice for a table that key does not put in order, for sortkey.Key.Fix. If the table has no
// counter, the advice includes statement, the SQL that adds the column AddedCounter. A counter shows the commit order
// only if the application locks an aggregate before it inserts its event.
func (t TableInfo) OrderFix(key sortkey.Key, statement string) fault.Advice {
	lockFirst := fault.Join(
		fault.Do("Have the application lock the aggregate before it inserts the event."),
		fault.Do("That takes effect once the earlier rows are purged, or their records have expired."))
	switch {
	case key.Basis == sortkey.Counter:
		return fault.Join(lockFirst,
			fault.Do("Also let the database assign %s.", key.Name),
			fault.Do("Or set OUTBOXD_SNAPSHOT_ORDER_BY to a column that reflects the commit order, such as the aggregate's version."))
	case key.Basis == sortkey.AssignedID, key.Basis == sortkey.Time && !key.Coarse: // drawn at the insert, as a counter is
		return fault.Join(lockFirst, fault.Do("If it does that already, the table needs another order."), t.counterFix(statement))
	}
	return fault.Join(fault.Do("Make sure that the application locks the aggregate before it inserts the event."), t.counterFix(statement))
}

// counterSetting returns the setting that sorts by a column which the database numbers, or "" if there is none.
func (t TableInfo) counterSetting() string {
	i := slices.IndexFunc(t.Columns, func(c Column) bool { return c.Basis == sortkey.Counter })
	if i < 0 {
		return ""
	}
	return cmdline.Setting("OUTBOXD_SNAPSHOT_ORDER_BY", t.Columns[i].Expr)
}

// counterOutsideKey is counterSetting without the key's columns, whose ids have been examined already.
func (t TableInfo) counterOutsideKey() string {
	t.Columns = slices.DeleteFunc(slices.Clone(t.Columns), func(c Column) bool { return slices.Contains(t.Key, c) })
	return t.counterSetting()
}

func (t TableInfo) counterFix(statement string) fault.Advice {
	everyTable := fault.Do("The setting applies to every table of the connector, so each needs the column, future tenants too.")
	if setting := t.counterSetting(); setting != "" {
		return fault.Join(
			fault.Do("Set %s, a column that the database numbers.", setting),
			everyTable)
	}
	return fault.Join(
		fault.Do("Add a column that numbers the rows, and set OUTBOXD_SNAPSHOT_ORDER_BY=%s.", AddedCounter),
		fault.Do("It orders only the rows that are written afterwards."),
		everyTable,
		fault.Do("The application's inserts must name their columns."),
		fault.SQL("This blocks writes while it rebuilds the table:", statement))
}
