package mysql

import (
	"net/url"
	"slices"
	"strings"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
)

// The binlog identifies a table only by its name, so the decoder tracks renames:
//
//   - A table with a configured name is always an outbox.
//   - If a statement renames an outbox and leaves the old name unused, the new name becomes an alias. Rows written to it
//     are published as rows of the configured table. An atomic swap (gh-ost, pt-osc) creates no alias.
//   - When a table takes the configured name again, the aliases end, except those that the application has written to.
//
// Aliases are part of the position, so they survive a restart.

// Alias is another name under which the binlog has rows of a configured table.
type Alias struct {
	name, configured TableName
	written          bool
}

// encodeAliases returns "configured:name[:w]" for each alias, separated by commas.
func encodeAliases(aliases []Alias) string {
	entries := make([]string, len(aliases))
	for i, a := range aliases {
		entries[i] = encodeName(a.configured) + ":" + encodeName(a.name)
		if a.written {
			entries[i] += ":w"
		}
	}
	return strings.Join(entries, ",")
}

func encodeName(t TableName) string {
	return strings.ReplaceAll(url.QueryEscape(t.Schema), ".", "%2E") + "." + url.QueryEscape(t.Name)
}

// decodeName returns zero for malformed text.
func decodeName(text string) TableName {
	schema, name, _ := strings.Cut(text, ".")
	schema, _ = url.QueryUnescape(schema)
	name, _ = url.QueryUnescape(name)
	if schema == "" || name == "" {
		return TableName{}
	}
	return TableName{schema, name}
}

// aliases returns the well-formed aliases of the position, oldest first.
func (p Position) aliases() []Alias {
	var aliases []Alias
	for entry := range strings.SplitSeq(p.renamed, ",") {
		configured, name, _ := strings.Cut(entry, ":")
		name, written := strings.CutSuffix(name, ":w")
		if a := (Alias{decodeName(name), decodeName(configured), written}); a.name.Name != "" && a.configured.Name != "" {
			aliases = append(aliases, a)
		}
	}
	return aliases
}

// ForAnyTables returns the position in a form that applies to whatever OUTBOXD_TABLES lists.
func (p Position) ForAnyTables() Position {
	p.tables = ""
	return p
}

func (o *outbox) isAlias() bool { return o.aliasOf != TableName{} }

// configured returns the name that the table's rows are published under.
func (o *outbox) configured() TableName {
	if o.isAlias() {
		return o.aliasOf
	}
	return o.TableName
}

func (d *Decoder) follows(t TableName) bool {
	return slices.ContainsFunc(d.outboxes, func(o outbox) bool { return o.TableName == t })
}

func (d *Decoder) restoreAliases() {
	for _, a := range d.at.aliases() {
		if d.follows(a.configured) && !d.follows(a.name) {
			d.outboxes = append(d.outboxes, outbox{TableName: a.name, aliasOf: a.configured, written: a.written})
		}
	}
	d.recordAliases()
	d.at.renamed = d.renamed
}

// recordAliases prepares the aliases for the position after the current transaction.
func (d *Decoder) recordAliases() {
	var aliases []Alias
	for _, o := range d.outboxes {
		if o.isAlias() {
			aliases = append(aliases, Alias{o.TableName, o.aliasOf, o.written})
		}
	}
	d.renamed = encodeAliases(aliases)
}

// markWritten records that the application inserts events into o, if it is an alias.
func (d *Decoder) markWritten(o *outbox) {
	if o.isAlias() && !o.written {
		o.written = true
		d.recordAliases()
	}
}

// applyDDL updates the outbox tables' names and cached columns.
func (d *Decoder) applyDDL(c *DDL) error {
	for i := range d.outboxes {
		if o := &d.outboxes[i]; slices.Contains(c.altered, o.TableName) {
			o.history.altered = true
			if c.ChangesColumns || c.modified != nil {
				o.known, o.history = nil, TableHistory{altered: true}
			}
			if c.ImportsRows && !d.passing {
				d.log.Warn("a partition or tablespace was moved into an outbox table; any rows it contained are not published", zap.Stringer("table", o.TableName),
					zap.String("file", d.file), zap.Uint64("position", d.pos), zap.String("fix", "if it was not empty, run `outboxd verify` and insert the missing events again"))
			}
		}
	}
	switch {
	case d.passing: // the position's aliases already reflect it
		return nil
	case d.follows(c.view):
		return d.replacedByView(c.view, c.viewBase)
	case c.moves != nil || c.droppedSchema != "":
		return d.applyMoves(c)
	}
	return nil
}

func (d *Decoder) applyMoves(c *DDL) error {
	var moved []outbox
	for i := range d.outboxes {
		o := &d.outboxes[i]
		to, filled := c.destination(o.TableName), c.Occupies(o.TableName)
		if to == o.TableName && (!filled || c.ifNotExists) {
			continue
		}
		if d.renames != nil {
			d.renames[to] = o.configured()
		}
		if !filled && to != (TableName{}) {
			moved = append(moved, outbox{TableName: to, aliasOf: o.configured(), known: o.known, history: TableHistory{altered: true}})
		}
		*o = outbox{TableName: o.TableName, aliasOf: o.aliasOf, written: o.written && filled && to != o.aliasOf, history: TableHistory{altered: true}}
	}
	d.outboxes = slices.DeleteFunc(d.outboxes, func(o outbox) bool {
		ends := o.isAlias() && !o.written && c.Occupies(o.aliasOf)
		if ends && c.destination(o.TableName) == o.TableName {
			d.log.Warn("a table has the configured name again; inserts under the other name are no longer published", zap.Stringer("table", o.aliasOf),
				zap.Stringer("other_name", o.TableName), zap.String("fix", "if the application writes events to both, list both in OUTBOXD_TABLES"))
		}
		return ends
	})
	for _, o := range moved {
		d.outboxes = slices.DeleteFunc(d.outboxes, func(old outbox) bool { return old.isAlias() && old.TableName == o.TableName })
		if !d.follows(o.TableName) {
			d.outboxes = append(d.outboxes, o)
			d.log.Warn("an outbox table was renamed; its rows are still published", zap.Stringer("table", o.aliasOf), zap.Stringer("new_name", o.TableName),
				zap.String("fix", "if the rename is permanent, before the next restart "+FixUseNewName(d.connector)))
		}
	}
	d.recordAliases()
	return d.checkLogged(moved)
}

// FixUseNewName is the fix for a renamed table. The default connector name, and with it the checkpoint, depends on the table name.
func FixUseNewName(connector string) string {
	return "grant SELECT on that table, put its name in OUTBOXD_TABLES and set OUTBOXD_NAME=" + connector + " to keep the checkpoint"
}

// checkLogged stops at a rename into a database that the server filters out of the binlog.
func (d *Decoder) checkLogged(moved []outbox) error {
	for _, o := range moved {
		if o.Schema == o.aliasOf.Schema || d.catalog == nil {
			continue
		}
		logged, err := d.catalog.isLogged(o.TableName)
		if err != nil {
			return err
		}
		if !logged {
			d.lost = fault.Position(fault.CodePositionLost, "Move the table back, find the missing events with `outboxd verify` and insert them again. Then continue with ", nil,
				"%s was renamed to %s at %s:%d, and binlog_do_db or binlog_ignore_db excludes that database: rows inserted there cannot be published", o.aliasOf, o.TableName, d.file, d.pos)
		}
	}
	return nil
}

// replacedByView handles a view that takes an outbox table's name. Inserts through it are logged for its base table,
// so the stream continues only if that table is followed.
func (d *Decoder) replacedByView(view, base TableName) error {
	for i := range d.outboxes {
		o := &d.outboxes[i]
		o.written = o.written || o.isAlias() && o.TableName == base
	}
	if d.follows(base) || d.renames != nil {
		d.recordAliases()
		return nil
	}
	return fault.Position(fault.CodeTableUnusable, "Nothing is lost. Find the view's base table, "+FixUseNewName(d.connector)+". Then run "+SetCommand(string(d.afterTransaction().ForAnyTables().Encode())), nil,
		"%s was replaced by a view at %s:%d, and the binlog has inserts only under the name of the base table", view, d.file, d.pos)
}
