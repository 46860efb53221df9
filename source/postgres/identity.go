package postgres

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/outboxd/outboxd/internal/snapshot"
	"github.com/outboxd/outboxd/source"
)

// tableOIDs maps each followed relation to the configured name that its rows are published under. A rename keeps
// the OID. A name has several entries while a replaced table is still in use.
type tableOIDs map[uint32]TableName

// String is the form in a position.
func (o tableOIDs) String() string {
	var fields []string
	for _, oid := range slices.Sorted(maps.Keys(o)) {
		fields = append(fields, tableField(o[oid], fmt.Sprint(oid)))
	}
	return strings.Join(fields, ",")
}

func parseOIDs(text string) (tableOIDs, error) {
	oids := tableOIDs{}
	for field := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == ',' }) {
		t, value, err := parseTableField(field)
		if err != nil {
			return nil, err
		}
		oid, err := strconv.ParseUint(value, 10, 32)
		if err != nil {
			return nil, fmt.Errorf("OID of table %s: %w", t, err)
		}
		oids[uint32(oid)] = t
	}
	return oids, nil
}

func (p place) followed() tableOIDs {
	oids, _ := parseOIDs(p.oids) // parsePlace has validated it
	return oids
}

// catalogTable is a configured table as the catalog has it now.
type catalogTable struct {
	configured, current TableName
	oid                 uint32
	version             string // changes with each DDL statement on the table or its schema
}

// findTables looks up the configured tables by name, else by the OID they had. It leaves out dropped tables.
func (s *Source) findTables(ctx context.Context, conn *pgx.Conn, known tableOIDs) ([]catalogTable, error) {
	var found []catalogTable
	for _, t := range s.tables {
		oids := slices.DeleteFunc(slices.Collect(maps.Keys(known)), func(oid uint32) bool { return known[oid] != t })
		rows, _ := conn.Query(ctx, `
			SELECT c.oid, n.nspname::text, c.relname::text, concat(c.xmin, '/', n.xmin) FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
			WHERE (n.nspname = $1 AND c.relname = $2 OR c.oid = ANY($3)) AND c.relkind IN ('r', 'p')
			ORDER BY n.nspname = $1 AND c.relname = $2 DESC, c.oid DESC LIMIT 1`, t.Schema, t.Name, oids)
		c := catalogTable{configured: t}
		if _, err := pgx.ForEachRow(rows, []any{&c.oid, &c.current.Schema, &c.current.Name, &c.version}, func() error { found = append(found, c); return nil }); err != nil {
			return nil, s.explain(fmt.Errorf("look up table %s: %w", t, err))
		}
	}
	return found, nil
}

// load parses a stored position, and gives renamed tables the names that they are configured by now.
func (s *Source) load(ctx context.Context, conn *pgx.Conn, from source.Position) (place, error) {
	at, err := stored(from)
	if err != nil {
		return at, err
	}
	_, fresh, gone := s.compare(at)
	if len(fresh) == 0 || len(gone) == 0 {
		return at, nil
	}
	found, err := s.part(fresh).findTables(ctx, conn, nil)
	if err != nil {
		return at, err
	}
	oids := at.followed()
	m, _ := parseMarks(at.marks) // stored has validated it
	for _, t := range found {
		// A position without OIDs identifies a table by its entry in the publication.
		var entry string
		err := conn.QueryRow(ctx, `SELECT coalesce(min(oid::text), 'none') FROM pg_publication_rel WHERE prpubid = $1 AND prrelid = $2`, at.publication, t.oid).Scan(&entry)
		if err != nil {
			return at, s.explain(fmt.Errorf("look up table %s in the publication: %w", t.current, err))
		}
		i := slices.IndexFunc(gone, func(old TableName) bool { return oids[t.oid] == old || shareEntry(m.tables[old], entry) })
		if i < 0 {
			continue
		}
		m.tables[t.current], oids[t.oid] = m.tables[gone[i]], t.current
		delete(m.tables, gone[i])
		for oid := range oids {
			if oids[oid] == gone[i] {
				oids[oid] = t.current
			}
		}
		renameInCursor(at.snapshot, gone[i], t.current)
		gone = slices.Delete(gone, i, i+1)
	}
	at.marks, at.oids = m.String(), oids.String()
	return at, nil
}

func renameInCursor(c *snapshot.Cursor, from, to TableName) {
	for i := 0; c != nil && i < len(c.Tables); i++ {
		if t := &c.Tables[i]; tableOf(*t) == from {
			t.Schema, t.Name = to.Schema, to.Name
		}
	}
}
