package txn

import (
	"maps"
	"slices"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// counterTracker finds the first row after DDL that may have set an outbox's AUTO_INCREMENT counter back, and passes it
// to Decoder.CheckFirstRow. Days may lie between the two, so the tables are part of the position meanwhile.
//
// One row suffices. Such DDL waits for the transactions that write to the table, so every id that was drawn before it
// precedes it in the binlog, and later ids only rise.
//
// If the row stops the stream, an operator can insert the table's rows again with new ids, and skip the originals:
//
//	TRUNCATE   1  2  3   ALTER TABLE … AUTO_INCREMENT = 1100   1100  1101  1102
//	           skipped                                         published
//
// Without that ALTER TABLE, the skip ends where the binlog ended when the stream was opened.
type counterTracker struct {
	tables    position.Counters // by configured name
	encoded   string            // Position.Counters for the next position
	skipUntil binlog.Coordinates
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
		switch {
		case c.tables[name] > 0:
			if value == c.tables[name] {
				c.tables[name] = 0
			}
		case replaced && !altered && value > 0: // a dump is being loaded, and its rows are the events that had those ids
			delete(c.tables, name)
		case replaced, ddl.Destination(o.TableName) != o.TableName, altered && (value > 0 || sqltext.Truncates(s.text)):
			c.tables[name] = 0
		}
	}
	maps.DeleteFunc(c.tables, func(name sqltext.TableName, _ uint64) bool { return d.tables.named(name) == nil })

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

// checkCounter receives the first row of an insert.
func (d *Decoder) checkCounter(row source.Row) error {
	c := &d.counters
	name := sqltext.TableName{Schema: row.Table.Schema, Name: row.Table.Name}
	if _, isFirst := c.tables[name]; !isFirst || d.tx.failAtCommit != nil || d.isRereading(name) {
		return nil
	}
	if d.CheckFirstRow != nil {
		stop, err := d.CheckFirstRow(row)
		if stop != nil || err != nil {
			d.tx.failAtCommit = stop
			return err
		}
	}
	delete(c.tables, name)
	c.encoded = c.tables.Encode()
	return nil
}

// FirstRowCheck returns a fault if a row's id shows that its table's counter has gone back. An error is temporary.
type FirstRowCheck func(source.Row) (stop *fault.Error, err error)

// PositionSkipping returns the position before the open transaction, from which a table's rows are skipped until its
// counter is set to raiseTo.
func (d *Decoder) PositionSkipping(name sqltext.TableName, raiseTo uint64) source.Position {
	p := d.cursor.position()
	tables := position.ParseCounters(p.Counters)
	tables[name] = raiseTo
	p.Counters = tables.Encode()
	return p.Encode()
}

// skips reports whether an operator has skipped a table's rows in the transaction that begins at start.
func (c *counterTracker) skips(name sqltext.TableName, start binlog.Coordinates) bool {
	if c.tables[name] == 0 {
		return false
	}
	if start.Before(c.skipUntil) {
		return true
	}
	c.tables[name] = 0
	c.encoded = c.tables.Encode()
	return false
}
