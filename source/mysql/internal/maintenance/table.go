package maintenance

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/contract/creation"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// table implements source.MaintainedTable.
type table struct {
	*session
	name         sqltext.TableName
	described    *source.Table
	columns      []column
	indexes      []client.Index
	key          client.Index   // the primary key or an equivalent
	id, created  column         // each has no name if there is no such column
	unix         bool           // created holds a Unix time
	zone         *time.Location // of its times that have none, or nil if it is not configured
	partitioning string         // the partition and subpartition expressions
}

// column is a column of an outbox or archive table.
type column struct {
	binlog.ColumnDefinition
	hasDefault, generated, autoIncrement, setOnUpdate bool
}

func (c column) quoted() string { return sqltext.QuoteName(c.Name) }
func (c column) isTime() bool   { return c.IsTimestamp() || c.DataType == "date" }

var number = regexp.MustCompile(`^-?[0-9]+(\.[0-9]+)?$`)

// literal converts a value to a literal that compares exactly. The server compares a number with a string as doubles.
func (c column) literal(value []byte) string {
	switch {
	case c.Kind() == source.Number && number.Match(value):
		return string(value)
	case c.Kind() == source.Bytes:
		return fmt.Sprintf("x'%x'", value)
	}
	return sqltext.QuoteString(value)
}

// findColumn returns the zero value if there is no such column.
func findColumn(columns []column, name string) column {
	if i := slices.IndexFunc(columns, func(c column) bool { return strings.EqualFold(c.Name, name) }); i >= 0 {
		return columns[i]
	}
	return column{}
}

const ofTable = " WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ?"

func readColumns(ctx context.Context, q *client.Session, name sqltext.TableName) ([]column, error) {
	definitions, err := q.Columns(ctx, name)
	if err != nil {
		return nil, err
	}
	// MariaDB shows the absence of a default as the text NULL.
	r, err := q.Query(ctx, `SELECT COALESCE(COLUMN_DEFAULT, 'NULL') <> 'NULL', COALESCE(GENERATION_EXPRESSION, '') <> '', LOWER(EXTRA)
		FROM information_schema.COLUMNS`+ofTable+" ORDER BY ORDINAL_POSITION", name.Schema, name.Name)
	if err != nil {
		return nil, fmt.Errorf("read the columns of %s: %w", name, err)
	}
	columns := make([]column, len(definitions))
	for i, d := range definitions {
		columns[i] = column{ColumnDefinition: d, hasDefault: r.Int(i, 0) != 0, generated: r.Int(i, 1) != 0,
			autoIncrement: strings.Contains(r.Text(i, 2), "auto_increment"), setOnUpdate: strings.Contains(r.Text(i, 2), "on update")}
	}
	return columns, nil
}

func (s *session) loadTable(ctx context.Context, cfg Config, name sqltext.TableName) (_ *table, err error) {
	t := &table{session: s, name: name}
	t.columns, err = readColumns(ctx, cfg.Catalog, name)
	if err != nil {
		return nil, err
	}
	if len(t.columns) == 0 {
		return nil, fault.Config(fault.CodeTableMissing, "create the table, correct OUTBOXD_TABLES, or grant SELECT on it", nil, "table %s does not exist, or the user has no SELECT privilege on it", name)
	}
	t.indexes, err = cfg.Catalog.Indexes(ctx, name)
	if err != nil {
		return nil, err
	}
	t.partitioning, err = cfg.Catalog.QueryValue(ctx, "SELECT CONCAT_WS(', ', PARTITION_EXPRESSION, SUBPARTITION_EXPRESSION) FROM information_schema.PARTITIONS"+ofTable+" LIMIT 1", name.Schema, name.Name)
	if err != nil {
		return nil, fmt.Errorf("read the partitions of %s: %w", name, err)
	}
	var definitions []binlog.ColumnDefinition
	for _, c := range t.columns {
		definitions = append(definitions, c.ColumnDefinition)
	}
	t.described = s.server.SourceTable(s.server.BinlogName(name), definitions)
	id, created, err := cfg.Columns(t.described)
	if err != nil {
		return nil, err
	}
	t.zone = cfg.ColumnZone(t.described)
	created, t.unix = creation.Column(t.described, created)
	t.id, t.created = t.column(id), t.column(created)
	for _, x := range t.indexes {
		if x.Unique && x.WholeColumns && !slices.ContainsFunc(x.Columns, t.isInexact) {
			t.key = x
			break
		}
	}
	return t, nil
}

// isInexact reports whether a column's text does not compare as its values sort.
func (t *table) isInexact(name string) bool {
	return slices.Contains([]string{"", "float", "double", "bit", "enum", "set"}, t.column(name).DataType)
}

// requireKey fails for a table whose rows can be neither paged through nor told apart.
func (t *table) requireKey() error {
	if t.id.Name == "" {
		return snapshot.NoRowIDError(t.name.String(), "purging or marking")
	}
	if t.key.Name != "" {
		return nil
	}
	return fault.Config(fault.CodeTableUnusable, fmt.Sprintf("ALTER TABLE %s ADD PRIMARY KEY (%s);", t.name, t.id.quoted()), nil,
		"table %s has no primary key or NOT NULL unique key of integers, strings or times, which purging and marking need", t.name)
}

func (t *table) Table() *source.Table      { return t.described }
func (t *table) column(name string) column { return findColumn(t.columns, name) }

// through names the table with an index hint. Statistics lag in a table that is filled and emptied quickly, and a
// table scan would wait for the application's uncommitted rows.
func (t *table) through(index client.Index) string {
	return t.name.String() + " FORCE INDEX (" + sqltext.QuoteName(index.Name) + ")"
}

// indexOn returns an index that starts with the column. It has no name if there is none.
func (t *table) indexOn(c column) client.Index {
	if i := slices.IndexFunc(t.indexes, func(x client.Index) bool { return c.Name != "" && x.Columns[0] == c.Name }); i >= 0 {
		return t.indexes[i]
	}
	return client.Index{}
}

// fingerprint is the expression for source.Candidate.Fingerprint.
func (t *table) fingerprint() string {
	parts := "CAST(" + t.id.quoted() + " AS BINARY)"
	if t.created.Name != "" {
		parts += ", " + t.createdMicros()
	}
	return "CRC32(CONCAT_WS(' ', " + parts + "))"
}

// createdMicros is the expression for source.Candidate.Created.
func (t *table) createdMicros() string {
	switch {
	case t.created.Name == "":
		return "NULL"
	case t.unix:
		return micros(sqltext.FromMicros(snapshot.UnixMicros(t.created.quoted())))
	}
	return micros(t.created.quoted())
}

func micros(expression string) string {
	return "TIMESTAMPDIFF(MICROSECOND, TIMESTAMP '1970-01-01 00:00:00', " + expression + ")"
}

// now returns the server's time for measuring an age against a column. A column without a configured zone may hold UTC
// or the server's local time, so it gets the earlier of the two, by which no row appears older than it is.
func (t *table) now(ctx context.Context, c column, age time.Duration) (time.Time, error) {
	now := "NOW(6)"
	zoneless := c.DataType != "timestamp" && c.isTime()
	if zoneless && t.zone == nil {
		now = "LEAST(NOW(6), CONVERT_TZ(NOW(6), '+00:00', @@global.time_zone))"
	}
	rows, err := t.query(ctx, "SELECT "+micros(now))
	if err != nil {
		return time.Time{}, err
	}
	at, err := maintain.ParseMicros(rows[0][0])
	if zoneless && t.zone != nil {
		at = creation.Known(t.zone).Lower(at.Add(-age)).Add(age) // the offset may have changed since the cutoff
	}
	return at, err
}

func (t *table) Grants() []string { return []string{t.grant("SELECT, DELETE", t.name)} }

func (s *session) grant(privileges string, on sqltext.TableName) string {
	return fmt.Sprintf("GRANT %s ON %s TO %s;", privileges, on, s.account)
}

// quoteNames returns a list of quoted columns.
func quoteNames(names []string) string {
	quoted := make([]string, len(names))
	for i, name := range names {
		quoted[i] = sqltext.QuoteName(name)
	}
	return strings.Join(quoted, ", ")
}

// literals returns the literals for the values of columns, separated by NUL, which a literal escapes.
func literals(columns []column, values [][]byte) string {
	list := make([]string, len(columns))
	for i, c := range columns {
		list[i] = c.literal(values[i])
	}
	return strings.Join(list, "\x00")
}

func (t *table) columnsNamed(names []string) []column {
	columns := make([]column, len(names))
	for i, name := range names {
		columns[i] = t.column(name)
	}
	return columns
}
