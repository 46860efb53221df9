package mysql

import (
	"errors"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
)

// DecodeError marks an error that depends only on the binlog's bytes, so a retry cannot help.
type DecodeError struct{ error }

func (e DecodeError) Unwrap() error { return e.error }

// CorruptionError marks an event with a wrong size or checksum. The damage may have happened in transit.
type CorruptionError struct{ error }

// unrecoverable reports whether reading the same event again would fail in the same way.
func (d *Decoder) unrecoverable(err error) bool {
	if errors.As(err, new(CorruptionError)) && d.catalog != nil {
		from := Coordinates__b{d.file, d.pos}
		if d.tx != nil {
			from.Offset = d.began.from
		}
		_, err := d.catalog.transactionEnd(from) // a second read, on another connection
		return errors.As(err, new(CorruptionError))
	}
	return errors.As(err, new(DecodeError)) ||
		slices.ContainsFunc([]error{ErrTruncated, ErrNestedTransaction, ErrOutsideTransaction, ErrUnknown}, func(e error) bool { return errors.Is(err, e) })
}

// undecodable stops the stream at an event that cannot be decoded.
func (d *Decoder) undecodable(cause error) error {
	return d.stopInside(fault.Refused("Nothing has been skipped. If the binlog is damaged, read from another server of the replication group; "+
		"if it is intact, upgrade outboxd or report this error.", cause, "the binlog cannot be decoded near %s:%d", d.file, d.pos))
}

// stopInside stops the stream before the current transaction has been read to its end, and adds
// the command that skips the transaction to the fix.
func (d *Decoder) stopInside(f *fault.Error) error {
	stop, after := *f, d.afterTransaction()
	stop.Fix += " To continue without this transaction and any outbox rows in it, run "
	known := d.tx != nil && d.catalog != nil
	if known {
		end, err := d.catalog.transactionEnd(Coordinates__b{d.began.file, d.began.from})
		after.Offset, known = max(end, after.Offset), err == nil || after.ByGTID && !after.MariaDB
	}
	if !known {
		stop.Fix += "`outboxd checkpoint set` with the position of its end, which mysqlbinlog shows"
		return &stop
	}
	stop.Fix += SetCommand(string(after.Encode()))
	return &stop
}

// incident stops at the server's note that changes are missing from the binlog.
func (d *Decoder) incident() error {
	if d.passing || d.renames != nil || d.tx == nil && d.until > 0 && (Coordinates__b{d.file, d.pos - 1}).Before(Coordinates__b{d.upto, d.until}) {
		if d.tx != nil && !d.inside {
			return d.end(true)
		}
		return nil
	}
	f := fault.Position(fault.CodePositionLost, "Outbox rows may be among them: find them with `outboxd verify` and insert them again.", nil,
		"the server reports at %s:%d that changes are missing from its binlog", d.file, d.pos)
	if d.tx != nil {
		return d.stopInside(f)
	}
	f.Fix += " Then continue with " + SetCommand(string(d.afterTransaction().Encode()))
	return f
}

// unsupportedRows handles row events that are not decoded. They matter only in a transaction that touches an outbox table.
func (d *Decoder) unsupportedRows(e Event) {
	if d.mapped == nil {
		return
	}
	what, fix := "uses the row format of MySQL 5.1 prereleases", "Upgrade the server that wrote it."
	if e.Type == EventPartialRowData {
		what, fix = "has a row event that MariaDB split into fragments", "Raise binlog_row_event_fragment_threshold above the largest row."
	}
	at := Coordinates__b{d.began.file, d.began.pos}.String()
	d.lost = fault.Refused(fix+" Insert this transaction's events again, then continue with ", &source.SkippableError{ID: at, Table: d.mapped.String(), Reason: "unsupported_event"},
		"a transaction that writes to %s %s, which outboxd cannot decode", d.mapped, what)
}

func UnknownEventError(e Event) error {
	switch e.Type {
	case EventStartV3, EventLoad, EventSlave, EventCreateFile, EventExecLoad, EventNewLoad:
		return DecodeError{fmt.Errorf("event type %d is from before MySQL 5.0.3 and is not supported", e.Type)}
	}
	return fmt.Errorf("event type %d %w", e.Type, ErrUnknown)
}
