package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/cmdline"
)

// validation is what the catalog last proved about the outbox tables. The server skips rows that are unlogged or
// not published without any sign in the stream, so only the catalog shows such a gap. It is zero in older positions.
type validation struct {
	oids      string        // see tableOIDs
	ddl       string        // ids of the ddlTraces that are accounted for, joined by dots
	validated pglogrepl.LSN // the end of the log at that time
}

// errConcurrentDDL voids a validation, which takes several queries.
var errConcurrentDDL = errors.New("an outbox table was altered while it was being validated")

// validateTables reports whether every insert since the validation in at is in the stream, and returns
// the new validation. target is what a fix passes to `checkpoint set --to`.
func (s *Source) validateTables(ctx context.Context, conn *pgx.Conn, at place, target string) (validation, *publicationState, error) {
	tables, err := s.findTables(ctx, conn, at.followed())
	if err != nil {
		return validation{}, nil, err
	}
	v, p, result := s.findGap(ctx, conn, at, tables, target)
	if fault.As(result) != nil { // the DDL may have committed between two queries, and the fix must be for all of it
		v, p, result = s.findGap(ctx, conn, at, tables, target)
	}
	switch again, err := s.findTables(ctx, conn, at.followed()); {
	case err != nil:
		return v, nil, err
	case !slices.Equal(tables, again):
		return v, nil, errConcurrentDDL
	case result == nil && len(tables) < len(s.tables): // nothing can be inserted until it is recreated
		return v, nil, fault.Config(fault.CodeTableMissing, "recreate the table, or remove it from OUTBOXD_TABLES and restart", nil, "one of the outbox tables %v was dropped", s.tables)
	}
	return v, p, result
}

func (s *Source) findGap(ctx context.Context, conn *pgx.Conn, at place, tables []catalogTable, target string) (validation, *publicationState, error) {
	v, traces, err := s.inspect(ctx, conn, at.publication, tables)
	if err != nil {
		return v, nil, err
	}
	saved, _ := parseMarks(at.marks) // parsePlace has validated it
	now, then := s.part(nil), marks{row: saved.row, tables: map[TableName]string{}}
	for _, t := range tables {
		now.tables = append(now.tables, t.current)
		if mark, ok := saved.tables[t.configured]; ok {
			then.tables[t.current] = mark
		}
	}
	p, err := now.publication(ctx, conn)
	if err != nil {
		return v, nil, err
	}
	if p == nil || p.oid != at.publication {
		return v, nil, s.publicationMissing(ctx, conn, at, p != nil)
	}
	for _, t := range traces {
		if t.Repair != "" || t.Gap != "" && at.validated != 0 && !slices.Contains(strings.Split(at.ddl, "."), t.ID) {
			return v, nil, gap(at, target, cmp.Or(t.Repair, t.refresh), t.Gap)
		}
	}
	if lack := now.lacks(p); lack != "" {
		return v, nil, gap(at, target, now.mend(p), fmt.Sprintf("publication %q carries no %s", s.cfg.Publication, lack))
	}
	if changed := then.changed(p.marks); changed != "" {
		return v, nil, gap(at, target, "", fmt.Sprintf("publication %q was altered since the checkpoint: %s", s.cfg.Publication, changed))
	}
	return v, p, nil
}

// gap reports rows that the server may have left out of the stream. repair is SQL that ends the cause, or "".
func gap(at place, target, repair, cause string) error {
	since := at.lsn
	if at.validated != 0 {
		since = at.validated
	}
	if repair != "" {
		repair += "; then "
	}
	return fault.Position(fault.CodePublicationLost,
		fmt.Sprintf("%s`outboxd checkpoint set --to %s` accepts the gap and keeps the position. Start outboxd, and insert again the rows that `outboxd verify` lists as missing", repair, target), nil,
		"%s; rows committed after LSN %s, the last validated position, may be missing from Kafka", cause, since)
}

// ddlTrace is what DDL left in the catalog.
type ddlTrace struct {
	ID     string
	Gap    string // why rows may be missing; "" if the DDL was harmless
	Repair string // SQL, if rows are still being left out

	refresh string // SQL to run before accepting the gap, where the catalog cannot show that rows are still being left out
}

// partitionsOf is a FROM item with the partitions of table t at every level. Unlike pg_partition_tree
// it locks none of them, so it cannot deadlock with partition maintenance.
const partitionsOf = `LATERAL (
	WITH RECURSIVE level(inhrelid, inhparent) AS (
		SELECT t.oid, 0::oid
		UNION ALL
		SELECT i.inhrelid, i.inhparent FROM level JOIN pg_inherits i ON i.inhparent = level.inhrelid JOIN pg_class k ON k.oid = i.inhrelid AND k.relispartition)
	SELECT * FROM level WHERE inhparent <> 0) partitions`

// ddlTraces returns the query that finds, for tables $2 and their partitions in publication $1:
//
//   - Unlogged tables.
//   - Tables that were unlogged for a while. SET LOGGED creates a TOAST table and links it in one transaction
//     that changes no column. VACUUM FULL, CLUSTER, TRUNCATE and SET TABLESPACE keep the TOAST table. The server
//     refuses SET UNLOGGED on a table that a publication lists.
//   - Tables published through their schema that were moved: SET SCHEMA updates the row in pg_depend.
//   - Tables that became partitions, and whose rows are now sent as their parent's.
//
// The catalog row of a system column (attnum -1) is as old as its table.
func ddlTraces(catalog publicationCatalog) string {
	return `
	WITH tree AS (
		SELECT c.oid, c.relkind, c.relpersistence, c.reltoastrelid, c.relnamespace, c.oid = ANY($2::oid[]) AS root, format('%I.%I', n.nspname, c.relname) AS name,
		       a.xmin AS created, EXISTS (SELECT FROM pg_publication_rel WHERE prpubid = $1 AND prrelid = c.oid) AS listed
		FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum = -1
		WHERE c.oid = ANY($2::oid[] || ARRAY(SELECT inhrelid FROM unnest($2::oid[]) t(oid), ` + partitionsOf + `)))
	SELECT 'u' || oid, format('table %s is unlogged', name), format('ALTER TABLE %s SET LOGGED', name) FROM tree WHERE relkind = 'r' AND relpersistence = 'u'
	UNION ALL
	SELECT 't' || t.reltoastrelid, CASE WHEN a.xmin = d.xmin
			AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = t.oid AND xmin = a.xmin)
			AND NOT EXISTS (SELECT FROM pg_inherits WHERE inhrelid = t.oid AND NOT t.root AND age(xmin) BETWEEN 0 AND age(a.xmin))
		THEN format('table %s was rewritten, as by SET UNLOGGED and SET LOGGED', name) ELSE '' END, ''
	FROM tree t JOIN pg_attribute a ON a.attrelid = t.reltoastrelid AND a.attnum = -1
	JOIN pg_depend d ON d.classid = 'pg_class'::regclass AND d.objid = t.reltoastrelid AND d.deptype = 'i'
	WHERE NOT t.listed AND NOT a.xmin = t.created
	UNION ALL
	SELECT concat('s', d.xmin), format('table %s was outside the published schema for a while', name), ''
	FROM tree t JOIN ` + catalog.schemas + ` p ON p.pnpubid = $1 AND p.pnnspid = t.relnamespace
	JOIN pg_depend d ON d.classid = 'pg_class'::regclass AND d.objid = t.oid AND d.refclassid = 'pg_namespace'::regclass
	WHERE t.root AND NOT t.listed AND NOT d.xmin = t.created
	UNION ALL
	SELECT 'p' || t.oid, format('table %s is a partition, and is published under the name of its parent', name),
	       format('ALTER TABLE %s DETACH PARTITION %s', (pg_identify_object('pg_class'::regclass, i.inhparent, 0)).identity, name)
	FROM tree t JOIN pg_inherits i ON i.inhrelid = t.oid JOIN pg_publication p ON p.oid = $1 AND p.pubviaroot
	WHERE t.root AND EXISTS (SELECT FROM pg_get_publication_tables(p.pubname::text) g JOIN pg_partition_ancestors(t.oid) a ON a.relid = g.relid WHERE g.relid <> t.oid)
	ORDER BY 3 DESC, 1`
}

// inspect returns the validation that accepts tables as they are now, and the traces it covers.
func (s *Source) inspect(ctx context.Context, conn *pgx.Conn, publication uint32, tables []catalogTable) (validation, []ddlTrace, error) {
	var end int64
	if err := conn.QueryRow(ctx, `SELECT pg_current_wal_flush_lsn() - '0/0'`).Scan(&end); err != nil {
		return validation{}, nil, s.explain(fmt.Errorf("read the end of the log: %w", err))
	}
	oids, list := tableOIDs{}, []uint32{}
	for _, t := range tables {
		oids[t.oid], list = t.configured, append(list, t.oid)
	}
	rows, _ := conn.Query(ctx, ddlTraces(catalogOf(conn)), publication, list) // CollectRows returns the error
	traces, err := pgx.CollectRows(rows, pgx.RowToStructByPos[ddlTrace])
	if err != nil {
		return validation{}, nil, s.explain(fmt.Errorf("check the outbox tables for DDL: %w", err))
	}
	attached, err := attachTraces(ctx, conn, publication, list)
	if err != nil {
		return validation{}, nil, s.explain(fmt.Errorf("check the outbox tables for attached partitions: %w", err))
	}
	traces = append(traces, attached...)
	ids := make([]string, len(traces))
	for i, t := range traces {
		ids[i] = t.ID
	}
	return validation{oids.String(), strings.Join(ids, "."), pglogrepl.LSN(end)}, traces, nil
}

// baseline is the validation of a new position.
func (s *Source) baseline(ctx context.Context, conn *pgx.Conn, publication uint32) (validation, error) {
	tables, err := s.findTables(ctx, conn, nil)
	if err != nil {
		return validation{}, err
	}
	v, _, err := s.inspect(ctx, conn, publication, tables)
	return v, err
}

// publicationMissing explains why the configured publication is not the one in at.
func (s *Source) publicationMissing(ctx context.Context, conn *pgx.Conn, at place, nameExists bool) error {
	var name, version string
	err := conn.QueryRow(ctx, `SELECT pubname::text, xmin::text FROM pg_publication WHERE oid = $1`, at.publication).Scan(&name, &version)
	saved, _ := parseMarks(at.marks) // parsePlace has validated it
	switch {
	case err == nil && (version == saved.row || saved.row == ""):
		return fault.Config(fault.CodeConfig, "set OUTBOXD_POSTGRES_PUBLICATION="+cmdline.ShellQuote(name), nil,
			"the checkpoint belongs to publication %q, but the settings name %q; nothing is lost", name, s.cfg.Publication)
	case err == nil:
		return fault.Position(fault.CodePublicationLost, fmt.Sprintf("if the setting is wrong, set OUTBOXD_POSTGRES_PUBLICATION=%s. If the publication was renamed, %s", cmdline.ShellQuote(name), s.anewAt(at)), nil,
			"the checkpoint's publication was altered and is called %q, but the settings name %q", name, s.cfg.Publication)
	case !errors.Is(err, pgx.ErrNoRows):
		return s.explain(fmt.Errorf("look up the checkpoint's publication: %w", err))
	case nameExists:
		return fault.Position(fault.CodePublicationLost, s.anewAt(at), nil,
			"publication %q was dropped and made anew since the checkpoint: rows committed without it are not in the stream", s.cfg.Publication)
	case at.publication == 0: // a position given as an LSN
		return fault.Position(fault.CodePublicationLost, "check OUTBOXD_POSTGRES_PUBLICATION. If it is correct, "+s.anewAt(at), nil, "publication %q does not exist", s.cfg.Publication)
	}
	return fault.Position(fault.CodePublicationLost, s.anewAt(at), nil, "publication %q is gone: its slot can't decode without it", s.cfg.Publication)
}
