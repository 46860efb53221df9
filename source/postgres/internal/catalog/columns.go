package catalog

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgoutput"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// attribute is a column as the catalog and the publication describe it.
type attribute struct {
	Name          string
	TypeOID       uint32
	Type          string
	Generated     string // "s" if it is a stored generated column, "v" if a virtual one, and otherwise ""
	NotNull       bool
	ServerVersion int  // server_version_num
	Published     bool // the stream includes it
}

// attributes returns the columns of a table, and a map from the OIDs of their types to those of the base types.
func (c *Conn) attributes(ctx context.Context, t pgsql.Table) ([]attribute, map[uint32]uint32, error) {
	// The branches of the CASE decide whether a column is published:
	//
	//  1. Before PostgreSQL 18 a generated column is never published, although version 15 lists it in attnames.
	//  2. An ordinary column is published if no publication has a column list. This usually spares reading
	//     pg_publication_tables, which lists every published table.
	//  3. Otherwise the publication decides. If it lacks the table, the columns count as published that it would
	//     have once the table is added.
	dialect := c.dialect()
	query := `
		SELECT a.attname,
		       a.atttypid,
		       format_type(a.atttypid, a.atttypmod),
		       a.attgenerated::text,
		       a.attnotnull,
		       current_setting('server_version_num')::int,
		       CASE WHEN a.attgenerated <> '' AND current_setting('server_version_num')::int < 180000
		              THEN false
		            WHEN a.attgenerated = ''
		                 AND NOT EXISTS (SELECT FROM pg_publication_rel r WHERE ` + dialect.hasColumns + `)
		              THEN true
		            ELSE coalesce((SELECT ` + dialect.listsColumn + ` FROM pg_publication_tables p
		                           WHERE p.pubname = $3 AND p.schemaname = n.nspname AND p.tablename = c.relname
		                           LIMIT 1),
		                          a.attgenerated = '' OR a.attgenerated = 's' AND EXISTS (
		                            SELECT FROM pg_publication p WHERE pubname = $3 AND to_jsonb(p)->>'pubgencols' = 's'))
		       END
		FROM pg_attribute a
		JOIN pg_class c ON c.oid = a.attrelid
		JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE n.nspname = $1 AND c.relname = $2 AND a.attnum > 0 AND NOT a.attisdropped
		ORDER BY a.attnum`
	columns, err := Collect[attribute](ctx, c, query, t.Schema, t.Name, c.Publication)
	if err != nil {
		return nil, nil, client.Wrap(err, "read the columns of %s", t)
	}

	oids := make([]uint32, len(columns))
	for i, col := range columns {
		oids[i] = col.TypeOID
	}
	bases, err := c.BaseTypes(ctx, oids)
	return columns, bases, err
}

// Describe returns a table as the stream will describe it. Generated columns are sent only since PostgreSQL 18 and only
// if the publication enables them. A publication that outboxd did not create may also have a column list.
func (c *Conn) Describe(ctx context.Context, t pgsql.Table) (*source.Table, error) {
	columns, bases, err := c.attributes(ctx, t)
	if err != nil {
		return nil, err
	}
	if len(columns) == 0 && !c.Tenants.Has(t) {
		if err := c.requireColumnless(ctx, t); err != nil {
			return nil, err
		}
	}

	table := &source.Table{Schema: t.Schema, Name: t.Name}
	for _, col := range columns {
		base := bases[col.TypeOID]
		switch base { // the stream names a domain, such as lo, by its base type
		case pgtype.OIDOID:
			col.Type = "oid"
		case pgtype.JSONBOID:
			col.Type = "jsonb"
		}
		column := source.Column{Name: col.Name, Type: col.Type, Kind: pgoutput.KindOf(base), NotNull: col.NotNull}
		if col.Published {
			table.Columns = append(table.Columns, column)
			continue
		}
		unsent := source.UnsentColumn{Column: column}
		if unsent.Reason, unsent.Fix, err = c.explainUnsent(ctx, t, col); err != nil {
			return nil, err
		}
		table.Unsent = append(table.Unsent, unsent)
	}
	if slices.ContainsFunc(columns, func(col attribute) bool { return !col.Published && col.Generated == "" }) {
		if c.columnLists == nil {
			c.columnLists = map[pgsql.Table]*source.Table{}
		}
		c.columnLists[t] = table
	}
	return table, nil
}

// ColumnList returns the quoted names of a table's published columns, if Describe has found that the publication leaves
// out others.
func (c *Conn) ColumnList(t pgsql.Table) (names []string) {
	if listed := c.columnLists[t]; listed != nil {
		for _, col := range listed.Columns {
			names = append(names, pgsql.Quote(col.Name))
		}
	}
	return names
}

// requireColumnless tells a table that has no columns from one that was dropped after ResolveTables. The latter may
// have been created again since.
func (c *Conn) requireColumnless(ctx context.Context, t pgsql.Table) error {
	const query = `SELECT EXISTS (
		SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE n.nspname = $1 AND c.relname = $2
		  AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped))`
	var columnless bool
	if err := c.QueryRow(ctx, query, t.Schema, t.Name).Scan(&columnless); err != nil {
		return client.Wrap(err, "look up table %s", t)
	}
	if columnless {
		return nil
	}
	return c.droppedError(t)
}

// explainUnsent says why the publication leaves a column of t out, and how to include it.
func (c *Conn) explainUnsent(ctx context.Context, t pgsql.Table, a attribute) (reason string, fix fault.Advice, err error) {
	const notListed, generated = "not in the publication's column list", "generated"
	publication := pgsql.Quote(c.Publication)
	addToList := fault.Do("To have the server send %q, add it to the table's column list in publication %s.", a.Name, publication)
	switch {
	case a.Generated == "":
		return notListed, addToList, nil
	case a.Generated != "s" || a.ServerVersion < 180000:
		return generated, fault.Do("To have the server send %q, make it an ordinary column that a trigger fills.", a.Name), nil
	}

	const query = `SELECT EXISTS (SELECT FROM pg_publication WHERE pubname = $1),
		EXISTS (SELECT FROM pg_publication p JOIN pg_publication_rel r ON r.prpubid = p.oid
		        WHERE p.pubname = $1 AND r.prrelid = to_regclass($2) AND r.prattrs IS NOT NULL)`
	var exists, hasList bool
	if err := c.QueryRow(ctx, query, c.Publication, t.String()).Scan(&exists, &hasList); err != nil {
		return "", fix, client.Wrap(err, "look up publication %s", publication)
	}
	if hasList { // it overrides the publication's option
		return notListed, addToList, nil
	}
	const lead = "To have the server send generated columns, run:"
	enable := fmt.Sprintf("ALTER PUBLICATION %s SET (publish_generated_columns = stored)", publication)
	if exists {
		return generated, fault.Join(fault.SQL(lead, enable),
			fault.Do("If the connector has started before, it then stops until you run `outboxd recover`.")), nil
	}
	tables := c.Outboxes
	if !slices.Contains(tables, t) {
		tables = append(slices.Clip(tables), t)
	}
	create, err := c.PlanPublication(ctx, tables)
	return generated, fault.SQL(lead, create, enable), err
}

// BaseTypes maps each domain to its innermost base type and every other type to itself. It omits types that do not
// exist.
func (c *Conn) BaseTypes(ctx context.Context, oids []uint32) (map[uint32]uint32, error) {
	bases := make(map[uint32]uint32, len(oids))
	if !slices.ContainsFunc(oids, mayBeDomain) {
		for _, oid := range oids {
			bases[oid] = oid
		}
		return bases, nil
	}

	pairs, err := Collect[struct{ Type, Base uint32 }](ctx, c, `
		WITH RECURSIVE chain(typ, base, next) AS (
			SELECT oid, oid AS base, typbasetype FROM pg_type WHERE oid = ANY($1::oid[])
			UNION ALL
			SELECT c.typ, t.oid, t.typbasetype FROM chain c JOIN pg_type t ON t.oid = c.next
		) SELECT typ, base FROM chain WHERE next = 0`, oids)
	for _, p := range pairs {
		bases[p.Type] = p.Base
	}
	return bases, client.Wrap(err, "look up base types")
}

// mayBeDomain is false for the types that are compiled into the server, whose OIDs are below its FirstGenbkiObjectId.
func mayBeDomain(oid uint32) bool { return oid >= 10000 }

// Decoding has the fields of pgoutput.Config that come from the catalog.
type Decoding struct {
	BaseTypes  map[uint32]uint32
	NotNull    map[pgoutput.Column]bool
	HasUpdates bool
}

// DecodingInfo returns what a decoder needs but the stream does not include: the base types of the tables' columns, and
// which of them are NOT NULL.
func (c *Conn) DecodingInfo(ctx context.Context, tables []pgsql.Table) (info Decoding, err error) {
	type column struct {
		Schema, Table, Name string
		Type                uint32
		NotNull, HasUpdates bool
	}
	const query = `SELECT wanted.schema, wanted.name, a.attname::text, a.atttypid, a.attnotnull,
		       EXISTS (SELECT FROM pg_publication WHERE pubname = $3 AND pubupdate)
		FROM ` + namedTables + `
		JOIN pg_attribute a ON a.attrelid = c.oid
		WHERE a.attnum > 0 AND NOT a.attisdropped`
	schemas, names := unzip(tables)
	columns, err := Collect[column](ctx, c, query, schemas, names, c.Publication)
	if err != nil {
		return info, client.Wrap(err, "read the columns of the outbox tables")
	}

	info.NotNull = map[pgoutput.Column]bool{}
	var types []uint32
	for _, col := range columns {
		table := pgsql.Table{Schema: col.Schema, Name: col.Table}
		info.HasUpdates = col.HasUpdates
		info.NotNull[pgoutput.Column{Table: table, Name: col.Name}] = col.NotNull
		types = append(types, col.Type)
	}
	slices.Sort(types)
	info.BaseTypes, err = c.BaseTypes(ctx, slices.Compact(types))
	return info, err
}

// Column is a column, with the facts that show whether it can order the table's rows.
type Column struct {
	Name     string
	BaseType uint32 // the OID of its type or, for a domain, of the underlying type
	NotNull  bool
	KeyIndex int32 // position in the key, or -1
	// Numbered means that the column takes its values from a sequence that no session caches, so they are handed out in
	// order.
	Numbered bool
	// DefaultsToNow means that its default is the start of the transaction.
	DefaultsToNow bool
	WholeSeconds  bool // its precision is 0; meaningful only for a timestamp
}

// ColumnsAndKey returns all columns of a table, and those of its key in index order. The key is the primary key, or
// else a unique index on NOT NULL columns. It is empty if there is neither.
func (c *Conn) ColumnsAndKey(ctx context.Context, t pgsql.Table) (columns, key []Column, err error) {
	// The key's index: unique at all times, not partial, and on plain NOT NULL columns. The slice of indkey omits
	// INCLUDE columns.
	const keyIndex = `
		SELECT i.indkey, i.indnkeyatts
		FROM pg_index i
		WHERE i.indrelid = c.oid AND i.indisunique AND i.indimmediate AND i.indisvalid
		  AND i.indpred IS NULL AND i.indexprs IS NULL
		  AND NOT EXISTS (SELECT FROM pg_attribute x
		                  WHERE x.attrelid = c.oid AND NOT x.attnotnull
		                    AND x.attnum = ANY ((i.indkey::int2[])[0:i.indnkeyatts - 1]))
		ORDER BY i.indisprimary DESC, i.indexrelid
		LIMIT 1`
	// An identity or a nextval default, unless the column owns a sequence with a cache.
	const numbered = `(a.attidentity <> '' OR coalesce(pg_get_expr(d.adbin, d.adrelid) LIKE 'nextval(%', false))
		AND NOT EXISTS (SELECT FROM pg_depend o JOIN pg_sequence s ON s.seqrelid = o.objid AND s.seqcache > 1
		                WHERE o.classid = 'pg_class'::regclass AND o.refclassid = 'pg_class'::regclass
		                  AND (o.refobjid, o.refobjsubid) = (c.oid, a.attnum))`
	const defaultsToNow = `coalesce(pg_get_expr(d.adbin, d.adrelid)
		~* 'now[(][)]|current_timestamp|localtimestamp|transaction_timestamp', false)`
	const query = `
		SELECT a.attname,
		       coalesce(nullif(y.typbasetype, 0), y.oid),
		       a.attnotnull,
		       coalesce(array_position((k.indkey::int2[])[0:k.indnkeyatts - 1], a.attnum), 0) - 1,
		       ` + numbered + `,
		       ` + defaultsToNow + `,
		       a.atttypmod = 0
		FROM pg_class c
		JOIN pg_namespace n ON n.oid = c.relnamespace
		JOIN pg_attribute a ON a.attrelid = c.oid
		JOIN pg_type y ON y.oid = a.atttypid
		LEFT JOIN pg_attrdef d ON (d.adrelid, d.adnum) = (c.oid, a.attnum)
		LEFT JOIN LATERAL (` + keyIndex + `) k ON true
		WHERE n.nspname = $1 AND c.relname = $2 AND a.attnum > 0 AND NOT a.attisdropped
		ORDER BY a.attnum`
	columns, err = Collect[Column](ctx, c, query, t.Schema, t.Name)
	if err != nil {
		return nil, nil, client.Wrap(err, "read the key of %s", t)
	}

	key = slices.DeleteFunc(slices.Clone(columns), func(col Column) bool { return col.KeyIndex < 0 })
	slices.SortFunc(key, func(a, b Column) int { return cmp.Compare(a.KeyIndex, b.KeyIndex) })
	return columns, key, nil
}

// Sequence has a sequence's name, and the settings that decide whether it hands out its values in order.
type Sequence struct {
	Schema, Name     string
	Cache, Increment int64
}

// SequenceOf returns the sequence that a column's default uses or that it owns, or else the one that Hibernate would
// name after the table.
func (c *Conn) SequenceOf(ctx context.Context, t pgsql.Table, column string) (s Sequence, found bool, err error) {
	// The candidates, by preference: 1, what the default depends on; 2, what the column owns; 3, TABLE_seq.
	const query = `
		WITH col AS (
			SELECT a.attrelid, a.attnum, c.relnamespace
			FROM pg_attribute a
			JOIN pg_class c ON c.oid = a.attrelid
			JOIN pg_namespace n ON n.oid = c.relnamespace
			WHERE n.nspname = $1 AND c.relname = $2 AND a.attname = $3)
		SELECT sn.nspname, sc.relname, seqcache, seqincrement
		FROM pg_sequence JOIN (
			SELECT d.refobjid, 1 FROM col
			JOIN pg_attrdef a ON (a.adrelid, a.adnum) = (attrelid, attnum)
			JOIN pg_depend d ON d.classid = 'pg_attrdef'::regclass AND d.objid = a.oid
			  AND d.refclassid = 'pg_class'::regclass
			UNION ALL
			SELECT d.objid, 2 FROM col
			JOIN pg_depend d ON d.refclassid = 'pg_class'::regclass AND d.refobjid = attrelid AND d.refobjsubid = attnum
			WHERE d.classid = 'pg_class'::regclass
			UNION ALL
			SELECT s.oid, 3 FROM col
			JOIN pg_class s ON s.relnamespace = col.relnamespace AND s.relname = (lower($2::text) || '_seq')::name
		) candidate(oid, preference) ON candidate.oid = seqrelid
		JOIN pg_class sc ON sc.oid = seqrelid
		JOIN pg_namespace sn ON sn.oid = sc.relnamespace
		ORDER BY preference
		LIMIT 1`
	s, err = first[Sequence](ctx, c, query, t.Schema, t.Name, column)
	return s, s.Name != "", err
}
