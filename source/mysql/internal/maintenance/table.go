package maintenance

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/creation"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/listing"
	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/mysql/internal/table"
)

// maintained implements database.MaintainedTable.
type maintained struct {
	*session
	name         sqltext.TableName
	outbox       table.Outbox
	columns      []column
	indexes      []client.Index
	key          client.Index   // the primary key or an equivalent; it has no name if there is none
	zone         *time.Location // the configured zone of its DATETIME and DATE columns, or nil
	partitioning string         // the partition and subpartition expressions

	hidden maintain.Hidden // set by Deleter and Marker, with one of which all work on a table begins
}

func (s *session) loadTable(ctx context.Context, catalog conn, cfg Config, name sqltext.TableName) (_ *maintained, err error) {
	t := &maintained{session: s, name: name}
	t.columns, err = readColumns(ctx, catalog, name)
	if err != nil {
		return nil, err
	}
	var definitions []binlog.ColumnDefinition
	for _, c := range t.columns {
		definitions = append(definitions, c.ColumnDefinition)
	}
	t.outbox, err = table.New(&s.server, name, definitions, cfg.Columns)
	if err != nil {
		return nil, err
	}

	t.indexes, err = catalog.Indexes(ctx, name)
	if err != nil {
		return nil, err
	}
	const selectPartitioning = "SELECT CONCAT_WS(', ', PARTITION_EXPRESSION, SUBPARTITION_EXPRESSION) FROM information_schema.PARTITIONS" + ofTable + " LIMIT 1"
	t.partitioning, err = catalog.QueryValue(ctx, selectPartitioning, name.Schema, name.Name)
	if err != nil {
		return nil, fmt.Errorf("read the partitions of %s: %w", name, err)
	}
	t.zone = cfg.ColumnZone(t.outbox.Table)
	if i := slices.IndexFunc(t.indexes, t.canBeKey); i >= 0 {
		t.key = t.indexes[i]
	}
	return t, nil
}

// canBeKey reports whether an index can be used to address rows and to page through them. Its values are read as text
// and written back as SQL literals, so the text must identify a row and its place in the index.
func (t *maintained) canBeKey(index client.Index) bool {
	return index.Unique && index.WholeColumns && !slices.ContainsFunc(index.Columns, t.isInexact)
}

// isInexact reports whether a column is unknown, or comparing it with its text may disagree with the index's order.
func (t *maintained) isInexact(name string) bool {
	return slices.Contains([]string{"", "float", "double", "bit", "enum", "set"}, t.column(name).DataType)
}

// requireKey fails for a table whose rows can be neither paged through nor told apart.
func (t *maintained) requireKey() error {
	if !t.outbox.HasID() {
		return listing.NoRowIDError(t.name.String(), "purging or marking")
	}
	if t.key.Name != "" {
		return nil
	}
	return fault.New(fault.CodeTableUnusable, fault.ExitConfig, nil,
		fmt.Sprintf("table %s has no primary key or NOT NULL unique key of integers, strings or times, which purging and marking need", t.name),
		fault.SQL("", fmt.Sprintf("ALTER TABLE %s ADD PRIMARY KEY (%s)", t.name, t.outbox.IDSQL())))
}

func (t *maintained) Table() *source.Table { return t.outbox.Table }

func (t *maintained) Grants() []string {
	return []string{t.grant(t.selectPrivilege("")+", DELETE", t.name)}
}

// selectPrivilege returns the privilege that it takes to list rows, and to evaluate an assignment, which may be "".
func (t *maintained) selectPrivilege(assignment string) string {
	var needed []string
	for _, c := range t.columns {
		listed := c.Name == t.outbox.ID.Name || c.Name == t.outbox.Created.Name || slices.Contains(t.key.Columns, c.Name)
		if listed || c.autoIncrement || maintain.MySQL.Mentions(assignment, c.Name) {
			needed = append(needed, c.quoted())
		}
	}
	return t.hidden.Select(needed)
}

// findHidden sets t.hidden. It tries the columns, because the catalog does not show every privilege that comes from a
// role. Any error but a denial is left to the next statement.
func (t *maintained) findHidden(ctx context.Context) {
	denied := func(list string) bool {
		return client.IsSelectDenied(t.exec(ctx, "SELECT "+list+" FROM "+t.name.String()+" LIMIT 0"))
	}
	var all []string
	for _, c := range t.columns {
		all = append(all, c.Name)
	}
	t.hidden = nil
	if !denied(table.NameList(all)) || denied("1") { // a constant takes the privilege for any one column
		return
	}
	for _, c := range t.columns {
		if denied(c.quoted()) {
			t.hidden = append(t.hidden, c.Name)
		}
	}
}

// ReadRows implements database.MaintainedTable.
func (t *maintained) ReadRows(ctx context.Context, rows []database.Candidate, columns []string, visit func(index int, row *source.Row) error) error {
	for first := 0; first < len(rows); first += maintain.RowsPerRead {
		chunk := rows[first:min(first+maintain.RowsPerRead, len(rows))]
		keys := make([]string, len(chunk))
		for i := range chunk {
			keys[i] = chunk[i].Key
		}
		indexes := maintain.IndexByKey(chunk)
		from := t.withIndex(t.key) + " WHERE " + t.keyIn(keys)
		err := t.readValues(ctx, columns, from, func(found database.Candidate, row *source.Row) error {
			i, ok := indexes[found.Key]
			if !ok || chunk[i].Fingerprint != found.Fingerprint {
				return nil
			}
			return visit(first+i, row)
		})
		if err != nil {
			return t.explain(err, "read", t.Grants())
		}
	}
	return nil
}

// readValues visits rows with the values of those named columns that the user may read. from is the rest of the query
// after FROM. found has the row's ID, Key and Fingerprint. The arguments of visit are valid until it returns.
func (t *maintained) readValues(ctx context.Context, columns []string, from string, visit func(found database.Candidate, row *source.Row) error) error {
	columns = t.hidden.Readable(columns)
	fingerprint := t.fingerprint()
	if slices.Contains(t.hidden, t.outbox.Created.Name) { // such a user can only mark rows by id, which needs none
		fingerprint = "0"
	}
	selected := t.outbox.IDSQL() + ", " + fingerprint + ", " + table.NameList(t.key.Columns)
	for _, c := range t.columnsNamed(columns) {
		selected += ", " + table.SelectList(c.ColumnDefinition)
	}
	key := t.columnsNamed(t.key.Columns)
	builder := maintain.NewRowBuilder(t.Table(), columns, nil)

	query := fmt.Sprintf("SELECT %s FROM %s", selected, from)
	return t.q.QueryRows(ctx, query, func(_ []client.ResultColumn, row [][]byte) error {
		found := database.Candidate{ID: row[0], Fingerprint: parseUint(row[1]), Key: literals(key, row[2:])}
		if err := builder.Set(row[2+len(key):]); err != nil {
			return err
		}
		return visit(found, &builder.Row)
	})
}

func (t *maintained) column(name string) column { return findColumn(t.columns, name) }

func (t *maintained) columnsNamed(names []string) []column {
	columns := make([]column, len(names))
	for i, name := range names {
		columns[i] = t.column(name)
	}
	return columns
}

// withIndex names the table with an index hint. Statistics lag in a table that is filled and emptied quickly, and a
// table scan would wait for the application's uncommitted rows.
func (t *maintained) withIndex(index client.Index) string { return t.name.String() + forceIndex(index) }

func forceIndex(index client.Index) string {
	return " FORCE INDEX (" + sqltext.QuoteName(index.Name) + ")"
}

// indexOn returns an index that starts with the column. It has no name if there is none.
func (t *maintained) indexOn(name string) client.Index {
	for _, index := range t.indexes {
		if name != "" && index.Columns[0] == name {
			return index
		}
	}
	return client.Index{}
}

// fingerprint returns the expression for database.Candidate.Fingerprint: a checksum of a row's id and creation time.
func (t *maintained) fingerprint() string {
	parts := "CAST(" + t.outbox.IDSQL() + " AS BINARY)"
	if t.outbox.HasCreated() {
		parts += ", " + t.outbox.CreatedMicros()
	}
	return "CRC32(CONCAT_WS(' ', " + parts + "))"
}

// maxKeys limits one statement. The server scans the whole index if the ranges exceed range_optimizer_max_mem_size.
const maxKeys = 1000

// keyIn returns the condition for the rows with these values of database.Candidate.Key.
func (t *maintained) keyIn(keys []string) string {
	if len(t.key.Columns) == 1 {
		return sqltext.QuoteName(t.key.Columns[0]) + " IN (" + strings.Join(keys, ", ") + ")"
	}
	return t.keyMatches(keys, equals)
}

func equals(c column, literal string) string { return c.quoted() + " = " + literal }

// equalsInAnyZone is equals for a session that may not be in UTC, as the literal of a TIMESTAMP is.
func equalsInAnyZone(c column, literal string) string {
	if c.DataType != "timestamp" {
		return equals(c, literal)
	}
	return "UNIX_TIMESTAMP(" + c.quoted() + ") * 1000000 = " + table.Micros(literal)
}

// keyMatches is keyIn with a given comparison of each column.
func (t *maintained) keyMatches(keys []string, compare func(c column, literal string) string) string {
	columns := t.columnsNamed(t.key.Columns)
	conditions := make([]string, len(keys))
	for i, key := range keys {
		values := strings.SplitN(key, literalSeparator, len(t.key.Columns))
		for j := range values {
			values[j] = compare(columns[j], values[j])
		}
		conditions[i] = strings.Join(values, " AND ")
	}
	return strings.Join(conditions, " OR ")
}

// now returns the server's current time in the time zone of column c. The caller subtracts age, and compares the column
// with that cutoff.
//
// A DATETIME or DATE column has no zone of its own. Unless one is configured, the column may hold UTC or the server's
// local time. now then returns the earlier of the two, so that no row appears older than it is.
func (t *maintained) now(ctx context.Context, c column, age time.Duration) (time.Time, error) {
	now := "NOW(6)"
	zoneless := c.DataType != "timestamp" && c.isTime()
	if zoneless && t.zone == nil {
		now = "LEAST(NOW(6), CONVERT_TZ(NOW(6), '+00:00', @@global.time_zone))"
	}
	rows, err := t.query(ctx, "SELECT "+table.Micros(now))
	if err != nil {
		return time.Time{}, err
	}
	at, err := maintain.ParseMicros(rows[0][0])
	if zoneless && t.zone != nil {
		// The zone's offset at the cutoff may differ from today's, as with daylight saving time. So convert the cutoff
		// to the zone, and add age back for the caller to subtract.
		cutoff := creation.Known(t.zone).Lower(at.Add(-age))
		at = cutoff.Add(age)
	}
	return at, err
}

// explain translates the error of a statement on t. action is a verb, and grants are the statements that allow it.
func (t *maintained) explain(err error, action string, grants []string) error {
	code := client.ErrorCode(err)
	switch {
	case err == nil:
		return nil
	case code == mysql.ER_LOCK_WAIT_TIMEOUT, code == mysql.ER_LOCK_DEADLOCK:
		return fmt.Errorf("%s %s: %w", action, t.name, database.ErrLockTimeout)
	case client.IsSelectDenied(err), code == mysql.ER_DBACCESS_DENIED_ERROR:
		return maintain.GrantError(t.account, action, t.name.String(), grants, err)
	}
	return fmt.Errorf("%s %s: %w", action, t.name, err)
}

// literalSeparator cannot occur in an SQL literal, because table.Literal never writes a raw NUL.
const literalSeparator = "\x00"

// literals returns the SQL literals for the values of columns, joined by literalSeparator.
func literals(columns []column, values [][]byte) string {
	list := make([]string, 0, 4) // on the stack
	for i := range columns {
		list = append(list, table.Literal(columns[i].ColumnDefinition, values[i]))
	}
	return strings.Join(list, literalSeparator)
}

// column is a column of an outbox or archive table.
type column struct {
	binlog.ColumnDefinition
	hasDefault, generated, autoIncrement, setOnUpdate bool
}

func (c column) quoted() string { return sqltext.QuoteName(c.Name) }

func (c column) isTime() bool { return c.IsTimestamp() || c.DataType == "date" }

// findColumn returns the zero value if there is no such column.
func findColumn(columns []column, name string) column {
	if i := slices.IndexFunc(columns, func(c column) bool { return strings.EqualFold(c.Name, name) }); i >= 0 {
		return columns[i]
	}
	return column{}
}

// ofTable restricts a query of information_schema to one table. Its parameters are the database and the table.
const ofTable = " WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ?"

func readColumns(ctx context.Context, q conn, name sqltext.TableName) ([]column, error) {
	definitions, err := q.Columns(ctx, name)
	if err != nil {
		return nil, err
	}
	// The rows are in the same order as definitions. MariaDB shows the absence of a default as the text NULL.
	r, err := q.Query(ctx, `SELECT COALESCE(COLUMN_DEFAULT, 'NULL') <> 'NULL',
			COALESCE(GENERATION_EXPRESSION, '') <> '',
			LOWER(EXTRA)
		FROM information_schema.COLUMNS`+ofTable+" ORDER BY ORDINAL_POSITION", name.Schema, name.Name)
	if err != nil {
		return nil, fmt.Errorf("read the columns of %s: %w", name, err)
	}
	columns := make([]column, len(definitions))
	for i, definition := range definitions {
		extra := r.Text(i, 2)
		columns[i] = column{
			ColumnDefinition: definition,
			hasDefault:       r.Int(i, 0) != 0,
			generated:        r.Int(i, 1) != 0,
			autoIncrement:    strings.Contains(extra, "auto_increment"),
			setOnUpdate:      strings.Contains(extra, "on update"),
		}
	}
	return columns, nil
}
