package maintenance

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/creation"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/listing"
	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/table"
)

// maintained is an outbox table whose delivered rows are purged or marked. It implements database.MaintainedTable.
type maintained struct {
	*session
	name        pgsql.Table
	from        string // the FROM item for the table without its inheritance children
	outbox      table.Outbox
	oid         uint32
	partitioned bool
	columns     []column
	keyColumns  []string       // the names of the key's columns
	zone        *time.Location // the configured zone of its columns without a time zone, or nil
	rowFilter   string         // of the publication; "" if there is none

	canUseSchema bool // the role has USAGE on the table's schema
	rowSecurity  bool // policies apply to the role
	hidden       maintain.Hidden

	history  *history
	examiner *leafExaminer
}

func (s *session) loadTable(ctx context.Context, name pgsql.Table) (*maintained, error) {
	own, err := s.db.OwnRows(ctx, name)
	if err != nil {
		return nil, err
	}
	t := &maintained{session: s, name: name, from: own.From, rowFilter: own.Filter}

	const query = `
		SELECT c.oid, c.relkind = 'p', has_schema_privilege(n.oid, 'USAGE'), row_security_active(c.oid)
		FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE n.nspname = $1 AND c.relname = $2`
	err = s.db.QueryRow(ctx, query, name.Schema, name.Name).Scan(&t.oid, &t.partitioned, &t.canUseSchema, &t.rowSecurity)
	if err != nil {
		return nil, client.Wrap(err, "inspect table %s", name)
	}
	t.columns, err = s.readColumns(ctx, t.oid)
	if err != nil {
		return nil, client.Wrap(err, "inspect table %s", name)
	}
	for _, c := range t.columns {
		if c.Denied {
			t.hidden = append(t.hidden, c.Name)
		}
	}
	if len(t.hidden) == len(t.columns) {
		t.hidden = nil
	}

	_, key, err := s.db.ColumnsAndKey(ctx, name)
	if err != nil {
		return nil, err
	}
	for _, c := range key {
		t.keyColumns = append(t.keyColumns, c.Name)
	}

	t.outbox, err = table.Describe(ctx, s.db, name, s.cfg.Columns)
	if err != nil {
		return nil, err
	}
	t.zone = s.cfg.ColumnZone(t.outbox.Table)
	t.history = newHistory(t)
	t.examiner = &leafExaminer{maintained: t}
	return t, nil
}

func (t *maintained) Table() *source.Table { return t.outbox.Table }

// column returns the zero value if there is no such column.
func (t *maintained) column(name string) column {
	if i := slices.IndexFunc(t.columns, func(c column) bool { return c.Name == name }); i >= 0 {
		return t.columns[i]
	}
	return column{}
}

// fingerprint is the expression for database.Candidate.Fingerprint: a hash of the id, as a signed number.
func (t *maintained) fingerprint() string {
	return `hashtextextended(coalesce(` + t.outbox.IDSQL() + `::text, '') COLLATE "C", 0)`
}

// requireID fails for a table whose rows cannot be matched with delivered events.
func (t *maintained) requireID() error {
	if !t.outbox.HasID() {
		return listing.NoRowIDError(t.name.String(), "purging or marking")
	}
	return nil
}

// now returns the server's time as column c would store it, for finding the rows that are older than age.
//
// A column without a time zone may hold UTC or the server's local time. Unless its zone is configured, it gets the
// earlier of the two, by which no row appears older than it is.
func (t *maintained) now(ctx context.Context, c column, age time.Duration) (time.Time, error) {
	expression := "now()"
	zoneless := c.Base != pgtype.TimestamptzOID && c.isTime()
	if zoneless && t.zone == nil {
		expression = "least(now() AT TIME ZONE 'UTC', localtimestamp)"
	}
	rows, err := t.query(ctx, t.useDefaultZone(), "SELECT "+table.Micros(expression))
	if err != nil {
		return time.Time{}, err
	}
	now, err := maintain.ParseMicros(rows[0][0])
	if err != nil {
		return time.Time{}, err
	}

	if zoneless && t.zone != nil {
		// The caller subtracts age from the result. The clocks may have changed during that time, so convert the cutoff
		// to the zone's local time, rather than now, and add age back.
		cutoff := creation.Known(t.zone).Lower(now.Add(-age))
		return cutoff.Add(age), nil
	}
	return now, nil
}

func (t *maintained) Grants() []string { return t.grants(t.selectPrivilege("") + ", DELETE") }

// selectPrivilege returns the privilege that it takes to list rows, and to evaluate an assignment, which may be "".
func (t *maintained) selectPrivilege(assignment string) string {
	var needed []string
	for _, c := range t.columns {
		listed := c.Name == t.outbox.ID.Name || c.Name == t.outbox.Created.Name || slices.Contains(t.keyColumns, c.Name)
		if listed || maintain.Postgres.Mentions(t.rowFilter, c.Name) || maintain.Postgres.Mentions(assignment, c.Name) {
			needed = append(needed, pgsql.Quote(c.Name))
		}
	}
	return t.hidden.Select(append(needed, "tableoid", "ctid", "xmin", "xmax"))
}

// grants returns the statements that give the role these privileges on all rows of the table.
func (t *maintained) grants(privileges string) (statements []string) {
	role := pgsql.Quote(t.db.Role())
	if !t.canUseSchema {
		schema := pgsql.Quote(t.name.Schema)
		statements = append(statements, fmt.Sprintf("GRANT USAGE ON SCHEMA %s TO %s;", schema, role))
	}
	statements = append(statements, fmt.Sprintf("GRANT %s ON %s TO %s;", privileges, t.name, role))
	if t.rowSecurity {
		statements = append(statements, fmt.Sprintf("ALTER ROLE %s BYPASSRLS;", role))
	}
	return statements
}

// explain translates the error of a statement on t. action is a verb, and grants are the statements that allow it.
func (t *maintained) explain(err error, action string, grants []string) error {
	switch {
	case client.HasCode(err, "55P03", "40P01", "40001"): // lock not available, deadlock, row moved to another partition
		return fmt.Errorf("%s %s: %w", action, t.name, database.ErrLockTimeout)
	case client.PermissionDenied(err):
		return maintain.GrantError(pgsql.Quote(t.db.Role()), action, t.name.String(), grants, err)
	}
	return client.Wrap(err, "%s %s", action, t.name)
}

// explainWrite is explain for an UPDATE or DELETE. It also recognizes that Postgres has refused the statement because
// the table is in a publication but has no adequate replica identity.
func (t *maintained) explainWrite(err error, action string, grants []string) error {
	if !lacksReplicaIdentity(err) {
		return t.explain(err, action, grants)
	}
	return fault.New(fault.CodeTableUnusable, fault.ExitConfig, err,
		fmt.Sprintf("cannot %s %s: a publication includes its updates or deletes, and its replica identity is insufficient for that", action, t.name),
		fault.Do("Add a primary key."),
		fault.SQL("Or, for the table and for each partition that it has, run:", fmt.Sprintf("ALTER TABLE %s REPLICA IDENTITY FULL", t.name)))
}

// lacksReplicaIdentity recognizes that refusal. Its SQLSTATEs have other uses, so the message must match too.
func lacksReplicaIdentity(err error) bool {
	if !client.HasCode(err, "55000", "42P10") { // object_not_in_prerequisite_state, invalid_column_reference
		return false
	}
	message := err.Error()
	return strings.Contains(message, "cannot update table") || strings.Contains(message, "cannot delete from table")
}

// column is a column of an outbox or archive table.
type column struct {
	Name, Type     string
	Base           uint32 // the type, or a domain's base type
	StartsNull     bool   // it is nullable and has no default
	NotNull        bool
	Generated      bool
	Serial         bool // a sequence fills it
	Indexed        bool // a valid B-tree index that is not partial starts with it
	InPartialIndex bool // of the table or of a partition, perhaps in its predicate
	InPartitionKey bool // of the table or of a partition
	Denied         bool // the role may not read it
}

func (c column) isInteger() bool {
	return c.Base == pgtype.Int2OID || c.Base == pgtype.Int4OID || c.Base == pgtype.Int8OID
}

func (c column) isTime() bool {
	return c.Base == pgtype.DateOID || c.Base == pgtype.TimestampOID || c.Base == pgtype.TimestamptzOID
}

func (s *session) readColumns(ctx context.Context, oid uint32) ([]column, error) {
	// These are conditions on column a of table $1. In them, tree is that table and its descendants.

	// The column is an identity, or its default depends on a sequence.
	const serial = `a.attidentity <> '' OR EXISTS (
		SELECT FROM pg_attrdef f
		JOIN pg_depend d ON d.classid = 'pg_attrdef'::regclass AND d.objid = f.oid
		JOIN pg_sequence q ON d.refclassid = 'pg_class'::regclass AND q.seqrelid = d.refobjid
		WHERE f.adrelid = $1 AND f.adnum = a.attnum)`

	// The table, or each of its leaf partitions, has an index that starts with the column. A partition may number its
	// columns differently, so they are matched by name.
	const indexed = `NOT EXISTS (
		SELECT FROM tree
		JOIN pg_class c USING (oid)
		JOIN pg_attribute l ON l.attrelid = c.oid AND l.attname = a.attname
		WHERE c.relkind = 'r' AND (c.oid = $1 OR c.relispartition) AND NOT EXISTS (
			SELECT FROM pg_index i
			JOIN pg_class x ON x.oid = i.indexrelid
			JOIN pg_am m ON m.oid = x.relam
			WHERE i.indrelid = c.oid AND i.indkey[0] = l.attnum
			  AND i.indisvalid AND i.indpred IS NULL AND m.amname = 'btree'))`

	const inPartialIndex = `EXISTS (
		SELECT FROM tree
		JOIN pg_attribute l ON l.attrelid = tree.oid AND l.attname = a.attname
		JOIN pg_index i ON i.indrelid = tree.oid AND i.indpred IS NOT NULL
		JOIN pg_depend d ON d.classid = 'pg_class'::regclass AND d.objid = i.indexrelid
		  AND d.refobjid = tree.oid AND d.refobjsubid = l.attnum)`

	// The server records each column of a partition key as having an internal dependency on its own table.
	const inPartitionKey = `EXISTS (
		SELECT FROM tree
		JOIN pg_attribute l ON l.attrelid = tree.oid AND l.attname = a.attname
		JOIN pg_depend d ON d.classid = 'pg_class'::regclass AND d.objid = tree.oid AND d.objsubid = l.attnum
		  AND d.refobjid = tree.oid AND d.deptype = 'i')`

	// The server stores DEFAULT NULL if the type has a precision, as in TIMESTAMP(0).
	const hasDefault = `EXISTS (SELECT FROM pg_attrdef WHERE (adrelid, adnum) = (a.attrelid, a.attnum)
		  AND pg_get_expr(adbin, adrelid) NOT LIKE 'NULL::%')`

	const query = descendants + `
		SELECT a.attname::text,
		       format_type(a.atttypid, a.atttypmod),
		       coalesce(nullif(y.typbasetype, 0), y.oid),
		       NOT a.attnotnull AND NOT ` + hasDefault + `,
		       a.attnotnull,
		       a.attgenerated <> '',
		       ` + serial + `,
		       ` + indexed + `,
		       ` + inPartialIndex + `,
		       ` + inPartitionKey + `,
		       NOT has_column_privilege(a.attrelid, a.attnum, 'SELECT')
		FROM pg_attribute a JOIN pg_type y ON y.oid = a.atttypid
		WHERE a.attrelid = $1 AND a.attnum > 0 AND NOT a.attisdropped
		ORDER BY a.attnum`
	return catalog.Collect[column](ctx, s.db, query, oid)
}
