package txn

import (
	"maps"
	"slices"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// counterTracker finds the first row after DDL that may have set an outbox's AUTO_INCREMENT counter back, and passes it
// to Decoder.IDCheck. Days may lie between the two, so the tables are part of the position meanwhile.
//
// One row suffices. Such DDL waits for the transactions that write to the table, so every id that was drawn before it
// precedes it in the binlog, and later ids only rise.
//
// If the row stops the stream, an operator can insert the new rows again with higher ids, and skip the originals. The
// table then stays in the position until the first copy:
//
//	TRUNCATE   1  2  3   ALTER TABLE … AUTO_INCREMENT = 100   100  101  102
//	           skipped                                        published
type counterTracker struct {
	tables  position.Counters // by configured name
	encoded string            // Position.Counters for the next position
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
		name, value := o.configuredName(), sqltext.SetsCounter(s.text)
		altered := slices.Contains(ddl.Altered, o.TableName)
		replaced := ddl.Occupies(o.TableName) && !ddl.IfNotExists // IF NOT EXISTS waits for no transaction
		_, renamed := ddl.Origin(o.TableName)
		switch {
		case c.tables[name].RaisedTo > 0: // the skip goes on
		case replaced && !altered && value > 0: // a dump is being loaded, and its rows are the events that had those ids
			delete(c.tables, name)
		case replaced && !renamed, altered && sqltext.Empties(s.text):
			c.tables[name] = position.Counter{From: 1}
		case replaced, ddl.Destination(o.TableName) != o.TableName, altered && (value > 0 || sqltext.Truncates(s.text)):
			c.tables[name] = position.Counter{}
		}
	}
	maps.DeleteFunc(c.tables, func(name sqltext.TableName, _ position.Counter) bool { return d.tables.named(name) == nil })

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

// checkCounter receives the rows of an insert, and reports whether an operator has skipped them.
func (d *Decoder) checkCounter(rows []source.Row) (skipped bool, _ error) {
	c := &d.counters
	name := sqltext.TableName(rows[0].Table.TableName)
	counter, isFirst := c.tables[name]
	if !isFirst || d.tx.failAtCommit != nil || d.isRereading(name) {
		return false, nil //nolint:nilerr // the commit returns that fault
	}
	if d.IDCheck != nil {
		if skipped, err := d.IDCheck.WereReplaced(rows, counter); skipped || err != nil {
			return skipped, err
		}
		stop, err := d.IDCheck.FirstRow(rows[0], counter)
		if stop != nil || err != nil {
			d.tx.failAtCommit = stop
			return false, err
		}
	}
	delete(c.tables, name)
	c.encoded = c.tables.Encode()
	return false, nil
}

// IDCheck examines the rows that follow DDL which may have set their table's ids back. An error is temporary.
type IDCheck struct {
	// WereReplaced reports whether an operator has skipped the rows of an insert, and the table has copies instead.
	WereReplaced func([]source.Row, position.Counter) (bool, error)
	// FirstRow returns a fault if a row's id shows that the counter has gone back. It may take the available batches.
	FirstRow func(source.Row, position.Counter) (stop *fault.Error, err error)
}

// PositionSkipping returns the position before the open transaction, with a table's Counter.
func (d *Decoder) PositionSkipping(name sqltext.TableName, counter position.Counter) source.Position {
	p := d.cursor.position()
	tables := position.ParseCounters(p.Counters)
	tables[name] = counter
	p.Counters = tables.Encode()
	return p.Encode()
}
