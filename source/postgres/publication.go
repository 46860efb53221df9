package postgres

import (
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
)

// marks tell a publication that was altered, and altered back, from one that
// was left alone: rows committed in between are not in the stream, and the
// server says nothing of them.
type marks struct {
	row    string               // which version of the publication's row it is (xmin): ALTER … SET makes a new one
	tables map[TableName]string // which entries carry the table: ADD and SET TABLE make new ones
}

// String is the form in a position; "" for none.
func (m marks) String() string {
	if m.row == "" {
		return ""
	}
	text := m.row
	for _, t := range slices.SortedFunc(maps.Keys(m.tables), func(a, b TableName) int { return strings.Compare(a.String(), b.String()) }) {
		text += "," + tableField(t, m.tables[t])
	}
	return text
}

// tableField is a table and a value, as a position lists them.
func tableField(t TableName, value string) string {
	schema := strings.ReplaceAll(url.QueryEscape(t.Schema), ".", "%2E") // the first dot ends it
	return schema + "." + url.QueryEscape(t.Name) + ":" + value
}

func parseTableField(field string) (t TableName, value string, err error) {
	name, value, hasValue := strings.Cut(field, ":")
	schema, table, dotted := strings.Cut(name, ".")
	if t.Schema, err = url.QueryUnescape(schema); err == nil {
		t.Name, err = url.QueryUnescape(table)
	}
	if err != nil || !hasValue || !dotted {
		return t, "", fmt.Errorf("malformed table entry %q", field)
	}
	return t, value, nil
}

func parseMarks(text string) (marks, error) {
	if text == "" {
		return marks{}, nil
	}
	fields := strings.Split(text, ",")
	m := marks{row: fields[0], tables: make(map[TableName]string)}
	for _, f := range fields[1:] {
		t, mark, err := parseTableField(f)
		if err != nil {
			return marks{}, err
		}
		m.tables[t] = mark
	}
	return m, nil
}

// readMarks reads them for the outbox tables that p carries, and which of these are partitioned.
func (s *Source) readMarks(ctx context.Context, conn *pgx.Conn, p *publicationState) error {
	p.marks.tables = make(map[TableName]string, len(s.tables))
	if err := conn.QueryRow(ctx, `SELECT xmin::text FROM pg_publication WHERE oid = $1`, p.oid).Scan(&p.marks.row); err != nil {
		return fmt.Errorf("read its row: %w", err)
	}
	schemas, names := split(s.tables)
	catalog := catalogOf(conn)
	rows, err := conn.Query(ctx, `
		SELECT n.nspname::text, c.relname::text, concat_ws('+', string_agg(r.oid::text, '+' ORDER BY r.oid),
		         (SELECT string_agg(s.oid::text, '+') FROM `+catalog.schemas+` s WHERE s.pnpubid = $1 AND s.pnnspid = c.relnamespace)),
		       coalesce(bool_or(`+catalog.hasFilter+`), false), c.relkind = 'p'
		FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		LEFT JOIN pg_publication_rel r ON r.prpubid = $1 AND (r.prrelid = c.oid OR r.prrelid IN (SELECT relid FROM pg_partition_ancestors(c.oid)))
		WHERE (n.nspname, c.relname) IN (SELECT * FROM unnest($2::text[], $3::text[]))
		GROUP BY n.nspname, c.oid, c.relname, c.relnamespace, c.relkind ORDER BY 1, 2`, p.oid, schemas, names)
	type carried struct {
		Schema, Name, Mark    string
		Filtered, Partitioned bool
	}
	var all []carried
	if err == nil {
		all, err = pgx.CollectRows(rows, pgx.RowToStructByPos[carried])
	}
	if err != nil {
		return fmt.Errorf("read its tables: %w", err)
	}
	for _, c := range all {
		t := TableName{c.Schema, c.Name}
		p.marks.tables[t] = c.Mark
		if c.Filtered {
			p.filtered = append(p.filtered, t)
		}
		if c.Partitioned {
			p.parted = append(p.parted, t)
		}
	}
	for _, t := range s.tables {
		if _, there := p.marks.tables[t]; !there {
			return fmt.Errorf("table %s is gone", t)
		}
	}
	return nil
}

// shareEntry reports whether two marks have a catalog entry in common, which then published the table throughout.
func shareEntry(a, b string) bool {
	return slices.ContainsFunc(strings.Split(a, "+"), func(entry string) bool { return slices.Contains(strings.Split(b, "+"), entry) })
}

// changed says what differs from m; a table that m does not know is a new one of ours.
func (m marks) changed(now marks) string {
	if m.row == "" { // a place of an earlier version, which had none
		return ""
	}
	for t, mark := range m.tables {
		if is, ours := now.tables[t]; ours && !shareEntry(is, mark) {
			return fmt.Sprintf("table %s was replaced, taken out and put back, or given a row filter or a column list", t)
		}
	}
	if m.row != now.row {
		return "what it publishes, or its owner, was set anew"
	}
	return ""
}

// mend is the statement that gives p what it lacks.
func (s *Source) mend(p *publicationState) string {
	if len(p.parted) > 0 {
		return fmt.Sprintf("ALTER PUBLICATION %s SET (publish_via_partition_root = true)", quote(s.cfg.Publication))
	}
	if !p.inserts {
		return fmt.Sprintf("ALTER PUBLICATION %s SET (publish = 'insert%s')", quote(s.cfg.Publication), p.others)
	}
	var lacking []string
	for _, t := range s.tables {
		if !slices.Contains(p.tables, t) {
			lacking = append(lacking, t.String())
		}
	}
	return fmt.Sprintf("ALTER PUBLICATION %s ADD TABLE ONLY %s", quote(s.cfg.Publication), strings.Join(lacking, ", ONLY "))
}
