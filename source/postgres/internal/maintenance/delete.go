package maintenance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// deleter implements database.Deleter.
type deleter struct {
	*maintained
	archive *archive // nil if rows are not archived
}

// Deleter implements database.MaintainedTable.
func (t *maintained) Deleter(ctx context.Context, archiveName string) (database.Deleter, error) {
	if err := t.requireID(); err != nil {
		return nil, err
	}
	d := &deleter{maintained: t}
	if archiveName != "" {
		var err error
		d.archive, err = t.openArchive(ctx, archiveName)
		if err != nil {
			return nil, err
		}
	}
	// EXPLAIN checks the privileges and the replica identity, and fires no trigger. The condition reads the same
	// columns as the real one.
	if _, err := t.query(ctx, "EXPLAIN "+d.statement(keySQL+" = "+t.fingerprint()+"::text AND "+notLocked)); err != nil {
		return nil, d.explainDelete(err)
	}
	return d, nil
}

// Delete implements database.Deleter.
func (d *deleter) Delete(ctx context.Context, rows []database.Candidate) (deleted int, err error) {
	if len(rows) == 0 {
		return 0, nil
	}
	where, err := d.unchangedCondition(rows)
	if err != nil {
		return 0, err
	}

	err = d.inTransaction(ctx, func() error {
		counts, err := d.query(ctx, d.useDefaultZone(), d.statement(where+" AND "+notLocked))
		if err != nil {
			return err
		}
		deleted = int(parseUint32(counts[0][0]))
		if archived := int(parseUint32(counts[0][1])); archived != deleted {
			return maintain.UnusableArchiveError(d.archive.name.String(), "has a trigger that discards or redirects rows", nil, maintain.OtherArchive)
		}
		return nil
	})
	if err != nil {
		return 0, d.explainDelete(err)
	}
	return deleted, nil
}

// statement returns a query that deletes the rows that satisfy where and archives them. Its result is the number of
// deleted rows and the number that the archive accepted, which are the same if there is no archive.
func (d *deleter) statement(where string) string {
	remove := fmt.Sprintf("DELETE FROM %s WHERE %s", d.from, where)
	if d.archive == nil {
		return "WITH deleted AS (" + remove + " RETURNING 1) SELECT count(*), count(*) FROM deleted"
	}
	return fmt.Sprintf(`WITH deleted AS (%s RETURNING %s),
		archived AS (INSERT INTO %s (%[2]s) OVERRIDING SYSTEM VALUE SELECT %[2]s FROM deleted RETURNING 1)
		SELECT (SELECT count(*) FROM deleted), (SELECT count(*) FROM archived)`,
		remove, d.archive.columns, d.archive.name)
}

// notLocked skips a row that a running transaction has locked or changed. SKIP LOCKED would need the UPDATE privilege.
// A lock that several transactions share is not recognized, and ends in the lock timeout.
const notLocked = `(xmax = '0' OR xmax NOT IN (SELECT transactionid FROM pg_locks WHERE locktype = 'transactionid'))`

func (d *deleter) explainDelete(err error) error {
	if d.archive == nil {
		return d.explainWrite(err, "purge", d.Grants())
	}
	if client.HasCode(err, "23505", "23502", "23514") { // unique, NOT NULL, and check or partition constraint
		const fix = "Remove the conflicting row or the constraint from the archive table, then run the command again."
		return maintain.UnusableArchiveError(d.archive.name.String(), "rejects a row of "+d.name.String(), err, fault.Do(fix))
	}
	return d.explainWrite(err, "purge", append(d.grants("SELECT, DELETE"), d.archive.grants...)) // it copies every column
}

// archive is a table that receives the deleted rows of one outbox table.
type archive struct {
	name    pgsql.Table
	columns string // quoted, and separated by commas
	grants  []string
}

// openArchive validates the archive table with the name that the operator has written. A name without a schema is in
// the outbox table's.
func (t *maintained) openArchive(ctx context.Context, written string) (*archive, error) {
	schema, name, err := maintain.Postgres.ParseTableName(written)
	if err != nil {
		return nil, err
	}
	a := &archive{name: pgsql.Table{Schema: cmp.Or(schema, t.name.Schema), Name: name}}
	role := pgsql.Quote(t.db.Role())
	a.grants = []string{fmt.Sprintf("GRANT INSERT ON %s TO %s;", a.name, role)}

	const query = `SELECT c.oid, has_schema_privilege(n.oid, 'USAGE')
		FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE n.nspname = $1 AND c.relname = $2`
	var oid uint32
	var canUseSchema bool
	err = t.db.QueryRow(ctx, query, a.name.Schema, a.name.Name).Scan(&oid, &canUseSchema)
	if errors.Is(err, pgx.ErrNoRows) {
		fix := fault.SQL("", fmt.Sprintf("CREATE TABLE %s (LIKE %s)", a.name, t.name), a.grants[0])
		return nil, maintain.UnusableArchiveError(a.name.String(), "does not exist", nil, fix)
	}
	if err != nil {
		return nil, client.Wrap(err, "inspect archive table %s", a.name)
	}
	if !canUseSchema && a.name.Schema != t.name.Schema { // the outbox table's own grants cover its schema
		a.grants = append(a.grants, fmt.Sprintf("GRANT USAGE ON SCHEMA %s TO %s;", pgsql.Quote(a.name.Schema), role))
	}

	if err := t.requireSeparate(ctx, a.name, oid); err != nil {
		return nil, client.Wrap(err, "inspect archive table %s", a.name)
	}
	a.columns, err = t.archivedColumns(ctx, a.name, oid)
	if err != nil {
		return nil, client.Wrap(err, "inspect archive table %s", a.name)
	}
	return a, nil
}

// requireSeparate rejects an archive whose rows are not durable, or would appear in an outbox table again.
func (t *maintained) requireSeparate(ctx context.Context, name pgsql.Table, oid uint32) error {
	var outboxes []uint32
	for _, outbox := range t.tables {
		outboxes = append(outboxes, outbox.oid)
	}

	// tree has the archive $1 and its descendants, which must all be logged, ordinary or partitioned tables. parents
	// has its ancestors. Neither may include one of the outbox tables $2.
	const query = descendants + `, parents(oid) AS (
			SELECT $1::oid UNION SELECT inhparent FROM pg_inherits JOIN parents ON inhrelid = parents.oid)
		SELECT bool_and(relkind IN ('r', 'p') AND relpersistence = 'p'),
		       bool_or(oid = ANY ($2)) OR EXISTS (SELECT FROM parents WHERE oid = ANY ($2))
		FROM tree JOIN pg_class USING (oid)`
	var durable, related bool
	if err := t.db.QueryRow(ctx, query, oid, outboxes).Scan(&durable, &related); err != nil {
		return err
	}

	if related {
		return maintain.UnusableArchiveError(name.String(), "is an outbox table, or a partition or parent of one", nil, maintain.OtherArchive)
	}
	if !durable {
		return maintain.UnusableArchiveError(name.String(), "is not an ordinary, logged table", nil, maintain.OtherArchive)
	}
	return nil
}

// archivedColumns returns the list of columns to copy to the archive. It requires types that keep every value, because
// an INSERT rounds and converts silently.
func (t *maintained) archivedColumns(ctx context.Context, name pgsql.Table, oid uint32) (string, error) {
	targets, err := t.readColumns(ctx, oid)
	if err != nil {
		return "", err
	}

	var list, unusable, fixes []string
	for _, c := range t.columns {
		quoted := pgsql.Quote(c.Name)
		i := slices.IndexFunc(targets, func(target column) bool { return target.Name == c.Name })
		missing := i < 0
		switch {
		case c.Generated && (missing || targets[i].Generated):
			// Its values follow from the other columns, so nothing is lost.
		case missing:
			unusable = append(unusable, quoted)
			fixes = append(fixes, "ADD COLUMN "+quoted+" "+c.Type)
		case !targets[i].canStore(c):
			unusable = append(unusable, quoted)
			fixes = append(fixes, "ALTER COLUMN "+quoted+" TYPE "+c.Type+" USING "+quoted+"::"+c.Type)
		default:
			list = append(list, quoted)
		}
	}

	if len(fixes) > 0 {
		problem := fmt.Sprintf("lacks columns of %s, or has them with other types: %s", t.name, strings.Join(unusable, ", "))
		fix := fault.SQL("", fmt.Sprintf("ALTER TABLE %s %s", name, strings.Join(fixes, ", ")))
		return "", maintain.UnusableArchiveError(name.String(), problem, nil, fix)
	}
	return strings.Join(list, ", "), nil
}

// canStore reports whether c holds every value of another column without loss.
func (c column) canStore(other column) bool {
	return c.Type == other.Type || c.Type == "text" || (c.Base == pgtype.Int8OID && other.isInteger())
}
