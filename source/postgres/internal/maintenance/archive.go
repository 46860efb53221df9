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

	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// archive is a table that receives the deleted rows of one outbox table.
type archive struct {
	name    pgsql.Table
	columns string // quoted, and separated by commas
	grants  []string
}

// openArchive validates an archive table. A name without a schema is in the outbox table's.
func (t *maintained) openArchive(ctx context.Context, written string) (*archive, error) {
	schema, name, err := maintain.Postgres.ParseTableName(written)
	if err != nil {
		return nil, err
	}
	a := &archive{name: pgsql.Table{Schema: cmp.Or(schema, t.name.Schema), Name: name}}
	role := pgsql.Quote(t.db.Role())
	a.grants = []string{fmt.Sprintf("GRANT INSERT ON %s TO %s;", a.name, role)}
	var oid uint32
	var usesSchema bool
	err = t.db.QueryRow(ctx, `SELECT c.oid, has_schema_privilege(n.oid, 'USAGE') FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE n.nspname = $1 AND c.relname = $2`, a.name.Schema, a.name.Name).Scan(&oid, &usesSchema)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil, maintain.ArchiveError(a.name.String(), "does not exist", fmt.Sprintf("CREATE TABLE %s (LIKE %s); %s", a.name, t.name, a.grants[0]), nil)
	}
	if !usesSchema && a.name.Schema != t.name.Schema {
		a.grants = append(a.grants, fmt.Sprintf("GRANT USAGE ON SCHEMA %s TO %s;", pgsql.Quote(a.name.Schema), role))
	}
	if err == nil {
		err = t.requireSeparate(ctx, a.name, oid)
	}
	if err == nil {
		a.columns, err = t.archivedColumns(ctx, a.name, oid)
	}
	return a, client.Wrap(err, "inspect archive table %s", a.name)
}

// requireSeparate rejects an archive whose rows are not durable, or would appear in an outbox table again.
func (t *maintained) requireSeparate(ctx context.Context, name pgsql.Table, oid uint32) error {
	var outboxes []uint32
	for _, outbox := range t.tables {
		outboxes = append(outboxes, outbox.oid)
	}
	var durable, related bool
	err := t.db.QueryRow(ctx, descendants+`, parents(oid) AS (SELECT $1::oid UNION SELECT inhparent FROM pg_inherits JOIN parents ON inhrelid = parents.oid)
		SELECT bool_and(relkind IN ('r', 'p') AND relpersistence = 'p'), bool_or(oid = ANY ($2)) OR EXISTS (SELECT FROM parents WHERE oid = ANY ($2))
		FROM tree JOIN pg_class USING (oid)`, oid, outboxes).Scan(&durable, &related)
	switch {
	case err != nil:
		return err
	case related:
		return maintain.ArchiveError(name.String(), "is an outbox table, or a partition or parent of one", maintain.FixOtherArchive, nil)
	case !durable:
		return maintain.ArchiveError(name.String(), "is not an ordinary, logged table", maintain.FixOtherArchive, nil)
	}
	return nil
}

// archivedColumns requires types that keep every value, because an INSERT rounds and converts silently.
func (t *maintained) archivedColumns(ctx context.Context, name pgsql.Table, oid uint32) (string, error) {
	targets, err := t.readColumns(ctx, oid)
	if err != nil {
		return "", err
	}
	var list, unusable, fixes []string
	for _, c := range t.columns {
		quoted := pgsql.Quote(c.Name)
		switch i := slices.IndexFunc(targets, func(target column) bool { return target.Name == c.Name }); {
		case c.Generated && (i < 0 || targets[i].Generated):
		case i < 0:
			unusable, fixes = append(unusable, quoted), append(fixes, "ADD COLUMN "+quoted+" "+c.Type)
		case !targets[i].canStore(c):
			unusable, fixes = append(unusable, quoted), append(fixes, "ALTER COLUMN "+quoted+" TYPE "+c.Type+" USING "+quoted+"::"+c.Type)
		default:
			list = append(list, quoted)
		}
	}
	if len(fixes) > 0 {
		return "", maintain.ArchiveError(name.String(), fmt.Sprintf("lacks columns of %s, or has them with other types: %s", t.name, strings.Join(unusable, ", ")),
			fmt.Sprintf("ALTER TABLE %s %s;", name, strings.Join(fixes, ", ")), nil)
	}
	return strings.Join(list, ", "), nil
}

// canStore reports whether c holds every value of another column without loss.
func (c column) canStore(other column) bool {
	return c.Type == other.Type || c.Type == "text" || (c.Base == pgtype.Int8OID && other.isInteger())
}
