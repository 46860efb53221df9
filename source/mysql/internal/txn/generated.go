package txn

import (
	"slices"
	"strings"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/amend"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// generatedColumns says which columns of a table are computed from which.
//
// MariaDB 11.8.9 omits generated columns from both images of an update (MDEV-40057), so they look unchanged. The binlog
// does not say which columns are generated, so that comes from the catalog.
type generatedColumns struct {
	inCatalog []amend.Generated
	payload   int   // -1 if there is none
	published []int // the columns

	omitted []amend.Generated // scratch space for omittedFrom
}

// findGenerated sets t.generated, if the server is MariaDB.
func (d *Decoder) findGenerated(t *table) error {
	if t.generated != nil || !d.tables.server.MariaDB || d.Lookup.Generated == nil {
		return nil
	}
	expressions, err := d.Lookup.Generated(sqltext.TableName(t.Table.TableName))
	if err != nil {
		return err
	}

	roles := d.tx.editor.Columns(t.Table)
	g := &generatedColumns{payload: t.Table.Column(roles.Payload)}
	for i, c := range t.Table.Columns {
		if slices.Contains(roles.Published, c.Name) {
			g.published = append(g.published, i)
		}
		if _, isGenerated := expressions[c.Name]; isGenerated {
			g.inCatalog = append(g.inCatalog, amend.Generated{Column: i, From: appendSources(nil, t.Table, expressions, c.Name)})
		}
	}
	t.generated = g
	return nil
}

// appendSources appends the columns that a column's expression refers to, also through other generated columns.
func appendSources(sources []int, t *source.Table, expressions map[string]string, column string) []int {
	for _, name := range sqltext.Operands(expressions[column]) {
		i := slices.IndexFunc(t.Columns, func(c source.Column) bool { return strings.EqualFold(c.Name, name) })
		if i >= 0 && !slices.Contains(sources, i) {
			sources = appendSources(append(sources, i), t, expressions, t.Columns[i].Name)
		}
	}
	return sources
}

// omittedFrom returns amend.Update.Generated for an update whose first image is before.
//
// The catalog may no longer show that a column was generated, if the table has changed since. But an image that has the
// payload omits no other column, unless that is a BLOB and binlog_row_image is NOBLOB. Such a column is taken to be
// computed from the published ones.
func (g *generatedColumns) omittedFrom(t *table, before []source.Value) []amend.Generated {
	g.omitted = append(g.omitted[:0], g.inCatalog...)
	if g.payload < 0 || before[g.payload].State == source.Absent {
		return g.omitted
	}
	for _, i := range g.published {
		isKnown := slices.ContainsFunc(g.inCatalog, func(c amend.Generated) bool { return c.Column == i })
		mayBeNoBlob := isBlob(&t.Columns[i]) && !isBlob(&t.Columns[g.payload])
		if before[i].State == source.Absent && !isKnown && !mayBeNoBlob {
			g.omitted = append(g.omitted, amend.Generated{Column: i, From: g.published})
		}
	}
	return g.omitted
}

func isBlob(c *binlog.Column) bool {
	return c.Type == binlog.TypeBlob || c.Type == binlog.TypeBlobCompressed || c.Type == binlog.TypeGeometry
}
