package mysql

import (
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
)

// rowsOf reads a rows event's header; nil when it is of another table.
func (d *Decoder) rowsOf(e Event) (*Table, Reader, error) {
	c := Reader{Data: e.body}
	t := d.tables[c.Uint(6)]
	if t == nil || c.Truncated {
		return nil, c, c.Err()
	}
	c.Skip(2)
	switch e.Type {
	case EventWriteRows, EventUpdateRows, EventPartialUpdateRows, EventWriteRowsCompressedV2, EventUpdateRowsCompressedV2:
		extra := int(c.Uint(2))
		c.Skip(extra - 2)
	}
	return t, c, c.Err()
}

func (d *Decoder) insert(e Event) error {
	t, c, err := d.rowsOf(e)
	if t == nil || err != nil {
		return err
	}
	if d.tx == nil {
		return ErrOutsideTransaction
	}
	if !d.collects() {
		return nil
	}
	for i := 0; d.renamed != "" && i < len(d.outboxes); i++ {
		if o := &d.outboxes[i]; o.known == t {
			d.markWritten(o)
		}
	}
	if t.unreadable != nil {
		return d.stopInside(t.unreadable)
	}
	if d.tx.ID == "" {
		d.text = d.began.append(d.text[:0])
		d.tx.ID, d.spare = d.ids.Text(d.text), nil
	}
	n := int(c.LengthEncoded())
	if n != len(t.columns) {
		return DecodeError{fmt.Errorf("table %s has %d columns, its rows %d", t, len(t.columns), n)}
	}
	present := c.Bytes((n + 7) / 8)
	if c.Truncated {
		return ErrTruncated
	}
	here := 0
	for i := range t.columns {
		if has(present, i) {
			here++
		}
	}
	if here == 0 { // nothing tells where such a row ends, or that it is there
		return d.stopInside(fault.Refused("Set binlog_row_image=FULL and insert the event again.", nil, "a row of %s at %s:%d was logged without any column", t, d.file, d.pos))
	}
	if e.Type == EventWriteRowsCompressed || e.Type == EventWriteRowsCompressedV2 {
		if c.Data, err = d.inflater.Decompress(c.Data); err != nil {
			return DecodeError{fmt.Errorf("decompress rows of %s: %w", t, err)}
		}
	}
	const rowBytes, valueBytes = 72, 32 // beside the text
	for len(c.Data) > 0 {
		before := d.bytes
		values, err := d.row(t, present, here, &c)
		if err != nil {
			return DecodeError{fmt.Errorf("table %s: %w", t, err)}
		}
		d.seen++
		if d.promise != nil && d.promise.takenBack(d.seen-1) {
			continue
		}
		d.rows = append(d.rows, source.Row{Table: t.Table, Tx: d.tx, Index: d.index, Size: uint32(d.bytes - before), Values: values})
		d.index++
		d.held += d.bytes - before + rowBytes + valueBytes*len(values)
	}
	d.weigh()
	return nil
}

func has(bits []byte, i int) bool { return bits[i/8]&(1<<(i%8)) != 0 }

// row reads one row image: a bit for each of the columns that are here, set when it is NULL, then the values.
func (d *Decoder) row(t *Table, present []byte, here int, c *Reader) ([]source.Value, error) {
	nulls := c.Bytes((here + 7) / 8)
	if c.Truncated {
		return nil, ErrTruncated
	}
	values := d.take(len(t.columns))
	bit := 0
	for i := range t.columns {
		if !has(present, i) {
			values[i] = source.Value{State: source.Absent}
			continue
		}
		null := has(nulls, bit)
		bit++
		if null {
			values[i] = source.Value{State: source.Null}
			continue
		}
		data, n, err := d.print(&t.columns[i], c.Data)
		if errors.Is(err, ErrAmbiguousLabel) {
			return nil, d.stopInside(fault.As(SchemaUnknownError(TableName{t.Schema, t.Name}, fmt.Sprintf("column %q: %s", t.Columns[i].Name, err))))
		}
		if err != nil {
			return nil, fmt.Errorf("column %q: %w", t.Columns[i].Name, err)
		}
		c.Skip(n)
		values[i] = source.Value{Data: data, State: source.Present}
	}
	return values, nil
}

// print puts a value's text into the arena.
func (d *Decoder) print(col *Column, b []byte) (text []byte, n int, err error) {
	if cap(d.arena)-len(d.arena) < arenaBytes/8 {
		d.arena = make([]byte, 0, arenaBytes)
	}
	start := len(d.arena)
	out, n, err := col.AppendValue(d.arena[start:], b)
	if err != nil {
		return nil, 0, err
	}
	d.bytes += len(out)
	if len(out) <= cap(d.arena)-start {
		d.arena = d.arena[:start+len(out)]
	} // else the value is larger than the arena's rest and has moved to memory of its own
	return out[:len(out):len(out)], n, nil
}

func (d *Decoder) take(n int) []source.Value {
	if len(d.values) < n {
		d.values = make([]source.Value, max(valueSlab, n))
	}
	v := d.values[:n:n]
	d.values = d.values[n:]
	return v
}

// update counts an UPDATE on our table; it is never an event.
func (d *Decoder) update(e Event) error {
	t, _, err := d.rowsOf(e)
	if t == nil || d.passing || err != nil {
		return err
	}
	d.updates++
	switch d.onUpdate.For(t.Table) {
	case source.UpdateStop: // at the commit: what is rolled back was no update
		d.lost = &fault.Error{
			Code: fault.CodeEventRefused, Exit: fault.ExitRefused,
			Found: fmt.Sprintf("an outbox row of %s was updated at %s:%d and OUTBOXD_ON_UPDATE is stop", t, d.file, d.pos),
			Fix:   "an update is never an event: set OUTBOXD_ON_UPDATE to ignore or warn if it is meant; or leave out its transaction, with the outbox rows that it inserts: ",
		}
	case source.UpdateWarn:
		if now := time.Now(); now.Sub(d.warnedAt) >= time.Minute {
			d.warnedAt = now
			d.log.Warn("outbox rows were updated; an update is never an event", zap.Stringer("table", t), zap.Uint64("updates", d.updates))
		}
	}
	return nil
}
