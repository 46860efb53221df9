package txn

import (
	"bytes"
	"cmp"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/amend"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
)

// updateComparer finds the updates that change a published column. An update event has two images of each row, before
// and after. Marking and polling relays update every row, so the values are compared without being decoded.
type updateComparer struct {
	watcher       database.UpdateWatcher // nil if updates are not examined
	before, after []imageValue           // by column

	// These are the decoded images, for an update that may concern a pending row.
	decoded amend.Update
	text    []byte
}

// watchedColumns locates the result of UpdateWatcher.Columns in one version of a table.
type watchedColumns struct {
	id        int // -1 if there is none
	published []int
}

// imageValue is a value in a row image.
type imageValue struct {
	state   source.State
	encoded []byte
	isDiff  bool // it is a list of changes to a JSON document
	empty   bool
}

// readUpdates applies an update event to the rows of the open transaction, and passes the other rows whose published
// columns it changes to the watcher. r follows the event's header. onlyOwn means that there were no other rows.
func (d *Decoder) readUpdates(t *table, e *binlog.Event, r binlog.Reader) (onlyOwn bool, err error) {
	u := &d.updates
	amends, watches := d.tx.mayAmend(), u.watcher != nil && !d.tx.beforeStart
	if (!amends && !watches) || t.whyUnreadable != nil {
		return false, nil //nolint:nilerr // an insert into such a table stops the stream
	}
	inBefore, logged, err := readColumnBitmap(t, &r)
	inAfter := r.Bytes(len(inBefore))
	if err != nil || r.Truncated || logged == 0 {
		return false, cmp.Or(err, r.Err())
	}
	if e.Type == binlog.EventUpdateRowsCompressed || e.Type == binlog.EventUpdateRowsCompressedV2 {
		if r.Data, err = d.inflater.Decompress(r.Data); err != nil {
			return false, err
		}
	}

	onlyOwn = amends
	var ids [][]byte
	for len(r.Data) > 0 {
		own := false
		err = u.readImages(t, &r, e.Type == binlog.EventPartialUpdateRows, inBefore, inAfter)
		if err == nil && amends {
			own, err = d.amendRow(t)
		}
		if err != nil {
			break
		}
		onlyOwn = onlyOwn && own
		if watches && !own && u.anyChanged(t, u.columnsOf(t).published) {
			ids = append(ids, u.id(t, u.columnsOf(t).id))
		}
	}
	if len(ids) > 0 {
		u.watcher.Altered(t.Table.String(), ids)
	}
	return onlyOwn, err
}

func (u *updateComparer) columnsOf(t *table) *watchedColumns {
	if t.watched == nil {
		id, published := u.watcher.Columns(t.Table)
		t.watched = &watchedColumns{id: t.Table.Column(id)}
		for _, name := range published {
			t.watched.published = append(t.watched.published, t.Table.Column(name))
		}
	}
	return t.watched
}

// readImages reads the two images of a row. With binlog_row_value_options=PARTIAL_JSON, options precede the second. If
// their lowest bit is set, a bitmap follows, which says of each JSON column whether its value is a list of changes.
func (u *updateComparer) readImages(t *table, r *binlog.Reader, hasOptions bool, inBefore, inAfter []byte) (err error) {
	u.before, err = readImage(u.before[:0], t, r, inBefore, nil)
	if err != nil {
		return err
	}
	var diffs []byte
	if hasOptions && r.LengthEncoded()&1 != 0 {
		jsonColumns := 0
		for i := range t.Columns {
			if t.Columns[i].Type == binlog.TypeJSON {
				jsonColumns++
			}
		}
		diffs = r.Bytes((jsonColumns + 7) / 8)
	}
	u.after, err = readImage(u.after[:0], t, r, inAfter, diffs)
	return err
}

// readImage appends a value for each column to values. The format is that of batchBuilder.decodeRow.
func readImage(values []imageValue, t *table, r *binlog.Reader, present, diffs []byte) (_ []imageValue, err error) {
	logged := 0
	for i := range t.Columns {
		if isSet(present, i) {
			logged++
		}
	}
	nulls := r.Bytes((logged + 7) / 8)
	if r.Truncated {
		return values, binlog.ErrTruncated
	}

	nullBit, diffBit := 0, 0
	for i := range t.Columns {
		var v imageValue
		if t.Columns[i].Type == binlog.TypeJSON && diffs != nil {
			v.isDiff = isSet(diffs, diffBit)
			diffBit++
		}
		if isSet(present, i) {
			v.state = source.Null
			if !isSet(nulls, nullBit) {
				v.state = source.Present
				v.encoded, v.empty, err = t.Columns[i].ReadValue(r)
				if err != nil {
					return values, err
				}
			}
			nullBit++
		}
		values = append(values, v)
	}
	return values, nil
}

func (u *updateComparer) anyChanged(t *table, columns []int) bool {
	for _, i := range columns {
		if changed(&t.Columns[i], &u.before[i], &u.after[i]) {
			return true
		}
	}
	return false
}

// changed reports whether a value is known to have changed. Unless binlog_row_image is FULL, the first image may lack
// it. The second then shows only that it was assigned, as an ORM does with every column.
func changed(column *binlog.Column, before, after *imageValue) bool {
	switch {
	case after.isDiff && after.state == source.Present:
		return !after.empty
	case before.state == source.Absent, after.state == source.Absent:
		return false
	case before.state != after.state:
		return true
	case bytes.Equal(before.encoded, after.encoded):
		return false
	}
	// A JSON document or a compressed value has several encodings.
	return !bytes.Equal(textOf(column, before), textOf(column, after))
}

// id returns the id of the row after its update, or nil.
func (u *updateComparer) id(t *table, column int) []byte {
	switch {
	case column < 0:
		return nil
	case u.after[column].state == source.Absent:
		return textOf(&t.Columns[column], &u.before[column])
	}
	return textOf(&t.Columns[column], &u.after[column])
}

// textOf returns nil if a value has no text.
func textOf(column *binlog.Column, v *imageValue) []byte {
	if v.state != source.Present {
		return nil
	}
	text, _, err := column.AppendValue(nil, v.encoded)
	if err != nil {
		return nil
	}
	return text
}
