package txn

import (
	"fmt"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/amend"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
)

// mayAmend reports whether an update may concern a row of the open transaction. The second read of a large transaction
// needs no updates, because the first has stopped at any that matters.
func (t *transaction) mayAmend() bool {
	return t.isOpen() && t.nextIndex > 0 && t.editor.Enabled() && !t.isSecondRead()
}

// amendRow applies the update whose images d.updates has just read, and reports whether it is part of writing an event.
func (d *Decoder) amendRow(t *table) (own bool, err error) {
	u := &d.updates
	u.text = u.text[:0]
	change := amend.Update{Table: t.Table, Before: u.decoded.Before[:0], After: u.decoded.After[:0], Patched: u.decoded.Patched[:0]}
	if change.Before, err = u.appendValues(change.Before, t, u.before); err != nil {
		return false, err
	}
	if change.After, err = u.appendValues(change.After, t, u.after); err != nil {
		return false, err
	}
	for i, v := range u.after {
		if v.isDiff && v.state == source.Present && !v.empty {
			change.Patched = append(change.Patched, i)
		}
	}
	if t.generated != nil {
		change.Generated = t.generated.omittedFrom(t, change.Before)
	}
	u.decoded = change

	outcome := d.tx.editor.Apply(d.batch.pending(), change)
	d.tx.bufferedBytes += outcome.Grown
	d.tx.editor.LimitUndo(d.tx.bufferLimit - d.tx.bufferedBytes)
	d.batch.bytes += outcome.Grown
	d.batch.memory.Count(outcome.Grown, len(d.batch.rows)-1)
	if cap(u.text) > batchBytes { // a large row must not keep its memory
		u.text, u.decoded = nil, amend.Update{}
	}
	return outcome.Own, nil
}

// appendValues decodes an image into u.text. A list of changes to a JSON document is no value, and so is absent.
func (u *updateComparer) appendValues(values []source.Value, t *table, image []imageValue) (_ []source.Value, err error) {
	for i, v := range image {
		value := source.Value{State: v.state}
		switch {
		case v.state != source.Present:
		case v.isDiff:
			value.State = source.Absent
		default:
			start := len(u.text)
			u.text, _, err = t.Columns[i].AppendValue(u.text, v.encoded)
			if err != nil {
				return nil, fmt.Errorf("column %q: %w", t.Table.Columns[i].Name, err)
			}
			value.Data = u.text[start:]
		}
		values = append(values, value)
	}
	return values, nil
}

// failIfUnamended makes the transaction fail at its commit if its rows would not be published as they were committed.
// None of them has been released yet.
func (t *transaction) failIfUnamended() {
	changes := t.editor.Changes()
	if changes == (amend.Changes{}) || t.editor.Lenient || t.failAtCommit != nil {
		return
	}
	if changes.Late == nil && t.overflowed { // the rows were discarded together with their changes
		changes.Late = changes.Applied
	}

	const risk = "None of its events has been published."
	switch {
	case changes.Patched != nil:
		t.failAtCommit = fault.New(fault.CodePublicationLost, fault.ExitPosition, nil,
			fmt.Sprintf("transaction %s updated its own row of %s, and the binlog has only a part of the new JSON value", &t.header, changes.Patched),
			fault.Risk(risk),
			fault.Do("Make the application insert complete rows, or remove PARTIAL_JSON from its sessions' binlog_row_value_options."),
			position.FixRecover("Then run"))
	case changes.Generated != nil:
		t.failAtCommit = fault.New(fault.CodePublicationLost, fault.ExitPosition, nil,
			fmt.Sprintf("transaction %s updated its own row of %s, and the binlog lacks the new value of a generated column that is published", &t.header, changes.Generated),
			fault.Risk(risk),
			fault.Do("Make the application insert complete rows, or replace the generated column with one that the application sets."),
			position.FixRecover("Then run"))
	case changes.Late != nil:
		t.failAtCommit = fault.New(fault.CodePublicationLost, fault.ExitPosition, nil,
			fmt.Sprintf("transaction %s updated its own rows of %s, which exceed OUTBOXD_BUFFER_BYTES", &t.header, changes.Late),
			fault.Risk(risk),
			fault.Do("Raise OUTBOXD_BUFFER_BYTES until the transaction's outbox rows fit, with their earlier values if it rolls back to a savepoint."),
			position.FixRecover("Or run"))
	}
}
