package rows

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/listing"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgoutput"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/table"
)

// tableAccess says how the rows of a table can be found by a column.
type tableAccess struct {
	partitioned bool
	indexed     bool // an index begins with the column
	ordered     bool // that is a B-tree, and no partition is foreign
}

// lookUpAccess returns the access by the first of some columns. The error is pgx.ErrNoRows unless the role may read them
// all. Streaming needs no such privilege, and each refusal would be a line in the server's log.
func lookUpAccess(ctx context.Context, db *catalog.Conn, t *source.Table, columns []string) (a tableAccess, _ error) {
	err := db.QueryRow(ctx, accessSQL, t.Schema, t.Name, columns).Scan(&a.partitioned, &a.indexed, &a.ordered)
	if errors.Is(err, pgx.ErrNoRows) {
		return a, err
	}
	return a, client.Wrap(err, "look up table %s", t)
}

const accessSQL = `
	SELECT c.relkind = 'p', methods && '{btree,hash}', methods && '{btree}' AND (c.relkind <> 'p' OR NOT EXISTS (
	  WITH RECURSIVE tree(oid) AS (SELECT c.oid UNION SELECT inhrelid FROM pg_inherits JOIN tree ON inhparent = tree.oid)
	  SELECT FROM tree JOIN pg_foreign_table ON ftrelid = tree.oid))
	FROM pg_class c
	JOIN pg_namespace n ON n.oid = c.relnamespace
	JOIN pg_attribute id ON id.attrelid = c.oid AND id.attname = ($3::text[])[1]
	CROSS JOIN LATERAL (SELECT ARRAY(
	  SELECT m.amname::text FROM pg_index i
	  JOIN pg_opclass o ON o.oid = i.indclass[0]
	  JOIN pg_am m ON m.oid = o.opcmethod
	  WHERE i.indrelid = c.oid AND i.indkey[0] = id.attnum AND i.indcollation[0] = id.attcollation
	    AND i.indisvalid AND i.indpred IS NULL)) x(methods)
	WHERE n.nspname = $1 AND c.relname = $2
	  AND has_schema_privilege(n.oid, 'USAGE') AND NOT row_security_active(c.oid)
	  AND cardinality($3::text[]) = (
	    SELECT count(*) FROM pg_attribute a
	    WHERE a.attrelid = c.oid AND a.attname = ANY ($3::text[]) AND has_column_privilege(c.oid, a.attnum, 'SELECT'))`

// rereadSettings end with the implicit transaction of the query that follows them. The planner would scan a table that
// its statistics show as small. The lock timeout is below the default deadlock_timeout, so a migration wins a deadlock.
const rereadSettings = "SET LOCAL enable_seqscan = off; SET LOCAL lock_timeout = 500; "

// Reread implements database.TableReader.
func (r *Reader) Reread(ctx context.Context, t *source.Table, ids [][]byte) (rows []source.Row, _ error) {
	db, err := r.Dialer.Borrow(ctx)
	if err != nil {
		return nil, err
	}
	defer db.Close()
	names := columnNames(t.Columns)
	var idTexts []string
	for _, id := range ids {
		idTexts = append(idTexts, table.IDText(t.Columns[0], id))
	}
	name := pgsql.Table(t.TableName)
	access, err := lookUpAccess(ctx, db, t, names)
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return nil, nil
	case err != nil:
		return nil, err
	case !access.indexed:
		return nil, &database.UnindexedError{CreateIndex: pgsql.CreateIndex(name, access.partitioned, names[0])}
	case len(ids) == 0:
		return nil, nil
	}
	from := name.String()
	if !access.partitioned {
		from = "ONLY " + from
	}

	results, err := db.PgConn().Exec(ctx, fmt.Sprintf("%sSELECT %s FROM %s WHERE %s = ANY (%s) LIMIT %d", rereadSettings,
		strings.Join(table.QuoteNames(names), ", "), from, pgsql.Quote(names[0]), table.ArrayLiteral(idTexts), len(ids))).ReadAll()
	if err != nil {
		return nil, client.Wrap(err, "read rows of %s", t)
	}
	result := results[len(results)-1]
	for i, field := range result.FieldDescriptions { // it has the base type of a domain, as the stream does
		c := t.Columns[i]
		if c.Kind != pgoutput.KindOf(field.DataTypeOID) || (c.Type == "jsonb") != (field.DataTypeOID == pgtype.JSONBOID) {
			return nil, nil
		}
	}
	return listing.Rows(t, pgoutput.DecodeText, result.Rows)
}

func columnNames(columns []source.Column) (names []string) {
	for _, c := range columns {
		names = append(names, c.Name)
	}
	return names
}
