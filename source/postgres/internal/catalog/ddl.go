package catalog

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pglogrepl"

	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
)

// DDLTrace is evidence in the catalog of DDL that can keep rows out of the stream without any error. Say that a table
// is made unlogged, gets a row, and is made logged again: the row never reaches the WAL.
//
// A position stores the IDs of the traces that its last validation found, so a trace with another ID is from DDL since
// then.
type DDLTrace struct {
	ID     string // a letter for the kind of trace, followed by what identifies the occurrence
	Table  uint32 // the OID of the outbox table
	Gap    string // why rows may be missing; "" if the DDL was harmless
	Repair string // SQL to run, if rows are still being left out
	// ColumnsTraceID is set for a rewrite of the table after which a column was altered. It is the ID of another trace,
	// which is a hash of the table's columns; see columnsTraceID.
	ColumnsTraceID string
	// Refresh is like Repair, for a case in which the catalog cannot show whether rows are still being left out.
	// The operator runs it before accepting that rows may be missing.
	Refresh string `db:"-"`
}

// IsHarmless reports whether the DDL cannot have kept any row out of the stream.
func (t DDLTrace) IsHarmless() bool { return t.Gap == "" }

// StillHidesRows reports whether new rows are kept out of the stream until t.Repair is run.
func (t DDLTrace) StillHidesRows() bool { return t.Repair != "" }

// IsAmbiguous reports whether t is a rewrite that may be a harmless migration, because the table's columns have changed
// too. earlier has the IDs of the traces that the last validation found. Only the table's rows can settle the question.
func (t DDLTrace) IsAmbiguous(earlier map[string]bool) bool {
	return t.ColumnsTraceID != "" && !earlier[t.ColumnsTraceID]
}

// IsUnloggedOutbox reports whether t is that of an outbox table that is unlogged now, and not of one of its partitions.
func (t DDLTrace) IsUnloggedOutbox() bool { return t.ID == fmt.Sprint("u", t.Table) }

// InspectDDL returns the DDL traces of tables, and a validation that accepts them as they are now.
func (c *Conn) InspectDDL(ctx context.Context, publication uint32, tables []Table) (position.Validation, []DDLTrace, error) {
	names := position.TableOIDs{}
	oids := []uint32{} // not nil, which would be sent as NULL
	for _, t := range tables {
		names[t.OID] = t.Configured
		oids = append(oids, t.OID)
	}

	var (
		end      pglogrepl.LSN
		traces   []DDLTrace
		attached []attachedPartition
		args     = []any{publication, oids}
	)
	requests := []request{
		flushLSNRequest(&end), // first, so that the traces include all DDL before it
		{what: "check the outbox tables for DDL", sql: ddlTracesQuery(c.dialect()), args: args, read: intoSlice(&traces)},
	}
	if c.IsPostgres14() {
		const what = "check the outbox tables for attached partitions"
		requests = append(requests, request{what: what, sql: attachedPartitions, args: args, read: intoSlice(&attached)})
	}
	if err := c.run(ctx, requests...); err != nil {
		return position.Validation{}, nil, err
	}
	for _, p := range attached {
		traces = append(traces, p.trace())
	}

	ids := make([]string, len(traces))
	for i, t := range traces {
		ids[i] = t.ID
	}
	return position.Validation{OIDs: names.String(), DDL: strings.Join(ids, "."), Validated: end}, traces, nil
}

// partitionsOf is a FROM item with the partitions of table t at every level. Unlike pg_partition_tree it locks none of
// them, so it cannot deadlock with partition maintenance.
const partitionsOf = `LATERAL (
	WITH RECURSIVE level(inhrelid, inhparent) AS (
		SELECT t.oid, 0::oid
		UNION ALL
		SELECT i.inhrelid, i.inhparent
		FROM level
		JOIN pg_inherits i ON i.inhparent = level.inhrelid
		JOIN pg_class k ON k.oid = i.inhrelid AND k.relispartition)
	SELECT * FROM level WHERE inhparent <> 0) partitions`

// columnsTraceID is the ID of the trace of the columns of table t.outbox: a hash of their numbers and types.
const columnsTraceID = `(SELECT concat('c', t.outbox, 'x',
		to_hex(hashtext(string_agg(concat_ws(' ', attnum, atttypid, atttypmod), ',' ORDER BY attnum))))
	FROM pg_attribute WHERE attrelid = t.outbox AND attnum > 0)`

// ddlTracesQuery returns the query for the traces of tables $2 and their partitions in publication $1. Its columns are
// the fields of DDLTrace. The traces that need a repair come first.
//
// "age(xmin) BETWEEN 0 AND age(a.xmin)" means written together with row a or later.
func ddlTracesQuery(d dialect) string {
	// tree has the outbox tables (root) and their partitions. created is the transaction that created each, and listed
	// means that the publication names it.
	const tree = `
		SELECT c.oid, c.relkind, c.relpersistence, c.reltoastrelid, c.relnamespace, c.relispartition,
		       c.oid = ANY($2::oid[]) AS root,
		       format('%I.%I', n.nspname, c.relname) AS name,
		       a.xmin AS created,
		       EXISTS (SELECT FROM pg_publication_rel WHERE prpubid = $1 AND prrelid = c.oid) AS listed
		FROM pg_class c
		JOIN pg_namespace n ON n.oid = c.relnamespace
		JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum = -1
		WHERE c.oid = ANY($2::oid[] || ARRAY(SELECT inhrelid FROM unnest($2::oid[]) t(oid), ` + partitionsOf + `))`

	// outbox is the outbox table of t, a row of tree. It is looked up only for the few partitions that have a trace.
	const outbox = `CASE WHEN t.root THEN t.oid ELSE coalesce(pg_partition_root(t.oid)::oid, 0) END`

	// rewritten has the tables whose TOAST table is newer than they are, and which may thus have been unlogged for a
	// while. VACUUM FULL, CLUSTER, TRUNCATE and SET TABLESPACE keep the TOAST table. Listed tables are left out,
	// because the server refuses SET UNLOGGED on them.
	//
	// SET LOGGED creates a TOAST table (row a) and links it to the table (row d) in one transaction that changes no
	// column. unexplained is true for a rewrite that looks like that, unless the table became a partition only later.
	//
	// A harmless migration can look the same. ADD trace_id uuid DEFAULT gen_random_uuid() also creates a TOAST table,
	// and after ALTER trace_id DROP DEFAULT the column's catalog row no longer shows that it was added then.
	// altered_since is true in that case.
	const rewritten = `
		SELECT t.name, ` + outbox + ` AS outbox, t.reltoastrelid,
		       a.xmin = d.xmin
		         AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = t.oid AND xmin = a.xmin)
		         AND NOT EXISTS (SELECT FROM pg_inherits
		                         WHERE inhrelid = t.oid AND NOT t.root AND age(xmin) BETWEEN 0 AND age(a.xmin))
		         AS unexplained,
		       EXISTS (SELECT FROM pg_attribute
		               WHERE attrelid = t.oid AND attnum > 0 AND age(xmin) BETWEEN 0 AND age(a.xmin))
		         AS altered_since
		FROM tree t
		JOIN pg_attribute a ON a.attrelid = t.reltoastrelid AND a.attnum = -1
		JOIN pg_depend d ON d.classid = 'pg_class'::regclass AND d.objid = t.reltoastrelid AND d.deptype = 'i'
		WHERE NOT t.listed AND NOT a.xmin = t.created`

	// u: tables that are unlogged now.
	const unloggedTraces = `
		SELECT 'u' || oid, ` + outbox + `, format('table %s is unlogged', name), format('ALTER TABLE %s SET LOGGED', name), ''
		FROM tree t
		WHERE relkind = 'r' AND relpersistence = 'u'`

	// t: tables with a new TOAST table.
	const rewriteTraces = `
		SELECT 't' || reltoastrelid,
		       outbox,
		       CASE WHEN unexplained THEN format('table %s was rewritten, as by SET UNLOGGED and SET LOGGED', name)
		            ELSE '' END,
		       '',
		       CASE WHEN unexplained AND altered_since THEN ` + columnsTraceID + ` ELSE '' END
		FROM rewritten t`

	// c: the columns of the tables that can be rewritten in that way. Only if they have changed since the last
	// validation can a migration explain a rewrite.
	const columnTraces = `
		SELECT ` + columnsTraceID + `, outbox, '', '', ''
		FROM (SELECT oid AS outbox FROM tree WHERE root AND (relkind = 'p' OR NOT listed)) t`

	// s: tables that are published through their schema and were moved. SET SCHEMA updates the row in pg_depend.
	schemaTraces := `
		SELECT concat('s', d.xmin),
		       t.oid,
		       format('table %s was outside the published schema for a while', name),
		       '',
		       ''
		FROM tree t
		JOIN ` + d.schemas + ` p ON p.pnpubid = $1 AND p.pnnspid = t.relnamespace
		JOIN pg_depend d ON d.classid = 'pg_class'::regclass AND d.objid = t.oid
		  AND d.refclassid = 'pg_namespace'::regclass
		WHERE t.root AND NOT t.listed AND NOT d.xmin = t.created`

	// p: outbox tables that became partitions, and whose rows are now sent as their parent's.
	const partitionTraces = `
		SELECT 'p' || t.oid,
		       t.oid AS outbox,
		       format('table %s is a partition, and is published under the name of its parent', name),
		       format('ALTER TABLE %s DETACH PARTITION %s',
		              (pg_identify_object('pg_class'::regclass, i.inhparent, 0)).identity, name),
		       ''
		FROM tree t
		JOIN pg_inherits i ON i.inhrelid = t.oid
		JOIN pg_publication p ON p.oid = $1 AND p.pubviaroot
		WHERE t.root AND t.relispartition
		  AND EXISTS (SELECT FROM pg_get_publication_tables(p.pubname::text) g
		              JOIN pg_partition_ancestors(t.oid) a ON a.relid = g.relid
		              WHERE g.relid <> t.oid)`

	return `
		WITH tree AS (` + tree + `),
		rewritten AS (` + rewritten + `)` + unloggedTraces + `
		UNION ALL` + rewriteTraces + `
		UNION ALL` + columnTraces + `
		UNION ALL` + schemaTraces + `
		UNION ALL` + partitionTraces + `
		ORDER BY 4 DESC, 1`
}

// attachedPartitions finds the partitions of tables $2 that existed before the transaction that attached them.
const attachedPartitions = `
	SELECT concat('a', i.inhrelid, 'x', i.xmin),
	       format('%I.%I', n.nspname, c.relname),
	       p.pubname::text,
	       p.pubviaroot,
	       t.oid
	FROM unnest($2::oid[]) t(oid), ` + partitionsOf + `
	JOIN pg_inherits i USING (inhrelid)
	JOIN pg_class c ON c.oid = i.inhrelid
	JOIN pg_namespace n ON n.oid = c.relnamespace
	JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum = -1
	JOIN pg_publication p ON p.oid = $1
	WHERE NOT a.xmin = i.xmin
	ORDER BY 1`

// attachedPartition is a row of attachedPartitions.
type attachedPartition struct {
	ID, Name, Publication string
	ViaRoot               bool
	Table                 uint32
}

// trace returns the partition's trace on PostgreSQL 14. That version decides whether to publish a table at its first
// change in a session, and reconsiders only when a publication changes. It silently skips the rows of a table that was
// written to and then attached. The catalog does not show whether a table was written to, so every one is reported.
func (p attachedPartition) trace() DDLTrace {
	return DDLTrace{
		ID:    p.ID,
		Table: p.Table,
		Gap:   fmt.Sprintf("table %s was attached as a partition; PostgreSQL 14 skips its rows if it was written to before that (CREATE TABLE … PARTITION OF avoids this)", p.Name),
		// This changes nothing, but makes the server reconsider.
		Refresh: fmt.Sprintf("ALTER PUBLICATION %s SET (publish_via_partition_root = %t)", pgsql.Quote(p.Publication), p.ViaRoot),
	}
}
