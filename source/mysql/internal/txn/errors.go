package txn

import (
	"errors"
	"fmt"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
)

// Classify decides what a failure to read or decode the binlog means. At the first event or transaction it means a
// wrong position. Later it stops the stream if a retry cannot help. Any other error is returned as is, to be retried.
//
// The decoder stops rather than lose events, with one of two sorts of faults. One with fault.ExitPosition says that the
// checkpoint is unusable. Any other concerns one transaction, and its fix ends with a command that moves the checkpoint
// past that transaction.
func (d *Decoder) Classify(err error) error {
	if fault.As(err) != nil { // already classified
		return err
	}

	if d.startsMidway(err) {
		return fault.New(fault.CodeDiverged, fault.ExitPosition, err,
			fmt.Sprintf("the binlog cannot be read from the checkpoint, %s", d.cursor.at.Coordinates()),
			fault.Detail("It is inside an event or a transaction, the binlog is damaged, or the server was restored or reset."),
			fault.Do("If the checkpoint was set manually, set it to the end of a transaction, as listed by SHOW BINLOG EVENTS."),
			position.FixRecover("Otherwise run"))
	}

	if d.serverCannotRead(err) { // the damaged event may be in a later transaction, so skipping this one is no fix
		return fault.New(fault.CodePositionLost, fault.ExitPosition, err, fmt.Sprintf("the server cannot read its own binlog after %s", d.cursor.read),
			fault.Detail("The file is damaged. Nothing has been skipped."),
			fault.SQL("Read from another server of the replication group, or start a new file:", "FLUSH BINARY LOGS"),
			position.FixRecover("Then run"))
	}

	if d.isPermanent(err) {
		return d.stopInside(fault.New(fault.CodeEventRefused, fault.ExitRefused, err, fmt.Sprintf("the binlog cannot be decoded near %s", d.cursor.read),
			fault.Detail("Nothing has been skipped."),
			fault.Do("If the binlog is damaged, read from another server of the replication group."),
			fault.Do("If it is intact, upgrade outboxd or report this error.")))
	}
	return err
}

// startsMidway reports whether err is best explained by a checkpoint that points inside an event or a transaction.
func (d *Decoder) startsMidway(err error) bool {
	if !d.cursor.aligned { // no event is known to begin at the start offset
		return true
	}
	return !d.tx.header.isSet() && errors.Is(err, binlog.ErrOutsideTransaction) // no transaction has begun yet
}

// serverCannotRead reports whether err says that the server cannot read an event of its own binlog, and a second
// attempt to read the current file fails in the same way.
func (d *Decoder) serverCannotRead(err error) bool {
	if !client.IsUnreadableBinlog(err) || d.Lookup.ReadFile == nil {
		return false
	}
	secondErr := d.Lookup.ReadFile(d.cursor.read.File)
	return client.IsUnreadableBinlog(secondErr)
}

// isPermanent reports whether reading the same event again would fail in the same way. A corrupt event may have been
// damaged only in transit, so it asks the server for that transaction a second time.
func (d *Decoder) isPermanent(err error) bool {
	if binlog.IsCorrupt(err) && d.Lookup.TransactionEnd != nil {
		from := d.cursor.read
		if d.tx.isOpen() {
			from.Offset = d.tx.header.start.Offset
		}
		_, secondErr := d.Lookup.TransactionEnd(from) // on another connection
		return binlog.IsCorrupt(secondErr)
	}
	return binlog.IsUndecodable(err)
}

// afterTransaction returns the position after the last event, as if the open transaction had ended there without rows.
// Error messages offer it as the checkpoint that skips the transaction.
func (d *Decoder) afterTransaction() position.Position {
	c := &d.cursor
	p := c.at
	p.File = c.read.File
	p.Offset = c.read.Offset

	// At startup, these fields are checked against the transaction or file header just before the position. The
	// position has moved, so they would no longer match.
	p.LastOffset = 0
	p.LastGTID = ""
	p.LastCommit = time.Time{}
	p.FileCreated = 0

	// Take over what the decoder now knows of the tables.
	p.Renamed = d.tables.encodedAliases
	p.Columns = d.tables.lists.encoded
	d.tenants.encoded.copyTo(&p)

	// Count the open transaction's GTID as read. The result is only advice, so after an error it goes without.
	p.GTIDs = c.gtids()
	if !d.tx.isOpen() || !d.tx.header.hasGTID() || !p.HasGTIDs() {
		return p
	}
	set, err := p.GTIDSet()
	if err != nil {
		return p
	}
	if err := set.Update(d.tx.header.String()); err == nil {
		p.GTIDs = set.String()
	}
	return p
}

const withoutTransaction = "To continue without this transaction and any outbox rows in it"

// stopAtCommit stops the stream at the commit of a transaction that cannot be delivered. f was made earlier, when the
// transaction's end was still unknown, so stopAtCommit adds the commands that skip it. A fault about the position, or
// one that already says what a skip does, is returned as it is.
func (d *Decoder) stopAtCommit(f fault.Error) error {
	cause, isSkippable := errors.AsType[*database.SkippableError](f.Err)
	if f.Exit == fault.ExitPosition || (isSkippable && cause.Behind != "") {
		return &f
	}

	after := d.afterTransaction()
	fix := fault.Run(withoutTransaction+", run:", after.SetCommand())
	if isSkippable { // the operator can also skip the transaction by its ID
		skippable := *cause
		skippable.Behind = after.Encode() // where reading resumes in that case
		f.Err = &skippable
		fix = fault.Join(
			fault.Run(withoutTransaction+", run:", cmdline.SkipCommand(cause.ID)),
			fault.Run("Or move the checkpoint past it:", after.SetCommand()))
	}
	f.Add(fix)
	return &f
}

// stopInside stops the stream before the open transaction has been read to its end. Unless the fault is about the
// position, it adds the command that skips the transaction to the fix.
func (d *Decoder) stopInside(f *fault.Error) error {
	if f.Exit == fault.ExitPosition {
		return f
	}

	stop := *f
	if after, known := d.findTransactionEnd(); known {
		stop.Add(fault.Run(withoutTransaction+", run:", after.SetCommand()))
	} else {
		stop.Add(fault.Do("%s, pass the position of its end, which mysqlbinlog shows, to `outboxd checkpoint set`.", withoutTransaction))
	}
	return &stop
}

// findTransactionEnd returns the position after the open transaction, and asks the server for its offset.
func (d *Decoder) findTransactionEnd() (after position.Position, known bool) {
	after = d.afterTransaction()
	if !d.tx.isOpen() || d.Lookup.TransactionEnd == nil {
		return after, false
	}
	end, err := d.Lookup.TransactionEnd(d.tx.header.start)
	after.Offset = max(end, after.Offset)
	return after, err == nil || after.UsesMySQLGTIDs() // a dump from MySQL's GTIDs does not need the offset
}

// incident stops at an incident event, the server's note that changes are missing from the binlog. The note is ignored
// if it precedes the start position, or if the decoder is only searching for table renames and publishes nothing.
func (d *Decoder) incident() error {
	c := &d.cursor
	tx := &d.tx
	if !d.incidentPrecedesStart() && !d.renamesOnly {
		return fault.New(fault.CodePositionLost, fault.ExitPosition, nil,
			fmt.Sprintf("the server reports at %s that changes are missing from its binlog", c.read),
			fault.Detail("Outbox rows may be among them."),
			position.FixRecover("Run"))
	}

	if tx.isOpen() && !tx.explicit { // the note has a GTID of its own, and no commit follows
		return d.commit()
	}
	return nil
}

// incidentPrecedesStart reports whether the incident that was just read lies before the start position.
func (d *Decoder) incidentPrecedesStart() bool {
	if d.tx.beforeStart {
		return true
	}
	if d.tx.isOpen() {
		return false
	}

	// The incident is outside any transaction, so only its own offset can tell.
	c := &d.cursor
	return c.skipsByOffset() && !c.skipUntil.Before(c.read)
}

// unsupportedRows handles row events that are not decoded. They matter only in a transaction that touches an outbox
// table, which then fails at its commit.
func (d *Decoder) unsupportedRows(e *binlog.Event) {
	t := d.tx.lastOutbox
	if t == nil {
		return
	}
	what := "uses the row format of MySQL 5.1 prereleases"
	fix := "Upgrade the server that wrote it."
	if e.Type == binlog.EventPartialRowData {
		what = "has a row event that MariaDB split into fragments"
		fix = "Raise binlog_row_event_fragment_threshold above the largest row."
	}
	d.tx.failAtCommit = fault.Refused(fix+" Insert this transaction's events again, then continue without it.",
		&database.SkippableError{ID: d.tx.header.body().String(), Table: t.Table.String(), Reason: "unsupported_event"},
		"a transaction that writes to %s %s, which outboxd cannot decode", t.Table, what)
}
