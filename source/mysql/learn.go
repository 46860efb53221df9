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
func (d *Decoder) tableMap(e Event) error {
	id, schema, name, rest, err := ParseTableName(e.body)
	if err != nil {
		return err
	}
	for i := range d.outboxes {
		o := &d.outboxes[i]
		if o.Name != string(name) || o.Schema != string(schema) || !d.collects() {
			continue
		}
		if d.tx == nil {
			return ErrOutsideTransaction
		}
		if d.renames != nil { // a scan for renames decodes no rows
			d.markWritten(o)
			return nil
		}
		same := o.known != nil && bytes.Equal(o.known.raw, rest.Data)
		if !same || o.known.id != 0 && o.known.id != id {
			t, err := d.learn(o, e, same)
			if err != nil {
				return err
			}
			if t.raw = bytes.Clone(rest.Data); t.id != 0 {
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
func (d *Decoder) learn(o *outbox, e Event, same bool) (*Table, error) {
	m, err := ParseTableMap(e.body)
	if err != nil {
		return nil, fmt.Errorf("table %s: %w", o.TableName, err)
	}
	m.MariaDB, m.schema, m.table = d.server.MariaDB, o.configured().Schema, o.configured().Name
	// MariaDB has no event offsets inside a transaction, so a history starts where the transaction does.
	if from := (Coordinates__b{d.began.file, d.began.pos}); !from.Before(o.history.At) {
		o.history = TableHistory{At: from, Name: o.TableName, altered: o.history.altered}
	}
	t := &Table{}
	if m.names == nil {
		t, err = d.fromCatalog(o, m, time.Unix(int64(e.Timestamp), 0))
	} else if t.Table, t.columns, err = m.Resolve(d.collation); err == nil {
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
func (d *Decoder) fromCatalog(o *outbox, m *TableMap, written time.Time) (*Table, error) {
	definitions, err := d.currentColumns(o, written)
	if err != nil {
		return nil, err
	}
	t, err := d.shapeWith(m, definitions, o.history.altered)
	if err == nil {
		err = m.checkModified(t, o.history.modified, d.collation)
	}
	if errors.As(err, new(MismatchError)) {
		return nil, SchemaUnknownError(o.history.Name, "it was changed since: "+err.Error())
	}
	return t, err
}

func (d *Decoder) shapeWith(m *TableMap, definitions []ColumnDefinition, altered bool) (t *Table, err error) {
	t = &Table{id: m.ID}
	t.Table, t.columns, err = m.resolveWith(m.withLoggedHashes(definitions, altered), d.charset)
	return t, err
}

// currentColumns reads the table's columns under the name it has now, and verifies that no logged statement has changed them.
func (d *Decoder) currentColumns(o *outbox, written time.Time) ([]ColumnDefinition, error) {
	for {
		before := o.history
		if before.altered {
			written = time.Time{}
		}
		definitions, failed := d.describeAs(o, before.Name, written)
		if failed != nil && !fault.Is(failed, fault.CodeSchemaUnknown) {
			return nil, failed
		}
		after, err := d.trace(before)
		if err != nil {
			return nil, err
		}
		o.history = after
		if after.renames == before.renames && (failed == nil || after.altered == before.altered) {
			return definitions, failed
		}
	}
}

// describeAs reads the columns of o under one of its names. Table privileges do not follow a rename.
func (d *Decoder) describeAs(o *outbox, name TableName, written time.Time) ([]ColumnDefinition, error) {
	definitions, err := d.describe(name, written)
	if name != o.configured() && fault.Is(err, fault.CodeGrantMissing) {
		return nil, SchemaUnknownError(name, "it is the renamed outbox table, and the user has no SELECT privilege on it")
	}
	return definitions, err
}

// uncover asks for what the log does not tell beside the names: the types that MariaDB logs as BINARY or without their length, and without
// which nothing can be read, and the forms of numbers, which a table that is gone or changed has taken with it.
func (d *Decoder) uncover(o *outbox, t *Table) error {
	key := o.TableName
	veiled := func(c Column) bool { return c.isLegacyTemporal() || d.server.MariaDB && c.mayBeMariaDBType() }
	types := slices.ContainsFunc(t.columns, veiled)
	if !types && !slices.ContainsFunc(t.columns, func(c Column) bool { return c.mayHaveFormat() }) {
		return nil
	}
	definitions, err := d.describeAs(o, key, time.Time{})
	if fault.Is(err, fault.CodeSchemaUnknown) && o.isAlias() {
		definitions, err = d.describe(o.aliasOf, time.Time{})
	}
	if fault.Is(err, fault.CodeSchemaUnknown) && types {
		definitions, err = d.currentColumns(o, time.Time{})
	}
	if f := fault.As(err); f != nil && f.Code == fault.CodeSchemaUnknown && !types {
		return nil
	}
	if err != nil {
		return err
	}
	for i := range t.columns {
		c, name := &t.columns[i], t.Columns[i].Name
		at := slices.IndexFunc(definitions, func(c ColumnDefinition) bool { return c.name == name })
		switch {
		case veiled(*c) && at < 0:
			return SchemaUnknownError(key, fmt.Sprintf("column %q, whose type the log does not tell whole, is no longer there", name))
		case c.isLegacyTemporal():
			if !c.resolveLegacy(definitions[at]) {
				return SchemaUnknownError(key, fmt.Sprintf("column %q was a %s of MariaDB's old format, and is %s now", name, typeName(c.Type), definitions[at].columnType))
			}
			t.Columns[i] = c.sourceColumn(name)
		case veiled(*c):
			c.resolveMariaDBType(definitions[at].dataType)
			t.Columns[i] = c.sourceColumn(name)
		case c.mayHaveFormat() && at >= 0 && c.matches(definitions[at]):
			c.format = definitions[at].numberFormat()
		}
	}
	return nil
}

var ErrUnknown = errors.New("is not known")

// charset gives a character set by its name.
func (d *Decoder) charset(name string) (*Charset, error) {
	if c := d.charsets[name]; c != nil {
		return c, nil
	}
	c, ok := BuiltinCharset(name)
	if !ok {
		if charsetRanges[name] == nil {
			return nil, fmt.Errorf("character set %q %w", name, ErrUnknown)
		}
		table, err := d.table(name)
		if err != nil {
			return nil, err
		}
		c = table.Charset(name)
	}
	d.charsets[name] = c
	return c, nil
}

// collation gives the character set of a collation, as the log tells them.
func (d *Decoder) collation(id uint64) (*Charset, error) {
	name, ok := d.server.collations[id]
	if !ok {
		return nil, fmt.Errorf("collation %d %w", id, ErrUnknown)
	}
	return d.charset(name)
}
