package pgoutput

import (
	"bytes"
	"fmt"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/amend"
)

// lateUpdates are those with which the open transaction has changed rows that had left the buffer.
//
// After the first of them no further row leaves. The decoder still reads the transaction to its end, so that the watcher
// learns of every such row, and fails at the commit.
type lateUpdates struct {
	count      int
	firstTable *source.Table
	firstID    []byte

	table *source.Table // that of ids
	ids   [][]byte      // not reported yet
}

func (d *Decoder) noteLate(u *amend.Update) {
	var id []byte
	if column := d.editor.IDColumn(u.Table); column >= 0 {
		value := u.After[column]
		if value.State == source.Absent {
			value = u.Before[column]
		}
		id = bytes.Clone(value.Data)
	}

	if d.late == nil {
		d.late = &lateUpdates{firstTable: u.Table, firstID: id}
		d.batch.discard() // rows leave only a buffer without commits
	}
	if d.late.table != u.Table || len(d.late.ids) == batchRows {
		d.reportLate()
	}
	d.late.count++
	d.late.table = u.Table
	d.late.ids = append(d.late.ids, id)
}

func (d *Decoder) reportLate() {
	if d.watcher != nil && len(d.late.ids) > 0 {
		d.watcher.Altered(d.late.table.String(), d.late.ids)
	}
	d.late.ids = nil
}

// stopAfterLate returns the fault for a transaction with late updates, which has just ended.
func (d *Decoder) stopAfterLate() error {
	d.reportLate()
	const mib = 1 << 20
	example := ""
	if d.late.firstID != nil {
		example = fmt.Sprintf(", the first to the row with id %q", cmdline.EventID(d.late.firstID))
	}
	return fault.New(fault.CodePublicationLost, fault.ExitPosition, nil,
		fmt.Sprintf("transaction %s updated its own rows of %s, which exceed OUTBOXD_BUFFER_BYTES", d.tx.ID, d.late.firstTable),
		fault.Detail("Its first events were already on their way to Kafka, so %d of its updates came too late%s.", d.late.count, example),
		fault.Risk("Consumers may have those rows with their earlier values. The table has the committed ones, and purging keeps the rows. No later event has been published."),
		fault.Do("To publish the rest of the transaction as it was committed, set OUTBOXD_BUFFER_BYTES=%dMiB, allow about twice as much memory, and restart outboxd.", d.weight/mib+1),
		fault.Run("Or publish the rest from the table:", "outboxd recover"),
		fault.Run("Neither corrects the events that consumers already have. To list those:", "outboxd verify"),
		fault.Do("Insert each of them again under a new id, and delete the altered row. They then follow the later events of their aggregates. `outboxd replay --id` does not help a consumer that deduplicates."),
		fault.Do("To prevent this, make the application insert complete rows, or write smaller transactions."))
}
