package mysql

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/outboxd/outboxd/fault"
)

// tableMap describes the table that the next rows are of. Another table costs a comparison.
//
// Columns that the log does not name may be renamed without a trace in it (sql_log_bin=0), but for another id, which a table also gets
// when the server opens it anew. So they are asked for again. Where the answer can't be true of this row, it is of a later change.
func (d *decoder) tableMap(e event) error {
	id, schema, name, rest, err := tableName(e.body)
	if err != nil {
		return err
	}
	for i := range d.outboxes {
		o := &d.outboxes[i]
		if o.Name != string(name) || o.Schema != string(schema) || !d.collects() {
			continue
		}
		if d.tx == nil {
			return errOutside
		}
		if d.renames != nil { // a scan for renames decodes no rows
			d.markWritten(o)
			return nil
		}
		same := o.known != nil && bytes.Equal(o.known.raw, rest.b)
		if !same || o.known.id != 0 && o.known.id != id {
			t, err := d.learn(o, e, same)
			if err != nil {
				return err
			}
			if t.raw = bytes.Clone(rest.b); t.id != 0 {
				t.id = id
			}
			o.known = t
		}
		d.tables[id], d.mapped, o.presence.mapped = o.known, o.known, true
		return nil
	}
	delete(d.tables, id)
	return nil
}

// learn describes the table of a table map. same means that o.known was learned from an identical one.
func (d *decoder) learn(o *outbox, e event, same bool) (*table, error) {
	m, err := parseTableMap(e.body)
	if err != nil {
		return nil, fmt.Errorf("table %s: %w", o.TableName, err)
	}
	m.mariadb, m.schema, m.table = d.server.mariadb, o.configured().Schema, o.configured().Name
	// MariaDB has no event offsets inside a transaction, so a history starts where the transaction does.
	if from := (logPlace{d.began.file, d.began.pos}); !from.before(o.history.at) {
		o.history = tableHistory{at: from, name: o.TableName, altered: o.history.altered}
	}
	t := &table{}
	if m.names == nil {
		t, err = d.fromCatalog(o, m, time.Unix(int64(e.seconds), 0))
	} else if t.Table, t.columns, err = m.shape(d.collation); err == nil {
		err = d.uncover(o, t)
	}
	switch {
	case !fault.Is(err, fault.CodeSchemaUnknown):
		return t, err
	case same && o.known.unreadable == nil:
		return o.known, nil
	}
	return d.fromTemplate(o, m, fault.As(err))
}

// fromCatalog describes a table map without column names by the table's current definition.
func (d *decoder) fromCatalog(o *outbox, m *tableMap, written time.Time) (*table, error) {
	described, err := d.currentColumns(o, written)
	if err != nil {
		return nil, err
	}
	t, err := d.shapeWith(m, described, o.history.altered)
	if err == nil {
		err = m.checkModified(t, o.history.modified, d.collation)
	}
	if errors.As(err, new(mismatch)) {
		return nil, schemaUnknown(o.history.name, "it was changed since: "+err.Error())
	}
	return t, err
}

func (d *decoder) shapeWith(m *tableMap, described []describedColumn, altered bool) (t *table, err error) {
	t = &table{id: m.id}
	t.Table, t.columns, err = m.shapeFrom(m.withLoggedHashes(described, altered), d.charset)
	return t, err
}

// currentColumns reads the table's columns under the name it has now, and verifies that no logged statement has changed them.
func (d *decoder) currentColumns(o *outbox, written time.Time) ([]describedColumn, error) {
	for {
		before := o.history
		if before.altered {
			written = time.Time{}
		}
		described, failed := d.describeAs(o, before.name, written)
		if failed != nil && !fault.Is(failed, fault.CodeSchemaUnknown) {
			return nil, failed
		}
		after, err := d.trace(before)
		if err != nil {
			return nil, err
		}
		o.history = after
		if after.renames == before.renames && (failed == nil || after.altered == before.altered) {
			return described, failed
		}
	}
}

// describeAs reads the columns of o under one of its names. Table privileges do not follow a rename.
func (d *decoder) describeAs(o *outbox, name TableName, written time.Time) ([]describedColumn, error) {
	described, err := d.describe(name, written)
	if name != o.configured() && fault.Is(err, fault.CodeGrantMissing) {
		return nil, schemaUnknown(name, "it is the renamed outbox table, and the user has no SELECT privilege on it")
	}
	return described, err
}

// uncover asks for what the log does not tell beside the names: the types that MariaDB logs as BINARY or without their length, and without
// which nothing can be read, and the forms of numbers, which a table that is gone or changed has taken with it.
func (d *decoder) uncover(o *outbox, t *table) error {
	key := o.TableName
	veiled := func(c column) bool { return c.old() || d.server.mariadb && c.hidden() }
	types := slices.ContainsFunc(t.columns, veiled)
	if !types && !slices.ContainsFunc(t.columns, func(c column) bool { return c.formed() }) {
		return nil
	}
	described, err := d.describeAs(o, key, time.Time{})
	if fault.Is(err, fault.CodeSchemaUnknown) && o.isAlias() {
		described, err = d.describe(o.aliasOf, time.Time{})
	}
	if fault.Is(err, fault.CodeSchemaUnknown) && types {
		described, err = d.currentColumns(o, time.Time{})
	}
	if f := fault.As(err); f != nil && f.Code == fault.CodeSchemaUnknown && !types {
		return nil
	}
	if err != nil {
		return err
	}
	for i := range t.columns {
		c, name := &t.columns[i], t.Columns[i].Name
		at := slices.IndexFunc(described, func(c describedColumn) bool { return c.name == name })
		switch {
		case veiled(*c) && at < 0:
			return schemaUnknown(key, fmt.Sprintf("column %q, whose type the log does not tell whole, is no longer there", name))
		case c.old():
			if !c.oldAs(described[at]) {
				return schemaUnknown(key, fmt.Sprintf("column %q was a %s of MariaDB's old format, and is %s now", name, typeName(c.kind), described[at].columnType))
			}
			t.Columns[i] = c.named(name)
		case veiled(*c):
			c.uncover(described[at].dataType)
			t.Columns[i] = c.named(name)
		case c.formed() && at >= 0 && c.fits(described[at]):
			c.form = described[at].form()
		}
	}
	return nil
}

var errNotKnown = errors.New("is not known")

// charset gives a character set by its name.
func (d *decoder) charset(name string) (*charset, error) {
	if c := d.charsets[name]; c != nil {
		return c, nil
	}
	c, ok := charsetNamed(name)
	if !ok {
		if tabled[name] == nil {
			return nil, fmt.Errorf("character set %q %w", name, errNotKnown)
		}
		table, err := d.table(name)
		if err != nil {
			return nil, err
		}
		c = table.charset(name)
	}
	d.charsets[name] = c
	return c, nil
}

// collation gives the character set of a collation, as the log tells them.
func (d *decoder) collation(id uint64) (*charset, error) {
	name, ok := d.server.collations[id]
	if !ok {
		return nil, fmt.Errorf("collation %d %w", id, errNotKnown)
	}
	return d.charset(name)
}
