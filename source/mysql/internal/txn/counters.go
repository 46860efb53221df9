package txn

import (
	"maps"
	"slices"
	"strconv"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// counterTracker follows the DDL that may have set an outbox's AUTO_INCREMENT counter back, and tells the engine of it
// in source.Tx.CounterResets until the counter has given a row its id. Days may lie between the two, so the tables are
// part of the position meanwhile.
//
// One row suffices. Such DDL waits for the transactions that write to the table, so every id that was drawn before it
// precedes it in the binlog, and later ids only rise.
type counterTracker struct {
	tables  position.Counters // by configured name
	encoded string            // Position.Counters for the next position
	columns database.ColumnsFunc

	// resets is the value of Tx.CounterResets for a position that has resetsOf as its Counters.
	resets   map[source.TableName]int64
	resetsOf string

	idTable *source.Table // the last one whose id was needed
	idIndex int
}

// followCounters notes the outboxes whose counter a statement may have set back. It follows ddlTracker.follow, which
// removes the dropped tenants.
func (d *Decoder) followCounters(s loggedStatement, ddl *sqltext.DDL) {
	if d.tx.beforeStart || d.renamesOnly || s.ineffective || (ddl.Altered == nil && !ddl.MovesTables()) {
		return
	}
	c := &d.counters
	for i := range d.tables.outboxes {
		o := &d.tables.outboxes[i]
		if o.fresh || !ddl.Touches(o.TableName) || d.isRereading(o.configuredName()) {
			continue
		}
		name := o.configuredName()
		_, listed := c.tables[name]
		_, renamed := ddl.Origin(o.TableName)
		value, setsCounter := sqltext.SetsCounter(s.text)
		altered := slices.Contains(ddl.Altered, o.TableName)
		// IF NOT EXISTS waits for no transaction, and creates the table only if that was dropped.
		replaced := ddl.Occupies(o.TableName) && (!ddl.IfNotExists || listed)
		switch {
		case replaced && !renamed && !ddl.IfNotExists, altered && sqltext.Empties(s.text), setsCounter && (altered || replaced):
			c.tables[name] = max(1, value) // a dump's own rows have lower ids
		case replaced && renamed, ddl.Destination(o.TableName) != o.TableName, altered && !listed:
			c.tables[name] = 0
		}
	}
	maps.DeleteFunc(c.tables, func(name sqltext.TableName, _ int64) bool { return d.tables.named(name) == nil })

	if encoded := c.tables.Encode(); encoded != c.encoded {
		c.encoded = encoded
		d.cursor.setUrgent() // so that `outboxd check` can tell before the next row is written
	}
}

// isRereading reports whether an earlier stream has delivered a table's part of the open transaction; see Delivered.
func (d *Decoder) isRereading(name sqltext.TableName) bool {
	delivered := d.batch.delivered
	return delivered != nil && delivered.inTable(&source.Table{Schema: name.Schema, Name: name.Name}) && delivered.inTransaction(&d.tx.header)
}

// counterResets returns Tx.CounterResets for the open transaction. It goes by the position before that, so that a second
// read gets the same.
func (d *Decoder) counterResets() map[source.TableName]int64 {
	c := &d.counters
	if before := d.cursor.at.Counters; before != c.resetsOf {
		c.resets, c.resetsOf = map[source.TableName]int64{}, before
		for name, setTo := range position.ParseCounters(before) {
			c.resets[source.TableName(name)] = setTo
		}
	}
	return c.resets
}

// noteCounterUsed removes a table from the list if the last row of an insert has its id from the counter.
func (d *Decoder) noteCounterUsed(last *source.Row) {
	c := &d.counters
	name := sqltext.TableName(last.Table.TableName)
	if setTo, listed := c.tables[name]; listed && !d.isRereading(name) && !c.isBelow(last, setTo) {
		delete(c.tables, name)
		c.encoded = c.tables.Encode()
	}
}

// isBelow reports whether a row has an integer id below limit.
func (c *counterTracker) isBelow(row *source.Row, limit int64) bool {
	if c.columns == nil || limit <= 1 {
		return false
	}
	if row.Table != c.idTable {
		column, _, _ := c.columns(row.Table) // the engine reports an unusable table
		c.idTable, c.idIndex = row.Table, row.Table.Column(column)
	}
	if c.idIndex < 0 {
		return false
	}
	id, err := strconv.ParseInt(string(row.Values[c.idIndex].Data), 10, 64)
	return err == nil && id < limit
}
