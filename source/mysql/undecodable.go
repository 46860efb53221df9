package mysql

import (
	"errors"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
)

// decodeError marks an error that depends only on the binlog's bytes, so a retry cannot help.
type decodeError struct{ error }

func (e decodeError) Unwrap() error { return e.error }

// damageError marks an event with a wrong size or checksum. The damage may have happened in transit.
type damageError struct{ error }

// unrecoverable reports whether reading the same event again would fail in the same way.
func (d *decoder) unrecoverable(err error) bool {
	if errors.As(err, new(damageError)) && d.catalog != nil {
		from := logPlace{d.file, d.pos}
		if d.tx != nil {
			from.pos = d.began.from
		}
		_, err := d.catalog.transactionEnd(from) // a second read, on another connection
		return errors.As(err, new(damageError))
	}
	return errors.As(err, new(decodeError)) ||
		slices.ContainsFunc([]error{errShort, errNested, errOutside, errNotKnown}, func(e error) bool { return errors.Is(err, e) })
}

// undecodable stops the stream at an event that cannot be decoded.
func (d *decoder) undecodable(cause error) error {
	return d.stopInside(fault.Refused("Nothing has been skipped. If the binlog is damaged, read from another server of the replication group; "+
		"if it is intact, upgrade outboxd or report this error.", cause, "the binlog cannot be decoded near %s:%d", d.file, d.pos))
}

// stopInside stops the stream before the current transaction has been read to its end, and adds
// the command that skips the transaction to the fix.
func (d *decoder) stopInside(f *fault.Error) error {
	stop, after := *f, d.behind()
	stop.Fix += " To continue without this transaction and any outbox rows in it, run "
	known := d.tx != nil && d.catalog != nil
	if known {
		end, err := d.catalog.transactionEnd(logPlace{d.began.file, d.began.from})
		after.pos, known = max(end, after.pos), err == nil || after.byGTID && !after.mariadb
	}
	if !known {
		stop.Fix += "`outboxd checkpoint set` with the position of its end, which mysqlbinlog shows"
		return &stop
	}
	stop.Fix += setTo(string(after.position()))
	return &stop
}

// incident stops at the server's note that changes are missing from the binlog.
func (d *decoder) incident() error {
	if d.passing || d.renames != nil || d.tx == nil && d.until > 0 && (logPlace{d.file, d.pos - 1}).before(logPlace{d.upto, d.until}) {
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
	f.Fix += " Then continue with " + setTo(string(d.behind().position()))
	return f
}

// unsupportedRows handles row events that are not decoded. They matter only in a transaction that touches an outbox table.
func (d *decoder) unsupportedRows(e event) {
	if d.mapped == nil {
		return
	}
	what, fix := "uses the row format of MySQL 5.1 prereleases", "Upgrade the server that wrote it."
	if e.kind == eventPartialRowData {
		what, fix = "has a row event that MariaDB split into fragments", "Raise binlog_row_event_fragment_threshold above the largest row."
	}
	at := logPlace{d.began.file, d.began.pos}.String()
	d.lost = fault.Refused(fix+" Insert this transaction's events again, then continue with ", &source.SkippableError{ID: at, Table: d.mapped.String(), Reason: "unsupported_event"},
		"a transaction that writes to %s %s, which outboxd cannot decode", d.mapped, what)
}

func unknownEvent(e event) error {
	switch e.kind {
	case eventStartV3, eventLoad, eventSlave, eventCreateFile, eventExecLoad, eventNewLoad:
		return decodeError{fmt.Errorf("event type %d is from before MySQL 5.0.3 and is not supported", e.kind)}
	}
	return fmt.Errorf("event type %d %w", e.kind, errNotKnown)
}
