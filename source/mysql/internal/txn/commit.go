package txn

import (
	"fmt"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
)

// This file opens and closes transactions as the decoder meets them in the binlog. A transaction's rows are pending
// until it ends: they are in the batch, but after index batch.committed. A commit releases them and a rollback discards
// them. Either moves the position, cursor.at. Two cases complicate this:
//
//   - The server's stream of events may begin before the start position (see cursor). The transactions in between were
//     already delivered, and are skipped (tx.beforeStart).
//   - A transaction whose rows do not fit in the buffer is read twice. The first read discards the rows (tx.overflowed)
//     and ends with ErrRewind, which makes the caller request the binlog again for the second read (tx.isSecondRead).

// begin opens a transaction at its GTID event.
func (d *Decoder) begin(e *binlog.Event) error {
	c := &d.cursor
	tx := &d.tx
	if tx.isOpen() {
		return binlog.ErrNestedTransaction
	}
	if fromMariaDB := e.Type == binlog.EventMariaGTID; fromMariaDB != c.at.MariaDB {
		return binlog.Undecodable(fmt.Errorf("event type %d belongs to another kind of server", e.Type))
	}

	tx.open(e, c.read)
	err := tx.parseGTID(e)
	lacksGTID := e.Type == binlog.EventAnonymousGTID && c.at.ByGTID
	if err == nil && lacksGTID {
		err = fault.Config(fault.CodeServerSetting, position.FixGTIDModeOff, nil,
			"the transaction at %s has no GTID: gtid_mode is no longer ON, but the checkpoint uses GTIDs", c.read)
	}
	if err != nil {
		tx.close() // without its GTID there is no position after it
		return binlog.Undecodable(err)
	}

	c.stopSkippingIfReached(tx.header.start)
	tx.beforeStart = c.skipsByOffset()
	if tx.isSecondRead() && d.xa.hasPrepare(&tx.header) {
		tx.beforeStart = true // after a rewind, the server resends an XA prepare whose rows are already buffered
		return nil
	}
	tx.beforeStart, err = c.checkRepeated(&tx.header, tx.beforeStart) // its GTID may also show that it was delivered
	if err != nil {
		return err
	}
	if tx.beforeStart {
		return nil
	}
	return tx.checkSecondRead()
}

func (d *Decoder) commit() error   { return d.end(true) }
func (d *Decoder) rollback() error { return d.end(false) }

// end closes the open transaction. Only this and a rotation to the next file move the position, so the position is
// never inside a transaction (invariant I3 in internal/pipeline/doc.go).
func (d *Decoder) end(commit bool) error {
	tx := &d.tx
	switch {
	case !tx.isOpen():
		return binlog.ErrOutsideTransaction
	case tx.beforeStart:
		d.dropPending()
		return d.endSkipped()
	case commit && tx.failAtCommit != nil:
		return d.stopAtCommit(*tx.failAtCommit)
	case commit && tx.overflowed:
		return ErrRewind
	case tx.isSecondRead(): // the second read must end as the first did
		if !commit || tx.rowsSeen != tx.firstRead.rows {
			return fmt.Errorf("transaction %s has %d rows on the second read, and had %d on the first",
				tx.firstRead.id, tx.rowsSeen, tx.firstRead.rows)
		}
		tx.firstRead = nil
	case !commit:
		d.dropPending()
	}

	d.releaseRows()
	d.advancePosition()
	// A split transaction is one so large that it is handed out in several batches. It needs no further boundary.
	if d.batch.committed > 0 && !d.batch.split {
		d.addBoundary()
	}
	tx.close()
	return nil
}

// releaseRows counts the pending rows as committed, except for those that were already delivered.
func (d *Decoder) releaseRows() {
	batch := &d.batch
	batch.omitDelivered(&d.tx.header)
	if batch.committed == 0 && len(batch.rows) > 0 { // they are the first rows of a batch
		batch.start(d.cursor.gtids())
	}
	batch.committed = len(batch.rows)
}

// advancePosition moves the position past the open transaction. Besides the place in the binlog, a position records
// the renamed tables (aliases), the oldest undecided XA transaction, the tables' column lists, and the tables that
// match a pattern (tenants).
func (d *Decoder) advancePosition() {
	c := &d.cursor
	tx := &d.tx
	c.commit(&tx.header, tx.prepare, d.tables.encodedAliases, d.xa.oldest())
	c.at.Columns = d.tables.lists.encoded
	d.tenants.encoded.copyTo(&c.at)
}

// addBoundary records in the batch where the open transaction ends. A batch can have many transactions, and delivery
// may stop after any of them. Batch.At then computes the position from the boundary.
func (d *Decoder) addBoundary() {
	c := &d.cursor
	tx := &d.tx
	batch := &d.batch
	batch.boundaries = append(batch.boundaries, boundary{
		rows:      batch.committed,
		offset:    c.read.Offset,
		tx:        tx.header,
		prepare:   tx.prepare,
		undecided: binlog.Coordinates{File: c.at.XAFile, Offset: c.at.XAOffset},
		aliases:   c.at.Renamed,
		columns:   c.at.Columns,
		tables:    d.tenants.encoded,
	})
}

// endSkipped closes a transaction that precedes the start position.
func (d *Decoder) endSkipped() error {
	if d.cursor.commitTimeErr != nil { // the server has another history
		return d.cursor.commitTimeErr
	}
	d.tx.close()
	return d.cursor.checkNotPastStart()
}

// abandonTorn discards a transaction that is cut off by the end of its file. The server crashed while writing it and
// rolled it back during recovery, and its GTID is reused. MySQL truncates such a file; MariaDB sends the partial
// transaction.
func (d *Decoder) abandonTorn() error {
	if d.tx.isSecondRead() {
		return fmt.Errorf("transaction %s is cut off by the end of its file on the second read", d.tx.firstRead.id)
	}

	d.log.Warn("a binlog file ends inside a transaction, which the server rolled back after a crash; unless sync_binlog is 1, rows committed just before it may be missing from the binlog",
		zap.String("file", d.tx.header.start.File),
		zap.Uint64("position", d.tx.header.start.Offset),
		zap.String("fix", "run `outboxd verify` to compare the table with Kafka"))
	d.dropPending()
	d.tx.close()
	return nil
}

// dropPending discards the rows of the open transaction.
func (d *Decoder) dropPending() {
	d.batch.keepPending(0)
	d.tx.bufferedBytes = 0
}
