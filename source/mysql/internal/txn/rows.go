package txn

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/amend"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// rowSpace is the least room that is reserved for a row's text. A value that does not fit gets its own allocation.
const rowSpace = 16 << 10

// tableMap handles the event that describes the table of the following rows events, which refer to it by a table ID.
// If the rows are to be decoded, it enters that ID in d.tables.byID. The rows of any other table then cost only a
// failed lookup there.
func (d *Decoder) tableMap(e *binlog.Event) error {
	id, schema, name, rest, err := binlog.ParseTableName(e.Body)
	if err != nil {
		return err
	}

	o := d.tables.find(schema, name)
	if o == nil {
		delete(d.tables.byID, id)
		if d.tables.followsPatterns() { // so it may be a tenant
			d.mapOtherTable(id, schema, name)
		}
		return nil
	}

	switch {
	case d.wasDelivered(o):
		delete(d.tables.byID, id)
		return nil
	case !d.tx.isOpen():
		return binlog.ErrOutsideTransaction
	case d.renamesOnly: // this decoder only follows renamed tables, and decodes no rows
		d.tables.noteWritten(o)
		return nil
	}

	resolveErr := d.resolveIfChanged(o, e, id, rest.Data)
	if o.fresh { // these are a new tenant's first rows; admit decides whether it must wait, and examines resolveErr
		admitted, err := d.tenants.admit(o, id, resolveErr)
		if err != nil {
			return err
		}
		if !admitted {
			return nil
		}
	} else if resolveErr != nil {
		return resolveErr
	}

	d.tables.byID[id] = o.table
	d.tx.lastOutbox = o.table
	o.presence.hadRows = true
	return nil
}

// wasDelivered reports whether the open transaction's rows of o need no decoding, because they were already delivered.
func (d *Decoder) wasDelivered(o *outbox) bool {
	if !d.tx.wantsRows() { // the transaction precedes the start position
		return true
	}
	// While the binlog is read again for the rows of added tables, those of all other tables are delivered already.
	return d.tenantChangesApplied() && !d.isAdded(o)
}

// resolveIfChanged makes sure that o.table has the columns for table map e. id is the map's table ID, and rawMap is the
// rest of it after the table's name. The columns of the previous map are kept unless they may have changed.
func (d *Decoder) resolveIfChanged(o *outbox, e *binlog.Event, id uint64, rawMap []byte) error {
	sameMap := o.table != nil && bytes.Equal(o.table.rawMap, rawMap)
	// An unlogged column rename (sql_log_bin=0) shows only as a new table ID, which a table also gets when the
	// server reopens it. So columns that came from the catalog are queried again whenever the ID changes.
	reopened := sameMap && o.table.namesWereLookedUp() && o.table.lookupID != id
	if sameMap && !reopened {
		return nil
	}
	return d.tables.resolve(o, e, rawMap, sameMap, &d.tx)
}

// mapOtherTable handles the table map of a table that is not an outbox. If the table is a tenant that no stream reads,
// the decoder may have missed earlier rows of it, so the tenant begins to wait for a snapshot.
func (d *Decoder) mapOtherTable(id uint64, database, table []byte) {
	delete(d.tenants.waitingByID, id)

	name := sqltext.TableName{Schema: string(database), Name: string(table)}
	if !d.tables.isUntrackedTenant(name) {
		return
	}
	if d.tx.beforeStart || d.tenantChangesApplied() { // an earlier stream has noted this transaction's tenants
		return
	}
	d.tenants.waitWithID(name, id)
}

// rowsHeader reads the header of a rows event, and returns a reader for the rest. The table is nil unless it is an
// outbox table. The header is:
//
//	6 bytes  table ID
//	2 bytes  flags
//	2 bytes  in version 2 only: the length of the extra data, including these two bytes
//	         the extra data
func (d *Decoder) rowsHeader(e *binlog.Event) (*table, binlog.Reader, error) {
	r := binlog.Reader{Data: e.Body}
	t := d.tables.byID[r.Uint(binlog.TableIDSize)]
	if t == nil || r.Truncated {
		return nil, r, r.Err()
	}

	r.Skip(2) // flags
	switch e.Type {
	case binlog.EventWriteRows, binlog.EventUpdateRows, binlog.EventPartialUpdateRows,
		binlog.EventWriteRowsCompressedV2, binlog.EventUpdateRowsCompressedV2:
		extra := int(r.Uint(2))
		r.Skip(extra - 2)
	}
	return t, r, r.Err()
}

// insert adds the rows of an insert event to the open transaction, if they are for an outbox table.
func (d *Decoder) insert(e *binlog.Event) error {
	t, r, err := d.rowsHeader(e)
	if t == nil || err != nil {
		d.tenants.noteInsert(e.Body) // reports the ignored rows if the table is a waiting tenant
		return err                   // nil for another table
	}

	tx := &d.tx
	if !tx.isOpen() {
		return binlog.ErrOutsideTransaction
	}
	if !tx.wantsRows() {
		return nil
	}
	if d.tables.hasAliases() {
		d.tables.noteTableWritten(t)
	}
	if t.whyUnreadable != nil {
		return d.stopInside(t.whyUnreadable)
	}
	if tx.meta.ID == "" {
		tx.assignID()
		tx.meta.CounterResets = d.counterResets()
	}

	present, logged, err := readColumnBitmap(t, &r)
	if err != nil {
		return err
	}
	if logged == 0 { // such rows take no bytes, so they cannot even be counted
		return d.stopInside(fault.Refused("Set binlog_row_image=FULL and insert the event again.", nil,
			"a row of %s at %s was logged without any column", t.Table, d.cursor.read))
	}
	if e.Type == binlog.EventWriteRowsCompressed || e.Type == binlog.EventWriteRowsCompressedV2 {
		r.Data, err = d.inflater.Decompress(r.Data)
		if err != nil {
			return binlog.Undecodable(fmt.Errorf("decompress rows of %s: %w", t.Table, err))
		}
	}

	earlier := len(d.batch.pending())
	if err := d.appendRows(t, present, logged, &r); err != nil {
		return err
	}
	if added := d.batch.pending()[earlier:]; len(d.counters.tables) > 0 && len(added) > 0 {
		d.noteCounterUsed(&added[len(added)-1])
	}
	d.enforceBufferLimit()
	return nil
}

// readColumnBitmap reads what follows the header of an insert: the number of columns, length-encoded, and a bit for
// each that says whether the rows include it. logged is the number of bits that are set.
func readColumnBitmap(t *table, r *binlog.Reader) (present []byte, logged int, err error) {
	n := int(r.LengthEncoded())
	if n != len(t.Columns) {
		err := fmt.Errorf("table %s has %d columns, but its rows have %d", t.Table, len(t.Columns), n)
		return nil, 0, binlog.Undecodable(err)
	}
	present = r.Bytes((n + 7) / 8)
	if r.Truncated {
		return nil, 0, binlog.ErrTruncated
	}

	for i := range t.Columns {
		if isSet(present, i) {
			logged++
		}
	}
	return present, logged, nil
}

// appendRows decodes the row images that fill the rest of an insert, and adds them to the pending rows.
func (d *Decoder) appendRows(t *table, present []byte, logged int, r *binlog.Reader) error {
	tx := &d.tx
	batch := &d.batch

	for len(r.Data) > 0 {
		before := batch.bytes
		values, err := batch.decodeRow(t, present, logged, r)
		if err != nil {
			return d.rowError(t, err)
		}
		size := batch.bytes - before
		batch.memory.Count(size, len(batch.rows))

		tx.rowsSeen++
		if tx.isSecondRead() && tx.firstRead.isRolledBack(tx.rowsSeen-1) { // to a savepoint
			batch.memory.Abandon()
			continue
		}

		batch.rows = append(batch.rows, source.Row{
			Table:  t.Table,
			Tx:     tx.meta,
			Index:  tx.nextIndex,
			Size:   uint32(size),
			Values: values,
		})
		tx.nextIndex++
		tx.bufferedBytes += amend.Weight(&batch.rows[len(batch.rows)-1])
	}
	return nil
}

func (d *Decoder) rowError(t *table, err error) error {
	if errors.Is(err, binlog.ErrAmbiguousLabel) {
		name := sqltext.TableName(t.Table.TableName)
		return d.stopInside(fault.As(client.SchemaUnknownError(name, err.Error())))
	}
	return binlog.Undecodable(fmt.Errorf("table %s: %w", t.Table, err))
}

// isSet returns bit i of a bitmap that begins with the least significant bit of its first byte.
func isSet(bitmap []byte, i int) bool { return bitmap[i/8]&(1<<(i%8)) != 0 }

// decodeRow reads one row image: a NULL bitmap with a bit for each of the logged columns, then the values of those that
// are not NULL. present and logged are the results of readColumnBitmap.
func (b *batchBuilder) decodeRow(t *table, present []byte, logged int, r *binlog.Reader) ([]source.Value, error) {
	nulls := r.Bytes((logged + 7) / 8)
	if r.Truncated {
		return nil, binlog.ErrTruncated
	}

	values := b.memory.Values(len(t.Columns), len(b.rows))
	space := b.memory.Spare(rowSpace, len(b.rows)) // empty; each value's text is appended to it
	bit := 0                                       // in nulls
	for i := range t.Columns {
		if !isSet(present, i) {
			values[i] = source.Value{State: source.Absent}
			continue
		}
		null := isSet(nulls, bit)
		bit++
		if null {
			values[i] = source.Value{State: source.Null}
			continue
		}

		text, n, err := t.Columns[i].AppendValue(space, r.Data)
		if err != nil {
			return nil, fmt.Errorf("column %q: %w", t.Table.Columns[i].Name, err)
		}
		r.Skip(n)
		b.bytes += len(text)
		if len(text) <= cap(space) { // otherwise append has moved the value to its own allocation
			b.memory.Use(len(text))
			space = space[len(text):len(text)] // empty again, and after this value
		}
		values[i] = source.Value{Data: slices.Clip(text), State: source.Present}
	}
	return values, nil
}

// update handles an UPDATE of an outbox table. It applies those of the open transaction's own rows, and
// OUTBOXD_ON_UPDATE to the others.
func (d *Decoder) update(e *binlog.Event) error {
	t, r, err := d.rowsHeader(e)
	if t == nil || err != nil || d.tx.isSecondRead() { // the first read has handled it
		return err
	}

	if d.tx.mayAmend() {
		if err := d.findGenerated(t); err != nil {
			return err
		}
	}
	onlyOwn, err := d.readUpdates(t, e, r)
	if d.tx.mayAmend() {
		if err != nil {
			return d.rowError(t, err)
		}
		d.enforceBufferLimit()
	} // otherwise an event that cannot be decoded is no reason to stop, because nothing in it is published
	if onlyOwn || d.tx.beforeStart {
		return nil
	}

	w := &d.warnings
	w.updates++
	switch d.onUpdate.For(t.Table) {
	case source.UpdateStop: // deferred to the commit, because the update may be rolled back
		const fix = "Updates are never published. If this one is intended, set OUTBOXD_ON_UPDATE to ignore or warn."
		d.tx.failAtCommit = fault.Refused(fix, nil,
			"an outbox row of %s was updated at %s, and OUTBOXD_ON_UPDATE is stop", t.Table, d.cursor.read)
	case source.UpdateWarn:
		if now := time.Now(); now.Sub(w.updateWarnedAt) >= warningInterval {
			w.updateWarnedAt = now
			d.log.Warn("outbox rows were updated; updates are never published",
				zap.Stringer("table", t.Table), zap.Uint64("updates", w.updates))
		}
	}
	return nil
}
